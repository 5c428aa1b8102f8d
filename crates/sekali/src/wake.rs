//! Waking workers: those of this process at once, those of other processes by a hint through the database.
//!
//! A hint may be lost and nothing is: workers look by themselves every [`Limits::poll`](crate::Limits). At most twenty
//! hints a second are given, however much is admitted.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::db::Store;
use crate::error::chain;

/// How long it rests between two hints.
const REST: Duration = Duration::from_millis(50);

/// Wakes workers; clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wake {
    here: Arc<Notify>,
    elsewhere: Arc<Notify>,
}

impl Wake {
    /// Makes one for those who work on another queue.
    pub(crate) fn beside(&self) -> Self {
        Self {
            here: Arc::default(),
            elsewhere: self.elsewhere.clone(),
        }
    }

    /// Says that there are events to work on.
    pub(crate) fn tell(&self) {
        self.here.notify_one();
        self.elsewhere.notify_one();
    }

    /// Says that there may be more to work on than one worker took.
    pub(crate) fn also(&self) {
        self.here.notify_one();
    }

    /// Has every worker of this process look at once.
    pub(crate) fn all_here(&self) {
        self.here.notify_waiters();
        self.here.notify_one();
    }

    /// Waits until there is something to work on.
    pub(crate) async fn told(&self) {
        self.here.notified().await;
    }

    /// Carries hints between processes, where the database can, and wakes those of this one; ends with the handles.
    pub(crate) fn carry(&self, store: &Store, woken: Vec<Self>) -> Vec<JoinHandle<()>> {
        if !store.carries_hints() {
            return Vec::new();
        }
        let supervisor = store.supervisor();
        let mut tasks = vec![supervisor.spawn(
            "sending hints",
            (store.clone(), self.elsewhere.clone()),
            |(store, asked)| give(store, asked),
        )];
        if !woken.is_empty() {
            tasks.push(supervisor.spawn(
                "receiving hints",
                (store.clone(), woken),
                |(store, woken)| async move {
                    store.hear_hints(|| woken.iter().for_each(Self::also)).await;
                },
            ));
        }
        tasks
    }
}

async fn give(store: Store, asked: Arc<Notify>) {
    loop {
        asked.notified().await;
        if let Err(error) = store.give_hint().await {
            tracing::debug!(error = chain(&error), "a hint was not given");
        }
        tokio::time::sleep(REST).await;
    }
}
