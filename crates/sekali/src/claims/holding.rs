//! What a worker holds: he counts as one of each line's workers until he lets go of it.

use std::sync::Arc;

use super::share::Shares;

/// Events of some sources in the hands of a worker.
pub(crate) struct Holding {
    pub(super) shares: Shares,
    pub(super) sources: Vec<Arc<str>>,
}

impl Holding {
    /// Lets go of all sources but some. Returns whether another worker has something to claim now.
    pub(crate) fn keep(&mut self, is_kept: impl Fn(&str) -> bool) -> bool {
        let (kept, others) = std::mem::take(&mut self.sources)
            .into_iter()
            .partition(|source| is_kept(source));
        self.sources = others;
        self.let_go();
        self.sources = kept;
        self.shares.is_any_claimable()
    }

    /// Takes one line out, to be held by itself.
    pub(crate) fn part(&mut self, line: &str) -> Self {
        let sources = std::mem::take(&mut self.sources);
        let (part, others) = sources.into_iter().partition(|source| **source == *line);
        self.sources = others;
        Self {
            shares: self.shares.clone(),
            sources: part,
        }
    }

    fn let_go(&mut self) {
        self.shares.let_go(self.sources.drain(..));
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.let_go();
    }
}
