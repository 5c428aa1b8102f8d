//! Sizes claims and transactions by the measured cost of each source's events.
//!
//! A source with slow effects gets few events at a time. Its leases then do not expire, its
//! transactions stay short, and the worker soon returns to other sources. Every `events` iterator
//! here yields the source id of each event.

use std::time::{Duration, Instant};

use sekali_model::limits::Limits;

use super::{SchedulingPolicy, SourceState};

/// The largest factor by which one measurement can increase a batch. Shrinking has no limit.
const MAX_GROWTH: f64 = 4.0;
/// The most events in a transaction that is likely to fail. Each may get a savepoint, and with more
/// than 64 of them, PostgreSQL slows down every other session.
pub(crate) const CAUTIOUS_LEN: usize = 64;
/// How many time slices a claim should last.
const SLICES_PER_CLAIM: f64 = 2.0;

/// Returns how many seconds the effects of one transaction should take: well below the effect
/// timeout and the lease.
pub(super) fn time_slice(limits: &Limits) -> f64 {
    (limits.effect_timeout / 4)
        .min(limits.lease / 12)
        .as_secs_f64()
        .max(1e-3)
}

impl SourceState {
    /// Returns how many of this source's events one claim may take.
    ///
    /// Example: with a time slice of 250 ms and a weight of 1, a source whose events take 50 ms
    /// each gets 10 of them.
    pub(super) fn claim_len(&self, limits: &Limits) -> usize {
        // After a backoff, a source is probed with single events until it recovers.
        if self.backoff_until.is_some() {
            return 1;
        }

        let weighted_cost = self.cost() / self.weight;
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "it is clamped"
        )]
        let len = (SLICES_PER_CLAIM * time_slice(limits) / weighted_cost).clamp(1.0, 1e6) as usize;
        len.min(limits.claim_len).max(self.min_claim_len)
    }
}

impl SchedulingPolicy {
    /// Returns twice the time that a claim should last.
    pub(crate) fn claim_time_limit(limits: &Limits) -> Duration {
        2 * Duration::from_secs_f64(SLICES_PER_CLAIM * time_slice(limits))
    }

    /// Returns how many of the leading events fit into one time slice, and at least 1.
    ///
    /// A failure rolls back every event in its transaction. So a source that failed recently is
    /// *isolated*: it shares no transaction with other sources, and gets at most [`CAUTIOUS_LEN`]
    /// events in one.
    ///
    /// Example: quick events of the sources `a, a, b, a` are waiting.
    /// If `b` is isolated, the transaction takes the first two.
    pub(crate) fn transaction_len<'s>(
        &self,
        events: impl Iterator<Item = &'s str>,
        now: Instant,
    ) -> usize {
        let is_isolated = |id: &str| {
            self.sources
                .get(id)
                .is_some_and(|source| source.is_isolated(now))
        };

        let mut secs_left = time_slice(&self.limits);
        let mut first_source = None;
        let mut len = 0;
        for id in events.take(self.limits.apply_len) {
            let first_source = *first_source.get_or_insert(id);

            secs_left -= self.estimate(id, |source| source.effects_cost);
            let is_within_slice = secs_left >= 0.0;
            if !is_within_slice {
                break;
            }

            let is_short_and_unmixed = id == first_source && len < CAUTIOUS_LEN;
            if !is_short_and_unmixed && (is_isolated(first_source) || is_isolated(id)) {
                break;
            }
            len += 1;
        }
        len.max(1)
    }

    pub(crate) fn record_failure(&mut self, id: &str, now: Instant) {
        if let Some(source) = self.sources.get_mut(id) {
            source.failed_at = Some(now);
        }
    }

    /// Scales the cost of each source's effects, so that the estimate matches the measured time.
    pub(crate) fn record_cost<'s>(
        &mut self,
        events: impl Iterator<Item = &'s str> + Clone,
        took: Duration,
    ) {
        let scale = self.actual_to_expected(events.clone(), took, |source| source.effects_cost);
        self.scale(events, scale, |source| &mut source.effects_cost);
    }

    /// Scales the cost of each source's forward, so that the estimate matches the measured time.
    pub(crate) fn record_forward_cost<'s>(
        &mut self,
        events: impl Iterator<Item = &'s str> + Clone,
        took: Duration,
    ) {
        let scale = self.actual_to_expected(events.clone(), took, |source| source.forward_cost);
        self.scale(events, scale, |source| &mut source.forward_cost);
    }

    /// Multiplies a cost by `factor`, once for each source. A cost falls by at most [`MAX_GROWTH`],
    /// which limits how fast batches grow.
    fn scale<'s>(
        &mut self,
        events: impl Iterator<Item = &'s str>,
        factor: f64,
        cost: fn(&mut SourceState) -> &mut f64,
    ) {
        let mut seen = Vec::new();
        for id in events {
            if seen.contains(&id) {
                continue;
            }
            seen.push(id);
            if let Some(cost) = self.sources.get_mut(id).map(cost) {
                *cost = (*cost * factor.max(1.0 / MAX_GROWTH)).max(1e-6);
            }
        }
    }

    /// Sorts events so that the cheapest source comes first.
    /// The sort is stable, so each source's events stay in order.
    pub(crate) fn sort_by_cost<T>(&self, events: &mut [T], source_of: impl Fn(&T) -> &str) {
        events.sort_by(|a, b| {
            let source_a = source_of(a);
            let source_b = source_of(b);
            let cost = |id| self.estimate(id, SourceState::cost);
            cost(source_a)
                .total_cmp(&cost(source_b))
                .then_with(|| source_a.cmp(source_b))
        });
    }

    /// Returns the ratio of a measured time to the estimated cost of the events.
    pub(super) fn actual_to_expected<'s>(
        &self,
        events: impl Iterator<Item = &'s str>,
        actual: Duration,
        cost: fn(&SourceState) -> f64,
    ) -> f64 {
        let expected: f64 = events.map(|id| self.estimate(id, cost)).sum();
        actual.as_secs_f64() / expected.max(1e-9)
    }

    /// Returns the estimated seconds for one event of a source, or 0 if the source is unknown.
    fn estimate(&self, id: &str, cost: fn(&SourceState) -> f64) -> f64 {
        self.sources.get(id).map_or(0.0, cost)
    }
}
