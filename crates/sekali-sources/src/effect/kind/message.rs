//! The message effect, which turns an event into a message for a destination.
//! The apply transaction stores the message.

use std::sync::Arc;

use sekali_db::SchemaCheckTarget;
use sekali_model::error::{Failure, storable};
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_model::order::EffectOrder;
use sekali_order::HandlerStateUpdate;
use sekali_verify::Payloads;

use super::{KindDescription, KindFacts};
use crate::effect::follow::{FollowDefinition, FollowedObject};
use crate::effect::key::RowKey;
use crate::effect::value::ValueReader;
use crate::effect::value::filter::{Filter, FilterError, MAX_OUTPUT_BYTES};
use crate::effect::{EffectDefinition, ValueDefinition, ValuePath, ValuePaths};

/// The settings of `kind = "message"`.
pub(crate) struct MessageSettings {
    /// The destination to deliver the event to.
    pub(crate) to: Option<String>,
    /// A jq filter whose output is sent instead of the payload.
    pub(crate) transform: Option<String>,
    /// The topic that brokers route by. `{…}` inserts a value of the event.
    pub(crate) topic: Option<String>,
    /// Whether an application's `latest` handlers follow the states of the source's preset.
    pub(crate) follow_states: Option<FollowDefinition>,
}

impl MessageSettings {
    /// Takes the keys of a `message` effect.
    pub(super) fn take(keys: &mut EffectDefinition) -> Result<Self, String> {
        // The effect itself reads this key, so it only has to count as taken.
        keys.accept_fetched = false;

        Ok(Self {
            to: keys.to.take(),
            transform: keys.transform.take(),
            topic: keys.topic.take(),
            follow_states: keys.follow_states.take(),
        })
    }
}

/// A validated message effect.
#[derive(Clone, Debug)]
pub struct MessageEffect {
    pub(crate) to: Arc<str>,
    pub(crate) transform: Option<Filter>,
    topic: Option<Topic>,
    /// Whether the destination has `kind = "app"`.
    pub(crate) is_for_app: bool,
    pub(crate) follow_states: Option<FollowDefinition>,
    /// The preset's objects that `follow_states` applies to.
    pub(crate) followed: Vec<FollowedObject>,
}

/// The parts of a message that are computed from its event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedMessage {
    /// The destination's id.
    pub to: Arc<str>,
    /// The topic, with the values of the event filled in.
    pub topic: Option<String>,
    /// The transformed body, which replaces the payload.
    pub body: Option<Vec<u8>>,
    /// Why the message can never be sent. Its event is still applied.
    pub problem: Option<String>,
    /// The event's payment update, if the destination's handlers follow states.
    pub followed: Option<HandlerStateUpdate>,
}

/// A topic template with placeholders.
#[derive(Clone, Debug)]
struct Topic(Vec<TopicPart>);

#[derive(Clone, Debug, PartialEq)]
enum TopicPart {
    Text(String),
    Value(String, ValueDefinition),
}

impl KindDescription for MessageEffect {
    fn facts(&self) -> KindFacts {
        KindFacts {
            default_order: EffectOrder::None,
            is_safe_to_repeat: false,
            runs_user_code: false,
            reaches_application: true,
            waits_for_row: false,
        }
    }

    fn row_key(&self) -> Option<&RowKey> {
        None
    }

    fn values(&self) -> Vec<&ValueDefinition> {
        let of_states = self.followed.iter().flat_map(FollowedObject::values);
        self.topic_values().chain(of_states).collect()
    }

    fn checks(&self, _: Option<&Payloads>) -> Vec<(String, SchemaCheckTarget)> {
        Vec::new()
    }

    fn may_reach_unnamed(&self, _: &RowKey) -> bool {
        false
    }
}

impl MessageEffect {
    pub(crate) fn build(config: &MessageSettings) -> Result<Self, String> {
        let to = config
            .to
            .as_deref()
            .ok_or("to is missing; set it to the id of a destination")?;
        let transform = config
            .transform
            .as_deref()
            .map(Filter::parse)
            .transpose()
            .map_err(|problem| format!("transform: {problem}"))?;
        let topic = config
            .topic
            .as_deref()
            .map(Topic::parse)
            .transpose()
            .map_err(|problem| format!("topic: {problem}"))?;
        Ok(Self {
            to: to.into(),
            transform,
            topic,
            is_for_app: false,
            follow_states: config.follow_states.clone(),
            followed: Vec::new(),
        })
    }

    /// Returns whether payload values are copied into the topic or a transformed body.
    pub(crate) fn copies_payload(&self) -> bool {
        let mut paths = self.topic_values().flat_map(ValueDefinition::paths);
        self.transform.is_some() || paths.any(|path| path.place().is_some())
    }

    /// Returns the name of a key that is set, but does not apply to a destination with
    /// `kind = "app"`.
    pub(crate) fn key_unsupported_by_app(&self) -> Option<&'static str> {
        let transform = self.transform.as_ref().map(|_| "transform");
        transform.or(self.topic.as_ref().map(|_| "topic"))
    }

    /// Reads an event's payment update, for the first followed object that the event carries.
    fn payment_update(
        &self,
        reader: &ValueReader<'_, '_>,
    ) -> Result<Option<HandlerStateUpdate>, Failure> {
        let mut objects = self.followed.iter();
        objects
            .find_map(|object| object.plan(reader, &self.to).transpose())
            .transpose()
    }

    fn topic_values(&self) -> impl Iterator<Item = &ValueDefinition> {
        self.topic
            .iter()
            .flat_map(|topic| &topic.0)
            .filter_map(|part| match part {
                TopicPart::Value(_, value) => Some(value),
                TopicPart::Text(_) => None,
            })
    }

    /// Reads the message's values from an event.
    pub(super) fn plan(&self, reader: &ValueReader<'_, '_>) -> Result<PlannedMessage, Failure> {
        let mut planned = self.compose(reader).map_err(|error| error.failure())?;
        planned.followed = self.payment_update(reader)?;
        Ok(planned)
    }

    /// Computes the topic and the body. Fails only if the transform did not finish. Other errors go
    /// into [`PlannedMessage::problem`].
    fn compose(&self, reader: &ValueReader<'_, '_>) -> Result<PlannedMessage, FilterError> {
        let topic = self.topic.as_ref().map(|topic| topic.fill(reader));
        let body = self
            .transform
            .as_ref()
            .map(|filter| filter.transform(reader.lookup.view.document()));
        Ok(match (topic.transpose(), body.transpose()) {
            (_, Ok(Some(body))) if body.len() > MAX_OUTPUT_BYTES => {
                self.problem("transform: the output is longer than 4 MiB".to_owned())
            }
            (Ok(topic), Ok(body)) => PlannedMessage {
                to: self.to.clone(),
                topic,
                body,
                problem: None,
                followed: None,
            },
            (Err(problem), _) | (_, Err(FilterError::Failed(problem))) => self.problem(problem),
            (_, Err(unfinished)) => return Err(unfinished),
        })
    }

    fn problem(&self, problem: String) -> PlannedMessage {
        PlannedMessage {
            to: self.to.clone(),
            topic: None,
            body: None,
            // The error may quote text from the payload that cannot be stored.
            problem: Some(storable(&problem)),
            followed: None,
        }
    }
}

impl Topic {
    fn parse(text: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, source)) = rest.split_once('{') {
            let (source, after) = source
                .split_once('}')
                .ok_or_else(|| format!("{text} has a {{ without its }}"))?;
            parts.push(TopicPart::Text(before.to_owned()));
            if source.is_empty() {
                return Err(format!("{text} has no path between {{ and }}"));
            }
            let path: ValuePath = source.parse()?;
            parts.push(TopicPart::Value(
                source.to_owned(),
                ValueDefinition::new(ValuePaths(vec![path]), false),
            ));
            rest = after;
        }
        parts.push(TopicPart::Text(rest.to_owned()));
        Ok(Self(parts))
    }

    fn fill(&self, reader: &ValueReader<'_, '_>) -> Result<String, String> {
        let mut out = String::new();
        for part in &self.0 {
            match part {
                TopicPart::Text(text) => out.push_str(text),
                TopicPart::Value(name, value) => {
                    let cell = reader
                        .column(name, value, false)
                        .map_err(|failure| format!("topic: {}", failure.message))?;
                    out.push_str(&cell.into_text().unwrap_or_default());
                }
            }
        }

        if out.contains(char::is_control) {
            return Err("topic: it has control characters".to_owned());
        }
        if out.len() > MAX_KEY_BYTES {
            return Err(format!("topic: it is longer than {MAX_KEY_BYTES} bytes"));
        }
        Ok(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_have_placeholders() {
        let topic = Topic::parse("orders.{event:type}.{/data/region}").unwrap();
        let values = topic
            .0
            .iter()
            .filter(|part| matches!(part, TopicPart::Value(..)));
        assert_eq!((topic.0.len(), values.count()), (5, 2));
        assert_eq!(
            Topic::parse("plain").unwrap().0,
            [TopicPart::Text("plain".into())]
        );
        for text in ["a.{event:type", "{event:nothing}", "{}"] {
            assert!(Topic::parse(text).is_err(), "{text}");
        }
    }
}
