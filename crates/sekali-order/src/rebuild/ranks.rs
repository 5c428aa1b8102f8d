//! Sorts an entity's stored events.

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

/// A stored event that counts.
#[derive(Debug)]
pub struct RankedEvent {
    /// The event, with the position that its entity had or would have had after it.
    pub event: EventSummary,
    /// When its entity was last reset before it.
    pub epoch: Option<i64>,
    /// Whether it is newer than the entity's position.
    pub follows_position: bool,
    /// The number of the last event before the entity's reset, if the reset discarded this one.
    discarded_until: Option<i64>,
}

/// The places of the events of several entities.
#[derive(Default)]
pub struct EventRanks {
    by_seq: HashMap<i64, EventRank>,
    entities: usize,
}

struct EventRank {
    entity: usize,
    place: usize,
    discarded_until: Option<i64>,
}

impl EventRanks {
    /// Adds the events of one more entity, as [`rank`] returned them.
    pub fn add(&mut self, events: &[RankedEvent]) {
        for (place, ranked) in events.iter().enumerate() {
            let rank = EventRank {
                entity: self.entities,
                place,
                discarded_until: ranked.discarded_until,
            };
            self.by_seq.insert(ranked.event.seq, rank);
        }
        self.entities += 1;
    }

    /// Returns whether one event is newer than another.
    pub fn is_newer(&self, one: &Origin, other: &Origin) -> bool {
        match (self.by_seq.get(&one.seq), self.by_seq.get(&other.seq)) {
            (Some(own), Some(theirs)) if own.entity == theirs.entity => own.place > theirs.place,
            (_, Some(theirs)) if theirs.discarded_until.is_some_and(|last| one.seq > last) => true,
            (Some(own), _) if own.discarded_until.is_some_and(|last| other.seq > last) => false,
            _ => one.is_newer(other),
        }
    }
}

/// Returns whether an event with this status has had its turn. A dead letter has not.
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

/// Returns those of an entity's events that have had their turn or are erased, oldest first.
pub fn rank(
    source: &SourceRules<'_>,
    key: &EntityKey,
    snapshot: &Snapshot<'_>,
) -> Result<Vec<RankedEvent>> {
    let state = snapshot.entity(key)?;
    let history = snapshot.facts.history(key)?;
    let origins = origins_of(key, state)?;
    let last_before_reset = history
        .iter()
        .rfind(|event| event.precedes_reset)
        .map(|event| event.seq);
    let events = revive(history, &origins, &snapshot.facts)?;
    let discarded = events
        .iter()
        .rposition(|event| event.precedes_reset)
        .map_or(0, |last| last + 1);
    let discarded: HashSet<i64> = events[..discarded].iter().map(|event| event.seq).collect();
    let sorting = RankSorter {
        source,
        key,
        last: state.position.as_ref(),
        facts: &snapshot.facts,
    };
    let mut follows_position = state.position.is_none();
    let mut ranked = Vec::new();
    for event in sorting.sort(events)? {
        let is_discarded = discarded.contains(&event.seq);
        let is_last = sorting.is_last(&event);
        ranked.push(RankedEvent {
            event,
            epoch: if is_discarded { None } else { origins.epoch },
            follows_position,
            discarded_until: if is_discarded {
                last_before_reset
            } else {
                None
            },
        });
        follows_position |= is_last;
    }
    Ok(ranked)
}

/// Moves the events that arrived before the entity's last reset, and were applied after it, behind those that it discarded.
fn revive(
    history: &[EventSummary],
    origins: &EntityOrigins,
    facts: &Facts<'_>,
) -> Result<Vec<EventSummary>> {
    let last = history.iter().rposition(|event| event.precedes_reset);
    let (Some(reset_ms), Some(last)) = (origins.epoch, last) else {
        return Ok(history.to_vec());
    };
    let (earlier, later) = history.split_at(last + 1);
    let mut events = Vec::new();
    let mut revived = Vec::new();
    for (event, attempts) in earlier
        .iter()
        .zip(for_all(earlier, |event| facts.attempts(event.seq))?)
    {
        // A reset clears the origins, and they outlive the attempts.
        let is_origin = origins
            .events()
            .iter()
            .any(|origin| origin.event_id == event.position.event_id);
        if is_origin
            || attempts
                .iter()
                .any(|attempt| attempt.was_newest && attempt.started_at > reset_ms)
        {
            revived.push(EventSummary {
                precedes_reset: false,
                ..event.clone()
            });
        } else {
            events.push(event.clone());
        }
    }
    if let Some(discarded) = events.last_mut() {
        discarded.precedes_reset = true;
    }
    events.extend(revived);
    events.extend_from_slice(later);
    Ok(events)
}

struct RankSorter<'a> {
    source: &'a SourceRules<'a>,
    key: &'a EntityKey,
    /// The entity's position.
    last: Option<&'a Position>,
    facts: &'a Facts<'a>,
}

impl RankSorter<'_> {
    /// Sorts events from oldest to newest. They are in arrival order, apart from what [`revive`] has moved.
    ///
    /// This is an insertion sort, because the workers' comparison prefers the earlier of two events with the same version.
    fn sort(&self, events: Vec<EventSummary>) -> Result<Vec<EventSummary>> {
        let mut sorted = Vec::with_capacity(events.len());
        // The events before this index came before a reset, and are older than all others.
        let mut reset_at = 0;
        for_all(events, |event| {
            let precedes_reset = event.precedes_reset;
            let counts = has_had_its_turn(event.status) || event.status == Some(Status::Erased);
            let inserted = if counts {
                self.insert(event, &mut sorted, reset_at)
            } else {
                Ok(())
            };
            if precedes_reset {
                reset_at = sorted.len();
            }
            inserted
        })?;
        Ok(sorted)
    }

    /// Inserts an event at or after `first`. If a comparison lacks something, the event stays there, so that later ones can ask too.
    fn insert(
        &self,
        mut event: EventSummary,
        sorted: &mut Vec<EventSummary>,
        first: usize,
    ) -> Result<()> {
        let positioned = PositionedEvent::of_stored(self.source, self.key, &event);
        let mut index = sorted.len();
        let mut follows = Ok(false);
        while index > first {
            follows = self.follows(&positioned, &event, &sorted[index - 1]);
            if !matches!(follows, Ok(false)) {
                break;
            }
            index -= 1;
        }
        event.position = match self.last {
            Some(last) if self.is_last(&event) => last.clone(),
            _ => positioned.position_after(sorted[..index].last().map(|before| &before.position)),
        };
        sorted.insert(index, event);
        follows.map(drop)
    }

    fn follows(
        &self,
        positioned: &PositionedEvent<'_>,
        event: &EventSummary,
        other: &EventSummary,
    ) -> Result<bool> {
        // Workers do not apply events strictly in arrival order, so their decision takes precedence.
        let was_compared = |event: &EventSummary| {
            matches!(
                event.status,
                Some(Status::Processed | Status::IgnoredOutOfOrder)
            )
        };
        if was_compared(event)
            && was_compared(other)
            && (self.is_last(event) || self.is_last(other))
        {
            return Ok(self.is_last(event));
        }
        Ok(
            match positioned.compare(Some(&other.position), self.facts)?.0 {
                Freshness::Stale(Reason::EqualVersion) => {
                    event.status == Some(Status::Processed)
                        && other.status == Some(Status::IgnoredOutOfOrder)
                }
                standing => standing == Freshness::Newer,
            },
        )
    }

    fn is_last(&self, event: &EventSummary) -> bool {
        self.last
            .is_some_and(|last| last.event_id == event.position.event_id)
    }
}
