//! The gate: compares an event with its entity's last one, and decides whether it waits for earlier versions.

use std::borrow::Cow;

use sekali_model::order::Position;
use sekali_model::reason::Reason;

use crate::decision::Comparison;
use crate::event::OrderEvent;
use crate::mode::DecisionMode;
use crate::rules::compare::{Freshness, is_regressed};
use crate::snapshot::facts::{EventSummary, Facts};
use crate::snapshot::missing::Result;
use crate::snapshot::{Snapshot, origins_of};
use crate::stored::entity::EntityState;
use crate::stored::origins::EntityOrigins;

pub(crate) mod chain;
mod inherit;
pub(crate) mod tie;
pub(super) mod untimed;

use tie::PositionedEvent;

/// How often an event whose gap timed out checks whether lower waiting versions are done.
const RECHECK_MS: i64 = 1000;

/// An event's entity, before the event is applied.
pub(super) struct EntityBefore<'a, 's> {
    event: &'a OrderEvent<'s>,
    facts: &'a Facts<'s>,
    /// It is owned if the entity has inherited some of it.
    pub(super) state: Cow<'a, EntityState>,
    pub(super) origins: EntityOrigins,
}

/// Whether earlier versions are missing, for a source with contiguous versions.
pub(super) enum VersionGap {
    /// No earlier version is missing.
    Closed,
    /// The event waits for earlier versions until this time.
    WaitsUntil(i64),
    /// The earlier versions did not arrive in time.
    TimedOut,
}

impl<'a, 's> EntityBefore<'a, 's> {
    /// Returns `None` if the event has no entity.
    pub(super) fn of(
        event: &'a OrderEvent<'s>,
        occasion: DecisionMode,
        snapshot: &'a Snapshot<'s>,
    ) -> Result<Option<Self>> {
        let Some(key) = event.key() else {
            return Ok(None);
        };
        let mut state = Cow::Borrowed(snapshot.entity(key)?);
        // The event that caused a rewrite has done that.
        if !matches!(occasion, DecisionMode::Rewrite(_)) {
            inherit::inherit(event, &mut state, snapshot)?;
        }
        Ok(Some(Self {
            event,
            facts: &snapshot.facts,
            origins: origins_of(key, &state)?,
            state,
        }))
    }

    /// Returns the position of the last event that counts for this one. An imported object counts only for rows and for other objects.
    pub(super) fn last(&self) -> Option<&Position> {
        match &self.state.position {
            Some(last) if last.is_import() && !self.event.position.is_import() => {
                self.origins.last_sent.as_ref()
            }
            last => last.as_ref(),
        }
    }

    /// Compares the event with the entity's last one.
    pub(super) fn compare(&self, occasion: DecisionMode) -> Result<Comparison> {
        let newest = self.state.position.as_ref();
        let mut comparison = self.compare_with(self.last(), occasion)?;
        comparison.row_freshness = if self.last() == newest {
            comparison.freshness
        } else {
            self.compare_with(newest, occasion)?.freshness
        };
        Ok(comparison)
    }

    fn compare_with(&self, last: Option<&Position>, occasion: DecisionMode) -> Result<Comparison> {
        let event = self.event;
        let (by_position, tie) = PositionedEvent::of(event).compare(last, self.facts)?;
        let mut comparison = Comparison {
            tie,
            is_version_regressed: last.is_some_and(|last| is_regressed(&event.position, last)),
            ..Comparison::new(untimed::correct(
                by_position,
                event,
                &self.state,
                self.facts,
            )?)
        };
        if comparison.freshness == Freshness::Stale(Reason::AlreadyApplied) {
            // An event that changed no row has nothing to repeat, and its row may be there by now.
            let attempts = self.facts.attempts(event.seq)?;
            let last_applied = attempts.iter().rfind(|attempt| attempt.was_newest);
            if last_applied.is_some_and(|attempt| attempt.reason == Some(Reason::Unchanged)) {
                comparison.freshness = Freshness::Newer;
            }
        } else if let Some(reset) = self.later_reset()
            && self.is_discarded_by(reset)?
        {
            comparison.freshness = Freshness::Stale(Reason::OlderTime);
            comparison.precedes_reset = true;
        }
        match (occasion, self.later_reset()) {
            (DecisionMode::Apply(options), _) => {
                comparison.has_version_conflict = options.has_version_conflict
            }
            // An event that is only delivered again belongs to the time before a reset, unless it was applied since.
            (DecisionMode::Replay, Some(reset)) => {
                let mut attempts = self.facts.attempts(event.seq)?.iter();
                comparison.precedes_reset |= !attempts.any(|attempt| {
                    attempt.was_newest && !attempt.is_replay && attempt.started_at > reset
                });
            }
            _ => {}
        }
        Ok(comparison)
    }

    /// Returns the time of the entity's last reset, if the event had arrived by then.
    fn later_reset(&self) -> Option<i64> {
        self.origins
            .epoch
            .filter(|reset| self.event.received_at_ms <= *reset)
    }

    /// Returns whether the event belongs to what a reset has discarded.
    ///
    /// Say a sender is restored after version 9, and its new version 1 is ignored. After the reset, a replay must apply version 1, and
    /// not version 9. If the events have times, those show which came before the restore. Otherwise version 9 is discarded only
    /// after version 1 has been applied.
    fn is_discarded_by(&self, reset_ms: i64) -> Result<bool> {
        let key = &self.event.entity;
        let restored_after = last_before_restore(self.facts.history(key)?);
        if let (Some(restored_after), Some(own)) = (restored_after, self.event.position.occurred_at)
            && own <= restored_after
        {
            return Ok(true);
        }
        let Some(last) = &self.state.position else {
            return Ok(false);
        };
        if !self.was_applied_by(self.event.seq, reset_ms)? {
            return Ok(false);
        }
        Ok(match self.facts.seq_of(key, &last.event_id)? {
            Some(seq) => !self.was_applied_by(seq, reset_ms)?,
            None => true,
        })
    }

    /// Returns whether an event had been its entity's newest by a time. If its earlier attempts are pruned, a replay is its first
    /// record, and the answer is yes.
    fn was_applied_by(&self, seq: i64, time_ms: i64) -> Result<bool> {
        let attempts = self.facts.attempts(seq)?;
        Ok(attempts.first().is_some_and(|first| first.is_replay)
            || attempts
                .iter()
                .any(|attempt| attempt.was_newest && attempt.started_at <= time_ms))
    }

    /// Decides whether the event, which is newer than the entity's last, waits for earlier versions.
    pub(super) fn gap(&self, now_ms: i64) -> Result<VersionGap> {
        let event = self.event;
        let (Some(gaps), Some(version)) = (event.source.gaps, event.position.version) else {
            return Ok(VersionGap::Closed);
        };
        if event.position.is_import() {
            return Ok(VersionGap::Closed);
        }
        let current = self.state.position.as_ref().and_then(|last| last.version);
        let expected = current
            .map(|version| version.saturating_add(1))
            .or(gaps.first_version);
        // If the first version is unknown, the entity starts with the lowest one that arrives before the timeout.
        if let Some(expected) = expected
            && (version <= expected || !self.facts.has_gap(&event.entity, expected..version)?)
        {
            return Ok(VersionGap::Closed);
        }
        // The timeout starts when the first version after the gap arrives, so that it ends for all of them together.
        let since = self.facts.waiting_since(&event.entity, version)?;
        let until = since
            .unwrap_or(event.received_at_ms)
            .saturating_add(gaps.wait_ms);
        if now_ms < until {
            return Ok(VersionGap::WaitsUntil(until));
        }
        // Events after a gap are still applied in order. The lower version wakes this one.
        if self
            .facts
            .is_any_waiting(&event.entity, expected.unwrap_or(0)..version)?
        {
            return Ok(VersionGap::WaitsUntil(now_ms.saturating_add(RECHECK_MS)));
        }
        Ok(VersionGap::TimedOut)
    }
}

/// Returns the time of the highest version before the sender started over, if it has. `events` is in arrival order.
fn last_before_restore(events: &[EventSummary]) -> Option<i64> {
    let mut highest = &events.first()?.position;
    for EventSummary { position, .. } in events {
        if is_regressed(position, highest) {
            return highest.occurred_at;
        } else if position.version > highest.version {
            highest = position;
        }
    }
    None
}
