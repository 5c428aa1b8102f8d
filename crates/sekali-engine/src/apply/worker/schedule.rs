//! Decides which of a worker's events the next transaction takes. It runs nothing.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use sekali_db::error::Error;
use sekali_model::reason::Reason;

use crate::apply::prepare::{MatchedEvent, source_of};
use crate::queue::claims::{CAUTIOUS_LEN, QueueConsumer, lock_leases};
use crate::store::Leases;

/// A worker's leased events and its progress through them.
///
/// Events that failed together run again with a savepoint each, so that only the faulty one is rolled back. If that
/// event aborts the whole transaction, for example by timing out, the suspects run alone.
pub(crate) struct JobSchedule<'e> {
    events: &'e [MatchedEvent],
    /// The index of the first event that is not finished.
    next: usize,
    /// Time spent on effects. Rolled-back batches do not count, or the next claim would fail in the same way.
    spent: Duration,
    /// The events before this index get savepoints.
    savepoints_end: usize,
    suspects: BTreeSet<usize>,
}

/// The events of one transaction.
pub(crate) struct NextBatch {
    pub(crate) range: Range<usize>,
    pub(crate) has_savepoints: bool,
    /// Whether the events have failed before, so that their rows are checked before they are decided.
    pub(crate) checks_rows_first: bool,
}

impl<'e> JobSchedule<'e> {
    pub(crate) fn new(events: &'e [MatchedEvent]) -> Self {
        Self {
            events,
            next: 0,
            spent: Duration::ZERO,
            savepoints_end: 0,
            suspects: BTreeSet::new(),
        }
    }

    /// Returns the next round, or `None` if all events are finished or the rest must wait for a later claim.
    pub(crate) fn next(
        &mut self,
        consumer: &QueueConsumer,
        leases: &Mutex<Leases>,
    ) -> Option<NextBatch> {
        loop {
            let remaining = &self.events[self.next..];
            // An event that its application has answered is always finished, to avoid a second call.
            let is_out_of_time = remaining.first()?.answer.is_none()
                && self.spent > consumer.scheduler.claim_time_limit();
            if is_out_of_time || *consumer.stop.borrow() {
                return None;
            }
            let leased =
                lock_leases(leases).holding(remaining.iter().map(|prepared| prepared.event.seq));
            if leased > 0 {
                let len = self.batch_len(&remaining[..leased], consumer);
                return Some(NextBatch {
                    range: self.next..self.next + len,
                    has_savepoints: len > 1 && self.next < self.savepoints_end,
                    checks_rows_first: self.next < self.savepoints_end
                        || self.suspects.contains(&self.next)
                        || (len == 1
                            && remaining[0].event.waited_for == Some(Reason::WaitingForRow)),
                });
            }
            self.next += 1;
        }
    }

    fn batch_len(&self, remaining: &[MatchedEvent], consumer: &QueueConsumer) -> usize {
        if remaining[0].event.was_taken_over {
            return 1;
        }
        // A retry is likely to fail again, so it is kept apart from first attempts.
        let is_new = |prepared: &MatchedEvent| prepared.event.attempt == 1;
        let alike = remaining
            .iter()
            .take_while(|prepared| is_new(prepared) == is_new(&remaining[0]));
        let most = if self.next < self.savepoints_end {
            CAUTIOUS_LEN
        } else {
            usize::MAX
        };
        let len = consumer
            .scheduler
            .transaction_len(alike.take(most).map(source_of));
        self.suspects
            .range(self.next..self.next + len)
            .next()
            .map_or(len, |suspect| (suspect - self.next).max(1))
    }

    /// Records that the next events are finished, and how long their effects took.
    pub(crate) fn advance(&mut self, events: usize, took: Duration) {
        self.next += events;
        self.spent += took;
    }

    /// Records that the events of a round failed together.
    pub(crate) fn isolate(&mut self, round: NextBatch, error: &Error) {
        if !round.has_savepoints && can_use_savepoints(&self.events[round.range.clone()], error) {
            self.savepoints_end = round.range.end;
        } else {
            self.suspects
                .extend(suspects(self.events, round.range, error));
        }
    }

    /// Records that one of a round's events has waited for a lock. Each of them then runs alone.
    pub(crate) fn separate(&mut self, round: NextBatch) {
        self.suspects.extend(round.range);
    }
}

/// Returns whether savepoints can isolate the faulty event.
///
/// They cannot with contiguous versions, chained previous values or state machines, because other events of the entity
/// then depend on more than its effects. An event that was interrupted would only be interrupted again.
fn can_use_savepoints(events: &[MatchedEvent], error: &Error) -> bool {
    let failure = match error {
        Error::Effect { failure, .. } => failure,
        Error::Together {
            failure,
            places: indexes,
        } if !indexes.is_empty() => failure,
        _ => return false,
    };
    let mut sources = events.iter().map(|prepared| &prepared.source);
    !failure.reason.is_interruption() && !sources.any(|source| source.needs_entity_history())
}

/// Lists the events that may fail the next transaction: the members of a failed group write, or else the failed event
/// and all later ones of its source.
fn suspects(events: &[MatchedEvent], range: Range<usize>, error: &Error) -> Vec<usize> {
    match error {
        Error::Effect { index, .. } => {
            let first = range.start + index;
            let source = &events[first].event.source;
            let is_same_source = |index: &usize| events[*index].event.source == *source;
            (first..range.end).filter(is_same_source).collect()
        }
        Error::Together {
            places: indexes, ..
        } if !indexes.is_empty() => indexes.iter().map(|index| range.start + index).collect(),
        _ => range.collect(),
    }
}
