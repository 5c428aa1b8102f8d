//! The scheduler's settings and state for one source.
//! For the relay, each destination counts as a source.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::low_water_mark::LowWaterMark;
use crate::store::QueueHead;

/// The time constant with which a source's used worker time decays.
const USAGE_DECAY_SECONDS: f64 = 2.0;
/// How long a source shares no transaction with other sources after one of its events failed.
const ISOLATE_FOR: Duration = Duration::from_secs(60);

/// The settings for one source's events, or for one destination's messages.
#[derive(Clone, Debug)]
pub(crate) struct SourceQueue {
    pub(crate) id: Arc<str>,
    /// How many workers of a process may work on the source at once. `None` means all.
    pub(crate) concurrency: Option<u32>,
    /// The source's share of worker time, relative to other sources that have a backlog.
    pub(crate) weight: u32,
    /// The lower bound of the claim size, whatever the cost.
    /// It is the number of items that are processed concurrently.
    pub(crate) min_claim_len: usize,
    /// The expected time for an event's forward, until one has been measured.
    pub(crate) forward_cost: Duration,
}

/// What this process has learned about one source.
pub(super) struct SourceState {
    /// The estimated time for one event's effects, in seconds.
    pub(super) effects_cost: f64,
    /// The estimated time for one event's forward, in seconds.
    /// The forward runs before the transaction.
    pub(super) forward_cost: f64,
    pub(super) weight: f64,
    /// The number of slots, or `usize::MAX` if there is no limit.
    pub(super) concurrency: usize,
    pub(super) min_claim_len: usize,
    /// How many workers hold a slot.
    pub(super) workers: usize,
    /// Whether the last claim left due work in the queue.
    pub(super) has_backlog: bool,
    /// Whether the source may have due work that no claim has asked for yet.
    pub(super) is_pending: bool,
    /// The recent worker time that the source had used at `used_at`.
    used_secs: f64,
    used_at: Instant,
    /// The chunk id at which claims start to scan.
    pub(super) chunks: LowWaterMark,
    /// The due time at which claims start to scan.
    pub(super) scheduled: LowWaterMark,
    /// When the worker of the latest hand-over started, or will start.
    pub(super) handed_at: Option<Instant>,
    /// When one of the source's events last failed a transaction.
    pub(super) failed_at: Option<Instant>,
    /// Nothing is claimed until this time.
    /// Afterwards one item is claimed at a time, until a recovery clears this field.
    pub(super) backoff_until: Option<Instant>,
    /// Whether an operator paused the source.
    pub(super) is_paused: bool,
}

impl SourceState {
    pub(super) fn new(queue: &SourceQueue, default_cost: f64, now: Instant) -> Self {
        Self {
            effects_cost: default_cost,
            forward_cost: queue.forward_cost.as_secs_f64(),
            weight: f64::from(queue.weight),
            min_claim_len: queue.min_claim_len,
            concurrency: queue.concurrency.map_or(usize::MAX, |limit| {
                usize::try_from(limit).unwrap_or(usize::MAX)
            }),
            workers: 0,
            has_backlog: false,
            is_pending: true,
            used_secs: 0.0,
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

    /// Returns the seconds of recent worker time, plus an estimate for work in flight, divided by
    /// the weight.
    pub(super) fn usage(&self, now: Instant) -> f64 {
        (self.recently_used(now) + self.workers as f64 * self.cost()) / self.weight
    }

    /// Adds worker time to the source's usage.
    pub(super) fn charge(&mut self, seconds: f64, now: Instant) {
        self.used_secs = self.recently_used(now) + seconds;
        self.used_at = now;
    }

    /// Returns the used worker time in seconds, after its exponential decay.
    fn recently_used(&self, now: Instant) -> f64 {
        let elapsed_secs = now.duration_since(self.used_at).as_secs_f64();
        self.used_secs * (-elapsed_secs / USAGE_DECAY_SECONDS).exp()
    }

    /// Returns whether the source must not share a transaction with other sources, because one of
    /// its events failed recently.
    pub(super) fn is_isolated(&self, now: Instant) -> bool {
        self.failed_at
            .is_some_and(|at| now.duration_since(at) < ISOLATE_FOR)
    }

    /// Returns whether another worker may work on the source.
    pub(super) fn has_free_slot(&self, now: Instant) -> bool {
        self.workers < self.max_workers(now)
    }

    /// Returns how many workers the source may have now: none during a pause or a backoff, and one
    /// from then until it recovers.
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

    /// Returns both low-water marks.
    pub(super) fn head(&self) -> QueueHead {
        QueueHead {
            chunk_id: self.chunks.from,
            due_at_ms: self.scheduled.from,
        }
    }
}
