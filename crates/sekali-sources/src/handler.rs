//! Handlers are effects written in Rust.
//!
//! A handler gets the event and the open transaction. Its writes, its answer and the event's status
//! commit together. So it takes effect once, however often the event is delivered or the handler is
//! called.
//!
//! You can also run sqlx and rusqlite queries in the transaction ([`Tx::postgres`], [`Tx::mysql`],
//! [`Tx::sqlite`]). A handler must return every database error, since the transaction is unusable
//! after one. On SQLite it should await nothing but the transaction, because it blocks all other
//! writers.

use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::HeaderMap;
use sekali_db::Conn;
use sekali_db::error::DbError;
use sekali_model::error::Failure;
use sekali_model::event::{ClaimedEvent, StoredAnswer};
use sekali_model::reason::Reason;
use serde::de::DeserializeOwned;

/// The open transaction.
pub type Tx<'c> = Conn<'c>;

/// A handler's result. A source with `mode = "sync"` sends the answer and stores it for duplicates.
pub type Handled = Result<StoredAnswer, HandlerError>;

/// Applies events of one source.
pub trait Handler: Send + Sync + 'static {
    /// The type that the JSON body is deserialized into.
    type Payload: DeserializeOwned + Send;

    /// Applies an event.
    fn handle(
        &self,
        event: Event<Self::Payload>,
        tx: &mut Tx<'_>,
    ) -> impl Future<Output = Handled> + Send;
}

/// The event that a handler receives.
#[derive(Clone, Debug)]
pub struct Event<P> {
    /// The source's stable id.
    pub source: String,
    /// The tenant inside the source.
    pub scope: String,
    /// The sender's id of the event.
    pub id: String,
    /// The event type.
    pub event_type: String,
    /// The type of the entity that the event is about.
    pub entity_type: String,
    /// The entity's id.
    pub entity_id: String,
    /// The entity's version.
    pub version: Option<i64>,
    /// When the event happened, in nanoseconds UTC.
    pub occurred_at: Option<i64>,
    /// The attempt number, starting at 1.
    pub attempt: i64,
    /// Whether a newer event of the same entity was already applied.
    pub is_stale: bool,
    /// The stored headers.
    pub headers: HeaderMap,
    /// The body as it was received.
    pub body: Bytes,
    /// The deserialized body.
    pub payload: P,
}

/// Why a handler failed. All writes for the event are rolled back.
#[derive(Debug, thiserror::Error)]
pub enum HandlerError {
    /// A temporary failure. The event is retried.
    #[error("{message}")]
    Retry {
        /// A description for operators.
        message: String,
        /// The delay before the retry. Defaults to the source's backoff.
        after: Option<Duration>,
    },
    /// A permanent failure. The event becomes a dead letter.
    #[error("{0}")]
    Dead(String),
    /// A database error. Its kind decides whether the event is retried.
    #[error(transparent)]
    Database(#[from] DbError),
}

impl HandlerError {
    /// Creates an error that retries the event with the source's backoff.
    pub fn retry(why: impl fmt::Display) -> Self {
        let message = why.to_string();
        Self::Retry {
            message,
            after: None,
        }
    }

    /// Creates an error that retries the event after a delay.
    pub fn retry_after(after: Duration, why: impl fmt::Display) -> Self {
        let message = why.to_string();
        Self::Retry {
            message,
            after: Some(after),
        }
    }

    /// Creates an error that makes the event a dead letter. An operator can redrive it.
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

/// Why a handler's attempt failed.
pub enum HandlerOutcome {
    /// The handler failed, or its payload could not be deserialized.
    Failed(Failure),
    /// A database error, which the caller classifies.
    Database(DbError),
}

/// An event whose payload is not deserialized yet.
pub(crate) type RawEvent = Event<()>;

type HandlerFuture<'a> =
    Pin<Box<dyn Future<Output = Result<StoredAnswer, HandlerOutcome>> + Send + 'a>>;

/// A [`Handler`] with its payload type erased.
pub trait ErasedHandler: Send + Sync {
    /// Parses the payload and calls the handler.
    fn run<'a>(&'a self, event: RawEvent, tx: &'a mut Tx<'_>) -> HandlerFuture<'a>;
}

impl fmt::Debug for dyn ErasedHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handler")
    }
}

impl<H: Handler> ErasedHandler for H {
    fn run<'a>(&'a self, event: RawEvent, tx: &'a mut Tx<'_>) -> HandlerFuture<'a> {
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

/// Runs a handler. The event fails if the handler panics, or if it swallows a database error that
/// has broken the transaction.
///
/// A broken transaction is detected by a savepoint that cannot be released, or on SQLite by the
/// autocommit flag.
pub async fn run(
    handler: &dyn ErasedHandler,
    event: RawEvent,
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

    let is_intact = match tx.sqlite() {
        // SQLite rolls back the whole transaction if a write is interrupted.
        Some(db) => !db.is_autocommit(),
        None => tx.script("release savepoint sekali_handler").await.is_ok(),
    };
    if !is_intact {
        let why = "it ignored a database error or ended the transaction";
        return Err(failed(Reason::HandlerFailed, &why, false, None));
    }
    Ok(answer)
}

impl Event<()> {
    /// Creates the event that a handler gets, before its payload is parsed.
    pub fn of(event: &ClaimedEvent, is_stale: bool, headers: HeaderMap, body: Bytes) -> Self {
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
