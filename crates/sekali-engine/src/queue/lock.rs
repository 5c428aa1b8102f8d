//! A short-lived lock in Redis, which saves nodes from doing the same work at once.
//!
//! Correctness never depends on it. The unique key, the lease and the transaction ensure that an
//! event is applied once. Redis may therefore be down, slow, flushed, full or lagging, and the
//! caller continues without the lock. No request waits for Redis longer than
//! [`LockOptions::timeout`]. After a failure none waits at all, until a health check passes.
//!
//! A lock is a key with a unique token and an expiry (`SET key token NX PX ttl`). Its holder renews
//! or deletes it only if the token still matches, so a late release never removes the next holder's
//! lock.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Error, Result};
use sekali_model::supervisor::Supervisor;
use sha2::{Digest as _, Sha256};

mod connection;
mod guard;

use connection::RedisConnection;
pub use guard::LockGuard;

/// The shortest and the longest time a lock may last without being renewed.
pub const TTL: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(10)..=Duration::from_secs(30);

/// Connection settings and time limits of the lock.
#[derive(Clone)]
pub struct LockOptions {
    /// The URL of the server: `redis://[:PASSWORD@]HOST[:PORT][/DATABASE]`.
    pub url: String,
    /// The prefix of every key.
    pub prefix: String,
    /// How long a lock lasts without being renewed, within [`TTL`].
    pub ttl: Duration,
    /// Renewal stops after this time.
    pub max_run: Duration,
    /// How long a command may take before Redis counts as unavailable.
    pub timeout: Duration,
}

impl LockOptions {
    /// Creates the default options for a server.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            prefix: "sekali:lock:".into(),
            ttl: Duration::from_secs(15),
            max_run: Duration::from_secs(300),
            timeout: Duration::from_millis(200),
        }
    }
}

// The URL may hold a password.
impl fmt::Debug for LockOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockOptions")
            .field("prefix", &self.prefix)
            .field("ttl", &self.ttl)
            .field("max_run", &self.max_run)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// Identifies the event to lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockKey<'k> {
    /// The source.
    pub source: &'k str,
    /// The tenant.
    pub scope: &'k str,
    /// The event's id.
    pub event_id: &'k str,
}

impl LockKey<'_> {
    /// Returns the Redis key, which has a fixed length and is unique to the event.
    fn name(&self, prefix: &str) -> String {
        let mut hash = Sha256::new();
        for part in [self.source, self.scope, self.event_id] {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        format!("{prefix}{}", hex::encode(hash.finalize()))
    }
}

/// The result of trying to acquire a lock.
#[derive(Debug)]
pub enum Acquired {
    /// The lock is held until the guard is dropped.
    Held(LockGuard),
    /// Another request holds the lock.
    Busy,
    /// Redis is unavailable. The caller continues without the lock.
    Unavailable,
}

/// Counters since startup, and the health of Redis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LockStats {
    /// Locks that were acquired.
    pub held: u64,
    /// Attempts that found the lock already held.
    pub busy: u64,
    /// Attempts while Redis was unavailable.
    pub unavailable: u64,
    /// Locks that were lost while they were held.
    pub lost: u64,
    /// Whether the last command succeeded.
    pub is_up: bool,
}

/// A client for locks in Redis. Clones share it.
#[derive(Clone, Debug)]
pub struct Lock {
    redis: Arc<RedisConnection>,
}

impl Lock {
    /// Starts to connect in the background. An unreachable Redis is not an error.
    pub fn start(options: LockOptions) -> Result<Self> {
        if !TTL.contains(&options.ttl) {
            let problem = "must be between 10s and 30s: long enough to outlast a stalled process, \
                           and short enough to wait for";
            return Err(Error::config("lock.ttl", problem));
        }
        if options.timeout.is_zero() || options.timeout > options.ttl / 5 {
            let problem = "must be greater than zero and at most a fifth of lock.ttl";
            return Err(Error::config("lock.timeout", problem));
        }

        // The client's error may quote the URL, including its password.
        let client = redis::Client::open(&*options.url).map_err(|_| {
            let problem = "expected a URL like redis://host:6379, optionally with :PASSWORD@ \
                           before the host and /DATABASE at the end";
            Error::config("lock.url", problem)
        })?;

        let redis = Arc::new(RedisConnection::new(client, options));
        Supervisor::default().spawn("lock", Arc::downgrade(&redis), RedisConnection::run);
        Ok(Self { redis })
    }

    /// Tries to acquire an event's lock.
    pub async fn acquire(&self, key: LockKey<'_>) -> Acquired {
        let name = key.name(&self.redis.options.prefix);
        let token = format!("{:032x}", fastrand::u128(..));
        match self.redis.set(&name, &token).await {
            Ok(true) => Acquired::Held(LockGuard::new(self.redis.clone(), name, token)),
            Ok(false) => Acquired::Busy,
            Err(connection::RedisUnavailable) => Acquired::Unavailable,
        }
    }

    /// Returns the counters.
    pub fn stats(&self) -> LockStats {
        self.redis.stats()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_events_have_different_keys() {
        let name = |source, scope, event_id| {
            LockKey {
                source,
                scope,
                event_id,
            }
            .name("p:")
        };
        assert_ne!(name("a", "b", "c"), name("ab", "", "c"));
        assert_ne!(name("a", "b", "c"), name("a", "", "bc"));
        let long = "x".repeat(255);
        assert_eq!(name("a", "", &long).len(), 2 + 64);
    }

    #[tokio::test]
    async fn options_that_cannot_work_are_refused_without_the_password() {
        let options = || LockOptions::new("redis://:fake-password@127.0.0.1:1");
        for (options, field) in [
            (
                LockOptions {
                    ttl: Duration::from_secs(5),
                    ..options()
                },
                "lock.ttl",
            ),
            (
                LockOptions {
                    timeout: Duration::from_secs(4),
                    ..options()
                },
                "lock.timeout",
            ),
            (
                LockOptions {
                    url: "http://:fake-password@x".into(),
                    ..options()
                },
                "lock.url",
            ),
        ] {
            let shown = format!("{options:?}");
            let error = Lock::start(options).unwrap_err();
            assert!(error.to_string().starts_with(field), "{error}");
            let shown = shown + &sekali_model::error::chain(&error);
            assert!(!shown.contains("fake-password"), "{shown}");
        }
    }
}
