//! Keeps long-lived tasks running.
//!
//! Every loop that the process needs runs under a supervisor. A task that returns is done, and a
//! task that panics is started again. A task for a single request or batch needs no supervisor,
//! because the sender retries or the lease expires.

use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use tokio::task::JoinHandle;

use crate::backoff::Backoff;
use crate::in_flight::InFlight;

const PAUSES: Backoff = Backoff {
    first: Duration::from_millis(100),
    cap: Duration::from_secs(5),
};
/// A run of this length resets the backoff.
const HEALTHY_AFTER: Duration = Duration::from_secs(30);

/// Restarts tasks that panic. Clones share the count of vital tasks that are down.
#[derive(Clone, Default)]
pub struct Supervisor {
    /// The vital tasks that wait for their restart.
    down: InFlight,
    is_vital: bool,
}

impl Supervisor {
    /// Returns a supervisor for the tasks that are needed to accept deliveries.
    ///
    /// Only those count for readiness.
    /// Otherwise an event that crashes workers would take every node out of service.
    #[must_use]
    pub fn vital(&self) -> Self {
        Self {
            is_vital: true,
            ..self.clone()
        }
    }

    /// Returns whether a vital task waits for its restart.
    pub fn is_restarting(&self) -> bool {
        *self.down.subscribe().borrow() > 0
    }

    /// Spawns a task. Each run of it gets a clone of `state`.
    pub fn spawn<S, F>(
        &self,
        task: &'static str,
        state: S,
        run: impl Fn(S) -> F + Send + 'static,
    ) -> JoinHandle<()>
    where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        tokio::spawn(self.clone().keep(task, move || run(state.clone())))
    }

    /// Runs a task until it returns, and restarts it after each panic.
    pub async fn keep<F: Future<Output = ()>>(
        self,
        task: &'static str,
        mut start: impl FnMut() -> F,
    ) {
        let mut restarts = 0;
        loop {
            let began = Instant::now();
            if AssertUnwindSafe(start()).catch_unwind().await.is_ok() {
                return;
            }

            if began.elapsed() > HEALTHY_AFTER {
                restarts = 0;
            }
            let pause = PAUSES.delay(restarts);
            restarts += 1;

            let _down = self.down.enter(usize::from(self.is_vital));
            // The logger itself may be what panics, and that must not end this loop.
            let _ = std::panic::catch_unwind(|| {
                tracing::error!(
                    target: "sekali::supervisor",
                    event = "task.panicked",
                    task,
                    ?pause,
                    "a task panicked and will be restarted"
                )
            });
            tokio::time::sleep(pause).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_vital_task_that_is_down_counts_for_readiness() {
        let supervisor = Supervisor::default();
        for (supervisor, counts) in [(supervisor.clone(), false), (supervisor.vital(), true)] {
            let mut runs = 0..;
            let mut task = Box::pin(supervisor.clone().keep("test", || {
                let run = runs.next();
                async move { assert_ne!(run, Some(0)) }
            }));
            assert!((&mut task).now_or_never().is_none());
            assert_eq!(supervisor.is_restarting(), counts);
            task.await;
            assert!(!supervisor.is_restarting());
        }
    }
}
