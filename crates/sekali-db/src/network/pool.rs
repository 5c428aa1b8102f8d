//! A connection pool that does not ping busy connections.
//!
//! A ping before and after each use would add two round trips to every transaction. Instead, a dead
//! connection shows when a transaction fails to begin. Nothing has run at that point, so the caller
//! takes another connection. An autocommit statement has no such step, so a connection that has
//! been idle is pinged before it.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use sekali_model::timings::Timeout;
use sqlx::Connection;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::driver::{Driver, DriverOptions};
use super::reach::connect;
use crate::error::DbError;
use crate::session::server_traits::ServerTraits;
use crate::session::{SessionFunctions, SessionSettings};

/// How long a transaction waits for a connection.
const ACQUIRE_TIMEOUT: Timeout = Timeout::seconds(5);
/// The maximum lifetime of a connection, so that a recovered server gets its part of the load
/// again.
const MAX_AGE: Duration = Duration::from_secs(1800);
/// How long an unused connection stays in the pool.
const MAX_IDLE: Duration = Duration::from_secs(600);
/// A connection that was used this recently needs no ping. No server restarts that fast: even a
/// small PostgreSQL takes 150 milliseconds. A busy connection is reused within this time, so it is
/// never pinged.
const PING_AFTER: Duration = Duration::from_millis(10);

/// A bounded pool of connections with the same settings. Clones share it.
pub(super) struct ConnectionPool<DB: Driver> {
    connect: DriverOptions<DB>,
    session: SessionSettings,
    free: Arc<Mutex<Vec<OpenConnection<DB>>>>,
    slots: Arc<Semaphore>,
}

impl<DB: Driver> Clone for ConnectionPool<DB> {
    fn clone(&self) -> Self {
        Self {
            connect: self.connect.clone(),
            session: self.session.clone(),
            free: self.free.clone(),
            slots: self.slots.clone(),
        }
    }
}

struct OpenConnection<DB: Driver> {
    db: DB::Connection,
    /// The server's id for the session.
    /// `None` behind a transaction pooler, because the id would soon belong to another client.
    backend: Option<i64>,
    server: ServerTraits,
    functions: SessionFunctions,
    /// The epoch of table definitions in which the connection's statements were prepared.
    prepared_in: Arc<AtomicU64>,
    opened_at: Instant,
    used_at: Instant,
}

/// A connection in use. It is closed on drop unless [`Self::release`] returns it to the pool.
pub(super) struct PooledConnection<DB: Driver> {
    open: OpenConnection<DB>,
    /// Whether the connection was just opened, which shows that the server was reachable.
    pub(super) is_new: bool,
    /// Whether a transaction may still be open on the connection. Such a connection is not reused.
    pub(super) is_dirty: bool,
    free: Arc<Mutex<Vec<OpenConnection<DB>>>>,
    _slot: OwnedSemaphorePermit,
}

impl<DB: Driver> ConnectionPool<DB> {
    pub(super) fn new(connect: &DriverOptions<DB>, size: usize, session: SessionSettings) -> Self {
        Self {
            connect: connect.clone(),
            session,
            free: Arc::default(),
            slots: Arc::new(Semaphore::new(size)),
        }
    }

    /// Returns the options for connecting to the same server.
    pub(super) fn options(&self) -> &DriverOptions<DB> {
        &self.connect
    }

    pub(super) fn session(&self) -> &SessionSettings {
        &self.session
    }

    /// Waits for a free slot, then takes an idle connection or opens a new one.
    pub(super) async fn acquire(&self) -> Result<PooledConnection<DB>, DbError> {
        let deadline = Instant::now() + ACQUIRE_TIMEOUT.get();
        let too_slow = |_| DbError::Network(sqlx::Error::PoolTimedOut);
        let slot = timeout_at(deadline, self.slots.clone().acquire_owned())
            .await
            .map_err(too_slow)?
            .map_err(|_| sqlx::Error::PoolClosed)?;

        let free = self.take_free();
        let is_new = free.is_none();
        let open = match free {
            Some(open) => open,
            None => timeout_at(deadline, self.open_connection())
                .await
                .map_err(too_slow)??,
        };
        Ok(PooledConnection {
            open,
            is_new,
            is_dirty: false,
            free: self.free.clone(),
            _slot: slot,
        })
    }

    /// Closes a connection whose statement still runs, and terminates its session in the background
    /// over another connection.
    pub(super) fn abandon(&self, pooled: PooledConnection<DB>) {
        let Some(backend) = pooled.backend() else {
            return;
        };
        drop(pooled);

        let pool = self.clone();
        tokio::spawn(async move {
            let ended = async {
                let mut pooled = pool.acquire().await?;
                DB::end_session(pooled.connection(), backend).await?;
                pooled.release();
                Ok::<(), DbError>(())
            };
            if let Err(error) = ended.await {
                tracing::warn!(
                    target: "sekali::db::network::lines",
                    event = "statement.cancel_failed",
                    %error,
                    "could not cancel a statement that timed out; it may still hold locks"
                );
            }
        });
    }

    /// Closes expired connections and takes the most recently used one.
    fn take_free(&self) -> Option<OpenConnection<DB>> {
        let now = Instant::now();
        let mut free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
        free.retain(|open| now - open.opened_at < MAX_AGE && now - open.used_at < MAX_IDLE);
        free.pop()
    }

    async fn open_connection(&self) -> Result<OpenConnection<DB>, DbError> {
        let mut db = connect::<DB>(self.connect.clone()).await?.db;
        let server = DB::begin_session(&mut db, &self.session).await?;
        if let Err(problem) = self.session.durability.check(&server) {
            return Err(sqlx::Error::Configuration(problem.into()).into());
        }

        let backend = if self.session.is_pooled {
            None
        } else {
            Some(DB::backend(&mut db).await?)
        };
        let now = Instant::now();
        Ok(OpenConnection {
            db,
            backend,
            server: server.traits(),
            functions: SessionFunctions::default(),
            prepared_in: Arc::default(),
            opened_at: now,
            used_at: now,
        })
    }
}

impl<DB: Driver> PooledConnection<DB> {
    pub(super) fn connection(&mut self) -> &mut DB::Connection {
        &mut self.open.db
    }

    /// Returns the connection and the functions installed in its session.
    pub(super) fn session(&mut self) -> (&mut DB::Connection, &mut SessionFunctions) {
        (&mut self.open.db, &mut self.open.functions)
    }

    pub(super) fn prepared_in(&self) -> Arc<AtomicU64> {
        self.open.prepared_in.clone()
    }

    pub(super) async fn ping_if_idle(&mut self) -> Result<(), DbError> {
        if self.is_new || self.open.used_at.elapsed() < PING_AFTER {
            Ok(())
        } else {
            Ok(self.open.db.ping().await?)
        }
    }

    pub(super) fn server(&self) -> ServerTraits {
        self.open.server
    }

    pub(super) fn backend(&self) -> Option<i64> {
        self.open.backend
    }

    /// Returns the connection to the pool, or closes it if it is dirty.
    pub(super) fn release(self) {
        if self.is_dirty {
            return;
        }
        let open = OpenConnection {
            used_at: Instant::now(),
            ..self.open
        };
        self.free
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(open);
    }
}
