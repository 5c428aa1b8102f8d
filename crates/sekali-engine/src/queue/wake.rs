//! Wakes idle tasks: those of this process directly, those of other nodes with a PostgreSQL
//! notification.
//!
//! A lost notification only delays work, because the [poller](crate::queue::poller) finds it later.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use sekali_db::{ListenerEvent, Store};
use sekali_model::error::chain;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

/// The minimum time between two notifications from one engine.
const NOTIFY_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before a failed notification is sent again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Wakes the tasks that wait for one kind of work. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct WakeSignal {
    local: Arc<Notify>,
    engine: Arc<EngineSignals>,
}

/// The signals that all kinds of work in one engine share.
#[derive(Debug, Default)]
struct EngineSignals {
    /// Marks this engine's notifications, so that it can ignore them.
    id: u64,
    /// Wakes the task that sends notifications to other nodes.
    other_nodes: Notify,
    /// Cuts the poller's sleep short.
    poller: Notify,
    /// Whether notifications that concern this engine reach it.
    is_listening: AtomicBool,
}

impl WakeSignal {
    pub(crate) fn new() -> Self {
        Self {
            local: Arc::default(),
            engine: Arc::new(EngineSignals {
                id: fastrand::u64(..),
                ..EngineSignals::default()
            }),
        }
    }

    /// Creates a `WakeSignal` for another kind of work in the same engine.
    pub(crate) fn sibling(&self) -> Self {
        Self {
            local: Arc::default(),
            engine: self.engine.clone(),
        }
    }

    /// Announces work that is due now, here and to other nodes.
    pub(crate) fn announce(&self) {
        self.notify_one();
        self.announce_scheduled();
    }

    /// Announces work that is due later, so that no poller sleeps past its time.
    pub(crate) fn announce_scheduled(&self) {
        self.engine.poller.notify_one();
        self.engine.other_nodes.notify_one();
    }

    /// Wakes one waiting task of this process.
    /// If none is waiting, the wake-up is kept for the next task that waits.
    pub(crate) fn notify_one(&self) {
        self.local.notify_one();
    }

    /// Wakes all waiting tasks of this process, and keeps a wake-up for the next task that waits.
    pub(crate) fn notify_all(&self) {
        self.local.notify_waiters();
        self.local.notify_one();
    }

    /// Waits to be woken.
    pub(crate) async fn wait(&self) {
        self.local.notified().await;
    }

    /// Consumes a pending wake-up, and returns whether there was one.
    pub(crate) fn take_pending(&self) -> bool {
        self.wait().now_or_never().is_some()
    }

    /// Waits until work of any kind is announced, or the listening connection is lost.
    pub(crate) async fn any_announced(&self) {
        self.engine.poller.notified().await;
    }

    /// Returns whether work that another process queues will be announced here.
    pub(crate) fn is_listening(&self) -> bool {
        self.engine.is_listening.load(Ordering::Relaxed)
    }

    /// Starts the tasks that send and receive notifications, if the database has them.
    /// Each notification wakes all `receivers`.
    pub(crate) fn start_notifications(
        &self,
        store: &Store,
        receivers: Vec<Self>,
    ) -> Vec<JoinHandle<()>> {
        if !store.can_notify() {
            return Vec::new();
        }

        // One notification covers everything that was announced since the previous one.
        let supervisor = store.supervisor();
        let mut tasks = vec![supervisor.spawn(
            "sending notifications",
            (self.clone(), store.clone()),
            |(wake, store)| async move {
                loop {
                    wake.engine.other_nodes.notified().await;
                    while !wake.notify_nodes(&store).await {
                        tokio::time::sleep(RETRY_INTERVAL).await;
                    }
                    tokio::time::sleep(NOTIFY_INTERVAL).await;
                }
            },
        )];

        if !store.can_listen() {
            return tasks;
        }
        if receivers.is_empty() {
            // No notification concerns this engine, so it misses none, and its poller may back off.
            self.engine.is_listening.store(true, Ordering::Relaxed);
        } else {
            tasks.push(supervisor.spawn(
                "receiving notifications",
                (self.clone(), store.clone(), receivers),
                |(wake, store, receivers)| async move {
                    store.listen(|event| wake.receive(event, &receivers)).await;
                },
            ));
        }
        tasks
    }

    /// Notifies the other nodes now, and returns whether that succeeded.
    pub(crate) async fn notify_nodes(&self, store: &Store) -> bool {
        let sent = store.notify_nodes(self.engine.id).await;
        if let Err(error) = &sent {
            tracing::debug!(
                target: "sekali::wake",
                event = "notification.send_failed",
                error = chain(error),
                "could not notify other nodes"
            );
        }
        sent.is_ok()
    }

    /// Handles an event of the listening connection.
    /// A new connection counts as a notification, because some may have been missed.
    fn receive(&self, event: ListenerEvent, receivers: &[Self]) {
        match event {
            ListenerEvent::Notification { sender } if sender == Some(self.engine.id) => return,
            ListenerEvent::Notification { .. } | ListenerEvent::Connected => {
                receivers.iter().for_each(Self::notify_one)
            }
            ListenerEvent::Disconnected => {}
        }

        self.engine
            .is_listening
            .store(event != ListenerEvent::Disconnected, Ordering::Relaxed);
        self.engine.poller.notify_one();
    }
}
