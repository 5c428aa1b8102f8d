//! Maintains the Redis connection.
//! The first failed command drops it, and only a background task reconnects.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, Cmd, ErrorKind, FromRedisValue, RedisError};
use tokio::time::sleep;

use super::{LockOptions, LockStats};

/// The time between health checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Renews a lock if the token matches.
const RENEW: &str = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], ARGV[2]) end return 0";
/// Deletes a lock if the token matches.
const RELEASE: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

/// There is no connection, or the command failed.
#[derive(Clone, Copy, Debug)]
pub(super) struct RedisUnavailable;

/// The Redis connection and its counters.
pub(super) struct RedisConnection {
    client: Client,
    pub(super) options: LockOptions,
    state: Mutex<RedisState>,
    held: AtomicU64,
    busy: AtomicU64,
    unavailable: AtomicU64,
    lost: AtomicU64,
}

#[derive(Default)]
struct RedisState {
    connection: Option<MultiplexedConnection>,
    /// The state that was last reported, so that each change is logged once.
    reported_up: Option<bool>,
}

impl fmt::Debug for RedisConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keeper")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

impl RedisConnection {
    pub(super) fn new(client: Client, options: LockOptions) -> Self {
        Self {
            client,
            options,
            state: Mutex::default(),
            held: AtomicU64::new(0),
            busy: AtomicU64::new(0),
            unavailable: AtomicU64::new(0),
            lost: AtomicU64::new(0),
        }
    }

    /// Checks the connection until the last `Lock` and guard are dropped.
    pub(super) async fn run(weak: Weak<Self>) {
        while let Some(redis) = weak.upgrade() {
            redis.check_health().await;
            drop(redis);
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Connects if needed, and tries a write.
    /// A full or read-only Redis would answer a ping, but cannot store a lock.
    async fn check_health(&self) {
        let connection = match self.connection() {
            Some(connection) => Ok(connection),
            None => self.connect().await,
        };
        let checked = match connection {
            Ok(connection) => self.probe(connection.clone()).await.map(|()| connection),
            Err(error) => Err(error),
        };
        match checked {
            Ok(connection) => self.came_up(connection),
            Err(error) => self.went_down(&error),
        }
    }

    async fn connect(&self) -> Result<MultiplexedConnection, RedisError> {
        let limit = Some(self.options.timeout);
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(limit)
            .set_response_timeout(limit);
        let connecting = self
            .client
            .get_multiplexed_async_connection_with_config(&config);
        // The client's timeouts do not cover its handshake with a server that accepts the
        // connection and stays silent.
        match tokio::time::timeout(self.options.timeout * 2, connecting).await {
            Ok(connected) => connected,
            Err(_) => Err(RedisError::from((ErrorKind::Io, "no answer in time"))),
        }
    }

    async fn probe(&self, mut connection: MultiplexedConnection) -> Result<(), RedisError> {
        let mut set = Cmd::new();
        set.arg("SET").arg(format!("{}up", self.options.prefix));
        set.arg(1).arg("PX").arg(1000);
        set.query_async(&mut connection).await
    }

    fn connection(&self) -> Option<MultiplexedConnection> {
        self.state().connection.clone()
    }

    /// Makes a working connection available to commands, and logs the recovery if Redis was down.
    fn came_up(&self, connection: MultiplexedConnection) {
        let mut state = self.state();
        state.connection = Some(connection);
        if state.reported_up.replace(true) == Some(false) {
            tracing::info!(
                target: "sekali::lock::keeper",
                event = "lock.recovered",
                "Redis is back; the lock is used again"
            );
        }
    }

    /// Drops the connection, so that commands fail at once until a health check passes.
    /// Logs only the start of an outage.
    fn went_down(&self, error: &RedisError) {
        let mut state = self.state();
        state.connection = None;
        if state.reported_up.replace(false) != Some(false) {
            tracing::warn!(
                target: "sekali::lock::keeper",
                event = "lock.unavailable",
                %error,
                "Redis is unavailable; continuing without the lock, and each event is still applied once"
            );
        }
    }

    /// Acquires a lock. Returns `false` if it is already held.
    pub(super) async fn set(&self, name: &str, token: &str) -> Result<bool, RedisUnavailable> {
        let mut set = Cmd::new();
        set.arg("SET").arg(name).arg(token).arg("NX");
        set.arg("PX").arg(self.ttl_ms());
        let reply = self.query::<Option<String>>(&set).await;
        let counter = match &reply {
            Ok(Some(_)) => &self.held,
            Ok(None) => &self.busy,
            Err(RedisUnavailable) => &self.unavailable,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        reply.map(|reply| reply.is_some())
    }

    /// Restarts a lock's TTL. Returns whether the caller still held it.
    pub(super) async fn renew(&self, name: &str, token: &str) -> Result<bool, RedisUnavailable> {
        let mut renew = script(RENEW, name, token);
        renew.arg(self.ttl_ms());
        self.query::<i64>(&renew).await.map(|renewed| renewed == 1)
    }

    /// Deletes a lock. Returns whether the caller still held it.
    pub(super) async fn release(&self, name: &str, token: &str) -> Result<bool, RedisUnavailable> {
        let release = script(RELEASE, name, token);
        self.query::<i64>(&release).await.map(|reply| reply == 1)
    }

    /// Counts a lock that was lost while it was held.
    pub(super) fn count_lost(&self) {
        self.lost.fetch_add(1, Ordering::Relaxed);
    }

    async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, RedisUnavailable> {
        let mut connection = self.connection().ok_or(RedisUnavailable)?;
        command.query_async(&mut connection).await.map_err(|error| {
            self.went_down(&error);
            RedisUnavailable
        })
    }

    fn ttl_ms(&self) -> u64 {
        self.options.ttl.as_millis().try_into().unwrap_or(u64::MAX)
    }

    pub(super) fn stats(&self) -> LockStats {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        LockStats {
            held: count(&self.held),
            busy: count(&self.busy),
            unavailable: count(&self.unavailable),
            lost: count(&self.lost),
            is_up: self.state().connection.is_some(),
        }
    }

    fn state(&self) -> MutexGuard<'_, RedisState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Builds the command that runs a Lua script with a lock's key and token.
fn script(script: &str, name: &str, token: &str) -> Cmd {
    let mut command = Cmd::new();
    command.arg("EVAL").arg(script).arg(1).arg(name).arg(token);
    command
}
