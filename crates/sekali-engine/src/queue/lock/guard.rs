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
    redis: Arc<RedisConnection>,
    name: String,
    token: String,
    is_lost: AtomicBool,
}

impl LockGuard {
    pub(super) fn new(redis: Arc<RedisConnection>, name: String, token: String) -> Self {
        let held = Arc::new(HeldKey {
            redis,
            name,
            token,
            is_lost: AtomicBool::new(false),
        });
        Self {
            renewal: tokio::spawn(held.clone().renew()),
            held: Some(held),
        }
    }

    /// Returns whether the lock ended early: Redis lost it, was unreachable for a whole TTL, or
    /// `max_run` passed.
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
    /// Renews the lock after every third of its TTL, until it is lost or `max_run` has passed.
    async fn renew(self: Arc<Self>) {
        let options = &self.redis.options;
        let started = Instant::now();
        let interval = options.ttl / 3;
        let mut expires_at = started + options.ttl;
        while started.elapsed() < options.max_run {
            sleep(interval).await;
            match self.redis.renew(&self.name, &self.token).await {
                Ok(true) => expires_at = Instant::now() + options.ttl,
                // The key may outlast a short outage.
                Err(RedisUnavailable) if Instant::now() < expires_at => {}
                Ok(false) | Err(RedisUnavailable) => return self.mark_lost(),
            }
        }

        // After `max_run` the lock is left to expire, so another request may acquire it.
        sleep(expires_at.saturating_duration_since(Instant::now())).await;
        self.mark_lost();
    }

    fn mark_lost(&self) {
        self.is_lost.store(true, Ordering::SeqCst);
        self.redis.count_lost();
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
            match self.redis.release(&self.name, &self.token).await {
                Ok(_) => return,
                // If every try fails, the lock expires.
                Err(RedisUnavailable) => sleep(Duration::from_millis(100)).await,
            }
        }
    }
}
