//! Requests of people and scripts that may be repeated: what one came to is kept in the transaction that changed something, and
//! whoever repeats it gets that and changes nothing more.

use std::marker::PhantomData;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::db::{Conn, Transaction, Value};
use crate::model::error::{DbError, DbErrorKind, Error, Result, StepContext as _};
use crate::store::reports::people::SecretHash;

/// How long a request is remembered.
const KEPT: Duration = Duration::from_secs(24 * 3600);

/// A request that may be repeated.
#[derive(Clone, Debug)]
pub struct RequestKey {
    /// The token that it came with.
    pub token_id: String,
    /// What it is known by.
    pub key: String,
    /// A hash of what it asks for.
    pub request_hash: SecretHash,
}

impl RequestKey {
    /// Returns what the request came to, where it was done before.
    async fn find<T: DeserializeOwned>(&self, conn: &mut Conn<'_>) -> Result<Option<T>> {
        const STEP: &str = "find a request";
        const FIND: &str = "select request_hash, outcome from webhook_requests \
            where token_id = ? and request_key = ? and at_ms >= ?";
        let since = kept_since(conn).await.step(STEP)?;
        let values = [
            Value::Text(&self.token_id),
            Value::Text(&self.key),
            since.into(),
        ];
        let found = conn.fetch_one(FIND, &values, |row| {
            Ok((row.opt_bytes(0)?.unwrap_or_default(), row.text(1)?))
        });
        let Some((hash, outcome)) = found.await.step(STEP)? else {
            return Ok(None);
        };
        if hash != self.request_hash {
            let problem = "this Idempotency-Key came with another request";
            return Err(Error::Conflict {
                problem: problem.into(),
            });
        }
        let outcome = serde_json::from_str(&outcome);
        outcome.map(Some).map_err(|error| Error::Conflict {
            problem: format!("another version did this request: {error}"),
        })
    }

    async fn keep(&self, conn: &mut Conn<'_>, outcome: &impl Serialize) -> Result<()> {
        const STEP: &str = "keep a request";
        const OLD: &str = "delete from webhook_requests where at_ms < ?";
        const KEEP: &str = "insert into webhook_requests (token_id, request_key, request_hash, outcome, at_ms) \
            values (?, ?, ?, ?, ?)";
        let (now, since) = (conn.now_ms().await.step(STEP)?, kept_since(conn).await);
        conn.execute(OLD, &[since.step(STEP)?.into()])
            .await
            .step(STEP)?;
        // What changes come to has a JSON form.
        let outcome = serde_json::to_string(outcome).unwrap_or_default();
        let values = [
            Value::Text(&self.token_id),
            Value::Text(&self.key),
            Value::Bytes(&self.request_hash),
            Value::Text(&outcome),
            now.into(),
        ];
        match conn.execute(KEEP, &values).await {
            Err(error) if error.kind() == DbErrorKind::Constraint => Err(Error::Conflict {
                problem: "the same request is being done: ask again".into(),
            }),
            kept => kept.step(STEP).map(drop),
        }
    }
}

/// Returns since when requests are remembered.
async fn kept_since(conn: &mut Conn<'_>) -> Result<i64, DbError> {
    let kept_ms = i64::try_from(KEPT.as_millis()).unwrap_or(i64::MAX);
    Ok(conn.now_ms().await? - kept_ms)
}

/// A change that a request asks for: done once, however often that comes.
#[derive(Clone, Debug)]
pub struct IdempotentChange<T> {
    /// The request; without one the change is done each time.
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
        request.keep(conn, &outcome).await?;
        Ok(outcome)
    }
}

/// Finds what a request came to that took several steps, where it was done before.
#[derive(Clone, Debug)]
pub struct FindRequest<T> {
    /// The request.
    pub request: RequestKey,
    /// What such a request comes to.
    pub of: PhantomData<T>,
}

impl<T: DeserializeOwned + Send + Sync + 'static> Transaction for FindRequest<T> {
    type Output = Option<T>;
    const STEP: &'static str = "find a request";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<T>> {
        self.request.find(conn).await
    }
}

/// What was done in several steps; nothing of it is left.
#[derive(Clone, Copy, Debug)]
pub struct Finished<T>(
    /// What it came to.
    pub T,
);

impl<T: Clone + Send + Sync + 'static> Transaction for Finished<T> {
    type Output = T;
    const STEP: &'static str = "end a request";

    async fn run(&self, _: &mut Conn<'_>) -> Result<T> {
        Ok(self.0.clone())
    }
}
