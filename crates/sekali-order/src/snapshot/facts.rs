//! The facts that were read for one decision.
//! Each map holds the answers to one kind of [`MissingFact`].

use std::hash::Hash;
use std::ops::Range;

use foldhash::HashMap;
use sekali_model::event::EntityKey;
use sekali_model::order::Position;
use sekali_model::reason::{Reason, Status};

use super::missing::{InboxQuery, MissingFact, Result};
use super::past::PastEvent;
use crate::event::RemappedEvent;
use crate::ids::{EventRef, ListId, RowId};
use crate::rules::tick::SequenceValue;
use crate::stored::entity::EntityState;
use crate::stored::origin::Origin;
use crate::stored::shared::SharedRow;

/// How many of an entity's events count as recent.
/// It bounds what is read to break a tie, or to check a late event against newer ones.
pub const RECENT_EVENTS: usize = 32;

/// The value that a row has for each guard of a plan. `None` is null.
pub type GuardedValues = Vec<Option<String>>;

/// The facts that the caller has loaded on request.
/// They may go out of date, so the caller drops them after each event.
#[derive(Default)]
pub struct Facts<'s> {
    /// See [`MissingFact::Row`].
    pub rows: HashMap<RowId, SharedRow>,
    /// See [`MissingFact::Entity`].
    pub entities: HashMap<EntityKey, EntityState>,
    /// See [`MissingFact::History`].
    pub histories: HashMap<EntityKey, Vec<EventSummary>>,
    /// See [`MissingFact::Recent`].
    pub recent: HashMap<(EntityKey, [Option<i64>; 2]), Vec<EventSummary>>,
    /// See [`MissingFact::WaitingSince`].
    /// The time is in milliseconds UTC, or `None` if no such event waits.
    pub waiting_since: HashMap<(EntityKey, i64), Option<i64>>,
    /// See [`MissingFact::Admission`]. `None` if the event is pruned.
    pub admissions: HashMap<EventRef, Option<AdmissionTime>>,
    /// See [`MissingFact::Attempts`].
    pub attempts: HashMap<i64, Vec<PastAttempt>>,
    /// See [`MissingFact::Payload`]. `None` if the event is pruned.
    pub payloads: HashMap<i64, Option<PayloadFacts>>,
    /// See [`MissingFact::Past`]. `None` if the event's body is pruned or erased.
    pub past: HashMap<i64, Option<PastEvent<'s>>>,
    /// See [`MissingFact::Ran`]. `None` if it is unknown, because the attempts are pruned or one of
    /// the effects has been renamed.
    pub ran: HashMap<i64, Option<Vec<String>>>,
    /// See [`MissingFact::Considered`]. `None` if it is unknown, for the same reasons.
    pub considered: HashMap<i64, Option<Vec<String>>>,
    /// See [`MissingFact::Answer`].
    pub answers: HashMap<InboxQuery, bool>,
    /// Whether a lookup finds each row.
    /// The error names a value that the searched column cannot hold.
    pub found: HashMap<RowId, Result<bool, String>>,
    /// Whether a second lookup finds a row that the first one missed.
    /// A value that the column cannot hold counts as found.
    pub found_later: HashMap<RowId, bool>,
    /// Whether a row exists, by the indexes of its plan and its list element.
    pub exists: HashMap<(usize, usize), bool>,
    /// Whether the parent of a list exists, by the index of the plan.
    pub parent_exists: HashMap<usize, bool>,
    /// The columns that a new row needs a value for, by the index of the plan.
    pub required: HashMap<usize, Vec<&'s str>>,
    /// The state in a transition's row, by the index of the plan. `None` if the row is absent.
    /// The error names a value that its column cannot hold.
    pub states: HashMap<usize, Result<Option<String>, String>>,
    /// The values in a row's guarded columns, by the index of the plan.
    /// `None` if the row is absent.
    pub guarded: HashMap<usize, Option<GuardedValues>>,
    /// See [`MissingTableFact::Children`](crate::MissingTableFact::Children).
    pub children: HashMap<ListId, Vec<RowId>>,
}

/// Returns a fact if it is loaded.
/// Otherwise returns an error that asks the caller to load the `missing` fact.
pub(crate) fn known<'f, K: Hash + Eq, V>(
    facts: &'f HashMap<K, V>,
    key: &K,
    missing: impl FnOnce() -> MissingFact,
) -> Result<&'f V> {
    facts.get(key).ok_or_else(|| missing().into())
}

impl<'s> Facts<'s> {
    /// Returns all events of an entity, in the order of arrival.
    pub(crate) fn history(&self, key: &EntityKey) -> Result<&[EventSummary]> {
        let missing = || MissingFact::History(key.clone());
        Ok(known(&self.histories, key, missing)?)
    }

    /// Returns an entity's recent events. With `until`, they are those at or before a position.
    pub(crate) fn recent(
        &self,
        key: &EntityKey,
        until: Option<&Position>,
    ) -> Result<&[EventSummary]> {
        let bounds = match until {
            Some(position) => [position.version, position.occurred_at],
            None => [None, None],
        };
        let missing = || MissingFact::Recent(key.clone(), bounds);
        Ok(known(&self.recent, &(key.clone(), bounds), missing)?)
    }

    /// Returns when the entity's first waiting event at or above a version arrived, in milliseconds
    /// UTC.
    pub(crate) fn waiting_since(&self, key: &EntityKey, version: i64) -> Result<Option<i64>> {
        let missing = || MissingFact::WaitingSince(key.clone(), version);
        known(&self.waiting_since, &(key.clone(), version), missing).copied()
    }

    /// Returns when an event entered the inbox, unless the event is pruned.
    fn admission(&self, event: &EventRef) -> Result<Option<AdmissionTime>> {
        let missing = || MissingFact::Admission(event.clone());
        known(&self.admissions, event, missing).copied()
    }

    /// Returns the inbox number of an entity's event, unless the event is pruned.
    pub(crate) fn seq_of(&self, key: &EntityKey, event_id: &str) -> Result<Option<i64>> {
        let admission = self.admission(&EventRef::new(key, event_id))?;
        Ok(admission.map(|admission| admission.seq))
    }

    /// Returns an entity's event at a position as an origin.
    /// `epoch_ms` is when the entity was last reset.
    pub fn origin_at(
        &self,
        key: &EntityKey,
        position: &Position,
        epoch_ms: Option<i64>,
    ) -> Result<Origin> {
        // A pruned event was admitted long ago, so 0 will do for its number and its arrival.
        let event = EventRef::new(key, &position.event_id);
        let admission = self.admission(&event)?.unwrap_or_default();

        Ok(Origin {
            epoch_ms,
            ..Origin::new(key, position, admission.seq, admission.received_at_ms)
        })
    }

    /// Returns the attempts of an event, oldest first.
    pub(crate) fn attempts(&self, seq: i64) -> Result<&[PastAttempt]> {
        Ok(known(&self.attempts, &seq, || MissingFact::Attempts(seq))?)
    }

    /// Returns what an event's payload says about the order, unless the event is pruned.
    pub(crate) fn payload(&self, seq: i64) -> Result<Option<&PayloadFacts>> {
        known(&self.payloads, &seq, || MissingFact::Payload(seq)).map(Option::as_ref)
    }

    /// Returns the same as [`Self::payload`], for an event that is named by its id.
    pub(crate) fn payload_of(
        &self,
        key: &EntityKey,
        event_id: &str,
    ) -> Result<Option<&PayloadFacts>> {
        match self.seq_of(key, event_id)? {
            Some(seq) => self.payload(seq),
            None => Ok(None),
        }
    }

    /// Returns what a stored event writes under the current configuration, unless its body is
    /// pruned or erased.
    pub(crate) fn past(&self, seq: i64) -> Result<Option<&PastEvent<'s>>> {
        known(&self.past, &seq, || MissingFact::Past(seq)).map(Option::as_ref)
    }

    /// Returns the same as [`Self::past`], for an event that is named by its id.
    pub(crate) fn past_of(&self, event: &EventRef) -> Result<Option<&PastEvent<'s>>> {
        match self.admission(event)? {
            Some(admission) => self.past(admission.seq),
            None => Ok(None),
        }
    }

    /// Answers [`MissingFact::Considered`].
    pub(crate) fn considered(&self, seq: i64) -> Result<Option<&[String]>> {
        known(&self.considered, &seq, || MissingFact::Considered(seq)).map(Option::as_deref)
    }

    fn answer(&self, query: &InboxQuery) -> Result<bool> {
        let missing = || MissingFact::Answer(query.clone());
        known(&self.answers, query, missing).copied()
    }

    /// Answers [`InboxQuery::WasRequeued`].
    pub(crate) fn was_requeued(&self, seq: i64) -> Result<bool> {
        self.answer(&InboxQuery::WasRequeued(seq))
    }

    /// Answers [`InboxQuery::HasGap`].
    pub(crate) fn has_gap(&self, key: &EntityKey, versions: Range<i64>) -> Result<bool> {
        self.answer(&InboxQuery::HasGap(key.clone(), versions))
    }

    /// Answers [`InboxQuery::IsAnyWaiting`].
    pub(crate) fn is_any_waiting(&self, key: &EntityKey, versions: Range<i64>) -> Result<bool> {
        self.answer(&InboxQuery::IsAnyWaiting(key.clone(), versions))
    }

    /// Answers [`InboxQuery::IsOtherHeld`].
    pub(crate) fn is_other_held(&self, key: &EntityKey, seq: i64) -> Result<bool> {
        self.answer(&InboxQuery::IsOtherHeld(key.clone(), seq))
    }
}

/// When an event entered the inbox.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdmissionTime {
    /// The event's number in the inbox.
    pub seq: i64,
    /// The time, in milliseconds UTC.
    pub received_at_ms: i64,
}

/// An event's metadata, without its body.
#[derive(Clone, Debug)]
pub struct EventSummary {
    /// The event's number in the inbox.
    pub seq: i64,
    /// What kind of event it is.
    pub event_type: String,
    /// The event's position among its entity's events.
    pub position: Position,
    /// When the event arrived, in milliseconds UTC.
    pub received_at_ms: i64,
    /// The event's status, or `None` if a later release wrote a status that this one does not know.
    pub status: Option<Status>,
    /// Whether it is a variant that an operator accepted.
    pub is_accepted_variant: bool,
    /// Whether it was the last event to arrive before an operator reset the entity.
    pub precedes_reset: bool,
}

/// An earlier attempt of an event, or an operator's replay of it.
#[derive(Clone, Debug)]
pub struct PastAttempt {
    /// When the attempt started, in milliseconds UTC.
    pub started_at_ms: i64,
    /// Whether the event was applied as its entity's newest.
    pub was_newest: bool,
    /// Whether it is an operator's replay instead of an attempt.
    pub is_replay: bool,
    /// The status in which the attempt left the event.
    pub status: Option<Status>,
    /// The reason for that status.
    pub reason: Option<Reason>,
}

impl PastAttempt {
    /// Returns whether it is a replay that queued the event to be applied again.
    /// A replay to one destination does not: it leaves the event's status as it is.
    pub fn is_forced_replay(&self) -> bool {
        self.is_replay && self.status == Some(Status::Received)
    }
}

/// What a stored event says about the order.
#[derive(Clone, Debug, Default)]
pub struct PayloadFacts {
    /// Whether the event has a version or a time.
    pub is_placed: bool,
    /// When the event arrived, in milliseconds UTC.
    pub received_at_ms: i64,
    /// What the preset's rules say about the event. If its body is erased, its type still decides.
    pub remapped: RemappedEvent,
    /// Whether the event's body is still stored.
    pub has_body: bool,
    /// The event's place in the sender's own sequence.
    pub sequence: Option<SequenceValue>,
    /// The event's JSON, if its source orders tied events by their previous values.
    pub document: Option<Vec<u8>>,
}
