//! Records the results of sends.
//!
//! A result that something waits for is recorded at once: a failure, or a message that has a successor. Other results
//! share a transaction with those of other claims. The price is that a crash repeats the sends of up to [`INTERVAL`].

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use sekali_model::reason::Status;
use tokio::sync::Semaphore;

use super::Relay;
use crate::queue::claims::{ERROR_BACKOFF, SlotGuard, lock_leases};
use crate::queue::group::TaskGroup;
use crate::store::chunks::ChunkRemainder;
use crate::store::{Leases, SettleMessages, SettledMessage};

/// How often the relay tries to record results. Messages without a recorded result are sent again.
const SETTLE_TRIES: usize = 5;
/// The time between two shared transactions. The first result after a pause does not wait.
const INTERVAL: Duration = Duration::from_millis(500);
/// How many claims may wait for a shared transaction without holding a slot of their destination.
const MAX_WAITING: usize = 256;

/// The results of one claim, and what is then left of its chunks.
type ClaimResults = (Arc<[SettledMessage]>, Vec<ChunkRemainder>);

/// The results that wait for a shared transaction.
pub(super) struct PendingResults {
    group: TaskGroup<ClaimResults, ()>,
    room: Semaphore,
    last_at: Mutex<Option<Instant>>,
}

impl Default for PendingResults {
    fn default() -> Self {
        Self {
            group: TaskGroup::new(1),
            room: Semaphore::new(MAX_WAITING),
            last_at: Mutex::default(),
        }
    }
}

/// Returns whether nothing waits for a result.
pub(super) fn can_wait(result: &SettledMessage) -> bool {
    result.status == Status::Processed && result.order_key.is_none()
}

impl Relay {
    /// Records the results of messages. Returns whether that succeeded with all of their leases still held.
    pub(super) async fn settle(
        &self,
        settled: Arc<[SettledMessage]>,
        taken: &Mutex<Leases>,
    ) -> bool {
        let done: HashSet<i64> = settled.iter().map(|settled| settled.seq).collect();
        for _ in 0..SETTLE_TRIES {
            let left = lock_leases(taken).remainders_after(|seq| done.contains(&seq));
            if let Some(were_all_held) = self.write(settled.clone(), left).await {
                lock_leases(taken).finish(|seq| done.contains(&seq));
                if settled.iter().any(|settled| settled.status.is_pending()) {
                    self.claims.wake.announce_scheduled();
                }
                return were_all_held;
            }
            tokio::time::sleep(ERROR_BACKOFF).await;
        }
        // They are sent again once their leases expire.
        done.iter().for_each(|seq| lock_leases(taken).forget(*seq));
        false
    }

    /// Records a claim's last results in a shared transaction. Frees the claim's slot first.
    pub(super) async fn settle_together(
        &self,
        settled: Arc<[SettledMessage]>,
        taken: &Mutex<Leases>,
        slot: SlotGuard,
    ) {
        let _room = self.outcomes.room.acquire().await;
        self.free(slot);
        let done: HashSet<i64> = settled.iter().map(|settled| settled.seq).collect();
        let left = lock_leases(taken).remainders_after(|seq| done.contains(&seq));
        let write = |all: Vec<ClaimResults>| async move {
            let len = all.len();
            let settled = all.iter().flat_map(|(settled, _)| settled.iter().cloned());
            let settled = settled.collect();
            let left = all.into_iter().flat_map(|(_, left)| left).collect();
            self.write(settled, left)
                .await
                .map_or_else(Vec::new, |_| vec![(); len])
        };
        let results = (settled.clone(), left);
        match self
            .outcomes
            .group
            .join(results, || self.next_turn(), write)
            .await
        {
            Some(()) => lock_leases(taken).finish(|seq| done.contains(&seq)),
            // Alone, so that only a faulty result fails.
            None => drop(self.settle(settled, taken).await),
        }
    }

    /// Waits until the next shared transaction is due, and returns how many claims it may have.
    async fn next_turn(&self) -> usize {
        let last_at = || {
            self.outcomes
                .last_at
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let interval = INTERVAL.min(self.claims.limits.lease / 6);
        let pause = last_at().map_or(Duration::ZERO, |at| interval.saturating_sub(at.elapsed()));
        if !pause.is_zero() {
            let mut stop = self.claims.stop.clone();
            let _ = tokio::time::timeout(pause, stop.wait_for(|stop| *stop)).await;
        }
        *last_at() = Some(Instant::now());
        MAX_WAITING
    }

    /// Returns whether all leases were still held, or `None` if the store has failed.
    async fn write(
        &self,
        settled: Arc<[SettledMessage]>,
        left: Vec<ChunkRemainder>,
    ) -> Option<bool> {
        let settle = SettleMessages {
            settled,
            left,
            lease_ms: self.claims.lease_ms(),
        };
        let written = settle.save(&self.claims.store).await;
        written
            .inspect_err(|error| self.claims.store_failed("settle messages", error))
            .ok()
    }
}
