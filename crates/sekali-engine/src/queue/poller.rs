//! Finds unannounced work: retries that come due, expired leases, and work that other processes
//! queued.
//!
//! One task looks for all such work with one statement, every [`Limits::poll`], and wakes the tasks
//! concerned. The poller backs off while it is idle, and sleeps longer if notifications can reach
//! it. It never sleeps past a due time that it knows. Nor does it sleep longer than a lease, so it
//! sees every other node's lease before that lease ends.

use std::time::{Duration, Instant};

use sekali_db::Store;
use sekali_model::backoff::Backoff;
use sekali_model::clock::Clock;
use sekali_model::error::chain;
use sekali_model::limits::Limits;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::queue::wake::WakeSignal;
use crate::store::{ReadNextDue, WorkKind};

/// The longest sleep, in poll intervals.
const MAX_BACKOFF: u32 = 30;
/// The longest sleep if no notification can arrive, in poll intervals.
/// Work from another process then starts within five seconds.
const MAX_BACKOFF_WITHOUT_NOTIFICATIONS: u32 = 4;
/// Without notifications, the poller backs off only after this many idle polls.
/// A node that just had work is likely to get more.
const IDLE_POLLS_WITHOUT_NOTIFICATIONS: u32 = 30;
/// The shortest sleep before a due time.
/// Retries that are due close together are then claimed together.
const MIN_SLEEP: Duration = Duration::from_millis(50);
/// A poll counts as slow after this time.
/// While an old snapshot is open, a poll reads dead rows that a claim skips.
const SLOW_POLL: Duration = Duration::from_millis(250);
/// After a slow or failed poll, polling stops for this many intervals.
/// Every subscriber is woken once per interval instead.
const BLIND_ROUNDS: u32 = 10;

/// Returns how long it takes until every node has noticed what a command has announced.
///
/// It assumes that no notification reaches them, as on MySQL or behind a pooler.
pub fn time_to_notice(store: &Store) -> Duration {
    let intervals = if store.is_alone() {
        1
    } else {
        MAX_BACKOFF_WITHOUT_NOTIFICATIONS
    };
    Limits::default().poll * intervals + SLOW_POLL
}

/// A task that the poller wakes.
#[derive(Clone)]
pub(crate) struct Subscriber {
    pub(crate) kind: WorkKind,
    pub(crate) wake: WakeSignal,
    /// How long before the due time the task is woken.
    pub(crate) lead: Duration,
}

/// Polls the database on behalf of an engine's tasks.
#[derive(Clone)]
pub(crate) struct Poller {
    pub(crate) store: Store,
    pub(crate) clock: Clock,
    pub(crate) wake: WakeSignal,
    pub(crate) interval: Duration,
    pub(crate) shortest_lease: Duration,
    pub(crate) subscribers: Vec<Subscriber>,
    pub(crate) stop: watch::Receiver<bool>,
}

impl Poller {
    /// Registers `wake` to be notified whenever work of a kind is due within `lead`, and returns
    /// it.
    pub(crate) fn subscribe(
        &mut self,
        kind: WorkKind,
        wake: WakeSignal,
        lead: Duration,
    ) -> WakeSignal {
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

        // A test's clock jumps, so its due times say nothing about how long to sleep.
        let is_real_time = matches!(self.clock, Clock::System);
        let mut timer = PollTimer::new(self.interval, self.shortest_lease);

        loop {
            let is_announced = self.sleep(timer.next_sleep(self.wake.is_listening())).await;
            let due = self.poll(&kinds).await;
            let is_busy = self.wake_subscribers(&due) || is_announced;
            if is_real_time {
                // A poll of a SQLite file costs next to nothing.
                let may_back_off = !is_busy && !self.store.is_alone();
                timer.record(&due, may_back_off);
            }
        }
    }

    /// Sleeps for `span`, and returns whether work was announced.
    /// An announcement cuts the sleep short, but not below one interval.
    async fn sleep(&self, span: Duration) -> bool {
        sleep(span.min(self.interval)).await;
        timeout(
            span.saturating_sub(self.interval),
            self.wake.any_announced(),
        )
        .await
        .is_ok()
    }

    /// Returns how long it is until each kind of work is due.
    /// Polls again until the database answers quickly.
    ///
    /// While polls are slow or fail, all subscribers are woken at every interval.
    /// They then query the database themselves, and report their own errors.
    async fn poll(&self, kinds: &[WorkKind]) -> Vec<(WorkKind, Duration)> {
        let poll_until_quick = async {
            loop {
                let began = Instant::now();
                match self.store.read(ReadNextDue(kinds.to_vec())).await {
                    Ok(due) if began.elapsed() < SLOW_POLL => return due,
                    Ok(_) => {}
                    Err(error) => {
                        tracing::debug!(
                            target: "sekali::poller",
                            event = "poll.failed",
                            error = chain(&error),
                            "could not poll for due work"
                        );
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
            due = poll_until_quick => due,
            never = wake_all => never,
        }
    }

    /// Wakes each subscriber whose work is due within its lead time. Returns whether any was woken.
    fn wake_subscribers(&self, due: &[(WorkKind, Duration)]) -> bool {
        let mut is_any_woken = false;
        for subscriber in &self.subscribers {
            let is_due = due
                .iter()
                .any(|(kind, due_in)| *kind == subscriber.kind && *due_in <= subscriber.lead);
            if is_due {
                subscriber.wake.notify_one();
                is_any_woken = true;
            }
        }
        is_any_woken
    }
}

/// Decides how long the poller sleeps.
struct PollTimer {
    backoff: Backoff,
    /// The number of consecutive polls that allowed backing off.
    idle_polls: u32,
    /// The time from the last poll to the earliest future due time, or `Duration::MAX` if there is
    /// none.
    next_due: Duration,
}

impl PollTimer {
    fn new(interval: Duration, shortest_lease: Duration) -> Self {
        Self {
            backoff: Backoff {
                first: interval,
                cap: interval
                    .saturating_mul(MAX_BACKOFF)
                    .min(shortest_lease)
                    .max(interval),
            },
            idle_polls: 0,
            next_due: Duration::MAX,
        }
    }

    /// Records the result of a poll. Work that is due already does not shorten the sleep, because
    /// its subscriber was just woken.
    fn record(&mut self, due: &[(WorkKind, Duration)], may_back_off: bool) {
        self.next_due = due
            .iter()
            .map(|(_, due_in)| *due_in)
            .filter(|due_in| !due_in.is_zero())
            .min()
            .unwrap_or(Duration::MAX);
        self.idle_polls = if may_back_off {
            self.idle_polls.saturating_add(1)
        } else {
            0
        };
    }

    /// Returns how long to sleep. `is_listening` says whether work from another process will be
    /// announced.
    fn next_sleep(&self, is_listening: bool) -> Duration {
        let backoff = if is_listening {
            self.backoff.delay(self.idle_polls)
        } else {
            let longest = self
                .backoff
                .first
                .saturating_mul(MAX_BACKOFF_WITHOUT_NOTIFICATIONS);
            let doublings = self
                .idle_polls
                .saturating_sub(IDLE_POLLS_WITHOUT_NOTIFICATIONS);
            self.backoff.delay(doublings).min(longest)
        };
        backoff.min(self.next_due.max(MIN_SLEEP))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn an_idle_poller_backs_off_up_to_a_lease() {
        for (lease, sleeps) in [(60, [2, 4, 8, 16, 30]), (10, [2, 4, 8, 10, 10])] {
            let mut timer = PollTimer::new(SECOND, SECOND * lease);
            for expected in sleeps {
                timer.record(&[], true);
                assert_eq!(timer.next_sleep(true), SECOND * expected);
            }
            timer.record(&[], false);
            assert_eq!(timer.next_sleep(true), SECOND);
        }
    }

    #[test]
    fn without_notifications_it_backs_off_late_and_little() {
        let mut timer = PollTimer::new(SECOND, SECOND * 30);
        let sleep_after_poll = |_| {
            timer.record(&[], true);
            timer.next_sleep(false).as_secs()
        };
        let sleeps: Vec<u64> = (0..34).map(sleep_after_poll).collect();
        assert_eq!(sleeps[..30], [1; 30]);
        assert_eq!(sleeps[30..], [2, 4, 4, 4]);

        timer.record(&[], false);
        assert_eq!(timer.next_sleep(false), SECOND);
    }

    #[test]
    fn the_poller_wakes_at_the_next_due_time() {
        let mut timer = PollTimer::new(SECOND, SECOND * 30);
        for (due_ms, sleep_ms) in [(300, 300), (1, 50), (0, 1000)] {
            timer.record(&[(WorkKind::Events, Duration::from_millis(due_ms))], false);
            assert_eq!(timer.next_sleep(true).as_millis(), sleep_ms);
        }
    }
}
