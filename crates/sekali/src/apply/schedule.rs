//! Decides which of a worker's events the next transaction takes. It runs nothing.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use super::prepare::Prepared;
use super::source_of;
use crate::model::error::Error;
use crate::queue::claims::{QueueConsumer, held};
use crate::store::Leases;

/// The events that a worker holds, and how far it has come.
///
/// Events that failed together run again with a savepoint each, so that only the faulty one is rolled back. If that one ends the
/// whole transaction, as one that hangs does, the suspects run alone.
pub(super) struct Schedule<'e> {
    events: &'e [Prepared],
    /// The index of the first event that is not finished.
    next: usize,
    /// The time of effects. That of a rolled-back batch does not count, or the next claim would fail in the same way.
    spent: Duration,
    /// The events before this index get savepoints.
    savepoints_end: usize,
    suspects: BTreeSet<usize>,
}

/// The events of one transaction.
pub(super) struct Round {
    pub(super) range: Range<usize>,
    pub(super) has_savepoints: bool,
}

impl<'e> Schedule<'e> {
    pub(super) fn new(events: &'e [Prepared]) -> Self {
        Self {
            events,
            next: 0,
            spent: Duration::ZERO,
            savepoints_end: 0,
            suspects: BTreeSet::new(),
        }
    }

    /// Returns `None` if all events are finished, or if the rest has to wait for its next turn.
    pub(super) fn next(&mut self, claims: &QueueConsumer, taken: &Mutex<Leases>) -> Option<Round> {
        loop {
            let open = &self.events[self.next..];
            // An application that has answered is not to be asked again.
            let is_out_of_time =
                open.first()?.answer.is_none() && self.spent > claims.scheduler.longest();
            if is_out_of_time || *claims.stop.borrow() {
                return None;
            }
            let leased = held(taken).holding(open.iter().map(|prepared| prepared.event.seq));
            if leased > 0 {
                let len = self.batch_len(&open[..leased], claims);
                return Some(Round {
                    range: self.next..self.next + len,
                    has_savepoints: len > 1 && self.next < self.savepoints_end,
                });
            }
            self.next += 1;
        }
    }

    fn batch_len(&self, open: &[Prepared], claims: &QueueConsumer) -> usize {
        if open[0].event.was_taken_over {
            return 1;
        }
        // A retry is likely to fail again, so it is kept apart from first attempts.
        let is_new = |prepared: &Prepared| prepared.event.attempt == 1;
        let alike = open
            .iter()
            .take_while(|prepared| is_new(prepared) == is_new(&open[0]));
        let len = claims.scheduler.step(alike.map(source_of));
        self.suspects
            .range(self.next..self.next + len)
            .next()
            .map_or(len, |suspect| (suspect - self.next).max(1))
    }

    /// Records that the next events are finished, and how long their effects took.
    pub(super) fn advance(&mut self, events: usize, took: Duration) {
        self.next += events;
        self.spent += took;
    }

    /// Records that the events of a round failed together.
    pub(super) fn isolate(&mut self, round: Round, error: &Error) {
        if !round.has_savepoints && may_have_parts(&self.events[round.range.clone()], error) {
            self.savepoints_end = round.range.end;
        } else {
            self.suspects
                .extend(suspects(self.events, round.range, error));
        }
    }
}

/// Tells whether the failing event can be undone alone. What others of its entity may do depends on more than its effects
/// where versions follow each other or steps are taken, and one that hangs would hang again.
fn may_have_parts(events: &[Prepared], error: &Error) -> bool {
    let failure = match error {
        Error::Effect { failure, .. } => failure,
        Error::Together { failure, places } if !places.is_empty() => failure,
        _ => return false,
    };
    let mut sources = events.iter().map(|prepared| &prepared.source);
    !failure.reason.is_interruption() && !sources.any(|source| source.looks_around())
}

/// Lists the events that may have failed a transaction: those whose writes went together, or, from the one that failed on, what
/// its source sent.
fn suspects(events: &[Prepared], step: Range<usize>, error: &Error) -> Vec<usize> {
    match error {
        Error::Effect { index, .. } => {
            let first = step.start + index;
            let source = &events[first].event.source;
            let is_of = |place: &usize| events[*place].event.source == *source;
            (first..step.end).filter(is_of).collect()
        }
        Error::Together { places, .. } if !places.is_empty() => {
            places.iter().map(|place| step.start + place).collect()
        }
        _ => step.collect(),
    }
}
