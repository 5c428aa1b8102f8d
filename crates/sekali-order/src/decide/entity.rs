//! The gate: compares an event with the last event of its entity, and decides whether it waits for
//! earlier versions.
//!
//! The entity's "last" event is the newest one that was applied, which need not be the last one
//! that arrived. Usually the two positions settle the comparison. The submodules handle the cases
//! in which they do not:
//!
//! | module    | case                                                                        |
//! | --------- | --------------------------------------------------------------------------- |
//! | `tie`     | Both events have the same version, time and rank.                           |
//! | `chain`   | Tied events report the values that they replace, which shows their order.   |
//! | `untimed` | One of the events has neither a version nor a time.                         |
//! | `inherit` | A new preset revision has given the entity another key than its events had. |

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

/// How often an event whose gap has timed out checks whether the waiting events with lower versions
/// are done.
const RECHECK_MS: i64 = 1000;

/// An event's entity, before the event is applied.
pub(super) struct EntityBefore<'a, 's> {
    event: &'a OrderEvent<'s>,
    facts: &'a Facts<'s>,
    /// Borrowed from the snapshot, or owned if [`inherit`] has upgraded it to the source's preset
    /// revision.
    pub(super) state: Cow<'a, EntityState>,
    /// The origins in `state`, decoded.
    pub(super) origins: EntityOrigins,
}

/// Whether earlier versions are missing, for a source with contiguous versions.
pub(super) enum VersionGap {
    /// No earlier version is missing.
    Closed,
    /// The event waits for earlier versions.
    WaitsUntil { until_ms: i64 },
    /// The earlier versions did not arrive in time, so the event is applied without them.
    TimedOut,
}

impl<'a, 's> EntityBefore<'a, 's> {
    /// Reads an event's entity from the snapshot. Returns `None` if the event has no entity.
    pub(super) fn of(
        event: &'a OrderEvent<'s>,
        mode: DecisionMode,
        snapshot: &'a Snapshot<'s>,
    ) -> Result<Option<Self>> {
        let Some(key) = event.key() else {
            return Ok(None);
        };

        // In a rewrite, the event that caused the rewrite has already upgraded the state.
        let mut state = Cow::Borrowed(snapshot.entity(key)?);
        if !matches!(mode, DecisionMode::Rewrite(_)) {
            inherit::inherit(event, &mut state, snapshot)?;
        }

        Ok(Some(Self {
            event,
            facts: &snapshot.facts,
            origins: origins_of(key, &state)?,
            state,
        }))
    }

    /// Returns the position that the event is compared with, or `None` if there is no earlier event
    /// that counts.
    ///
    /// That is the entity's position, with one exception. An imported object only writes rows and
    /// runs an application's `latest` handlers, so it must not make a webhook stale for the other
    /// effects. If the entity's last event is an import, a webhook is compared with the newest
    /// webhook.
    pub(super) fn last_position(&self) -> Option<&Position> {
        let last = self.state.position.as_ref()?;
        if last.is_import() && !self.event.position.is_import() {
            self.origins.last_sent.as_ref()
        } else {
            Some(last)
        }
    }

    /// Compares the event with the entity's last event: once for rows, where imports count, and
    /// once for everything else.
    ///
    /// Example: a webhook of 10:00 is applied, and then an object of 10:05 is imported. Now a
    /// webhook of 10:03 arrives. Its `freshness` is newer, so its messages are not marked as stale.
    /// Its `row_freshness` is stale, so the imported values stay.
    pub(super) fn compare(&self, mode: DecisionMode) -> Result<Comparison> {
        let last = self.last_position();
        let last_with_imports = self.state.position.as_ref();

        let mut comparison = self.compare_with(last, mode)?;
        comparison.row_freshness = if last == last_with_imports {
            comparison.freshness
        } else {
            self.compare_with(last_with_imports, mode)?.freshness
        };
        Ok(comparison)
    }

    /// Compares the event with one position, and then applies the exceptions for untimed events
    /// and resets.
    fn compare_with(&self, last: Option<&Position>, mode: DecisionMode) -> Result<Comparison> {
        let event = self.event;
        let (by_position, tie) = PositionedEvent::of(event).compare(last, self.facts)?;
        let freshness = untimed::correct_freshness(by_position, event, &self.state, self.facts)?;
        let mut comparison = Comparison {
            tie,
            is_version_regressed: last.is_some_and(|last| is_regressed(&event.position, last)),
            ..Comparison::new(freshness)
        };

        if freshness != Freshness::Stale(Reason::AlreadyApplied)
            && let Some(reset_ms) = self.reset_after_arrival_ms()
            && self.is_discarded_by_reset(reset_ms)?
        {
            comparison.freshness = Freshness::Stale(Reason::OlderTime);
            comparison.precedes_reset = true;
        }

        match mode {
            DecisionMode::Apply(options) => {
                comparison.has_version_conflict = options.has_version_conflict;
            }
            // This mode only sends the event to a destination again. So the event still belongs to
            // the time before the reset, unless it has been applied since.
            DecisionMode::Replay => {
                if let Some(reset_ms) = self.reset_after_arrival_ms()
                    && !self.was_applied_after(reset_ms)?
                {
                    comparison.precedes_reset = true;
                }
            }
            DecisionMode::Forward | DecisionMode::Rewrite(_) => {}
        }
        Ok(comparison)
    }

    /// Returns the time of the entity's last reset, if the event had already arrived by then.
    fn reset_after_arrival_ms(&self) -> Option<i64> {
        self.origins
            .epoch_ms
            .filter(|reset_ms| self.event.received_at_ms <= *reset_ms)
    }

    /// Returns whether the event, which arrived before a reset, is one of those that the reset was
    /// meant to discard.
    ///
    /// An operator resets an entity if the sender's versions have started over, and then replays
    /// the events that were ignored. Both the old and the new versions arrived before the reset, so
    /// the arrival cannot tell them apart.
    ///
    /// Example: version 9 is applied. The sender is restored from a backup, and its new version 1
    /// is ignored as late. After the reset, a replay must apply version 1, and must not apply
    /// version 9.
    fn is_discarded_by_reset(&self, reset_ms: i64) -> Result<bool> {
        let key = &self.event.entity;

        // If the events have times, those show the restore: version 1 is dated after version 9.
        // Everything that is dated up to version 9 is discarded.
        let history = self.facts.history(key)?;
        if let Some(last_before_restore_ns) = last_time_before_restore_ns(history)
            && let Some(occurred_at_ns) = self.event.position.occurred_at
            && occurred_at_ns <= last_before_restore_ns
        {
            return Ok(true);
        }

        // Otherwise version 9 is discarded only once version 1 has been applied.
        // That is, this event was applied before the reset, and the entity's last event was not.
        let Some(last) = &self.state.position else {
            return Ok(false);
        };
        if !self.was_applied_by(self.event.seq, reset_ms)? {
            return Ok(false);
        }
        let Some(last_seq) = self.facts.seq_of(key, &last.event_id)? else {
            // The last event is pruned, and counts as one that was not applied before the reset.
            return Ok(true);
        };
        Ok(!self.was_applied_by(last_seq, reset_ms)?)
    }

    /// Returns whether the event `seq` had been applied as its entity's newest event by `time_ms`.
    ///
    /// If the event's first record is a replay, its earlier attempts are pruned.
    /// It is then assumed to have been applied.
    fn was_applied_by(&self, seq: i64, time_ms: i64) -> Result<bool> {
        let attempts = self.facts.attempts(seq)?;
        let earlier_attempts_are_pruned = attempts.first().is_some_and(|first| first.is_replay);
        Ok(earlier_attempts_are_pruned
            || attempts
                .iter()
                .any(|attempt| attempt.was_newest && attempt.started_at_ms <= time_ms))
    }

    /// Returns whether an attempt after `time_ms` has applied this event as its entity's newest
    /// event.
    fn was_applied_after(&self, time_ms: i64) -> Result<bool> {
        let attempts = self.facts.attempts(self.event.seq)?;
        Ok(attempts.iter().any(|attempt| {
            attempt.was_newest && !attempt.is_replay && attempt.started_at_ms > time_ms
        }))
    }

    /// Decides whether the event waits for earlier versions.
    /// The event must be newer than the entity's last event.
    ///
    /// Example: the entity is at version 2, and version 4 arrives. It waits. If version 3 arrives
    /// in time, 3 and then 4 are applied. Otherwise version 4 is applied after the source's
    /// `gap_wait`, with the reason `gap_timed_out`.
    pub(super) fn version_gap(&self, now_ms: i64) -> Result<VersionGap> {
        let event = self.event;
        let Some(rules) = event.source.gaps else {
            return Ok(VersionGap::Closed);
        };
        let Some(version) = event.position.version else {
            return Ok(VersionGap::Closed);
        };
        if event.position.is_import() {
            return Ok(VersionGap::Closed);
        }

        // The versions in between may have finished without moving the entity, for example because
        // they matched no effect. So the inbox is asked whether one is really missing.
        //
        // If the first version is not configured, a new entity expects nothing in particular. Its
        // events wait for the timeout, and the entity starts with the lowest version that has
        // arrived by then.
        let last_version = self.state.position.as_ref().and_then(|last| last.version);
        let expected_version = match last_version {
            Some(last_version) => Some(last_version.saturating_add(1)),
            None => rules.first_version,
        };
        if let Some(expected) = expected_version
            && (version <= expected || !self.facts.has_gap(&event.entity, expected..version)?)
        {
            return Ok(VersionGap::Closed);
        }

        // The timeout starts when the first version after the gap arrives, so that it ends for all
        // of them together.
        let waiting_since_ms = self.facts.waiting_since(&event.entity, version)?;
        let until_ms = waiting_since_ms
            .unwrap_or(event.received_at_ms)
            .saturating_add(rules.wait_ms);
        if now_ms < until_ms {
            return Ok(VersionGap::WaitsUntil { until_ms });
        }

        // The events after a gap are still applied in order.
        //
        // Example: versions 4 and 5 have waited for version 3, which never came.
        // Version 5 goes on waiting until 4 wakes it.
        let lower_versions = expected_version.unwrap_or(0)..version;
        if self.facts.is_any_waiting(&event.entity, lower_versions)? {
            return Ok(VersionGap::WaitsUntil {
                until_ms: now_ms.saturating_add(RECHECK_MS),
            });
        }
        Ok(VersionGap::TimedOut)
    }
}

/// Returns the time of the highest version before the sender first started over, or `None` if it
/// never did.
///
/// A lower version with a later time shows that the sender has started over.
/// `history` is in the order of arrival.
fn last_time_before_restore_ns(history: &[EventSummary]) -> Option<i64> {
    let mut highest = &history.first()?.position;
    for event in history {
        if is_regressed(&event.position, highest) {
            return highest.occurred_at;
        }
        if event.position.version > highest.version {
            highest = &event.position;
        }
    }
    None
}
