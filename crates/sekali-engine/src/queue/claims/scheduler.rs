//! The handle through which workers share a [`SchedulingPolicy`].
//! It adds the lock and the clock, and decides nothing.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_model::limits::Limits;

use super::policy::SchedulingPolicy;
use super::slots::SlotGuard;
use super::source_queue::SourceQueue;
use crate::store::{FairShare, QueueBounds, QueueHead};

/// Shares the workers of a process between the sources of one queue. Clones share it.
#[derive(Clone)]
pub(crate) struct FairScheduler {
    policy: Arc<Mutex<SchedulingPolicy>>,
    limits: Limits,
}

impl FairScheduler {
    /// Creates a scheduler. `queues` must include every source that can have rows in the queue.
    pub(crate) fn new(queues: Vec<SourceQueue>, limits: Limits, longest_lease: Duration) -> Self {
        let policy = SchedulingPolicy::new(queues, limits, longest_lease, Instant::now());
        Self {
            policy: Arc::new(Mutex::new(policy)),
            limits,
        }
    }

    /// Shares worker time by weight between the sources that have a backlog.
    pub(crate) fn with_time_sharing(self) -> Self {
        self.lock().shares_time = true;
        self
    }

    /// Returns the fair shares for the next claim.
    ///
    /// The worker holds a slot of each of these sources from now on, so concurrent claims cannot
    /// exceed a limit. It releases the unused ones with [`SlotGuard::keep_only`].
    pub(crate) fn next_claim(&self) -> (Vec<FairShare>, SlotGuard) {
        let shares = self.lock().next_claim(Instant::now());
        let slots = self.guard(shares.iter().map(|share| share.source.clone()).collect());
        (shares, slots)
    }

    /// Takes a slot for `len` new events, unless they would overtake queued ones or exceed the
    /// source's limits.
    pub(super) fn reserve_handover(&self, source: &Arc<str>, len: usize) -> Option<SlotGuard> {
        let is_reserved = self.lock().reserve_handover(source, len, Instant::now());
        if is_reserved {
            Some(self.guard(vec![source.clone()]))
        } else {
            None
        }
    }

    /// Returns whether a hand-over that holds a slot may grow to `len` events.
    pub(super) fn may_join_handover(&self, source: &str, len: usize) -> bool {
        self.lock().may_join_handover(source, len)
    }

    /// Returns how long the worker of a new hand-over waits for more events.
    pub(super) fn handover_delay(&self, source: &str) -> Duration {
        self.lock().handover_delay(source, Instant::now())
    }

    /// Records that a claim took several chunks and left none.
    /// More events are likely to follow, so the next claim waits briefly.
    pub(crate) fn record_stream(&self) {
        self.lock().record_stream(Instant::now());
    }

    /// Returns how long the next claim waits for more events, or `None` if it may start now.
    pub(super) fn claim_delay(&self) -> Option<Duration> {
        self.lock().claim_delay(Instant::now())
    }

    /// Releases one slot of each source.
    pub(super) fn release(&self, sources: impl Iterator<Item = Arc<str>>) {
        let mut policy = self.lock();
        for source in sources {
            policy.release(&source);
        }
    }

    /// Records which of the sources that a claim `included` still have due work.
    pub(super) fn record_backlog(&self, included: &[Arc<str>], with_backlog: &[Arc<str>]) {
        let mut policy = self.lock();
        for source in included {
            policy.record_backlog(source, with_backlog.contains(source));
        }
    }

    /// Records that any source may have due work.
    pub(crate) fn mark_all_pending(&self) {
        self.lock().mark_all_pending();
    }

    /// Returns whether any source both may have due work and has a free slot.
    pub(super) fn is_any_claimable(&self) -> bool {
        self.lock().is_any_claimable(Instant::now())
    }

    /// Stops claims for a source for some time.
    /// Afterwards each claim takes a single item of it, until [`Self::recover`] is called.
    pub(crate) fn back_off(&self, source: &str, duration: Duration) {
        self.lock().back_off(source, duration, Instant::now());
    }

    /// Ends a source's backoff.
    pub(crate) fn recover(&self, source: &str) {
        self.lock().recover(source);
    }

    /// Returns whether an operator paused a destination.
    pub(crate) fn is_paused(&self, destination: &str) -> bool {
        self.lock().is_paused(destination)
    }

    /// Pauses the matching destinations, and resumes all others.
    pub(crate) fn set_paused(&self, is_paused: impl Fn(&str) -> bool) {
        self.lock().set_paused(is_paused);
    }

    /// Returns how many events the next transaction takes, given the source of each waiting event.
    pub(crate) fn transaction_len<'s>(&self, sources: impl Iterator<Item = &'s str>) -> usize {
        self.lock().transaction_len(sources, Instant::now())
    }

    /// Records that one of a source's events failed its transaction.
    pub(crate) fn record_failure(&self, source: &str) {
        self.lock().record_failure(source, Instant::now());
    }

    /// Sorts events so that the cheapest source comes first.
    /// Each source's events stay together and in order.
    pub(crate) fn sort_by_cost<T>(&self, events: &mut [T], source_of: impl Fn(&T) -> &str) {
        self.lock().sort_by_cost(events, source_of);
    }

    /// Returns how long a worker may run a claim's effects before it releases the rest.
    /// Effects can suddenly take a thousand times their estimate.
    pub(crate) fn claim_time_limit(&self) -> Duration {
        SchedulingPolicy::claim_time_limit(&self.limits)
    }

    /// Records how long the effects of some events took, given the source of each.
    pub(crate) fn record_cost<'s>(
        &self,
        sources: impl Iterator<Item = &'s str> + Clone,
        took: Duration,
    ) {
        self.lock().record_cost(sources, took);
    }

    /// Records how long the forwards of some events took, given the source of each.
    pub(crate) fn record_forward_cost<'s>(
        &self,
        sources: impl Iterator<Item = &'s str> + Clone,
        took: Duration,
    ) {
        self.lock().record_forward_cost(sources, took);
    }

    /// Charges a worker's time, from reading events to their commit, to the events' sources.
    pub(crate) fn charge_time<'s>(
        &self,
        sources: impl Iterator<Item = &'s str> + Clone,
        time: Duration,
    ) {
        self.lock().charge(sources, time, Instant::now());
    }

    /// Counts claimed queue rows. Many of them bring the next refresh of the low-water marks
    /// forward.
    pub(super) fn count_claimed(&self, rows: usize) {
        self.lock().count_claimed(rows);
    }

    /// Returns the low-water marks if their refresh is due. Only one caller gets them per interval.
    pub(super) fn begin_refresh(&self) -> Option<Vec<(Arc<str>, QueueHead)>> {
        self.lock().begin_refresh(Instant::now())
    }

    /// Updates the low-water marks from the result of a query that started at `began`.
    pub(super) fn finish_refresh(
        &self,
        heads: &[(Arc<str>, QueueHead)],
        bounds: &QueueBounds,
        began: Instant,
    ) {
        self.lock().finish_refresh(heads, bounds, began);
    }

    fn guard(&self, sources: Vec<Arc<str>>) -> SlotGuard {
        SlotGuard {
            scheduler: self.clone(),
            sources,
        }
    }

    fn lock(&self) -> MutexGuard<'_, SchedulingPolicy> {
        self.policy.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
