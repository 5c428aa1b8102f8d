//! Idempotency keys for admin requests.
//!
//! A request's result is stored in the same transaction as its change.
//! A repeated request gets the stored result and changes nothing.

use std::marker::PhantomData;
use std::time::Duration;

use sekali_db::error::{DbError, DbErrorKind, Error, Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::SecretHash;

/// How long a request's result is stored.
const RETENTION: Duration = Duration::from_secs(24 * 3600);

/// Identifies an idempotent request.
#[derive(Clone, Debug)]
pub struct RequestKey {
    /// The id of the token that authenticated it.
    pub token_id: String,
    /// The value of its `Idempotency-Key` header.
    pub key: String,
    /// A hash of the request, to detect a reused key.
    pub request_hash: SecretHash,
}

impl RequestKey {
    /// Returns the stored result, if the request has already completed.
    async fn find<T: DeserializeOwned>(&self, conn: &mut Conn<'_>) -> Result<Option<T>> {
        const STEP: &str = "find a request";
        const FIND: &str = "select request_hash, outcome from webhook_requests \
            where token_id = ? and request_key = ? and at_ms >= ?";

        let since_ms = retention_cutoff(conn).await.step(STEP)?;
        let values = [
            Value::Text(&self.token_id),
            Value::Text(&self.key),
            since_ms.into(),
        ];
        let found = conn.query_one(FIND, &values, |row| {
            Ok((
                row.get::<Option<Vec<u8>>>("request_hash")?
                    .unwrap_or_default(),
                row.get::<String>("outcome")?,
            ))
        });
        let Some((hash, outcome)) = found.await.step(STEP)? else {
            return Ok(None);
        };

        if hash != self.request_hash {
            let problem = "this Idempotency-Key was used for a different request; use a new key";
            return Err(Error::Conflict {
                problem: problem.into(),
            });
        }

        let outcome = serde_json::from_str(&outcome);
        outcome.map(Some).map_err(|error| Error::Conflict {
            problem: format!("another version of Sekali already completed this request, and its result cannot be read: {error}"),
        })
    }

    async fn store(&self, conn: &mut Conn<'_>, outcome: &impl Serialize) -> Result<()> {
        const STEP: &str = "store a request's result";
        const DELETE_EXPIRED: &str = "delete from webhook_requests where at_ms < ?";
        const INSERT: &str = "insert into webhook_requests (token_id, request_key, request_hash, outcome, at_ms) \
            values (?, ?, ?, ?, ?)";

        let now_ms = conn.now_ms().await.step(STEP)?;
        let since_ms = retention_cutoff(conn).await.step(STEP)?;
        conn.execute(DELETE_EXPIRED, &[since_ms.into()])
            .await
            .step(STEP)?;

        // The results of changes always serialize to JSON.
        let outcome = serde_json::to_string(outcome).unwrap_or_default();
        let values = [
            Value::Text(&self.token_id),
            Value::Text(&self.key),
            Value::Bytes(&self.request_hash),
            Value::Text(&outcome),
            now_ms.into(),
        ];
        match conn.execute(INSERT, &values).await {
            Err(error) if error.kind() == DbErrorKind::Constraint => Err(Error::Conflict {
                problem: "a request with this Idempotency-Key is in progress; try again".into(),
            }),
            stored => stored.step(STEP).map(drop),
        }
    }
}

/// Returns the time before which stored results have expired, in milliseconds UTC.
async fn retention_cutoff(conn: &mut Conn<'_>) -> Result<i64, DbError> {
    let retention_ms = i64::try_from(RETENTION.as_millis()).unwrap_or(i64::MAX);
    Ok(conn.now_ms().await? - retention_ms)
}

/// Runs a change at most once per idempotency key.
#[derive(Clone, Debug)]
pub struct IdempotentChange<T> {
    /// The request's key. Without one, the change runs every time.
    pub request: Option<RequestKey>,
    /// The change.
    pub change: T,
}

impl<T> Transaction for IdempotentChange<T>
where
    T: Transaction,
    T::Output: Serialize + DeserializeOwned + Sync,
{
    type Output = T::Output;
    const STEP: &'static str = T::STEP;

    fn within(&self) -> Duration {
        self.change.within()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<T::Output> {
        let Some(request) = &self.request else {
            return self.change.run(conn).await;
        };
        if let Some(known) = request.find(conn).await? {
            return Ok(known);
        }
        let outcome = self.change.run(conn).await?;
        request.store(conn, &outcome).await?;
        Ok(outcome)
    }
}

/// Finds the stored result of a request that takes several transactions, if it has completed.
#[derive(Clone, Debug)]
pub struct FindRequest<T> {
    /// The request.
    pub request: RequestKey,
    /// The type of the result.
    pub of: PhantomData<T>,
}

impl<T: DeserializeOwned + Send + Sync + 'static> Transaction for FindRequest<T> {
    type Output = Option<T>;
    const STEP: &'static str = "find a request";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<T>> {
        self.request.find(conn).await
    }
}

/// Returns the result of work that is already done, so that [`IdempotentChange`] can store it.
#[derive(Clone, Copy, Debug)]
pub struct Finished<T>(
    /// The result.
    pub T,
);

impl<T: Clone + Send + Sync + 'static> Transaction for Finished<T> {
    type Output = T;
    const STEP: &'static str = "end a request";

    async fn run(&self, _: &mut Conn<'_>) -> Result<T> {
        Ok(self.0.clone())
    }
}
