//! Records the results of sends.
//!
//! A result that something waits for is recorded at once: a failure, or a message that has a
//! successor. Other results share a transaction with those of other claims. The price is that a
//! crash repeats the sends of up to [`INTERVAL`].

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use super::Relay;
use crate::queue::claims::{ERROR_BACKOFF, SlotGuard, lock_leases};
use crate::queue::group::TaskGroup;
use crate::store::chunks::ChunkRemainder;
use crate::store::{Leases, SettleMessages, SettledMessage};

/// How many times the relay tries to record results.
/// Messages without a recorded result are sent again.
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
    /// One permit for each claim that may wait without a slot.
    room: Semaphore,
    /// When the last shared transaction began.
    last_write_at: Mutex<Option<Instant>>,
}

impl Default for PendingResults {
    fn default() -> Self {
        Self {
            group: TaskGroup::new(1),
            room: Semaphore::new(MAX_WAITING),
            last_write_at: Mutex::default(),
        }
    }
}

impl Relay {
    /// Records the results of messages at once.
    /// Returns whether that succeeded with all of their leases still held.
    pub(super) async fn settle(
        &self,
        updates: Arc<[SettledMessage]>,
        leases: &Mutex<Leases>,
    ) -> bool {
        let done: HashSet<i64> = updates.iter().map(|update| update.seq).collect();
        for _ in 0..SETTLE_TRIES {
            let remainders = lock_leases(leases).remainders_after(|seq| done.contains(&seq));
            if let Some(were_all_held) = self.write_results(updates.clone(), remainders).await {
                lock_leases(leases).finish(|seq| done.contains(&seq));
                // A state's success makes the older failures of its customer due.
                let schedules =
                    |update: &SettledMessage| update.status.is_pending() || update.state.is_some();
                if updates.iter().any(schedules) {
                    self.claims.wake.announce_scheduled();
                }
                return were_all_held;
            }
            tokio::time::sleep(ERROR_BACKOFF).await;
        }

        // Stop renewing these leases, without releasing them.
        // The messages are sent again once the leases expire.
        for seq in &done {
            lock_leases(leases).forget(*seq);
        }
        false
    }

    /// Records a claim's last results in a transaction that it shares with other claims.
    pub(super) async fn settle_together(
        &self,
        updates: Arc<[SettledMessage]>,
        leases: &Mutex<Leases>,
        slot: Option<SlotGuard>,
    ) {
        // The next claim need not wait for this transaction.
        // But if too many claims are waiting, the slot stays taken.
        let _room = self.pending_results.room.acquire().await;
        if let Some(slot) = slot {
            self.free_slot(slot);
        }

        let done: HashSet<i64> = updates.iter().map(|update| update.seq).collect();
        let remainders = lock_leases(leases).remainders_after(|seq| done.contains(&seq));
        let write_group = |group: Vec<ClaimResults>| async move {
            let len = group.len();
            let all_updates = group
                .iter()
                .flat_map(|(updates, _)| updates.iter().cloned())
                .collect();
            let all_remainders = group
                .into_iter()
                .flat_map(|(_, remainders)| remainders)
                .collect();
            match self.write_results(all_updates, all_remainders).await {
                Some(_) => vec![(); len],
                None => Vec::new(),
            }
        };

        let results = (updates.clone(), remainders);
        let is_recorded = self
            .pending_results
            .group
            .join(results, || self.wait_for_shared_write(), write_group)
            .await
            .is_some();
        if is_recorded {
            lock_leases(leases).finish(|seq| done.contains(&seq));
        } else {
            // Each claim of the failed group tries again alone, so that only the one with a faulty
            // result fails.
            self.settle(updates, leases).await;
        }
    }

    /// Waits until the next shared transaction is due or the engine stops.
    /// Returns how many claims that transaction may include.
    async fn wait_for_shared_write(&self) -> usize {
        let lock_last_write = || {
            self.pending_results
                .last_write_at
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };

        let interval = INTERVAL.min(self.claims.limits.lease / 6);
        let pause =
            lock_last_write().map_or(Duration::ZERO, |at| interval.saturating_sub(at.elapsed()));
        if !pause.is_zero() {
            let mut stop = self.claims.stop.clone();
            let _ = tokio::time::timeout(pause, stop.wait_for(|stop| *stop)).await;
        }

        *lock_last_write() = Some(Instant::now());
        MAX_WAITING
    }

    /// Writes status updates in one transaction.
    /// Returns whether all leases were still held, or `None` if the store has failed.
    async fn write_results(
        &self,
        updates: Arc<[SettledMessage]>,
        remainders: Vec<ChunkRemainder>,
    ) -> Option<bool> {
        let settle = SettleMessages {
            settled: updates,
            remainders,
            lease_ms: self.claims.lease_ms(),
        };
        let written = settle.save(&self.claims.store).await;
        written
            .inspect_err(|error| self.claims.store_failed("settle messages", error))
            .ok()
    }
}
