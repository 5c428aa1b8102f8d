//! Counts a worker against the concurrency limit of each source that it works on.

use std::sync::Arc;

use super::scheduler::FairScheduler;

/// A worker's slots, one per source. Dropping the guard releases them.
pub(crate) struct SlotGuard {
    pub(super) scheduler: FairScheduler,
    pub(super) sources: Vec<Arc<str>>,
}

impl SlotGuard {
    /// Releases the slot of every source for which `is_kept` is false.
    /// Returns whether another worker has something to claim now.
    pub(crate) fn keep_only(&mut self, is_kept: impl Fn(&str) -> bool) -> bool {
        let (kept, released) = std::mem::take(&mut self.sources)
            .into_iter()
            .partition(|source| is_kept(source));
        self.sources = released;
        self.release();
        self.sources = kept;
        self.scheduler.is_any_claimable()
    }

    /// Moves one source's slot into a separate guard.
    pub(crate) fn split_off(&mut self, id: &str) -> Self {
        let sources = std::mem::take(&mut self.sources);
        let (moved, others) = sources.into_iter().partition(|source| **source == *id);
        self.sources = others;
        Self {
            scheduler: self.scheduler.clone(),
            sources: moved,
        }
    }

    fn release(&mut self) {
        self.scheduler.release(self.sources.drain(..));
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        self.release();
    }
}
