//! Sorts the stored events of an entity, so that a rebuild can compare any two of them without
//! reading their payloads again.
//!
//! The order must agree with what the workers decided. So it takes their tie-breakers into account,
//! and also resets: every event that a reset has discarded is older than all events after the
//! reset.

use foldhash::{HashMap, HashSet};
use sekali_model::event::EntityKey;
use sekali_model::order::Position;
use sekali_model::reason::{Reason, Status};

use crate::decide::entity::tie::PositionedEvent;
use crate::rules::compare::Freshness;
use crate::schema::SourceRules;
use crate::snapshot::facts::{EventSummary, Facts};
use crate::snapshot::missing::{Result, for_all};
use crate::snapshot::{Snapshot, origins_of};
use crate::stored::origin::Origin;
use crate::stored::origins::EntityOrigins;

/// A stored event that takes part in a rebuild.
#[derive(Debug)]
pub struct RankedEvent {
    /// The event, with the position that its entity had or would have had after it.
    pub event: EventSummary,
    /// When the entity was last reset, in milliseconds UTC.
    /// `None` if it never was, or if the reset discarded this event.
    pub epoch_ms: Option<i64>,
    /// Whether the event is newer than the entity's stored position.
    pub follows_position: bool,
    /// If a reset discarded this event: the inbox number of the last event that arrived before the
    /// reset.
    discarded_until: Option<i64>,
}

/// The sorted events of several entities.
#[derive(Default)]
pub struct EventRanks {
    by_seq: HashMap<i64, EventRank>,
    entity_count: usize,
}

/// Where one event is in the order of its entity.
struct EventRank {
    /// Entities are numbered in the order in which they were added.
    entity: usize,
    /// The index among the entity's events, oldest first.
    index: usize,
    /// See [`RankedEvent::discarded_until`].
    discarded_until: Option<i64>,
}

impl EventRank {
    /// Returns whether a reset discarded this event before the event `seq` arrived.
    fn was_discarded_before(&self, seq: i64) -> bool {
        self.discarded_until.is_some_and(|last_seq| seq > last_seq)
    }
}

impl EventRanks {
    /// Adds the events of one more entity, as [`rank`] returned them.
    pub fn add(&mut self, events: &[RankedEvent]) {
        for (index, ranked) in events.iter().enumerate() {
            let rank = EventRank {
                entity: self.entity_count,
                index,
                discarded_until: ranked.discarded_until,
            };
            self.by_seq.insert(ranked.event.seq, rank);
        }
        self.entity_count += 1;
    }

    /// Returns whether one event is newer than another.
    pub fn is_newer(&self, one: &Origin, other: &Origin) -> bool {
        let rank = self.by_seq.get(&one.seq);
        let other_rank = self.by_seq.get(&other.seq);
        if let Some(rank) = rank
            && let Some(other_rank) = other_rank
            && rank.entity == other_rank.entity
        {
            return rank.index > other_rank.index;
        }

        // A reset also gives up what its entity wrote to shared rows.
        // So a discarded event loses to any event that arrived later.
        //
        // Example: a customer's event is dated a year ahead by mistake, and an operator resets the
        // customer. A subscription's event that arrives afterwards is newer, although its time is
        // earlier.
        if other_rank.is_some_and(|other_rank| other_rank.was_discarded_before(one.seq)) {
            return true;
        }
        if rank.is_some_and(|rank| rank.was_discarded_before(other.seq)) {
            return false;
        }

        one.is_newer(other)
    }
}

/// Returns whether an event with this status has had its turn, and was applied or ignored.
/// A dead letter has not.
pub fn has_had_its_turn(status: Option<Status>) -> bool {
    matches!(
        status,
        Some(
            Status::Processed
                | Status::IgnoredOutOfOrder
                | Status::IgnoredUnmatched
                | Status::IgnoredTransition
        )
    )
}

/// Returns the result of [`rank`] for each entity, or all the facts that they lack.
pub fn rank_each(
    entities: &[(SourceRules<'_>, &EntityKey)],
    snapshot: &Snapshot<'_>,
) -> Result<Vec<Vec<RankedEvent>>> {
    for_all(entities, |(source, key)| rank(source, key, snapshot))
}

/// Returns those of an entity's events that have had their turn or are erased, oldest first.
pub fn rank(
    source: &SourceRules<'_>,
    key: &EntityKey,
    snapshot: &Snapshot<'_>,
) -> Result<Vec<RankedEvent>> {
    let state = snapshot.entity(key)?;
    let history = snapshot.facts.history(key)?;
    let origins = origins_of(key, state)?;

    // If the entity was reset, split its events into those that the reset discarded and those that
    // still count.
    let last_seq_before_reset = history
        .iter()
        .rfind(|event| event.precedes_reset)
        .map(|event| event.seq);
    let events = move_replayed_after_reset(history, &origins, &snapshot.facts)?;
    let discarded_len = events
        .iter()
        .rposition(|event| event.precedes_reset)
        .map_or(0, |last| last + 1);
    let discarded: HashSet<i64> = events[..discarded_len]
        .iter()
        .map(|event| event.seq)
        .collect();

    let sorter = RankSorter {
        source,
        key,
        entity_position: state.position.as_ref(),
        facts: &snapshot.facts,
    };
    let sorted = sorter.sort(events)?;

    // Every event after the entity's last one is newer than the entity's position.
    // Without a position, all events are.
    let mut follows_position = state.position.is_none();
    let mut ranked = Vec::new();
    for event in sorted {
        let is_discarded = discarded.contains(&event.seq);
        let is_last = sorter.is_last(&event);
        ranked.push(RankedEvent {
            event,
            epoch_ms: if is_discarded { None } else { origins.epoch_ms },
            follows_position,
            discarded_until: if is_discarded {
                last_seq_before_reset
            } else {
                None
            },
        });
        follows_position |= is_last;
    }
    Ok(ranked)
}

/// Moves the events that arrived before the entity's last reset, but were applied after it, behind
/// the events that it discarded.
///
/// Example: a sender is restored from a backup after version 9, so its new version 1 is ignored. An
/// operator resets the entity and replays version 1. Both events arrived before the reset, but only
/// version 9 is discarded, and version 1 is the newer one.
fn move_replayed_after_reset(
    history: &[EventSummary],
    origins: &EntityOrigins,
    facts: &Facts<'_>,
) -> Result<Vec<EventSummary>> {
    let Some(reset_ms) = origins.epoch_ms else {
        return Ok(history.to_vec());
    };
    let Some(last_before_reset) = history.iter().rposition(|event| event.precedes_reset) else {
        return Ok(history.to_vec());
    };
    let (before_reset, after_reset) = history.split_at(last_before_reset + 1);
    let attempts_of_each = for_all(before_reset, |event| facts.attempts(event.seq))?;

    let mut discarded = Vec::new();
    let mut replayed = Vec::new();
    for (event, attempts) in before_reset.iter().zip(attempts_of_each) {
        // A reset clears the origins, so an event that is an origin was applied since.
        // That still shows after its attempts are pruned.
        let is_origin = origins
            .events()
            .iter()
            .any(|origin| origin.event_id == event.position.event_id);
        let was_applied_since = attempts
            .iter()
            .any(|attempt| attempt.was_newest && attempt.started_at_ms > reset_ms);

        if is_origin || was_applied_since {
            replayed.push(EventSummary {
                precedes_reset: false,
                ..event.clone()
            });
        } else {
            discarded.push(event.clone());
        }
    }

    // The event that marked the reset may have moved, so mark the last one that has not.
    if let Some(last_discarded) = discarded.last_mut() {
        last_discarded.precedes_reset = true;
    }

    let mut events = discarded;
    events.extend(replayed);
    events.extend_from_slice(after_reset);
    Ok(events)
}

/// Sorts the events of one entity.
struct RankSorter<'a> {
    source: &'a SourceRules<'a>,
    key: &'a EntityKey,
    /// The position of the entity's last event, as the workers have stored it.
    entity_position: Option<&'a Position>,
    facts: &'a Facts<'a>,
}

impl RankSorter<'_> {
    /// Sorts events from oldest to newest.
    /// They come in arrival order, apart from what [`move_replayed_after_reset`] has moved.
    ///
    /// This is an insertion sort, because the workers' comparison is not symmetric: of two events
    /// with the same version, it prefers the one that came first.
    fn sort(&self, events: Vec<EventSummary>) -> Result<Vec<EventSummary>> {
        let mut sorted = Vec::with_capacity(events.len());
        // The events before this index came before a reset, and are older than all others.
        let mut first_after_reset = 0;

        for_all(events, |event| {
            let precedes_reset = event.precedes_reset;
            let takes_part = has_had_its_turn(event.status) || event.status == Some(Status::Erased);
            let inserted = if takes_part {
                self.insert(event, &mut sorted, first_after_reset)
            } else {
                Ok(())
            };

            // The reset counts even if a fact is missing, so the error is returned only afterwards.
            if precedes_reset {
                first_after_reset = sorted.len();
            }
            inserted
        })?;
        Ok(sorted)
    }

    /// Inserts an event into `sorted`, at `min_index` or later.
    ///
    /// If a comparison lacks a fact, the event is still inserted where the search stopped, and the
    /// error is returned afterwards. Later events are then compared with it too, so that the facts
    /// which they lack can be loaded in the same round.
    fn insert(
        &self,
        mut event: EventSummary,
        sorted: &mut Vec<EventSummary>,
        min_index: usize,
    ) -> Result<()> {
        let positioned = PositionedEvent::of_stored(self.source, self.key, &event);

        let mut index = sorted.len();
        let mut result = Ok(());
        while index > min_index {
            match self.is_newer(&positioned, &event, &sorted[index - 1]) {
                Ok(true) => break,
                Ok(false) => index -= 1,
                Err(error) => {
                    result = Err(error);
                    break;
                }
            }
        }

        // An event without a time takes its position from the event before it.
        // For the entity's last event, that is already stored.
        event.position = match self.entity_position {
            Some(stored) if self.is_last(&event) => stored.clone(),
            _ => {
                let previous = sorted[..index].last();
                positioned.position_after(previous.map(|previous| &previous.position))
            }
        };
        sorted.insert(index, event);
        result
    }

    /// Returns whether `event` is newer than `other`.
    /// `positioned` is `event`, prepared for comparisons.
    fn is_newer(
        &self,
        positioned: &PositionedEvent<'_>,
        event: &EventSummary,
        other: &EventSummary,
    ) -> Result<bool> {
        // Workers do not apply events strictly in arrival order, so they may have broken a tie
        // differently than a comparison would now. Their decision takes precedence: the entity's
        // last event is newer than every other event that they have compared.
        let was_compared = |event: &EventSummary| {
            matches!(
                event.status,
                Some(Status::Processed | Status::IgnoredOutOfOrder)
            )
        };
        if was_compared(event) && was_compared(other) {
            if self.is_last(event) {
                return Ok(true);
            }
            if self.is_last(other) {
                return Ok(false);
            }
        }

        // Of two events with the same version, the one that was applied first wins.
        // Only their statuses show which that was.
        //
        // Example: `a` and `b` both have version 3.
        // `a` arrives first but is retried, so `b` is processed and `a` is ignored. `b` wins.
        let (freshness, _) = positioned.compare(Some(&other.position), self.facts)?;
        if freshness == Freshness::Stale(Reason::EqualVersion) {
            return Ok(event.status == Some(Status::Processed)
                && other.status == Some(Status::IgnoredOutOfOrder));
        }
        Ok(freshness == Freshness::Newer)
    }

    /// Returns whether the workers have stored this event as the entity's last.
    fn is_last(&self, event: &EventSummary) -> bool {
        self.entity_position
            .is_some_and(|last| last.event_id == event.position.event_id)
    }
}
