//! Lines: connections that wait for their next transaction.
//!
//! Nobody asks a busy line whether it still leads somewhere, neither before it is used nor behind: that would be two round
//! trips more for every transaction. Where it cannot even begin one, nothing was done yet, and another line is taken. A
//! statement that commits by itself has no such beginning: before it, a line that rested is asked.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use sqlx::Connection;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::driver::{Driver, Options, Session};
use super::reach::connect;
use crate::db::statement_batch::SessionFunctions;
use crate::model::error::DbError;

/// How long a transaction waits for a line.
const ACQUIRE_WITHIN: Duration = Duration::from_secs(5);
/// A line is closed after this time, so that a server that came back gets its share again, and one that nobody needs after
/// that.
const MAX_AGE: Duration = Duration::from_secs(1800);
const MAX_IDLE: Duration = Duration::from_secs(600);
/// A server cannot end and come back within this time; a small PostgreSQL does it in 150 milliseconds. A busy line is used
/// again sooner.
const SURE_FOR: Duration = Duration::from_millis(10);

/// A bounded number of lines of one kind; clones share them.
pub(super) struct ConnectionPool<DB: Driver> {
    connect: Options<DB>,
    session: Session,
    free: Arc<Mutex<Vec<OpenConnection<DB>>>>,
    room: Arc<Semaphore>,
}

impl<DB: Driver> Clone for ConnectionPool<DB> {
    fn clone(&self) -> Self {
        Self {
            connect: self.connect.clone(),
            session: self.session.clone(),
            free: self.free.clone(),
            room: self.room.clone(),
        }
    }
}

struct OpenConnection<DB: Driver> {
    db: DB::Connection,
    /// What the server calls the session. Behind a transaction pooler there is none: the id would soon be another
    /// client's.
    backend: Option<i64>,
    kept: SessionFunctions,
    made_at: Instant,
    used_at: Instant,
}

/// A line in use, which is closed unless it is given back.
pub(super) struct PooledConnection<DB: Driver> {
    line: OpenConnection<DB>,
    /// Whether it was made for this use: then its server was there a moment ago.
    pub(super) is_new: bool,
    /// Whether a transaction may still be open on it, so that nobody else gets it.
    pub(super) is_spoiled: bool,
    free: Arc<Mutex<Vec<OpenConnection<DB>>>>,
    _room: OwnedSemaphorePermit,
}

impl<DB: Driver> ConnectionPool<DB> {
    pub(super) fn new(connect: &Options<DB>, most: usize, session: Session) -> Self {
        Self {
            connect: connect.clone(),
            session,
            free: Arc::default(),
            room: Arc::new(Semaphore::new(most)),
        }
    }

    /// Returns how a further connection to the same server is made.
    pub(super) fn options(&self) -> &Options<DB> {
        &self.connect
    }

    pub(super) fn session(&self) -> &Session {
        &self.session
    }

    /// Waits for a line, and makes one where none is free.
    pub(super) async fn acquire(&self) -> Result<PooledConnection<DB>, DbError> {
        let end = Instant::now() + ACQUIRE_WITHIN;
        let too_slow = |_| DbError::Network(sqlx::Error::PoolTimedOut);
        let room = timeout_at(end, self.room.clone().acquire_owned())
            .await
            .map_err(too_slow)?
            .map_err(|_| sqlx::Error::PoolClosed)?;
        let free = self.take_free();
        let is_new = free.is_none();
        let line = match free {
            Some(line) => line,
            None => timeout_at(end, self.make()).await.map_err(too_slow)??,
        };
        Ok(PooledConnection {
            line,
            is_new,
            is_spoiled: false,
            free: self.free.clone(),
            _room: room,
        })
    }

    /// Has the server end a session whose statement was given up, over another line.
    pub(super) fn end_session(&self, backend: i64) {
        let lines = self.clone();
        tokio::spawn(async move {
            let ended = async {
                let mut held = lines.acquire().await?;
                DB::end_session(held.connection(), backend).await?;
                held.release();
                Ok::<(), DbError>(())
            };
            if let Err(error) = ended.await {
                tracing::warn!(%error, "a statement that ran too long could not be ended");
            }
        });
    }

    /// Takes the line that was used last, and lets go of those that are too old.
    fn take_free(&self) -> Option<OpenConnection<DB>> {
        let now = Instant::now();
        let mut free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
        free.retain(|line| now - line.made_at < MAX_AGE && now - line.used_at < MAX_IDLE);
        free.pop()
    }

    async fn make(&self) -> Result<OpenConnection<DB>, DbError> {
        let mut db = connect::<DB>(self.connect.clone(), Vec::new()).await?.db;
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
            kept: SessionFunctions::default(),
            made_at: now,
            used_at: now,
        })
    }
}

impl<DB: Driver> PooledConnection<DB> {
    pub(super) fn connection(&mut self) -> &mut DB::Connection {
        &mut self.line.db
    }

    /// Returns the connection, and the routines that its session keeps.
    pub(super) fn session(&mut self) -> (&mut DB::Connection, &mut SessionFunctions) {
        (&mut self.line.db, &mut self.line.kept)
    }

    /// Asks a line that rested whether it still leads somewhere.
    pub(super) async fn ask(&mut self) -> Result<(), DbError> {
        if self.is_new || self.line.used_at.elapsed() < SURE_FOR {
            Ok(())
        } else {
            Ok(self.line.db.ping().await?)
        }
    }

    pub(super) fn backend(&self) -> Option<i64> {
        self.line.backend
    }

    /// Keeps the line for the next transaction.
    pub(super) fn release(self) {
        if self.is_spoiled {
            return;
        }
        let line = OpenConnection {
            used_at: Instant::now(),
            ..self.line
        };
        self.free
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(line);
    }
}
