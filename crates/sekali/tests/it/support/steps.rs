//! Signals from the engine: the transactions that begin and end, by their names.
//!
//! A test waits for these instead of sleeping. If it expects that nothing happens, it first waits
//! until the engine has had its chance, with [`Steps::after_polls`].

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;

use sekali_db::StepListener;
use sekali_testkit::PATIENCE;
use tokio::sync::watch;

use super::settle;
use super::sql::QUERY_STEP;

pub(crate) const POLL: &str = "look for due work";
/// The relay's claims have this name too.
pub(crate) const CLAIM: &str = "claim events";
pub(crate) const APPLY: &str = "apply events";

/// The transactions of all nodes on one database.
#[derive(Debug, Default)]
pub(crate) struct Steps(AssertUnwindSafe<watch::Sender<StepCounts>>);

#[derive(Debug, Default)]
struct StepCounts {
    began: HashMap<&'static str, usize>,
    ended: HashMap<&'static str, usize>,
    /// The transactions that have ended, in order.
    history: Vec<&'static str>,
    /// How many of them were writes.
    writes: usize,
}

/// Counts a transaction as ended when it is dropped.
struct RunningStep {
    counts: watch::Sender<StepCounts>,
    step: &'static str,
    is_write: bool,
}

impl StepListener for Steps {
    fn begin(&self, step: &'static str, is_write: bool) -> Box<dyn Send> {
        self.0
            .send_modify(|counts| *counts.began.entry(step).or_default() += 1);
        Box::new(RunningStep {
            counts: self.0.0.clone(),
            step,
            // On a server, a test's query runs as a write.
            is_write: is_write && step != QUERY_STEP,
        })
    }
}

impl Drop for RunningStep {
    fn drop(&mut self) {
        self.counts.send_modify(|counts| {
            *counts.ended.entry(self.step).or_default() += 1;
            counts.history.push(self.step);
            if self.is_write {
                counts.writes += 1;
            }
        });
    }
}

impl StepCounts {
    fn began(&self, step: &str) -> usize {
        self.began.get(step).copied().unwrap_or(0)
    }

    fn ended(&self, step: &str) -> usize {
        self.ended.get(step).copied().unwrap_or(0)
    }
}

impl Steps {
    /// Returns the names of the transactions that have ended, in order.
    pub(crate) fn history(&self) -> Vec<&'static str> {
        self.0.borrow().history.clone()
    }

    /// Returns how many transactions of this name have begun.
    pub(crate) fn count(&self, step: &str) -> usize {
        self.0.borrow().began(step)
    }

    /// Returns whether a transaction of this name has begun and not ended.
    pub(crate) fn is_running(&self, step: &str) -> bool {
        let counts = self.0.borrow();
        counts.began(step) > counts.ended(step)
    }

    /// Waits until a transaction of this name is running.
    pub(crate) async fn running(&self, step: &str) {
        self.wait(step, |counts| counts.began(step) > counts.ended(step))
            .await;
    }

    /// Waits until this many transactions of a name have ended.
    pub(crate) async fn ended(&self, step: &str, count: usize) {
        self.wait(step, |counts| counts.ended(step) >= count).await;
    }

    /// Returns a future that waits for the end of a transaction that begins after this call.
    pub(crate) fn next(&self, step: &'static str) -> impl Future<Output = ()> {
        self.ended(step, self.count(step) + 1)
    }

    /// Returns a future that waits until a further write has ended.
    pub(super) fn next_write(&self) -> impl Future<Output = ()> {
        let before = self.0.borrow().writes;
        self.wait("a write", move |counts| counts.writes > before)
    }

    /// Waits until no transaction runs, and no task is about to begin one.
    /// Every worker is then idle.
    ///
    /// This needs a runtime with one thread.
    pub(crate) async fn idle(&self) {
        let is_idle = |counts: &StepCounts| counts.began == counts.ended;
        loop {
            self.wait("the engine is idle", is_idle).await;
            settle().await;
            if is_idle(&self.0.borrow()) {
                return;
            }
        }
    }

    /// Waits until the engine has found whatever is due now, and has finished it.
    ///
    /// The first poll wakes the workers. A worker may delay its claim by 25 ms, and the two further
    /// polls take longer than that.
    pub(crate) async fn after_polls(&self) {
        for _ in 0..3 {
            self.next(POLL).await;
            self.idle().await;
        }
    }

    async fn wait(&self, what: &str, holds: impl FnMut(&StepCounts) -> bool) {
        let mut counts = self.0.subscribe();
        let held = async { drop(counts.wait_for(holds).await) };
        let waited = tokio::time::timeout(PATIENCE, held).await;
        assert!(waited.is_ok(), "no signal: {what}; {:?}", *self.0.borrow());
    }
}
