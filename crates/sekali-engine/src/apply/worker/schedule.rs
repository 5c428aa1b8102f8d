//! Decides which of a worker's events the next transaction takes. It runs nothing.
//!
//! Events share a transaction as long as nothing fails.
//! After a failure, the same events run again with more isolation:
//!
//! 1. Each event gets a savepoint, so that only the faulty one is rolled back.
//! 2. If savepoints cannot help, or the transaction fails despite them, each event that may be at
//!    fault runs alone.
//!
//! Example: a batch has the events 0 to 4, all of one source with contiguous versions, which rules
//! out savepoints. The handler of event 2 returns an error. The next transactions have the events 0
//! and 1, then 2, then 3, then 4.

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
pub(crate) struct JobSchedule<'e> {
    events: &'e [MatchedEvent],
    /// The index of the first event that is not finished.
    next: usize,
    /// The time spent on effects. Batches that failed together do not count. Otherwise the job
    /// could end before it has isolated the faulty event, and the next claim would fail in the same
    /// way.
    spent: Duration,
    /// A batch that starts before this index gets savepoints.
    savepoints_end: usize,
    /// The indexes of the events that get a transaction of their own.
    run_alone: BTreeSet<usize>,
}

/// The events of one transaction.
pub(crate) struct NextBatch {
    pub(crate) range: Range<usize>,
    pub(crate) has_savepoints: bool,
    /// Whether decisions ask if the rows that they need exist, because the events have failed
    /// before.
    pub(crate) checks_rows_first: bool,
}

impl<'e> JobSchedule<'e> {
    pub(crate) fn new(events: &'e [MatchedEvent]) -> Self {
        Self {
            events,
            next: 0,
            spent: Duration::ZERO,
            savepoints_end: 0,
            run_alone: BTreeSet::new(),
        }
    }

    /// Returns the next round, or `None` if all events are finished or the rest must wait for a
    /// later claim.
    pub(crate) fn next(
        &mut self,
        consumer: &QueueConsumer,
        leases: &Mutex<Leases>,
    ) -> Option<NextBatch> {
        loop {
            let remaining = &self.events[self.next..];
            let first = remaining.first()?;

            // If the application has answered an event already, it is applied however late it is,
            // to avoid a second call.
            let is_out_of_time =
                first.answer.is_none() && self.spent > consumer.scheduler.claim_time_limit();
            if is_out_of_time || *consumer.stop.borrow() {
                return None;
            }

            // A batch ends before the first event that is no longer leased, because it was held or
            // taken over. That event is skipped.
            let leased_len = lock_leases(leases)
                .leased_prefix_len(remaining.iter().map(|matched| matched.event.seq));
            if leased_len == 0 {
                self.next += 1;
                continue;
            }

            let len = self.batch_len(&remaining[..leased_len], consumer);
            let has_failed_together = self.next < self.savepoints_end;
            let has_missed_row = len == 1 && first.event.waited_for == Some(Reason::WaitingForRow);
            return Some(NextBatch {
                range: self.next..self.next + len,
                has_savepoints: has_failed_together && len > 1,
                checks_rows_first: has_failed_together
                    || self.run_alone.contains(&self.next)
                    || has_missed_row,
            });
        }
    }

    /// Returns how many of the remaining events the next transaction takes. That is at least one.
    fn batch_len(&self, remaining: &[MatchedEvent], consumer: &QueueConsumer) -> usize {
        // An event whose lease expired may be what killed its last worker.
        if remaining[0].event.was_taken_over {
            return 1;
        }

        // A retry is likely to fail again, so it is kept apart from first attempts.
        let is_new = |matched: &MatchedEvent| matched.event.attempt == 1;
        let alike = remaining
            .iter()
            .take_while(|matched| is_new(matched) == is_new(&remaining[0]));
        let max_len = if self.next < self.savepoints_end {
            CAUTIOUS_LEN
        } else {
            usize::MAX
        };
        let len = consumer
            .scheduler
            .transaction_len(alike.take(max_len).map(source_of));

        // The batch ends before an event that has to run alone, unless it starts with that event.
        match self.run_alone.range(self.next..self.next + len).next() {
            None => len,
            Some(&index) if index == self.next => 1,
            Some(&index) => index - self.next,
        }
    }

    /// Records that the next events are finished, and how long their effects took.
    pub(crate) fn advance(&mut self, events: usize, took: Duration) {
        self.next += events;
        self.spent += took;
    }

    /// Records that the events of a round failed together.
    /// They run again with savepoints if that can help, or else some run alone.
    pub(crate) fn isolate(&mut self, round: NextBatch, error: &Error) {
        if !round.has_savepoints && can_use_savepoints(&self.events[round.range.clone()], error) {
            self.savepoints_end = round.range.end;
        } else {
            self.run_alone
                .extend(possibly_faulty(self.events, round.range, error));
        }
    }

    /// Records that one of a round's events has waited for a lock. Each of them then runs alone.
    pub(crate) fn separate(&mut self, round: NextBatch) {
        self.run_alone.extend(round.range);
    }
}

/// Returns whether savepoints can isolate the faulty event.
///
/// They cannot in these cases:
///
/// - The error names no event, as after a lost lease or a commit that a deferred constraint
///   refused.
/// - The event timed out or was preempted. It would only be interrupted again.
/// - A source has contiguous versions, chained previous values or state machines.
///   Other events of the entity then depend on more than the faulty event's effects.
fn can_use_savepoints(events: &[MatchedEvent], error: &Error) -> bool {
    let failure = match error {
        Error::Effect { failure, .. } => failure,
        Error::Together { failure, places } if !places.is_empty() => failure,
        _ => return false,
    };

    let mut sources = events.iter().map(|matched| &matched.source);
    !failure.reason.is_interruption() && !sources.any(|source| source.needs_entity_history())
}

/// Lists the events that may fail the next transaction.
///
/// If one event has failed, those are that event and all later ones of its source. If a grouped
/// write has failed, they are the events of that write. If the error names no event, they are all
/// events of the round.
fn possibly_faulty(events: &[MatchedEvent], range: Range<usize>, error: &Error) -> Vec<usize> {
    match error {
        Error::Effect { index, .. } => {
            let first = range.start + index;
            let source = &events[first].event.source;
            let is_same_source = |index: &usize| events[*index].event.source == *source;
            (first..range.end).filter(is_same_source).collect()
        }
        Error::Together { places, .. } if !places.is_empty() => {
            places.iter().map(|index| range.start + index).collect()
        }
        _ => range.collect(),
    }
}
