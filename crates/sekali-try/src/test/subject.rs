//! What is tested: a source, its events, and the statements that prepare the database.

use std::sync::Arc;
use std::time::Duration;

use sekali_engine::engine::EngineOptions;
use sekali_model::clock::Clock;
use sekali_model::event::{CUSTOMER_STATE, ClaimedEvent, NewEvent, StoredAnswer};
use sekali_model::limits::Limits;
use sekali_model::pattern::matches_pattern;
use sekali_node::config::Config;
use sekali_sources::forward::{Call, Calling, Forwarder};
use sekali_sources::objects::FetchRules;
use sekali_sources::outbox::Destination;
use sekali_sources::{EffectDefinition, EffectValues, Source, Sources};

use super::{TestArgs, read_text};
use crate::samples::scenarios::FinalState;
use crate::samples::{Sample, describe};
use crate::stand_in::{Story, reads};
use crate::tenant::NEEDS_QUERY;

/// The tenant of the events if `--tenant` names none. It fits a column of text or of numbers.
const DEFAULT_TENANT: &str = "1";
/// A busy CI machine must not turn an effect into a dead letter.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Long enough that no lease is renewed, which would interleave with the transaction that holds it.
const LEASE: Duration = Duration::from_secs(3600);

pub(super) struct TestSubject {
    pub(super) config: Config,
    pub(super) source: Arc<Source>,
    /// The requests, as a storm would send them.
    pub(super) samples: Vec<Sample>,
    /// The events of the requests, and then the last state of each customer that is read.
    pub(super) events: Vec<TestEvent>,
    pub(super) setup: Option<String>,
    /// The name and the text of the `--before` file.
    pub(super) before: Option<(String, String)>,
    sources: Sources,
}

/// One event. Those of a batch count one by one, because a provider may batch them differently when
/// it retries.
pub(super) struct TestEvent {
    pub(super) name: String,
    pub(super) event: NewEvent,
    /// Whether the source has no event ids, and so generates another id for each delivery.
    pub(super) has_random_id: bool,
    pub(super) ending: Option<FinalState>,
    /// For each effect, the values that it finds in this event.
    /// `None` if the effect does not match the event's type.
    pub(super) readings: Vec<Option<EffectValues>>,
    /// Whether the event belongs to an environment (live or test) that the source does not run.
    pub(super) is_kept_out: bool,
}

impl TestEvent {
    /// Returns whether it is a customer's state, which no provider sends.
    pub(super) fn is_state(&self) -> bool {
        self.event.event_type == CUSTOMER_STATE
    }

    /// Returns whether the effect with this index matches the event's type and content.
    pub(super) fn is_taken_by(&self, effect: usize) -> bool {
        self.readings[effect]
            .as_ref()
            .is_some_and(|reading| reading.is_taken)
    }
}

/// Takes the place of an application, and accepts every event.
struct AcceptingForwarder;

impl Forwarder for AcceptingForwarder {
    fn call(&self, call: Call) -> Calling<'_> {
        // A request for handlers expects an answer that repeats the key of its receipt.
        let mut body = Vec::new();
        if call.headers.contains_key("sekali-signature")
            && let Some(first_line) = call.body.split(|byte| *byte == b'\n').next()
            && let Ok(head) = serde_json::from_slice::<serde_json::Value>(first_line)
        {
            let done = serde_json::json!({ "sekali": 1, "key": head["key"], "result": "done" });
            body = done.to_string().into();
        }

        Box::pin(std::future::ready(Ok(StoredAnswer {
            status: 200,
            headers: Vec::new(),
            body,
        })))
    }
}

impl TestSubject {
    pub(super) async fn read(test: &TestArgs) -> anyhow::Result<Self> {
        let mut config = test.config.load()?;
        // A scenario is made up, so it belongs to no environment.
        // Events from files keep theirs, so a variable that `environment` names must be set.
        if test.samples.scenario.is_some() {
            config.ignore_environments();
        }

        let has_query = config
            .source_or_only(test.source.as_deref())?
            .secrets_query
            .is_some();
        anyhow::ensure!(has_query || test.tenant.is_none(), NEEDS_QUERY);
        config.assume_tenant(test.tenant.as_deref().unwrap_or(DEFAULT_TENANT));

        let before = test
            .before
            .as_ref()
            .map(|path| read_text("--before", path).map(|sql| (path.display().to_string(), sql)));
        let mut story = None;
        let load = |source: &Source| {
            let loaded = test.samples.load_for(&test.files, source)?;
            story = Story::of(source, &loaded)?;
            test.samples.events_of(&loaded, source)
        };
        let mut subject = Self::new(config, test.source.as_deref(), load)?;

        if let Some(story) = story {
            for event in reads::last_states(&subject.config, &subject.source, story).await? {
                let stored = ClaimedEvent::new(&event, &subject.source.id, 0, None, 0);
                subject.events.push(TestEvent {
                    name: format!("the state of {}", event.entity_id),
                    has_random_id: true,
                    ending: None,
                    readings: subject.source.readings(&stored),
                    is_kept_out: false,
                    event,
                });
            }
        }
        Ok(Self {
            setup: subject.config.setup()?,
            before: before.transpose()?,
            ..subject
        })
    }

    /// Creates a subject without setup SQL or `--before`.
    /// `load` returns the requests, each with its events.
    pub(super) fn new(
        config: Config,
        id: Option<&str>,
        load: impl FnOnce(&Source) -> anyhow::Result<Vec<(Sample, Vec<NewEvent>)>>,
    ) -> anyhow::Result<Self> {
        let id = &config.source_or_only(id)?.id;
        let sources = config.sources_without_secrets()?;
        let source = sources
            .get(id)
            .cloned()
            .ok_or_else(|| anyhow::anyhow!("there is no source {id}"))?;

        let destinations: Vec<_> = config
            .destination
            .iter()
            .map(|destination| Destination::fetched(&destination.id))
            .collect();
        sources
            .check_destinations(&destinations)
            .map_err(|error| config.placed(error))?;

        // Each sample is read a second time.
        // An id that differs between the two readings is a generated one.
        let mut events = Vec::new();
        let mut samples = Vec::new();
        for (sample, parts) in load(&source)? {
            samples.push(sample.clone());
            let is_batch = parts.len() > 1;
            let parts_again = sample.events(&source)?;
            for (index, (event, again)) in parts.into_iter().zip(parts_again).enumerate() {
                let mut sample = sample.clone();
                if is_batch {
                    sample.place += &format!("[{index}]");
                }

                let stored = ClaimedEvent::new(&event, &source.id, 0, None, 0);
                let environment = source.environment_of(&stored);
                let is_kept_out = source
                    .only_environment()
                    .is_some_and(|wanted| environment.is_some_and(|actual| actual != wanted));
                events.push(TestEvent {
                    ending: sample.ending,
                    readings: source.readings(&stored),
                    is_kept_out,
                    name: describe(&sample, std::slice::from_ref(&event), &source),
                    has_random_id: event.event_id != again.event_id,
                    event,
                });
            }
        }

        Ok(Self {
            samples,
            events,
            setup: None,
            before: None,
            config,
            source,
            sources,
        })
    }

    /// Builds a copy of the source with other effects.
    /// It has another id, so no event is a duplicate or late for it.
    ///
    /// The copy has the effects whose indexes `keep` accepts, each as `edit` returns it.
    pub(super) fn variant(
        &self,
        keep: impl Fn(usize) -> bool,
        edit: impl Fn(&EffectDefinition) -> EffectDefinition,
    ) -> anyhow::Result<Sources> {
        let mut config = self.config.clone();
        let mut source = config.source_or_only(Some(&self.source.id))?.clone();
        "sekali-test".clone_into(&mut source.id);
        source.fetch_customers = None;
        source.mirror = None;
        source.effect = source
            .effect
            .iter()
            .enumerate()
            .filter(|(index, _)| keep(*index))
            .map(|(_, effect)| edit(effect))
            .collect();
        config.source = vec![source];
        config.sources_without_secrets()
    }

    /// Returns whether the server would fetch an event's object, and the event lacks it.
    pub(super) fn is_bare_notice(&self, event: &NewEvent) -> bool {
        if !matches!(self.source.fetch(), Some(FetchRules::Bare(_))) {
            return false;
        }
        let body: serde_json::Value = serde_json::from_slice(&event.body).unwrap_or_default();
        self.source.objects.objects.iter().any(|object| {
            let mut types = object.notice_types.iter();
            let is_fetched = types.any(|pattern| matches_pattern(pattern, &event.event_type));
            // Mercado Pago sends the id in the place of the object.
            let members = body.pointer(object.at()).and_then(|at| at.as_object());
            is_fetched && members.is_none_or(|members| members.len() <= 1)
        })
    }

    /// Names an effect with its line, such as `upsert orders (sekali.toml:12)`.
    pub(super) fn effect_name(&self, index: usize) -> String {
        let name = self.source.effects[index].name();
        let key = format!("source.{}.effect[{index}]", self.source.id);
        match self.config.place_of(&key) {
            Some(place) => format!("{name} ({place})"),
            None => name.to_owned(),
        }
    }

    pub(super) fn engine_options(&self, clock: &Clock) -> EngineOptions {
        let limits = self.config.limits();
        EngineOptions {
            limits: Limits {
                lease: LEASE,
                effect_timeout: limits.effect_timeout.max(EFFECT_TIMEOUT),
                ..limits
            },
            clock: clock.clone(),
            forwarder: Some(Arc::new(AcceptingForwarder)),
            ..EngineOptions::new(self.sources.clone())
        }
    }

    /// Returns a time at which all events have happened, in milliseconds UTC.
    ///
    /// It is not in the same second as any event, so a time of arrival in a column cannot be
    /// mistaken for an event's time.
    pub(super) fn arrival_ms(&self) -> i64 {
        let latest_ms = self
            .events
            .iter()
            .filter_map(|tested| Some(tested.event.position.occurred_at? / 1_000_000))
            .fold(Clock::System.now_ms(), i64::max);
        latest_ms + 2000
    }

    /// Lists the events of an order by name.
    pub(super) fn spell(&self, order: &[usize]) -> Vec<&str> {
        order
            .iter()
            .map(|index| &*self.events[*index].name)
            .collect()
    }
}
