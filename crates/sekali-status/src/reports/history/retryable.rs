//! Counts and lists the events or messages that a bulk retry would retry.
//! It reads no finished rows.

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, NamedRow, Transaction, Value};
use sekali_engine::store::EventFilter;
use sekali_engine::store::scan::ids;
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::Status;
use serde::Deserialize;

const STEP: &str = "find what can be retried";

/// The SQL condition under which `Redrive` accepts a failed event or dead letter.
pub(super) const CAN_RETRY: &str = "(attempts > 0 or processing_status = 'failed') \
    and (select p.seq from webhook_payloads p where p.seq = webhook_inbox.seq) is not null";

/// Selects dead letters. If the status is `failed`, it selects the items that await a retry
/// instead.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Retryable {
    /// The events that match a filter.
    Events(EventFilter),
    /// A destination's messages with a status.
    Messages(String, Status),
}

impl Retryable {
    /// Returns the destination if it selects messages, and `None` if it selects events.
    pub fn destination(&self) -> Option<&str> {
        match self {
            Self::Events(_) => None,
            Self::Messages(destination, _) => Some(destination),
        }
    }
}

/// Limits a retry to the items that were counted beforehand. The default has no limits.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RetryBounds {
    /// Only sequence numbers above this one.
    pub after: i64,
    /// Only sequence numbers below this one.
    pub before: i64,
    /// Only dead letters that existed at this time, in milliseconds UTC.
    pub as_of: i64,
}

impl Default for RetryBounds {
    fn default() -> Self {
        Self {
            after: 0,
            before: i64::MAX,
            as_of: i64::MAX,
        }
    }
}

impl Retryable {
    fn is_dead(&self) -> bool {
        match self {
            Self::Events(filter) => filter.status != Some(Status::Failed),
            Self::Messages(_, status) => *status != Status::Failed,
        }
    }

    /// Selects `columns` of the matching rows. `rest` continues the condition.
    async fn fetch<T: Send>(
        &self,
        conn: &mut Conn<'_>,
        columns: &str,
        rest: &str,
        bounds: &[i64],
        read: fn(&NamedRow<'_>) -> Result<T, DbError>,
    ) -> Result<Vec<T>> {
        let last_id;
        let (table, condition, mut values) = match self {
            Self::Events(filter) => {
                last_id = filter.id_prefix.as_deref().map(ids::prefix_upper_bound);
                let condition = filter.condition(last_id.as_deref());
                // `seq > 0` enables a partial index on PostgreSQL.
                (
                    "webhook_inbox",
                    format!("seq > 0{} and {CAN_RETRY}", condition.sql),
                    condition.values,
                )
            }
            Self::Messages(destination, _) => (
                "webhook_outbox",
                "destination = ? and coalesce(status_reason, '') <> 'transform_failed'".to_owned(),
                vec![Value::Text(destination)],
            ),
        };

        let (due, status) = if self.is_dead() {
            ("=", Status::DeadLetter)
        } else {
            ("<", Status::Failed)
        };
        let sql = format!(
            "select {columns} from {table} where next_attempt_at {due} {NEVER_MS} \
             and processing_status = '{status}' and {condition}{rest}"
        );
        values.extend(bounds.iter().copied().map(Value::Int));
        conn.query(&sql, &values, read).await.step(STEP)
    }
}

/// Counts the items that a bulk retry would retry.
#[derive(Clone, Debug)]
pub struct CountRetryable(Retryable);

impl CountRetryable {
    /// Creates the query.
    pub fn new(which: Retryable) -> Self {
        Self(which)
    }
}

impl Transaction for CountRetryable {
    /// The count, and the bounds that keep later failures out.
    type Output = (i64, RetryBounds);
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const COLUMNS: &str = "count(*) as total, min(seq) as first_seq, max(seq) as last_seq, \
            max(processed_at) as last_processed_at";
        let counted = self.0.fetch(conn, COLUMNS, "", &[], |row| {
            let bounds = RetryBounds {
                after: row.get::<Option<i64>>("first_seq")?.unwrap_or(1) - 1,
                before: row.get::<Option<i64>>("last_seq")?.unwrap_or(0) + 1,
                as_of: row.get::<Option<i64>>("last_processed_at")?.unwrap_or(0),
            };
            Ok((row.get("total")?, bounds))
        });
        Ok(counted.await?.pop().unwrap_or_default())
    }
}

/// Lists the next sequence numbers to retry, oldest first.
#[derive(Clone, Debug)]
pub struct NextRetryable(Retryable, RetryBounds);

impl NextRetryable {
    /// Creates the query.
    pub fn new(which: Retryable, bounds: RetryBounds) -> Self {
        Self(which, bounds)
    }
}

impl Transaction for NextRetryable {
    type Output = Vec<i64>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        // `+ 0` keeps the planner from walking the primary key through the finished rows.
        const REST: &str = " and seq + 0 > ? and seq + 0 < ? and coalesce(processed_at, 0) <= ? \
            order by seq + 0 limit 10000";
        let RetryBounds {
            after,
            before,
            as_of,
        } = self.1;
        self.0
            .fetch(conn, "seq", REST, &[after, before, as_of], |row| {
                row.get("seq")
            })
            .await
    }
}
