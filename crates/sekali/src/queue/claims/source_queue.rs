//! What stands in a queue one behind the other, and how it goes with that.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::low_water_mark::LowWaterMark;
use crate::store::QueueHead;

/// What a source had of the workers' time counts less and less, over so many seconds.
const TIME_COUNTS_FOR: f64 = 2.0;
/// For how long a line is kept apart from others after one of it failed.
const APART_FOR: Duration = Duration::from_secs(60);

/// What stands one behind the other in a queue: the events of a source, or the messages to a destination.
#[derive(Clone, Debug)]
pub(crate) struct SourceQueue {
    pub(crate) id: Arc<str>,
    /// How many workers of a process may have some of it at once; all of them where it is missing.
    pub(crate) concurrency: Option<u32>,
    /// How much of a worker's time it gets beside other lines that have work.
    pub(crate) weight: u32,
    /// How much of it a claim may take at least, however long one takes: what is done at once.
    pub(crate) least: usize,
    /// How long one of it is expected to take, where that is known before the first.
    pub(crate) cost: Option<Duration>,
}

/// What the workers of a process know about a line.
pub(super) struct SourceState {
    /// How long the effects of an event take, in seconds.
    pub(super) cost: f64,
    pub(super) weight: f64,
    pub(super) concurrency: usize,
    pub(super) least: usize,
    /// How many workers hold events of it.
    pub(super) workers: usize,
    /// Whether the last claim left some of it waiting.
    pub(super) is_behind: bool,
    /// Whether it may have due work that no claim has asked for yet.
    pub(super) is_pending: bool,
    /// What it had of the workers' time until then, in seconds.
    pub(super) had: (f64, Instant),
    pub(super) chunks: LowWaterMark,
    pub(super) scheduled: LowWaterMark,
    /// When one of it last failed a transaction.
    pub(super) failed_at: Option<Instant>,
    /// Until when nothing of it is taken. After that it is tried with one at a time, until it recovers.
    pub(super) rests_until: Option<Instant>,
    /// Whether an operator has it rest.
    pub(super) is_paused: bool,
}

impl SourceState {
    /// Begins with a cost of so many seconds where none is expected.
    pub(super) fn new(line: &SourceQueue, first: f64, now: Instant) -> Self {
        Self {
            cost: line.cost.map_or(first, |cost| cost.as_secs_f64()),
            weight: f64::from(line.weight),
            least: line.least,
            concurrency: line.concurrency.map_or(usize::MAX, |most| {
                usize::try_from(most).unwrap_or(usize::MAX)
            }),
            workers: 0,
            is_behind: false,
            is_pending: true,
            had: (0.0, now),
            chunks: LowWaterMark::default(),
            scheduled: LowWaterMark::default(),
            failed_at: None,
            rests_until: None,
            is_paused: false,
        }
    }

    /// Returns what it lately had of the workers' time, in seconds by its weight, with what they are at.
    pub(super) fn time(&self, now: Instant) -> f64 {
        (self.lately_had(now) + self.workers as f64 * self.cost) / self.weight
    }

    pub(super) fn lately_had(&self, now: Instant) -> f64 {
        let (had, until) = self.had;
        let since = now.duration_since(until).as_secs_f64();
        had * (-since / TIME_COUNTS_FOR).exp()
    }

    /// Tells whether it lately failed what was done together with others.
    pub(super) fn is_apart(&self, now: Instant) -> bool {
        self.failed_at
            .is_some_and(|at| now.duration_since(at) < APART_FOR)
    }

    /// Returns how many workers may have some of it.
    pub(super) fn allowed(&self, now: Instant) -> usize {
        match self.rests_until {
            _ if self.is_paused => 0,
            Some(until) if now < until => 0,
            Some(_) => 1,
            None => self.concurrency,
        }
    }

    pub(super) fn head(&self) -> QueueHead {
        QueueHead {
            chunk: self.chunks.from,
            due_at: self.scheduled.from,
        }
    }
}
