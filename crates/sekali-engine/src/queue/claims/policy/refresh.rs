//! Decides when to refresh the low-water marks, and applies the results.
//!
//! An index keeps the entries of finished rows for as long as an old database snapshot can see
//! them. Claims skip those entries by starting at a mark. Each source has one mark for chunks, by
//! id, and one for scheduled rows, by due time. A periodic sweep resets the marks, so a wrong mark
//! can only delay work.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sekali_model::timings::Timeout;

use super::SchedulingPolicy;
use crate::queue::claims::low_water_mark::{BoundsObservation, LowWaterMark};
use crate::store::{QueueBounds, QueueHead};

/// The usual time between two refreshes.
const SLOW_INTERVAL: Duration = Duration::from_secs(5);
/// The time between refreshes under load, if the database reports its open transactions.
/// Only then can a mark advance this quickly.
const FAST_INTERVAL: Duration = Duration::from_millis(250);
/// Skipping fewer dead rows than this is cheaper than a frequent refresh.
const BUSY_ROWS: usize = 64;
/// After this time an admission has committed, or the database has ended it.
/// Until then it may commit a low chunk id.
const MAX_ADMISSION_AGE: Duration = Duration::from_secs(30);
/// After this time a transaction that schedules or wakes rows has ended. Long leases raise it.
const MAX_WORK_AGE: Duration = Duration::from_secs(150);
/// The time after which all marks are reset to the start of the queue.
const SWEEP_INTERVAL: Timeout = Timeout::seconds(120);

/// What decides when the next refresh and the next sweep are due.
pub(super) struct RefreshTimer {
    refreshed_at: Instant,
    swept_at: Instant,
    /// The interval that applies once [`BUSY_ROWS`] rows were claimed.
    busy_interval: Duration,
    /// Queue rows claimed since the last refresh.
    claimed: usize,
    max_work_age: Duration,
}

impl RefreshTimer {
    pub(super) fn new(longest_lease: Duration, now: Instant) -> Self {
        Self {
            refreshed_at: now,
            swept_at: now,
            busy_interval: FAST_INTERVAL,
            claimed: 0,
            // A transaction takes no further event after a third of a lease.
            max_work_age: MAX_WORK_AGE.max(longest_lease / 2),
        }
    }
}

impl SchedulingPolicy {
    pub(crate) fn count_claimed(&mut self, rows: usize) {
        self.refresh.claimed += rows;
    }

    /// Returns each source's present marks if a refresh is due, and restarts the timer.
    /// The caller then reads the queue's bounds.
    pub(crate) fn begin_refresh(&mut self, now: Instant) -> Option<Vec<(Arc<str>, QueueHead)>> {
        let timer = &mut self.refresh;
        let interval = if timer.claimed < BUSY_ROWS {
            SLOW_INTERVAL
        } else {
            timer.busy_interval
        };
        if now.duration_since(timer.refreshed_at) < interval {
            return None;
        }
        timer.refreshed_at = now;
        timer.claimed = 0;

        if now.duration_since(timer.swept_at) >= SWEEP_INTERVAL.get() {
            timer.swept_at = now;
            for source in self.sources.values_mut() {
                source.chunks.from = 0;
                source.scheduled.from = 0;
            }
        }

        Some(
            self.sources
                .iter()
                .map(|(id, source)| (id.clone(), source.head()))
                .collect(),
        )
    }

    /// Moves the marks by the `bounds` that were read for them.
    /// `heads` is what [`Self::begin_refresh`] returned.
    pub(crate) fn finish_refresh(
        &mut self,
        heads: &[(Arc<str>, QueueHead)],
        bounds: &QueueBounds,
        began: Instant,
    ) {
        self.refresh.busy_interval = if bounds.open_transactions.is_some() {
            FAST_INTERVAL
        } else {
            SLOW_INTERVAL
        };
        let observation = |max_transaction_age| BoundsObservation {
            began,
            open: bounds.open_transactions,
            max_transaction_age,
        };

        // The chunks of all sources share one sequence of ids.
        let last_chunk = bounds.chunks.iter().flatten().map(|(_, last)| *last).max();
        let per_source = bounds.chunks.iter().zip(&bounds.due_at_ms);
        for ((id, head), (chunks, due_at)) in heads.iter().zip(per_source) {
            let Some(source) = self.sources.get_mut(id) else {
                continue;
            };
            // If the head has moved, another refresh was faster and may have seen more.
            if source.head() != *head {
                continue;
            }

            if source.scheduled.ended_above(bounds.now_ms) {
                // The database's clock went back, so new rows may be due below the mark.
                source.scheduled = LowWaterMark::default();
            }

            let first_chunk = chunks.map(|(first, _)| first);
            source
                .chunks
                .update(first_chunk, last_chunk, observation(MAX_ADMISSION_AGE));
            // A row that is scheduled from now on is due later than now.
            source.scheduled.update(
                *due_at,
                Some(bounds.now_ms),
                observation(self.refresh.max_work_age),
            );
        }
    }
}
