//! Finds work that nobody announces: retries that come due, expired leases, and what other processes queued.
//!
//! One task asks for all of it with one statement, every [`Limits::poll`](crate::Limits), and wakes the tasks concerned.
//! While hints arrive from other processes, it asks less and less often. It never sleeps past a due time that it knows, or
//! longer than a lease, so it sees every other node's lease before that ends.

use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::db::Store;
use crate::model::clock::Clock;
use crate::model::error::chain;
use crate::queue::wake::Wake;
use crate::store::{ReadNextDue, WorkKind};

/// The longest sleep, in poll intervals.
const MAX_BACKOFF: u32 = 30;
/// The shortest sleep before a due time. Retries that are due close together are then claimed together.
const MIN_SLEEP: Duration = Duration::from_millis(50);
/// A poll is slow after this time. Beside an old snapshot it reads dead rows that a claim skips.
const SLOW_POLL: Duration = Duration::from_millis(250);
/// After a poll that was slow or failed, all tasks are woken without asking for this many intervals.
const BLIND_ROUNDS: u32 = 10;

/// A task that the poller wakes.
#[derive(Clone)]
pub(crate) struct Subscriber {
    pub(crate) kind: WorkKind,
    pub(crate) wake: Wake,
    /// How long before the due time it is woken.
    pub(crate) lead: Duration,
}

/// Polls the database on behalf of an engine's tasks.
#[derive(Clone)]
pub(crate) struct Poller {
    pub(crate) store: Store,
    pub(crate) clock: Clock,
    pub(crate) wake: Wake,
    pub(crate) interval: Duration,
    pub(crate) shortest_lease: Duration,
    pub(crate) subscribers: Vec<Subscriber>,
    pub(crate) stop: watch::Receiver<bool>,
}

impl Poller {
    /// Has `wake` woken whenever work of a kind is due within `lead`, and returns it.
    pub(crate) fn subscribe(&mut self, kind: WorkKind, wake: Wake, lead: Duration) -> Wake {
        self.subscribers.push(Subscriber {
            kind,
            wake: wake.clone(),
            lead,
        });
        wake
    }

    /// Runs until the engine stops.
    pub(crate) async fn run(self) {
        let mut stop = self.stop.clone();
        tokio::select! {
            () = self.keep_polling() => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    async fn keep_polling(&self) {
        let mut kinds: Vec<_> = self
            .subscribers
            .iter()
            .map(|subscriber| subscriber.kind)
            .collect();
        kinds.dedup();
        let longest = self
            .interval
            .saturating_mul(MAX_BACKOFF)
            .min(self.shortest_lease)
            .max(self.interval);
        // A test's clock jumps, so its due times say nothing about how long to sleep.
        let is_real_time = matches!(self.clock, Clock::System);
        let (mut backoff, mut next_due) = (self.interval, Duration::MAX);
        loop {
            let is_announced = self.sleep(backoff.min(next_due.max(MIN_SLEEP))).await;
            let due = self.poll(&kinds).await;
            let is_busy = self.wake_subscribers(&due) || is_announced;
            if is_real_time {
                next_due = due
                    .iter()
                    .map(|(_, after)| *after)
                    .filter(|after| !after.is_zero())
                    .min()
                    .unwrap_or(Duration::MAX);
                backoff = if is_busy || !self.wake.is_listening() {
                    self.interval
                } else {
                    backoff.saturating_mul(2).min(longest)
                };
            }
        }
    }

    /// Sleeps, and returns whether work was announced. That cuts the sleep short, but not below one interval.
    async fn sleep(&self, span: Duration) -> bool {
        sleep(span.min(self.interval)).await;
        timeout(
            span.saturating_sub(self.interval),
            self.wake.any_announced(),
        )
        .await
        .is_ok()
    }

    /// Asks until the database answers quickly. Meanwhile the tasks look for themselves, and report their own errors.
    async fn poll(&self, kinds: &[WorkKind]) -> Vec<(WorkKind, Duration)> {
        let ask = async {
            loop {
                let began = Instant::now();
                match self.store.read(ReadNextDue(kinds.to_vec())).await {
                    Ok(due) if began.elapsed() < SLOW_POLL => return due,
                    Ok(_) => {}
                    Err(error) => {
                        tracing::debug!(target: "sekali::poller", error = chain(&error), "could not look for due work")
                    }
                }
                sleep(self.interval.saturating_mul(BLIND_ROUNDS)).await;
            }
        };
        let wake_all = async {
            sleep(SLOW_POLL).await;
            loop {
                self.subscribers
                    .iter()
                    .for_each(|subscriber| subscriber.wake.notify_one());
                sleep(self.interval).await;
            }
        };
        tokio::select! {
            due = ask => due,
            never = wake_all => never,
        }
    }

    /// Returns whether any was woken.
    fn wake_subscribers(&self, due: &[(WorkKind, Duration)]) -> bool {
        let mut is_any_woken = false;
        for subscriber in &self.subscribers {
            if due
                .iter()
                .any(|(kind, after)| *kind == subscriber.kind && *after <= subscriber.lead)
            {
                subscriber.wake.notify_one();
                is_any_woken = true;
            }
        }
        is_any_woken
    }
}
