//! Gives an event the sort key by which an application's `latest` handlers order it.
//!
//! The key follows from the event alone, except if the gate overrules its position or payloads order a tie. An event
//! can then show that others were ordered wrongly. Those get higher keys and are sent again.

use sekali_model::order::{Position, Tie};
use sekali_model::placed::HandlerPosition;
use sekali_model::reason::{Reason, Status};

use super::entity::EntityBefore;
use super::entity::chain::order_tied;
use super::entity::untimed::{is_restored, overtakers};
use crate::decision::{Comparison, Placement};
use crate::event::OrderEvent;
use crate::mode::DecisionMode;
use crate::rules::compare::{Freshness, moment};
use crate::rules::sort_key::{Generation, SortKey, TiePlace, revise};
use crate::rules::tick::{MAX_CHAIN, SequenceValue};
use crate::snapshot::Snapshot;
use crate::snapshot::facts::{EventSummary, RECENT_EVENTS};
use crate::snapshot::missing::Result;

/// Places an event. If its source links events, the caller must hold the entity's lock.
pub(super) fn place(
    event: &OrderEvent<'_>,
    entity: Option<&EntityBefore<'_, '_>>,
    comparison: Comparison,
    occasion: DecisionMode,
    snapshot: &Snapshot<'_>,
) -> Result<Placement> {
    // An event that a reset has discarded is compared with nothing.
    let current = if comparison.precedes_reset {
        None
    } else {
        entity
    };
    let placing = SortKeyBuilder {
        event,
        comparison,
        occasion,
        snapshot,
        last: current.and_then(EntityBefore::last),
        last_reset: current.and_then(|entity| entity.origins.epoch),
    };
    let source = &event.source;
    let others = if current.is_some() && (source.links_events() || source.has_untimed) {
        placing.others()?
    } else {
        Vec::new()
    };
    let mut placement = Placement {
        sort_key: placing.own_key(placing.floor(others.clone())?),
        raised: Vec::new(),
        forwarded_earlier: Vec::new(),
        by_states: Vec::new(),
    };
    if source.links_events() && event.position.is_placed() && !event.position.is_import() {
        for at in placing.ties_to_revise(&others) {
            placing.revise(at, &mut placement)?;
        }
    }
    if matches!(occasion, DecisionMode::Forward) && event.remapped.is_untimed {
        placement.forwarded_earlier = overtakers(event, &snapshot.facts)?
            .into_iter()
            .cloned()
            .collect();
    }
    Ok(placement)
}

/// One event that is being placed.
struct SortKeyBuilder<'a> {
    event: &'a OrderEvent<'a>,
    comparison: Comparison,
    /// It shows which other events of the entity the application has keys for.
    occasion: DecisionMode,
    snapshot: &'a Snapshot<'a>,
    /// The position of the entity's last event.
    last: Option<&'a Position>,
    last_reset: Option<i64>,
}

impl<'a> SortKeyBuilder<'a> {
    /// Lists the entity's other recent events that the application may have keys for, newest first.
    ///
    /// The entity's stored position is not enough. Events that matched no effect did not move it, but a replay can send them.
    fn others(&self) -> Result<Vec<&'a EventSummary>> {
        let event = self.event;
        let facts = &self.snapshot.facts;
        let mut others: Vec<_> = facts.recent(&event.entity, None)?.iter().collect();
        // This event's key must pass every event without a time that arrived after its date. The recent ones may not reach back that far.
        let arrived_later = |other: &&EventSummary| {
            Some(other.received_at.saturating_mul(1_000_000)) >= event.position.occurred_at
        };
        if event.source.has_untimed
            && !(event.remapped.is_untimed || self.comparison.is_late())
            && others.len() == RECENT_EVENTS
            && others.iter().all(arrived_later)
        {
            others = facts.history(&event.entity)?.iter().rev().collect();
        }
        others.retain(|other| other.seq != event.seq && self.has_key(other));
        Ok(others)
    }

    fn has_finished(&self, other: &EventSummary) -> bool {
        let mut statuses = other
            .status
            .iter()
            .chain(self.snapshot.finished.get(&other.seq));
        statuses.any(|status| status.is_applied())
    }

    /// Returns whether the application may have a key for an event that still counts.
    fn has_key(&self, other: &EventSummary) -> bool {
        let follows_reset = self
            .last_reset
            .is_none_or(|reset| other.received_at > reset);
        follows_reset
            && !other.position.is_import()
            && (matches!(self.occasion, DecisionMode::Forward) || self.has_finished(other))
    }

    /// Returns the key of the last event without a time that this one follows, which may be itself.
    ///
    /// Such a key has the event's arrival, so that it depends on nothing that a restore or a request in flight could hide.
    /// Say a deletion arrives at 12:00, and then a restore that is dated 11:59. The restore's key starts with the deletion's.
    fn floor(&self, mut earlier: Vec<&EventSummary>) -> Result<Option<SortKey>> {
        let event = self.event;
        if self.comparison.is_late() {
            return Ok(None);
        }
        // A replay to a destination retells the story in the order of arrival. So do forwards that are still on their way.
        let is_replay = matches!(self.occasion, DecisionMode::Replay);
        earlier.retain(|other| other.seq < event.seq || !is_replay && self.has_finished(other));
        let own = (event.seq, event.received_at_ms, &event.position.event_id);
        let mut untimed = event.remapped.is_untimed.then_some(own);
        for other in earlier.iter().filter(|other| !other.position.is_placed()) {
            if untimed.is_none_or(|(seq, ..)| seq < other.seq)
                && self.follows_untimed(other, &earlier)?
            {
                untimed = Some((other.seq, other.received_at, &other.position.event_id));
            }
        }
        let Some((seq, received_at, event_id)) = untimed else {
            return Ok(None);
        };
        // The sender's clock may be ahead.
        let last = self.placed_last();
        let passed = earlier
            .iter()
            .filter(|other| other.seq < seq)
            .map(|other| &other.position)
            .chain(last.filter(|last| seq == event.seq || last.event_id == *event_id));
        let position = Position {
            version: last.unwrap_or(&event.position).version,
            occurred_at: passed
                .filter_map(|passed| passed.occurred_at)
                .chain([received_at.saturating_mul(1_000_000)])
                .max(),
            rank: i64::MAX,
            event_id: event_id.clone(),
        };
        Ok(Some(self.key(
            position,
            None,
            TiePlace::Arrival { received_at, seq },
        )))
    }

    /// Returns whether the event, which the gate finds newer, follows one without a time.
    ///
    /// The entity's position says nothing of an event that is on its way or matched no effect.
    fn follows_untimed(&self, untimed: &EventSummary, earlier: &[&EventSummary]) -> Result<bool> {
        let facts = &self.snapshot.facts;
        let is_known =
            self.has_finished(untimed) && untimed.status != Some(Status::IgnoredUnmatched);
        if is_known || self.event.remapped.restores {
            return Ok(true);
        }
        let is_older = earlier.iter().any(|other| {
            other.seq < untimed.seq && moment(&other.position) > moment(&self.event.position)
        });
        let is_behind = is_older
            || facts
                .payload(untimed.seq)?
                .is_some_and(|payload| payload.remapped.deletes);
        Ok(!is_behind || is_restored(untimed.seq, earlier, facts)?)
    }

    /// Returns the position of the entity's last event, if that has a version or a time.
    fn placed_last(&self) -> Option<&'a Position> {
        self.last.filter(|last| last.is_placed())
    }

    /// Returns the key that agrees with the gate's decision, before any tie is revised.
    fn own_key(&self, floor: Option<SortKey>) -> SortKey {
        let Self {
            event, comparison, ..
        } = self;
        let own = &event.position;
        let usual = if !own.is_placed() {
            // Neither a version nor a time: the rank must not decide either.
            self.key(
                Position {
                    rank: 0,
                    ..own.clone()
                },
                event.sequence,
                self.arrival(),
            )
        } else if event.source.tie == Tie::Id {
            self.key(own.clone(), event.sequence, TiePlace::Id)
        } else {
            self.key(own.clone(), event.sequence, self.arrival())
        };
        let is_overruled = |last| {
            comparison.is_late() && moment(own) > moment(last)
                || comparison.freshness == Freshness::Stale(Reason::EqualVersion)
        };
        match (
            floor.filter(|floor| moment(own) < moment(&floor.position)),
            self.placed_last(),
        ) {
            (Some(floor), _) if floor.tie == self.arrival() => floor,
            (Some(floor), _) => SortKey {
                after: Some(Box::new(floor)),
                ..usual
            },
            (None, Some(last)) if !comparison.is_late() && moment(own) < moment(last) => {
                self.key(own.behind(last), None, self.arrival())
            }
            (None, Some(last)) if is_overruled(last) => {
                let position = Position {
                    event_id: own.event_id.clone(),
                    ..*last
                };
                self.key(position, None, TiePlace::Overruled(own.occurred_at))
            }
            (None, _) => usual,
        }
    }

    fn key(&self, position: Position, sequence: Option<SequenceValue>, tie: TiePlace) -> SortKey {
        SortKey {
            after: None,
            epoch: self.last_reset,
            outranks_versions: self.event.remapped.drops_version,
            position,
            sequence,
            tie,
        }
    }

    fn arrival(&self) -> TiePlace {
        TiePlace::Arrival {
            received_at: self.event.received_at_ms,
            seq: self.event.seq,
        }
    }

    /// Returns the positions at which the event may change the order of tied events: its own, and the entity's newest.
    fn ties_to_revise(&self, others: &[&'a EventSummary]) -> Vec<&'a Position> {
        let own = &self.event.position;
        let positions = others.iter().map(|other| &other.position);
        match positions.chain(self.last).max_by_key(|other| moment(other)) {
            // A late event may be the one that the newest events follow.
            Some(newest) if moment(newest) > moment(own) => vec![own, newest],
            Some(newest) if moment(newest) == moment(own) => vec![own],
            _ => Vec::new(),
        }
    }

    /// Orders the events that are tied with `at`, without the new event and with it. Those whose places change get new keys.
    fn revise(&self, at: &Position, placement: &mut Placement) -> Result<()> {
        let event = self.event;
        let facts = &self.snapshot.facts;
        // As for the gate, an event that waits or has failed still shows the order of the others.
        let recent = facts.recent(&event.entity, Some(at))?;
        let generation = Generation {
            received_at: recent
                .iter()
                .map(|other| other.received_at)
                .max()
                .unwrap_or(0),
            tied: recent
                .iter()
                .filter(|other| moment(&other.position) == moment(at))
                .count(),
            known: recent.len(),
        };
        if generation.tied < 2 {
            return Ok(());
        }
        let after = order_tied(
            &event.source,
            &event.entity,
            at,
            recent.iter().collect(),
            facts,
        )?;
        let places = if after.is_linked && generation.tied <= MAX_CHAIN {
            let seqs: Vec<_> = after.events.iter().map(|tied| tied.seq).collect();
            revise(&self.order_of_keys(at, recent)?, &seqs, generation)
        } else if self.comparison.tie.is_none() {
            Vec::new()
        } else if self.comparison.is_late() {
            // The others keep their order, and the gate has compared this event with the last of them.
            vec![(event.seq, TiePlace::First(generation.tied))]
        } else {
            vec![(event.seq, self.arrival())]
        };
        for tied in after.events {
            let Some(&(_, tie)) = places.iter().find(|(seq, _)| *seq == tied.seq) else {
                continue;
            };
            if tied.seq == event.seq {
                placement.sort_key.tie = tie;
            } else if self.has_key(tied) {
                let sort_key = SortKey {
                    position: tied.position.clone(),
                    tie,
                    ..placement.sort_key.clone()
                };
                let placed = HandlerPosition {
                    sort_key: sort_key.to_string(),
                    replayed_at: None,
                    is_latest_only: true,
                };
                placement.raised.push((tied.clone(), placed));
            }
        }
        Ok(())
    }

    /// Returns the order that the keys of the other tied events have. If that is not certain, it is empty, so all get new keys.
    fn order_of_keys(&self, at: &Position, recent: &[EventSummary]) -> Result<Vec<i64>> {
        let event = self.event;
        let others: Vec<_> = recent
            .iter()
            .filter(|other| other.seq != event.seq)
            .collect();
        // An earlier attempt may have sent only some of the keys that later events have relied on.
        let is_new = !matches!(self.occasion, DecisionMode::Replay) && event.is_first_attempt;
        if !is_new || !others.iter().all(|other| self.has_key(other)) {
            return Ok(Vec::new());
        }
        let tied = order_tied(
            &event.source,
            &event.entity,
            at,
            others,
            &self.snapshot.facts,
        )?;
        if tied.is_linked || tied.events.len() == 1 {
            Ok(tied.events.iter().map(|tied| tied.seq).collect())
        } else {
            Ok(Vec::new())
        }
    }
}
