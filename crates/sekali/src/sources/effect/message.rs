//! Handing on: an event becomes a message to a destination, written in the transaction that applies it.

use std::sync::Arc;

use super::field::FieldRef;
use super::filter::{Filter, FilterError, MAX_OUTPUT_BYTES};
use super::{ColumnConfig, EffectSettings, FieldRefs, value};
use crate::model::error::storable;
use crate::model::event::ClaimedEvent;
use crate::model::limits::MAX_KEY_BYTES;
use crate::sources::mapping::Lookup;

/// Where an event is handed on to, and as what.
#[derive(Clone, Debug)]
pub(crate) struct MessageEffect {
    pub(crate) to: Arc<str>,
    pub(super) transform: Option<Filter>,
    topic: Option<Topic>,
}

/// A message as far as the event alone says it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PlannedMessage {
    pub(crate) topic: Option<String>,
    /// What is sent instead of the payload.
    pub(crate) body: Option<Vec<u8>>,
    /// Why it can never be sent. Its event is applied all the same.
    pub(crate) problem: Option<String>,
}

/// A text with places for values.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Topic(Vec<TopicPart>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum TopicPart {
    Text(String),
    Value(String, FieldRef),
}

impl MessageEffect {
    pub(super) fn build(config: &EffectSettings) -> Result<Self, String> {
        let to = config.to.as_deref();
        let to = to.ok_or("to is missing: the id of the destination")?;
        let transform = config.transform.as_deref().map(Filter::parse);
        let transform = transform
            .transpose()
            .map_err(|problem| format!("transform: {problem}"))?;
        let topic = config.topic.as_deref().map(Topic::parse);
        let topic = topic
            .transpose()
            .map_err(|problem| format!("topic: {problem}"))?;
        Ok(Self {
            to: to.into(),
            transform,
            topic,
        })
    }

    /// Tells whether a message has something of the payload beside the body as it was received.
    pub(super) fn copies_payload(&self) -> bool {
        let copies = |part: &TopicPart| matches!(part, TopicPart::Value(_, FieldRef::Place(_)));
        let topic = self.topic.as_ref();
        self.transform.is_some() || topic.is_some_and(|topic| topic.0.iter().any(copies))
    }

    /// Fails only if the transform did not finish. Any other problem is the message's own.
    pub(super) fn plan(
        &self,
        event: &ClaimedEvent,
        lookup: &Lookup<'_>,
    ) -> Result<PlannedMessage, FilterError> {
        let topic = self.topic.as_ref().map(|topic| topic.fill(event, lookup));
        let body = self
            .transform
            .as_ref()
            .map(|filter| filter.transform(lookup.view.document()));
        Ok(match (topic.transpose(), body.transpose()) {
            (_, Ok(Some(body))) if body.len() > MAX_OUTPUT_BYTES => {
                Self::problem("transform: what it makes is longer than 4 MiB".to_owned())
            }
            (Ok(topic), Ok(body)) => PlannedMessage {
                topic,
                body,
                problem: None,
            },
            (Err(problem), _) | (_, Err(FilterError::Failed(problem))) => Self::problem(problem),
            (_, Err(unfinished)) => return Err(unfinished),
        })
    }

    fn problem(problem: String) -> PlannedMessage {
        PlannedMessage {
            topic: None,
            body: None,
            // It may quote the payload.
            problem: Some(storable(&problem)),
        }
    }
}

impl Topic {
    fn parse(text: &str) -> Result<Self, String> {
        let (mut parts, mut rest) = (Vec::new(), text);
        while let Some((before, place)) = rest.split_once('{') {
            let (place, after) = place
                .split_once('}')
                .ok_or_else(|| format!("{text} has a {{ without its }}"))?;
            parts.push(TopicPart::Text(before.to_owned()));
            parts.push(TopicPart::Value(place.to_owned(), place.parse()?));
            rest = after;
        }
        parts.push(TopicPart::Text(rest.to_owned()));
        Ok(Self(parts))
    }

    fn fill(&self, event: &ClaimedEvent, lookup: &Lookup<'_>) -> Result<String, String> {
        let mut out = String::new();
        for part in &self.0 {
            match part {
                TopicPart::Text(text) => out.push_str(text),
                TopicPart::Value(name, place) => {
                    let column = ColumnConfig {
                        from: FieldRefs(vec![place.clone()]),
                        optional: false,
                    };
                    let cell = value::read(event, lookup, name, &column)
                        .map_err(|failure| format!("topic: {}", failure.message))?;
                    out.push_str(&cell.into_text().unwrap_or_default());
                }
            }
        }
        match out.len() {
            _ if out.contains(char::is_control) => {
                Err("topic: it has control characters".to_owned())
            }
            0..=MAX_KEY_BYTES => Ok(out),
            _ => Err(format!("topic: it is longer than {MAX_KEY_BYTES} bytes")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_have_places_for_values() {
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
