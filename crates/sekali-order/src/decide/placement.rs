//! Gives an event the sort key by which an application's `latest` handlers order it.
//!
//! The application stores the highest key that it has handled for an entity, and skips `latest` for
//! events with a lower key. So the keys must agree with the gate, and a key that was sent can never
//! be lowered.
//!
//! Usually the key is just the event's position. There are three exceptions:
//!
//! - The event is untimed, or follows an untimed event.
//!   Its key then starts with a *floor*, which has that event's arrival.
//! - The gate has decided against the positions.
//!   The key is then placed directly above or below the entity's last event.
//! - Payloads show the order of tied events. A new event can then reveal that others were ordered
//!   wrongly. Those get higher keys, and are sent again.

use sekali_model::order::{Position, Tie};
use sekali_model::placed::HandlerPosition;
use sekali_model::reason::{Reason, Status};

use super::entity::EntityBefore;
use super::entity::chain::{TiedEvents, order_tied};
use super::entity::untimed::{NS_PER_MS, has_restore_after, later_arrivals};
use crate::decision::{Comparison, Placement};
use crate::event::OrderEvent;
use crate::mode::DecisionMode;
use crate::rules::compare::{Freshness, moment};
use crate::rules::sort_key::{SortKey, TieGeneration, TiePlace, revise};
use crate::rules::tick::{MAX_CHAIN, SequenceValue};
use crate::snapshot::Snapshot;
use crate::snapshot::facts::{EventSummary, RECENT_EVENTS};
use crate::snapshot::missing::Result;

/// Returns an event's sort key, and the other events that need new keys because of it.
///
/// If the source's events report the values that they replace, the caller must hold the entity's
/// lock.
pub(super) fn place(
    event: &OrderEvent<'_>,
    entity: Option<&EntityBefore<'_, '_>>,
    comparison: Comparison,
    mode: DecisionMode,
    snapshot: &Snapshot<'_>,
) -> Result<Placement> {
    // An event that a reset has discarded is compared with nothing.
    // Its key has no epoch, and so is below all keys since the reset.
    let entity = if comparison.precedes_reset {
        None
    } else {
        entity
    };
    let builder = SortKeyBuilder {
        event,
        comparison,
        mode,
        snapshot,
        last: entity.and_then(EntityBefore::last_position),
        last_reset_ms: entity.and_then(|entity| entity.origins.epoch_ms),
    };

    // Only floors and chains depend on other events, so most sources need no query here.
    let source = &event.source;
    let depends_on_others = source.links_events() || source.has_untimed;
    let others = if entity.is_some() && depends_on_others {
        builder.other_events_with_keys()?
    } else {
        Vec::new()
    };

    let floor = builder.floor(others.clone())?;
    let mut placement = Placement {
        sort_key: builder.event_key(floor),
        raised: Vec::new(),
        forwarded_earlier: Vec::new(),
        by_states: Vec::new(),
    };

    if source.links_events() && event.position.is_placed() && !event.position.is_import() {
        for position in builder.ties_to_revise(&others) {
            builder.revise_tie(position, &mut placement)?;
        }
    }

    // Forwards run concurrently. Example: a restore arrives after a deletion, but is forwarded
    // first. Its key would stay below the deletion's, so it needs a new one.
    if matches!(mode, DecisionMode::Forward) && event.remapped.is_untimed {
        placement.forwarded_earlier = later_arrivals(event, &snapshot.facts)?
            .into_iter()
            .cloned()
            .collect();
    }
    Ok(placement)
}

/// Builds the sort key of one event.
struct SortKeyBuilder<'a> {
    event: &'a OrderEvent<'a>,
    comparison: Comparison,
    /// The mode shows which other events of the entity the application may have keys for.
    mode: DecisionMode,
    snapshot: &'a Snapshot<'a>,
    /// The position of the entity's last event.
    last: Option<&'a Position>,
    last_reset_ms: Option<i64>,
}

/// The untimed event whose arrival sets a floor.
#[derive(Clone, Copy)]
struct UntimedArrival<'e> {
    seq: i64,
    received_at_ms: i64,
    event_id: &'e str,
}

impl<'a> SortKeyBuilder<'a> {
    /// Lists the entity's other recent events that the application may have keys for, newest first.
    ///
    /// The entity's stored position is not enough.
    /// Events that matched no effect did not move it, but a replay can send them.
    fn other_events_with_keys(&self) -> Result<Vec<&'a EventSummary>> {
        let event = self.event;
        let facts = &self.snapshot.facts;
        let mut others: Vec<_> = facts.recent(&event.entity, None)?.iter().collect();

        // The key of a newer, timed event must be above every untimed event that arrived after its
        // date. If the list of recent events is full and does not reach back to that date, the
        // whole history is read.
        let arrived_after_event_time = |other: &EventSummary| {
            let received_at_ns = other.received_at_ms.saturating_mul(NS_PER_MS);
            let occurred_at_ns = event.position.occurred_at;
            occurred_at_ns.is_none_or(|time_ns| received_at_ns >= time_ns)
        };
        let may_follow_untimed =
            event.source.has_untimed && !event.remapped.is_untimed && !self.comparison.is_late();
        if may_follow_untimed
            && others.len() == RECENT_EVENTS
            && others.iter().copied().all(arrived_after_event_time)
        {
            others = facts.history(&event.entity)?.iter().rev().collect();
        }

        others.retain(|other| other.seq != event.seq && self.may_have_key(other));
        Ok(others)
    }

    /// Returns whether another event was applied or ignored, in this transaction or an earlier one.
    fn has_finished(&self, other: &EventSummary) -> bool {
        let status_in_transaction = self.snapshot.finished.get(&other.seq).copied();
        other.status.is_some_and(Status::is_applied)
            || status_in_transaction.is_some_and(Status::is_applied)
    }

    /// Returns whether the application may have a key for another event, and no reset has made that
    /// key obsolete.
    ///
    /// Imported objects are left out.
    /// A message is sent only once its event has finished, but a forward is sent before that.
    fn may_have_key(&self, other: &EventSummary) -> bool {
        let arrived_after_reset = self
            .last_reset_ms
            .is_none_or(|reset_ms| other.received_at_ms > reset_ms);
        let is_forward = matches!(self.mode, DecisionMode::Forward);
        arrived_after_reset
            && !other.position.is_import()
            && (is_forward || self.has_finished(other))
    }

    /// Returns the event's floor: the key of the last untimed event that it follows.
    /// An untimed event may be its own floor.
    ///
    /// A floor is built from the untimed event's arrival. So it depends on nothing that a restored
    /// database or a request in flight could hide. A late event has no floor, because its key must
    /// stay low.
    ///
    /// Example: a deletion arrives at 12:00, and its key has that time. Then a restore arrives that
    /// is dated 11:59. By its own time it would be skipped, so its key starts with the deletion's
    /// key.
    fn floor(&self, mut predecessors: Vec<&EventSummary>) -> Result<Option<SortKey>> {
        let event = self.event;
        if self.comparison.is_late() {
            return Ok(None);
        }

        // An event that arrived later comes first only if it has already finished. Forwards that
        // are still on their way count in the order of arrival. So do all events in a replay to a
        // destination, which sends them again in that order.
        let is_replay = matches!(self.mode, DecisionMode::Replay);
        predecessors
            .retain(|other| other.seq < event.seq || (!is_replay && self.has_finished(other)));
        let Some(untimed) = self.last_untimed_followed(&predecessors)? else {
            return Ok(None);
        };

        // The sender's clock may be ahead of ours. The floor must still be above the events that
        // came before the untimed one, so it gets the latest of their times and the arrival.
        let last = self.last_with_version_or_time();
        let mut time_ns = untimed.received_at_ms.saturating_mul(NS_PER_MS);
        for other in &predecessors {
            if other.seq < untimed.seq
                && let Some(other_time_ns) = other.position.occurred_at
            {
                time_ns = time_ns.max(other_time_ns);
            }
        }
        if let Some(last) = last
            && (untimed.seq == event.seq || last.event_id == untimed.event_id)
            && let Some(last_time_ns) = last.occurred_at
        {
            time_ns = time_ns.max(last_time_ns);
        }

        let position = Position {
            version: last.unwrap_or(&event.position).version,
            occurred_at: Some(time_ns),
            rank: i64::MAX,
            event_id: untimed.event_id.to_owned(),
        };
        let tie = TiePlace::Arrival {
            received_at_ms: untimed.received_at_ms,
            seq: untimed.seq,
        };
        Ok(Some(self.key(position, None, tie)))
    }

    /// Finds the last untimed event to arrive, among this event and those of `predecessors` that it
    /// follows.
    fn last_untimed_followed<'e>(
        &'e self,
        predecessors: &[&'e EventSummary],
    ) -> Result<Option<UntimedArrival<'e>>> {
        let event = self.event;
        let mut found = None;
        if event.remapped.is_untimed {
            found = Some(UntimedArrival {
                seq: event.seq,
                received_at_ms: event.received_at_ms,
                event_id: &event.position.event_id,
            });
        }

        for &other in predecessors {
            let is_untimed = !other.position.is_placed();
            let arrived_after_found = found.is_none_or(|found| found.seq < other.seq);
            if is_untimed && arrived_after_found && self.follows_untimed(other, predecessors)? {
                found = Some(UntimedArrival {
                    seq: other.seq,
                    received_at_ms: other.received_at_ms,
                    event_id: &other.position.event_id,
                });
            }
        }
        Ok(found)
    }

    /// Returns whether the event, which the gate has found newer, comes after an untimed event.
    fn follows_untimed(
        &self,
        untimed: &EventSummary,
        predecessors: &[&EventSummary],
    ) -> Result<bool> {
        let facts = &self.snapshot.facts;

        // The gate's answer covers the untimed event only if that was applied. The entity's
        // position says nothing about an event that is still on its way, or that matched no effect.
        // A restore follows the untimed event in any case.
        let is_known_to_gate =
            self.has_finished(untimed) && untimed.status != Some(Status::IgnoredUnmatched);
        if is_known_to_gate || self.event.remapped.restores {
            return Ok(true);
        }

        // Otherwise the event comes before the untimed one in two cases: a newer event than this
        // one had arrived before the untimed one, or the untimed one is a deletion. A restore since
        // then lifts both.
        let is_older_than_earlier_arrival = predecessors.iter().any(|other| {
            other.seq < untimed.seq && moment(&other.position) > moment(&self.event.position)
        });
        let comes_before = is_older_than_earlier_arrival
            || facts
                .payload(untimed.seq)?
                .is_some_and(|payload| payload.remapped.deletes);
        if comes_before {
            has_restore_after(untimed.seq, predecessors, facts)
        } else {
            Ok(true)
        }
    }

    fn last_with_version_or_time(&self) -> Option<&'a Position> {
        self.last.filter(|last| last.is_placed())
    }

    /// Returns the key that agrees with the gate's decision, before any tie is revised.
    fn event_key(&self, floor: Option<SortKey>) -> SortKey {
        let position = &self.event.position;
        let usual_key = self.usual_key();

        // A floor matters only if the event's own position is below it.
        if let Some(floor) = floor
            && moment(position) < moment(&floor.position)
        {
            let is_own_floor = floor.tie == self.place_by_arrival();
            if is_own_floor {
                return floor;
            }
            return SortKey {
                after: Some(Box::new(floor)),
                ..usual_key
            };
        }

        let Some(last) = self.last_with_version_or_time() else {
            return usual_key;
        };
        let is_late = self.comparison.is_late();

        // The gate found the event newer although its position is lower.
        // Its key goes directly above the last event.
        if !is_late && moment(position) < moment(last) {
            return self.key(position.behind(last), None, self.place_by_arrival());
        }

        // The gate found the event stale although its position may be higher.
        // Its key goes directly below the last event.
        //
        // Example: two events have version 7, and the source ignores an equal version.
        // The second one is ignored, and its later time must not make it win in the application.
        let has_ignored_version =
            self.comparison.freshness == Freshness::Stale(Reason::EqualVersion);
        if (is_late && moment(position) > moment(last)) || has_ignored_version {
            let position_of_last = Position {
                event_id: position.event_id.clone(),
                ..*last
            };
            let tie = TiePlace::Overruled(position.occurred_at);
            return self.key(position_of_last, None, tie);
        }

        usual_key
    }

    /// Returns the key that follows from the event alone.
    fn usual_key(&self) -> SortKey {
        let event = self.event;

        // The gate orders events with neither a version nor a time by their arrival alone, so the
        // rank must not decide here either.
        if !event.position.is_placed() {
            let without_rank = Position {
                rank: 0,
                ..event.position.clone()
            };
            return self.key(without_rank, event.sequence, self.place_by_arrival());
        }

        let tie = match event.source.tie {
            Tie::Id => TiePlace::Id,
            Tie::Arrival => self.place_by_arrival(),
        };
        self.key(event.position.clone(), event.sequence, tie)
    }

    /// Creates a key in the entity's present epoch.
    fn key(&self, position: Position, sequence: Option<SequenceValue>, tie: TiePlace) -> SortKey {
        SortKey {
            after: None,
            epoch_ms: self.last_reset_ms,
            outranks_versions: self.event.remapped.drops_version,
            position,
            sequence,
            tie,
        }
    }

    fn place_by_arrival(&self) -> TiePlace {
        TiePlace::Arrival {
            received_at_ms: self.event.received_at_ms,
            seq: self.event.seq,
        }
    }

    /// Returns the positions at which the event may change the order of tied events: its own, and
    /// the entity's newest.
    fn ties_to_revise(&self, others: &[&'a EventSummary]) -> Vec<&'a Position> {
        let position = &self.event.position;
        let newest = others
            .iter()
            .map(|other| &other.position)
            .chain(self.last)
            .max_by_key(|other| moment(other));

        match newest {
            // A late event may be the one that the newest events follow, and so show where their
            // chain starts.
            Some(newest) if moment(newest) > moment(position) => vec![position, newest],
            Some(newest) if moment(newest) == moment(position) => vec![position],
            _ => Vec::new(),
        }
    }

    /// Orders the events that are tied with `position`, now that this event is known.
    /// Those whose places change get new keys.
    ///
    /// Example: within one second, `a` changes a new entity's value from 1 to 2, `b` from 2 to 3,
    /// and `c` from 3 to 4. `c` and `a` arrive first. Nothing links them, so with
    /// `tie = "arrival"`, `a` gets the higher key. Then `b` shows the order `a, b, c`. All three
    /// get keys in that order, above the old ones, and `a` and `c` are sent again.
    fn revise_tie(&self, position: &Position, placement: &mut Placement) -> Result<()> {
        let event = self.event;
        let facts = &self.snapshot.facts;

        // As in the gate, all stored events count.
        // An event that waits or has failed still shows the order of the others.
        let recent = facts.recent(&event.entity, Some(position))?;
        let generation = generation_of(recent, position);
        if generation.tied < 2 {
            return Ok(());
        }

        let all_recent = recent.iter().collect();
        let new_order = order_tied(&event.source, &event.entity, position, all_recent, facts)?;
        let new_places = self.new_places(position, recent, &new_order, generation)?;

        for tied in new_order.events {
            let Some(&(_, place)) = new_places.iter().find(|(seq, _)| *seq == tied.seq) else {
                continue;
            };

            if tied.seq == event.seq {
                placement.sort_key.tie = place;
            } else if self.may_have_key(tied) {
                let raised_key = SortKey {
                    position: tied.position.clone(),
                    tie: place,
                    ..placement.sort_key.clone()
                };
                let handler_position = HandlerPosition {
                    sort_key: raised_key.to_string(),
                    replayed_at: None,
                    is_latest_only: true,
                };
                placement.raised.push((tied.clone(), handler_position));
            }
        }
        Ok(())
    }

    /// Returns the number and the new place of each tied event whose key has to change.
    fn new_places(
        &self,
        position: &Position,
        recent: &[EventSummary],
        new_order: &TiedEvents<'_>,
        generation: TieGeneration,
    ) -> Result<Vec<(i64, TiePlace)>> {
        let has_complete_chain = new_order.is_linked && generation.tied <= MAX_CHAIN;
        if has_complete_chain {
            let new_seqs: Vec<_> = new_order.events.iter().map(|tied| tied.seq).collect();
            let old_seqs = self.order_of_existing_keys(position, recent)?;
            return Ok(revise(&old_seqs, &new_seqs, generation));
        }

        // Without a chain, the other events keep their order. If the gate has broken a tie between
        // this event and the last of them, this event goes below or above them all.
        if self.comparison.tie.is_none() {
            return Ok(Vec::new());
        }
        let place = if self.comparison.is_late() {
            TiePlace::First(generation.tied)
        } else {
            self.place_by_arrival()
        };
        Ok(vec![(self.event.seq, place)])
    }

    /// Returns the numbers of the other tied events, in the order of the keys that they already
    /// have.
    ///
    /// The list is empty if that order is not certain, so that all of them get new keys.
    fn order_of_existing_keys(
        &self,
        position: &Position,
        recent: &[EventSummary],
    ) -> Result<Vec<i64>> {
        let event = self.event;
        let others: Vec<_> = recent
            .iter()
            .filter(|other| other.seq != event.seq)
            .collect();

        // An earlier attempt of this event may have sent only some of the keys that later events
        // have relied on.
        let is_first_try = !matches!(self.mode, DecisionMode::Replay) && event.is_first_attempt;
        if !is_first_try || !others.iter().all(|other| self.may_have_key(other)) {
            return Ok(Vec::new());
        }

        let facts = &self.snapshot.facts;
        let old_order = order_tied(&event.source, &event.entity, position, others, facts)?;
        if old_order.is_linked || old_order.events.len() == 1 {
            Ok(old_order.events.iter().map(|tied| tied.seq).collect())
        } else {
            Ok(Vec::new())
        }
    }
}

/// Sums up what is known about the tie at `position`.
/// Each new event raises the result, so revised keys are above earlier ones.
fn generation_of(recent: &[EventSummary], position: &Position) -> TieGeneration {
    let last_arrival_ms = recent.iter().map(|event| event.received_at_ms).max();
    let tied = recent
        .iter()
        .filter(|event| moment(&event.position) == moment(position))
        .count();
    TieGeneration {
        received_at_ms: last_arrival_ms.unwrap_or(0),
        tied,
        known: recent.len(),
    }
}
