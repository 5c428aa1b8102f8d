//! What was read for one decision without a lock. Each map is filled by the [`MissingFact`] of the same name.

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

/// How many events count as recent.
pub const RECENT_EVENTS: usize = 32;

/// The value that a row has for each guard of a plan. `None` is null.
pub type GuardedValues = Vec<Option<String>>;

/// The answers to needs. They may go out of date, so they are dropped after each event.
#[derive(Default)]
pub struct Facts<'s> {
    /// See [`MissingFact::Row`].
    pub rows: HashMap<RowId, SharedRow>,
    /// See [`MissingFact::Entity`].
    pub entities: HashMap<EntityKey, EntityState>,
    /// See [`MissingFact::EntityHistories`].
    pub histories: HashMap<EntityKey, Vec<EventSummary>>,
    /// See [`MissingFact::Recent`].
    pub recent: HashMap<(EntityKey, [Option<i64>; 2]), Vec<EventSummary>>,
    /// `None` if no such event waits.
    pub waiting_since: HashMap<(EntityKey, i64), Option<i64>>,
    /// `None` if the event is pruned.
    pub admissions: HashMap<EventRef, Option<AdmissionTime>>,
    /// See [`MissingFact::Attempts`].
    pub attempts: HashMap<i64, Vec<PastAttempt>>,
    /// `None` if the event is pruned.
    pub payloads: HashMap<i64, Option<PayloadFacts>>,
    /// `None` if the event's body is pruned or erased.
    pub past: HashMap<i64, Option<PastEvent<'s>>>,
    /// `None` if that cannot be told, because the attempts are pruned or one of those effects has another name by now.
    pub ran: HashMap<i64, Option<Vec<String>>>,
    /// See [`MissingFact::Answer`].
    pub answers: HashMap<InboxQuery, bool>,
    /// The error names a value that does not fit the column that it is compared with.
    pub found: HashMap<RowId, Result<bool, String>>,
    /// A value that does not fit counts as found.
    pub found_later: HashMap<RowId, bool>,
    /// By plan and element.
    pub exists: HashMap<(usize, usize), bool>,
    /// By plan.
    pub parent_exists: HashMap<usize, bool>,
    /// By plan.
    pub required: HashMap<usize, Vec<&'s str>>,
    /// By plan. `None` if the row is absent. The error names a value that does not fit its column.
    pub states: HashMap<usize, Result<Option<String>, String>>,
    /// By plan. `None` if the row is absent.
    pub guarded: HashMap<usize, Option<GuardedValues>>,
    /// See [`MissingTableFact::Children`](crate::MissingTableFact::Children).
    pub children: HashMap<ListId, Vec<RowId>>,
}

/// Returns a fact, or else the need that loads it.
pub(crate) fn known<'f, K: Hash + Eq, V>(
    facts: &'f HashMap<K, V>,
    key: &K,
    need: impl FnOnce() -> MissingFact,
) -> Result<&'f V> {
    facts.get(key).ok_or_else(|| need().into())
}

impl<'s> Facts<'s> {
    pub(crate) fn history(&self, key: &EntityKey) -> Result<&[EventSummary]> {
        Ok(known(&self.histories, key, || {
            MissingFact::History(key.clone())
        })?)
    }

    /// Returns an entity's recent events. With `until`, they are those at or before a position.
    pub(crate) fn recent(
        &self,
        key: &EntityKey,
        until: Option<&Position>,
    ) -> Result<&[EventSummary]> {
        let bounds = until.map_or([None; 2], |at| [at.version, at.occurred_at]);
        let need = || MissingFact::Recent(key.clone(), bounds);
        Ok(known(&self.recent, &(key.clone(), bounds), need)?)
    }

    pub(crate) fn waiting_since(&self, key: &EntityKey, version: i64) -> Result<Option<i64>> {
        let need = || MissingFact::WaitingSince(key.clone(), version);
        known(&self.waiting_since, &(key.clone(), version), need).copied()
    }

    fn admission(&self, event: &EventRef) -> Result<Option<AdmissionTime>> {
        known(&self.admissions, event, || {
            MissingFact::Admission(event.clone())
        })
        .copied()
    }

    /// Returns the number of an entity's event, unless that is pruned.
    pub(crate) fn seq_of(&self, key: &EntityKey, event_id: &str) -> Result<Option<i64>> {
        let admission = self.admission(&EventRef::new(key, event_id))?;
        Ok(admission.map(|admission| admission.seq))
    }

    /// Returns an entity's event at a position as an origin.
    pub fn origin_at(
        &self,
        key: &EntityKey,
        position: &Position,
        epoch: Option<i64>,
    ) -> Result<Origin> {
        // A pruned event was admitted long ago.
        let admission = self.admission(&EventRef::new(key, &position.event_id))?;
        let AdmissionTime { seq, received_at } = admission.unwrap_or_default();
        Ok(Origin {
            epoch,
            ..Origin::new(key, position, seq, received_at)
        })
    }

    pub(crate) fn attempts(&self, seq: i64) -> Result<&[PastAttempt]> {
        Ok(known(&self.attempts, &seq, || MissingFact::Attempts(seq))?)
    }

    pub(crate) fn payload(&self, seq: i64) -> Result<Option<&PayloadFacts>> {
        known(&self.payloads, &seq, || MissingFact::Payload(seq)).map(Option::as_ref)
    }

    /// Returns the payload of an entity's event, unless that is pruned.
    pub(crate) fn payload_of(
        &self,
        key: &EntityKey,
        event_id: &str,
    ) -> Result<Option<&PayloadFacts>> {
        self.seq_of(key, event_id)?
            .map_or(Ok(None), |seq| self.payload(seq))
    }

    pub(crate) fn past(&self, seq: i64) -> Result<Option<&PastEvent<'s>>> {
        known(&self.past, &seq, || MissingFact::Past(seq)).map(Option::as_ref)
    }

    /// Returns the rows of an event, unless its body is pruned or erased.
    pub(crate) fn past_of(&self, event: &EventRef) -> Result<Option<&PastEvent<'s>>> {
        self.admission(event)?
            .map_or(Ok(None), |admission| self.past(admission.seq))
    }

    fn answer(&self, question: &InboxQuery) -> Result<bool> {
        known(&self.answers, question, || {
            MissingFact::Answer(question.clone())
        })
        .copied()
    }

    pub(crate) fn was_requeued(&self, seq: i64) -> Result<bool> {
        self.answer(&InboxQuery::WasRequeued(seq))
    }

    pub(crate) fn has_gap(&self, key: &EntityKey, versions: Range<i64>) -> Result<bool> {
        self.answer(&InboxQuery::HasGap(key.clone(), versions))
    }

    pub(crate) fn is_any_waiting(&self, key: &EntityKey, versions: Range<i64>) -> Result<bool> {
        self.answer(&InboxQuery::IsAnyWaiting(key.clone(), versions))
    }

    pub(crate) fn is_other_held(&self, key: &EntityKey, seq: i64) -> Result<bool> {
        self.answer(&InboxQuery::IsOtherHeld(key.clone(), seq))
    }
}

/// When an event entered the inbox.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdmissionTime {
    /// Its number there.
    pub seq: i64,
    /// The time, in milliseconds UTC.
    pub received_at: i64,
}

/// An event's metadata, without its body.
#[derive(Clone, Debug)]
pub struct EventSummary {
    /// Its number in the inbox.
    pub seq: i64,
    /// What kind of event it is.
    pub event_type: String,
    /// Its position among the entity's events.
    pub position: Position,
    /// When it arrived, in milliseconds UTC.
    pub received_at: i64,
    /// Its status, or `None` if a later release wrote one that is unknown here.
    pub status: Option<Status>,
    /// Whether it is a variant that an operator accepted.
    pub is_accepted_variant: bool,
    /// Whether it was the last event to arrive before an operator reset the entity.
    pub precedes_reset: bool,
}

/// An earlier attempt of an event, or an operator's replay of it.
#[derive(Clone, Debug)]
pub struct PastAttempt {
    /// When it started, in milliseconds UTC.
    pub started_at: i64,
    /// Whether the event was applied as its entity's newest.
    pub was_newest: bool,
    /// Whether it is an operator's replay instead of an attempt.
    pub is_replay: bool,
    /// The status in which it left the event.
    pub status: Option<Status>,
    /// The reason for that status.
    pub reason: Option<Reason>,
}

impl PastAttempt {
    /// Returns whether it queued the event to be applied again. A replay to one destination leaves the event's status as it is.
    pub fn is_forced_replay(&self) -> bool {
        self.is_replay && self.status == Some(Status::Received)
    }
}

/// What a stored event says about the order.
#[derive(Clone, Debug, Default)]
pub struct PayloadFacts {
    /// Whether it has a version or a time.
    pub is_placed: bool,
    /// When it arrived, in milliseconds UTC.
    pub received_at: i64,
    /// What the preset's rules say about it. If its body is erased, its type still decides.
    pub remapped: RemappedEvent,
    /// Whether its body is still stored.
    pub has_body: bool,
    /// Its place in the sender's own sequence.
    pub sequence: Option<SequenceValue>,
    /// Its JSON, if its source links events.
    pub document: Option<Vec<u8>>,
}
