//! Renews a lock while it is held, and releases it on drop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::connection::{RedisConnection, RedisUnavailable};

/// A lock that is held until this is dropped.
#[derive(Debug)]
pub struct LockGuard {
    held: Option<Arc<HeldKey>>,
    renewal: JoinHandle<()>,
}

#[derive(Debug)]
struct HeldKey {
    keeper: Arc<RedisConnection>,
    name: String,
    token: String,
    is_lost: AtomicBool,
}

impl LockGuard {
    pub(super) fn new(keeper: Arc<RedisConnection>, name: String, token: String) -> Self {
        let held = Arc::new(HeldKey {
            keeper,
            name,
            token,
            is_lost: AtomicBool::new(false),
        });
        Self {
            renewal: tokio::spawn(held.clone().renew()),
            held: Some(held),
        }
    }

    /// Returns whether the lock ended early: Redis lost it, was unreachable for a whole TTL, or `max_run` passed.
    pub fn is_lost(&self) -> bool {
        self.held
            .as_ref()
            .is_none_or(|held| held.is_lost.load(Ordering::SeqCst))
    }

    /// Releases the lock, and waits for the reply from Redis.
    pub async fn release(mut self) {
        self.renewal.abort();
        if let Some(held) = self.held.take() {
            held.release().await;
        }
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        self.renewal.abort();
        if let Some(held) = self.held.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(async move { held.release().await });
        }
    }
}

impl HeldKey {
    async fn renew(self: Arc<Self>) {
        let options = &self.keeper.options;
        let (started, every) = (Instant::now(), options.ttl / 3);
        let mut lasts_until = started + options.ttl;
        while started.elapsed() < options.max_run {
            sleep(every).await;
            match self.keeper.renew(&self.name, &self.token).await {
                Ok(true) => lasts_until = Instant::now() + options.ttl,
                Err(RedisUnavailable) if Instant::now() < lasts_until => {}
                Ok(false) | Err(RedisUnavailable) => return self.lose(),
            }
        }
        // After `max_run` the lock is left to expire, so another request may acquire it.
        sleep(lasts_until.saturating_duration_since(Instant::now())).await;
        self.lose();
    }

    fn lose(&self) {
        self.is_lost.store(true, Ordering::SeqCst);
        self.keeper.count_lost();
        tracing::debug!(
            target: "sekali::lock::guard",
            event = "lock.lost",
            key = self.name,
            "Redis lock lost while it was held"
        );
    }

    async fn release(&self) {
        const TRIES: u32 = 2;
        for _ in 0..TRIES {
            match self.keeper.release(&self.name, &self.token).await {
                Ok(_) => return,
                // If every try fails, the lock expires.
                Err(RedisUnavailable) => sleep(Duration::from_millis(100)).await,
            }
        }
    }
}
