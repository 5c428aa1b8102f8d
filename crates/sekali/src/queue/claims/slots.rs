//! What a worker holds: he counts as one of each line's workers until he lets go of it.

use std::sync::Arc;

use super::scheduler::FairScheduler;

/// Events of some sources in the hands of a worker.
pub(crate) struct SlotGuard {
    pub(super) scheduler: FairScheduler,
    pub(super) sources: Vec<Arc<str>>,
}

impl SlotGuard {
    /// Lets go of all sources but some. Returns whether another worker has something to claim now.
    pub(crate) fn keep(&mut self, is_kept: impl Fn(&str) -> bool) -> bool {
        let (kept, others) = std::mem::take(&mut self.sources)
            .into_iter()
            .partition(|source| is_kept(source));
        self.sources = others;
        self.let_go();
        self.sources = kept;
        self.scheduler.is_any_claimable()
    }

    /// Takes one line out, to be held by itself.
    pub(crate) fn part(&mut self, line: &str) -> Self {
        let sources = std::mem::take(&mut self.sources);
        let (part, others) = sources.into_iter().partition(|source| **source == *line);
        self.sources = others;
        Self {
            scheduler: self.scheduler.clone(),
            sources: part,
        }
    }

    fn let_go(&mut self) {
        self.scheduler.let_go(self.sources.drain(..));
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        self.let_go();
    }
}
