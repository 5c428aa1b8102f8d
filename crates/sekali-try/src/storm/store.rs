//! Reads Sekali's store, if the endpoint is Sekali itself.
//! The store shows when an event is finished, and what became of it.
//!
//! [`late`](super::late), [`lost`](super::lost) and [`handlers`](super::handlers) judge what this
//! module finds. It writes only to make `follow_states` forget the payments of an earlier round,
//! and to repeat a customer's state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use sekali_db::Store;
use sekali_engine::apply::side_paths::forget::ForgetPayments;
use sekali_engine::store::EventFilter;
use sekali_model::event::CUSTOMER_STATE;
use sekali_model::reason::{self, Detail, Reason, Status};
use sekali_node::config::Config;
use sekali_node::run;
use sekali_repair::corrections::ResetEntity;
use sekali_sources::app::late_in;
use sekali_sources::forward::ForwardFormat;
use sekali_sources::{Effect, Source};
use sekali_status::reports::failed_calls::{FailedCall, ListFailedCalls};
use sekali_status::reports::messages::{MessageRow, NewestMessages};
use sekali_status::reports::{EventRow, ListEvents, ShowEvent};
use serde::Deserialize;

use crate::stand_in::StandInAddress;
use crate::stand_in::reads::{self, ReadProgress};
use crate::trial::mark::{Mark, is_at_work};

/// What every library says if it makes an event wait because its `prepare` was overtaken.
/// Such a wait ends by itself.
const OVERTAKEN_PREPARE: &str = "other events with the same lock kept committing";

/// One source of a configuration, and its store.
pub(super) struct SekaliStore {
    pub(super) config: Config,
    /// The source as `serve` builds it, but without secrets.
    source: Arc<Source>,
    /// Whether the storm's URL has the path at which Sekali receives the source.
    pub(super) has_own_path: bool,
    /// Whether the source has messages or a forward for an application's handlers.
    pub(super) has_handlers: bool,
    has_app_forward: bool,
    /// How many of the newest events are read to find those of a round.
    window: i64,
    store: anyhow::Result<Store>,
    /// The newest rows before the first round that is judged.
    pub(super) start: Mark,
}

/// The events since a [`Mark`], oldest first, and the messages to applications.
/// The events do not include customers' states.
#[derive(Default)]
pub(super) struct Work {
    pub(super) events: Vec<EventRow>,
    messages: Vec<MessageRow>,
}

/// A way to an application's handlers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum App {
    Forward,
    Destination(String),
}

/// What became of an event.
pub(super) struct Fate {
    pub(super) event: EventRow,
    pub(super) body: Option<Vec<u8>>,
    /// Whether Sekali had a newer event of its entity.
    pub(super) is_stale: bool,
    pub(super) effects: Outcome,
    pub(super) handlers: Outcome,
    /// The applications that got it, and have a handler for it.
    pub(super) apps: Vec<App>,
    /// Whether it is forwarded to handlers, which have failed, rejected it or made it wait.
    pub(super) is_held_by_handlers: bool,
    /// The outcome of each request that Sekali took for this event, or for a copy of it.
    pub(super) deliveries: Vec<reason::Outcome>,
    /// The destination and the error of each message that could not be built.
    pub(super) unbuilt_messages: Vec<(String, String)>,
}

/// What an event's effects did with it, or its handlers.
#[derive(Clone, Copy)]
pub(super) struct Outcome {
    pub(super) has_run: bool,
    /// Whether one of them skipped it, or a part of it, as late.
    pub(super) is_late: bool,
}

/// The members of an effect's stored decision that tell whether it was late.
#[derive(Deserialize)]
struct Decision {
    decision: String,
    reason: Option<Reason>,
    #[serde(default)]
    stale: bool,
    /// Present if it wrote only these columns, because a newer event has written the others.
    columns: Option<Vec<String>>,
}

impl SekaliStore {
    /// Returns `None` if nothing suggests that the endpoint at `path` is Sekali.
    /// Opening a SQLite file would add tables to it.
    pub(super) async fn open(
        config: Config,
        source: &Source,
        path: &str,
        events: usize,
    ) -> anyhow::Result<Option<Self>> {
        let steps: Vec<&str> = path.split(['/', '?']).collect();
        let has_own_path = steps.windows(2).any(|pair| pair == ["hooks", &source.path]);
        let has_app_messages = source
            .effects
            .iter()
            .filter_map(|effect| effect.destination())
            .any(|id| config.is_app(id));
        if !has_own_path && !has_app_messages {
            return Ok(None);
        }

        let definition = config.source_or_only(Some(&source.id))?;
        let has_app_forward = definition
            .forward
            .as_ref()
            .is_some_and(|to| to.format == ForwardFormat::App);

        // The file's other sources may name variables that are not set here.
        let mut own_config = config.clone();
        own_config.source = vec![definition.clone()];
        let served = own_config
            .sources_without_secrets()?
            .get(&source.id)
            .cloned()
            .with_context(|| format!("there is no source {}", source.id))?;

        let mut sekali = Self {
            store: run::open_store(&config).await,
            config,
            source: served,
            has_own_path,
            has_handlers: has_app_messages || has_app_forward,
            has_app_forward,
            // The rest is room for customers' states, and for events that others send meanwhile.
            window: i64::try_from(events)? * 4 + 4,
            start: Mark::default(),
        };
        match sekali.mark().await {
            Ok(start) => sekali.start = start,
            Err(error) => sekali.store = Err(error),
        }
        Ok(Some(sekali))
    }

    /// Returns the store, or why it cannot be read.
    pub(super) fn database(&self) -> anyhow::Result<&Store> {
        self.store.as_ref().map_err(|error| anyhow!("{error:#}"))
    }

    /// Returns whether the source has `follow_states`, and its store can be read.
    pub(super) fn follows_states(&self) -> bool {
        self.store.is_ok() && self.source.effects.iter().any(Effect::follows_states)
    }

    /// Makes the orders of these stored events start afresh, as if no event had told of their
    /// payments.
    pub(super) async fn forget_payments(&self, seqs: Vec<i64>) -> anyhow::Result<()> {
        let store = self.database()?;
        let source = self.source.clone();
        for entity in store.write(ForgetPayments { source, seqs }).await? {
            match store.write(ResetEntity { entity }).await {
                // An entity whose events were never applied has nothing to forget.
                Ok(()) | Err(sekali_db::error::Error::NotFound { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }

        // An event that arrives in the millisecond of a reset could count as older than the reset.
        tokio::time::sleep(Duration::from_millis(2)).await;
        Ok(())
    }

    /// Reads the sequence numbers of the source's newest event and newest message.
    pub(super) async fn mark(&self) -> anyhow::Result<Mark> {
        Mark::read(self.database()?, &self.source.id).await
    }

    /// Reads how far Sekali has got with the customers of the events since a mark.
    pub(super) async fn read_progress(&self, since: Mark) -> anyhow::Result<ReadProgress> {
        ReadProgress::read(self.database()?, &self.source.id, since, &BTreeSet::new()).await
    }

    /// Stores the newest state of each of these states' customers once more, as a new event.
    pub(super) async fn repeat_states(
        &self,
        states: &[EventRow],
        api: &StandInAddress,
    ) -> anyhow::Result<()> {
        let store = self.database()?;
        let reader = reads::reader(&self.config, &self.source, api)?;
        let customers = states
            .iter()
            .map(|state| reader.customer(&state.scope, &state.entity_id));
        for customer in BTreeSet::from_iter(customers) {
            if let Some(copy) = reader.read_stored(store, &customer).await? {
                reader.store_copy(store, &copy, Duration::ZERO).await?;
            }
        }
        Ok(())
    }

    async fn newest_events(&self, limit: i64) -> anyhow::Result<Vec<EventRow>> {
        let list = ListEvents {
            filter: EventFilter {
                source: Some(self.source.id.to_string()),
                ..EventFilter::default()
            },
            before_seq: None,
            limit,
        };
        Ok(self.database()?.read(list).await?.events)
    }

    /// Reads the source's messages since a mark, oldest first.
    pub(super) async fn messages(&self, since: Mark) -> anyhow::Result<Vec<MessageRow>> {
        let newest = NewestMessages::new(&self.source.id, since.message, i64::MAX);
        let mut messages = self.database()?.read(newest).await?;
        messages.reverse();
        Ok(messages)
    }

    /// Lists the calls of handlers that have failed since the storm began.
    pub(super) async fn failed_calls(&self) -> anyhow::Result<Vec<FailedCall>> {
        let list = ListFailedCalls {
            source: self.source.id.to_string(),
            after_event: self.start.event,
        };
        let mut calls = self.database()?.read(list).await?;
        calls.retain(|call| match &call.destination {
            Some(id) => self.config.is_app(id),
            None => self.has_app_forward,
        });
        Ok(calls)
    }

    /// Reads the events since a mark, and their messages to applications.
    pub(super) async fn work(&self, since: Mark) -> anyhow::Result<Work> {
        // The events come first. One that is finished has its messages by then.
        let mut events = self.newest_events(self.window).await?;
        events.retain(|event| event.seq > since.event && event.event_type != CUSTOMER_STATE);
        events.reverse();
        let mut messages = self.messages(since).await?;
        messages.retain(|message| self.config.is_called(&message.destination));
        Ok(Work { events, messages })
    }

    /// Reads what became of the event with this sequence number.
    pub(super) async fn fate(&self, seq: i64) -> anyhow::Result<Fate> {
        let show = ShowEvent {
            id: format!("#{seq}"),
            source: None,
        };
        let history = self.database()?.read(show).await?;
        let event = history.event;

        let attempt = history.attempts.last();
        let decisions: Vec<Decision> = match attempt {
            Some(attempt) => Vec::deserialize(&attempt.decisions)
                .context("could not read what the effects decided")?,
            None => Vec::new(),
        };

        // The handlers' answer to a forward is stored with the event, and their answer to a message
        // with that message.
        let mut apps = Vec::new();
        let mut summaries = Vec::new();
        let is_forwarded = self.has_app_forward
            && attempt.is_some()
            && event.status != Status::IgnoredUnmatched.code()
            && event.status_detail != Some(Detail::NoHandler);
        if is_forwarded {
            apps.push(App::Forward);
            summaries.extend(event.error_message.clone());
        }

        let mut unbuilt_messages = Vec::new();
        for message in history.messages {
            let is_unbuilt = message.reason.as_deref() == Some(Reason::TransformFailed.code());
            if is_unbuilt && !self.config.is_app(&message.destination) {
                unbuilt_messages.push((message.destination, message.message.unwrap_or_default()));
                continue;
            }

            let has_handler = message.reason.as_deref() != Some(Reason::NoEffect.code());
            if has_handler && self.config.is_app(&message.destination) {
                apps.push(App::Destination(message.destination));
                summaries.extend(message.message);
            }
        }
        apps.sort_unstable();
        apps.dedup();

        let deliveries = history.deliveries.iter();
        Ok(Fate {
            is_held_by_handlers: self.has_app_forward && has_answer_of_handlers(&event),
            deliveries: deliveries
                .filter_map(|delivery| reason::Outcome::from_code(&delivery.outcome))
                .collect(),
            unbuilt_messages,
            body: history.body,
            is_stale: decisions.iter().any(|effect| effect.stale),
            effects: Outcome::of_effects(&decisions),
            handlers: Outcome::of_handlers(&summaries),
            event,
            apps,
        })
    }
}

impl Outcome {
    fn of_effects(decisions: &[Decision]) -> Self {
        let is_skipped = |effect: &Decision| effect.decision == "skipped";
        let is_late = |effect: &Decision| {
            let has_unwritten_columns = is_skipped(effect) || effect.columns.is_some();
            // An effect with `states` remembers the later states of earlier rounds, which no time
            // overrules.
            let is_for_other_reason = effect
                .reason
                .is_some_and(|reason| reason != Reason::EarlierInSequence);
            has_unwritten_columns && is_for_other_reason
        };
        Self {
            has_run: !decisions.iter().all(is_skipped),
            is_late: decisions.iter().any(is_late),
        }
    }

    /// Reads the lines that Sekali stores of the applications' answers, such as
    /// `ran pay; skipped as late: keep_plan`.
    fn of_handlers(summaries: &[String]) -> Self {
        let has_part = |start: &str| {
            let mut parts = summaries.iter().flat_map(|summary| summary.split("; "));
            parts.any(|part| part.starts_with(start))
        };
        Self {
            has_run: has_part("ran ") || has_part("already ran "),
            is_late: summaries.iter().any(|line| late_in(line).next().is_some()),
        }
    }
}

impl Work {
    /// Returns whether Sekali is at work, or has a retry that is due by `until_ms`.
    pub(super) fn is_busy(&self, until_ms: i64) -> bool {
        let is_busy = |status, reason, due_at| is_at_work(status, reason, due_at, until_ms);

        let has_busy_event = self
            .events
            .iter()
            .any(|event| is_busy(&event.status, &event.reason, event.next_attempt_at));
        let has_busy_message = self
            .messages
            .iter()
            .any(|sent| is_busy(&sent.status, &sent.reason, sent.next_attempt_at));
        has_busy_event || has_busy_message
    }

    /// Returns whether an event waits because other events have overtaken its `prepare`.
    pub(super) fn has_overtaken_prepare(&self) -> bool {
        let waits = |status: &str, error: &Option<String>| {
            let error = error.as_deref().unwrap_or_default();
            is_pending(status) && error.contains(OVERTAKEN_PREPARE)
        };

        let has_waiting_event = self
            .events
            .iter()
            .any(|event| waits(&event.status, &event.error_message));
        let has_waiting_message = self
            .messages
            .iter()
            .any(|sent| waits(&sent.status, &sent.message));
        has_waiting_event || has_waiting_message
    }

    /// Returns whether an event has yet to be tried for the first time.
    pub(super) fn has_queued_event(&self) -> bool {
        self.events
            .iter()
            .any(|event| is_pending(&event.status) && event.reason.is_none())
    }

    /// Lists the events that are not finished, or have a message that is not.
    pub(super) fn pending(&self) -> Vec<i64> {
        let events = self.events.iter().filter(|event| is_pending(&event.status));
        let messages = self.messages.iter().filter(|sent| is_pending(&sent.status));
        events
            .map(|event| event.seq)
            .chain(messages.map(|message| message.event_seq))
            .collect()
    }
}

/// Returns whether the reason of a forwarded event comes from the application, not from an effect.
fn has_answer_of_handlers(event: &EventRow) -> bool {
    let error = event.error_message.as_deref().unwrap_or_default();
    match event.reason.as_deref().and_then(Reason::from_code) {
        Some(Reason::HandlerFailed | Reason::ForwardFailed) => true,
        Some(Reason::WaitingForRow) => error.contains(" waits: "),
        _ => false,
    }
}

pub(super) fn is_pending(status: &str) -> bool {
    Status::from_code(status).is_some_and(Status::is_pending)
}
