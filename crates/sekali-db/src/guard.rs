//! Interrupts SQLite statements that time out or block deliveries.
//!
//! SQLite calls the guard every few thousand steps of a statement. An effect is interrupted if it
//! exceeds its timeout, or if it has used up its transaction's time budget while deliveries wait
//! for the only writer.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

/// Why a statement was interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    /// It exceeded the effect timeout.
    Timeout,
    /// It used up its time budget while deliveries were waiting.
    GaveWay,
}

/// The state that the writer's thread and SQLite's callback share.
#[derive(Debug, Default)]
pub struct StatementGuard {
    waiting: AtomicUsize,
    deadlines: Mutex<Deadlines>,
}

#[derive(Debug, Default)]
struct Deadlines {
    limit: Option<Instant>,
    give_way_from: Option<Instant>,
    interrupted: Option<Interruption>,
}

impl StatementGuard {
    /// Starts to interrupt statements: always from `limit` on, and from `give_way_from` on if
    /// deliveries are waiting.
    pub(crate) fn arm(&self, limit: Instant, give_way_from: Instant) {
        *self.deadlines() = Deadlines {
            limit: Some(limit),
            give_way_from: Some(give_way_from),
            interrupted: None,
        };
    }

    /// Stops interrupting statements. Returns the reason if a statement was interrupted.
    pub(crate) fn disarm(&self) -> Option<Interruption> {
        std::mem::take(&mut *self.deadlines()).interrupted
    }

    pub(crate) fn has_waiting_deliveries(&self) -> bool {
        self.waiting.load(Ordering::Acquire) > 0
    }

    pub(crate) fn set_waiting(&self, count: usize) {
        self.waiting.store(count, Ordering::Release);
    }

    /// Returns whether SQLite should interrupt the running statement, and records the reason.
    pub(crate) fn should_interrupt(&self) -> bool {
        let mut deadlines = self.deadlines();
        let Some(limit) = deadlines.limit else {
            return false;
        };

        let now = Instant::now();
        if now >= limit {
            deadlines.interrupted = Some(Interruption::Timeout);
        } else if deadlines.give_way_from.is_some_and(|from| now >= from)
            && self.has_waiting_deliveries()
        {
            deadlines.interrupted = Some(Interruption::GaveWay);
        }
        deadlines.interrupted.is_some()
    }

    fn deadlines(&self) -> std::sync::MutexGuard<'_, Deadlines> {
        self.deadlines
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}
