//! The scheduler's settings and state for one source. For the relay, each destination counts as a source.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::low_water_mark::LowWaterMark;
use crate::store::QueueHead;

/// The time constant with which a source's used worker time decays.
const USAGE_DECAY_SECONDS: f64 = 2.0;
/// How long a source gets transactions of its own after one of its events failed.
const ISOLATE_FOR: Duration = Duration::from_secs(60);

/// The settings for one source's events, or for one destination's messages.
#[derive(Clone, Debug)]
pub(crate) struct SourceQueue {
    pub(crate) id: Arc<str>,
    /// How many workers of a process may work on it at once. `None` means all.
    pub(crate) concurrency: Option<u32>,
    /// Its share of worker time, relative to other sources that have a backlog.
    pub(crate) weight: u32,
    /// The lower bound of the claim size, whatever the cost: the number of items that are processed concurrently.
    pub(crate) least: usize,
    /// The expected time for an event's forward, until one has been measured.
    pub(crate) forward_cost: Duration,
}

/// What this process has learned about one source.
pub(super) struct SourceState {
    /// The estimated time for one event's effects, in seconds.
    pub(super) effects_cost: f64,
    /// The same for its forward, which runs before the transaction.
    pub(super) forward_cost: f64,
    pub(super) weight: f64,
    pub(super) concurrency: usize,
    pub(super) least: usize,
    /// How many workers hold a slot.
    pub(super) workers: usize,
    /// Whether the last claim left due work in the queue.
    pub(super) has_backlog: bool,
    /// Whether it may have due work that no claim has asked for yet.
    pub(super) is_pending: bool,
    /// The worker time that it had used at `used_at`, in seconds.
    used: f64,
    used_at: Instant,
    pub(super) chunks: LowWaterMark,
    pub(super) scheduled: LowWaterMark,
    /// When the worker of its latest hand-over started, or will start.
    pub(super) handed_at: Option<Instant>,
    /// When one of its events last failed a transaction.
    pub(super) failed_at: Option<Instant>,
    /// Nothing is claimed until then. Afterwards one item is claimed at a time, until it recovers.
    pub(super) backoff_until: Option<Instant>,
    /// Whether an operator paused it.
    pub(super) is_paused: bool,
}

impl SourceState {
    pub(super) fn new(queue: &SourceQueue, default_cost: f64, now: Instant) -> Self {
        Self {
            effects_cost: default_cost,
            forward_cost: queue.forward_cost.as_secs_f64(),
            weight: f64::from(queue.weight),
            least: queue.least,
            concurrency: queue.concurrency.map_or(usize::MAX, |limit| {
                usize::try_from(limit).unwrap_or(usize::MAX)
            }),
            workers: 0,
            has_backlog: false,
            is_pending: true,
            used: 0.0,
            used_at: now,
            chunks: LowWaterMark::default(),
            scheduled: LowWaterMark::default(),
            handed_at: None,
            failed_at: None,
            backoff_until: None,
            is_paused: false,
        }
    }

    /// Returns the estimated time that a worker spends on one event, in seconds.
    pub(super) fn cost(&self) -> f64 {
        self.effects_cost + self.forward_cost
    }

    /// Returns the seconds of recent worker time, plus an estimate for work in flight, divided by the weight.
    pub(super) fn usage(&self, now: Instant) -> f64 {
        (self.recently_used(now) + self.workers as f64 * self.cost()) / self.weight
    }

    pub(super) fn charge(&mut self, seconds: f64, now: Instant) {
        self.used = self.recently_used(now) + seconds;
        self.used_at = now;
    }

    fn recently_used(&self, now: Instant) -> f64 {
        let elapsed = now.duration_since(self.used_at).as_secs_f64();
        self.used * (-elapsed / USAGE_DECAY_SECONDS).exp()
    }

    /// Returns whether its events need transactions of their own, because one failed recently.
    pub(super) fn is_isolated(&self, now: Instant) -> bool {
        self.failed_at
            .is_some_and(|at| now.duration_since(at) < ISOLATE_FOR)
    }

    /// Returns whether another worker may work on it.
    pub(super) fn has_free_slot(&self, now: Instant) -> bool {
        self.workers < self.max_workers(now)
    }

    /// Returns how many workers it may have now, which is 0 during a pause or a backoff.
    pub(super) fn max_workers(&self, now: Instant) -> usize {
        if self.is_paused {
            return 0;
        }
        match self.backoff_until {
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
