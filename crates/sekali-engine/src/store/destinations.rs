//! Lists the destinations that are paused, and those with pending messages.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value, from_row};
use sekali_model::limits::NEVER_MS;
use serde::Serialize;

/// A destination that an operator paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PausedRow {
    /// The destination's stable id.
    pub id: String,
    /// When it was paused, in milliseconds UTC.
    pub paused_at: i64,
    /// The operator's reason.
    pub reason: Option<String>,
}

/// Lists the destinations that are paused.
#[derive(Clone, Copy, Debug)]
pub struct PausedDestinations;

impl Transaction for PausedDestinations {
    type Output = Vec<PausedRow>;
    const STEP: &'static str = "list paused destinations";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<PausedRow>> {
        const PAUSED: &str = "select id, paused_at, reason from webhook_destinations order by id";
        let paused = conn.query(PAUSED, &[], |row| {
            Ok(from_row!(row => PausedRow { id, paused_at, reason }))
        });
        paused.await.step(Self::STEP)
    }
}

/// Lists the destinations that have pending messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingDestinations;

/// A pending message is either in a chunk or scheduled.
/// The parameter is [`NEVER_MS`], which leaves out dead letters.
const PENDING: &str = "select distinct destination from webhook_outbox_parcels union select distinct destination \
    from webhook_outbox where next_attempt_at < ? and processing_status in ('received', 'failed', 'processing')";

impl Transaction for PendingDestinations {
    type Output = Vec<String>;
    const STEP: &'static str = "list the destinations with pending messages";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<String>> {
        conn.query_column::<String>(PENDING, &[NEVER_MS.into()])
            .await
            .step(Self::STEP)
    }
}

/// Reads when an operator last redrove a message to the destination, in milliseconds UTC.
///
/// Only redrives of the last ten seconds count, and only if the message still waits.
/// The relay then ends a pause of the destination's circuit breaker early.
pub(crate) struct ReadRecentRedrive {
    pub(crate) destination: String,
}

impl Transaction for ReadRecentRedrive {
    type Output = Option<i64>;
    const STEP: &'static str = "look for redriven messages";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<i64>> {
        const RECENT_MS: i64 = 10_000;
        const LATEST: &str = "select next_attempt_at from webhook_outbox where destination = ? \
            and next_attempt_at between ? and ? and status_reason = 'redriven' order by next_attempt_at desc limit 1";

        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let values = [
            Value::Text(&self.destination),
            (now_ms - RECENT_MS).into(),
            now_ms.into(),
        ];
        conn.query_value::<i64>(LATEST, &values)
            .await
            .step(Self::STEP)
    }
}
