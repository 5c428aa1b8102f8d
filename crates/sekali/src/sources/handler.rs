//! Handlers: what applying an event does, written in Rust.
//!
//! A handler gets the event and the open transaction. What it writes there, the answer and the mark in the inbox commit
//! together, so it has its effect once, whatever is sent, and however often it is called.
//!
//! ```
//! use sekali::event::StoredAnswer;
//! use sekali::handler::{Event, Handled, Handler, Tx};
//!
//! #[derive(serde::Deserialize)]
//! struct Payment {
//!     order_id: String,
//! }
//!
//! /// Marks orders as paid.
//! struct Pay;
//!
//! impl Handler for Pay {
//!     type Payload = Payment;
//!
//!     async fn handle(&self, event: Event<Payment>, tx: &mut Tx<'_>) -> Handled {
//!         let paid = "update orders set status = 'PAID' where id = ? and status <> 'PAID'";
//!         tx.execute(paid, &[event.payload.order_id.as_str().into()]).await?;
//!         Ok(StoredAnswer::json(&serde_json::json!({ "paid": event.payload.order_id })))
//!     }
//! }
//! ```
//!
//! Queries of sqlx and rusqlite run in it, too ([`Tx::postgres`], [`Tx::mysql`], [`Tx::sqlite`]). A handler returns whatever error
//! the database gives it: the transaction is of no use after that. On SQLite it waits for nothing but its transaction, since
//! everybody else waits for that.

use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::HeaderMap;
use serde::de::DeserializeOwned;

use crate::db::Conn;
use crate::model::error::{DbError, Failure};
use crate::model::event::{ClaimedEvent, StoredAnswer};
use crate::model::reason::Reason;

/// The open transaction.
pub type Tx<'c> = Conn<'c>;

/// What a handler returns: the answer, which a source with `mode = "sync"` gives and keeps.
pub type Handled = Result<StoredAnswer, HandlerError>;

/// Applies events of one source.
pub trait Handler: Send + Sync + 'static {
    /// What the body of an event is read as.
    type Payload: DeserializeOwned + Send;

    /// Applies an event.
    fn handle(
        &self,
        event: Event<Self::Payload>,
        tx: &mut Tx<'_>,
    ) -> impl Future<Output = Handled> + Send;
}

/// An event on its way through a handler.
#[derive(Clone, Debug)]
pub struct Event<P> {
    /// The source's stable id.
    pub source: String,
    /// The tenant inside the source.
    pub scope: String,
    /// The sender's id of the event.
    pub id: String,
    /// What kind of event it is.
    pub event_type: String,
    /// The kind of thing that it is about.
    pub entity_type: String,
    /// Its id.
    pub entity_id: String,
    /// Its version.
    pub version: Option<i64>,
    /// When it happened, in nanoseconds UTC.
    pub occurred_at: Option<i64>,
    /// Which attempt this is, from 1.
    pub attempt: i64,
    /// Whether its entity stands above it already.
    pub is_stale: bool,
    /// The headers that were kept.
    pub headers: HeaderMap,
    /// The body as it was received.
    pub body: Bytes,
    /// The body as it was read.
    pub payload: P,
}

/// Why an event was not applied; everything that was written for it is rolled back.
#[derive(Debug, thiserror::Error)]
pub enum HandlerError {
    /// It is tried again.
    #[error("{message}")]
    Retry {
        /// What happened, for a person.
        message: String,
        /// After how long; by the source's backoff otherwise.
        after: Option<Duration>,
    },
    /// Trying again cannot help.
    #[error("{0}")]
    Dead(String),
    /// The database failed; what that means is decided by what it said.
    #[error(transparent)]
    Database(#[from] DbError),
}

impl HandlerError {
    /// Has the event tried again.
    pub fn retry(why: impl fmt::Display) -> Self {
        let message = why.to_string();
        Self::Retry {
            message,
            after: None,
        }
    }

    /// Has the event tried again after a time.
    pub fn retry_after(after: Duration, why: impl fmt::Display) -> Self {
        let message = why.to_string();
        Self::Retry {
            message,
            after: Some(after),
        }
    }

    /// Gives the event up; a person can redrive it.
    pub fn dead(why: impl fmt::Display) -> Self {
        Self::Dead(why.to_string())
    }
}

impl From<sqlx::Error> for HandlerError {
    fn from(error: sqlx::Error) -> Self {
        Self::Database(error.into())
    }
}

impl From<rusqlite::Error> for HandlerError {
    fn from(error: rusqlite::Error) -> Self {
        Self::Database(error.into())
    }
}

/// Why a handler's attempt ended.
pub(crate) enum HandlerOutcome {
    /// The event fails.
    Failed(Failure),
    /// The database says why.
    Database(DbError),
}

/// What a handler gets before its payload is read.
pub(crate) type Raw = Event<()>;

type Running<'a> = Pin<Box<dyn Future<Output = Result<StoredAnswer, HandlerOutcome>> + Send + 'a>>;

/// A handler whatever its payload is.
pub(crate) trait Run: Send + Sync {
    fn run<'a>(&'a self, event: Raw, tx: &'a mut Tx<'_>) -> Running<'a>;
}

impl fmt::Debug for dyn Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handler")
    }
}

impl<H: Handler> Run for H {
    fn run<'a>(&'a self, event: Raw, tx: &'a mut Tx<'_>) -> Running<'a> {
        Box::pin(async move {
            let payload = serde_json::from_slice(&event.body)
                .map_err(|error| failed(Reason::FieldInvalid, &error, true, None))?;
            self.handle(event.with(payload), tx)
                .await
                .map_err(|error| match error {
                    HandlerError::Retry { message, after } => {
                        failed(Reason::HandlerFailed, &message, false, after)
                    }
                    HandlerError::Dead(message) => {
                        failed(Reason::HandlerFailed, &message, true, None)
                    }
                    HandlerError::Database(error) => HandlerOutcome::Database(error),
                })
        })
    }
}

fn failed(
    reason: Reason,
    why: &dyn fmt::Display,
    is_permanent: bool,
    retry_after: Option<Duration>,
) -> HandlerOutcome {
    HandlerOutcome::Failed(Failure {
        reason,
        message: format!("handler: {why}"),
        is_permanent,
        retry_after,
    })
}

/// Runs a handler between two marks in the transaction. A panic is its event's failure, and so is an error of the database that
/// it kept to itself: the second mark, or SQLite itself, shows that the transaction is not what it was.
pub(crate) async fn run(
    handler: &dyn Run,
    event: Raw,
    tx: &mut Tx<'_>,
) -> Result<StoredAnswer, HandlerOutcome> {
    let is_local = tx.is_local();
    if !is_local {
        tx.script("savepoint sekali_handler")
            .await
            .map_err(HandlerOutcome::Database)?;
    }
    let answer = AssertUnwindSafe(handler.run(event, tx))
        .catch_unwind()
        .await
        .unwrap_or_else(|_| Err(failed(Reason::HandlerFailed, &"it panicked", false, None)))?;
    let is_whole = match tx.sqlite() {
        // It rolls all of a transaction back by itself where a write is interrupted.
        Some(db) => !db.is_autocommit(),
        None => tx.script("release savepoint sekali_handler").await.is_ok(),
    };
    if !is_whole {
        let why = "it went on after an error of the database, or ended the transaction";
        return Err(failed(Reason::HandlerFailed, &why, false, None));
    }
    Ok(answer)
}

impl Event<()> {
    pub(crate) fn of(
        event: &ClaimedEvent,
        is_stale: bool,
        (headers, body): (HeaderMap, Bytes),
    ) -> Self {
        let position = &event.position;
        Self {
            source: event.source.clone(),
            scope: event.scope.clone(),
            id: position.event_id.clone(),
            event_type: event.event_type.clone(),
            entity_type: event.entity_type.clone(),
            entity_id: event.entity_id.clone(),
            version: position.version,
            occurred_at: position.occurred_at,
            attempt: event.attempt,
            is_stale,
            headers,
            body,
            payload: (),
        }
    }

    fn with<P>(self, payload: P) -> Event<P> {
        Event {
            source: self.source,
            scope: self.scope,
            id: self.id,
            event_type: self.event_type,
            entity_type: self.entity_type,
            entity_id: self.entity_id,
            version: self.version,
            occurred_at: self.occurred_at,
            attempt: self.attempt,
            is_stale: self.is_stale,
            headers: self.headers,
            body: self.body,
            payload,
        }
    }
}
