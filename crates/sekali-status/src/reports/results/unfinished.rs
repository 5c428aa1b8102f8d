//! Finds the events that may be waiting, retrying or failed.
//! It searches the queues, and so avoids scanning the finished rows.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind};
use sekali_engine::store::chunks::parse_seqs;
use sekali_engine::store::scan::candidates::{Candidates, MAX_CANDIDATES};
use sekali_model::limits::NEVER_MS;

use super::ResultKind;

const STEP: &str = "look for unfinished events";

/// How many of the newest events are searched for those that a forward's application has refused.
/// No index covers those.
pub const REFUSALS_AMONG: i64 = 20_000;

/// Returns the condition for the recent rows of `webhook_inbox` that a forward's application has
/// refused.
pub(in crate::reports) async fn recent_refusals(conn: &mut Conn<'_>) -> Result<String> {
    let last = conn.query_value::<Option<i64>>("select max(seq) from webhook_inbox", &[]);
    let last = last.await.step(STEP)?.flatten().unwrap_or(0);
    Ok(format!(
        "seq > {} and seq <= {last} and status_reason = 'message_refused'",
        last - REFUSALS_AMONG
    ))
}

/// Finds the candidates below a `seq` for these results.
/// Returns `None` if the inbox has to be scanned for them.
pub(in crate::reports) async fn candidates(
    conn: &mut Conn<'_>,
    results: &[ResultKind],
    below: i64,
) -> Result<Option<Candidates>> {
    let is_unfinished = |kind: &ResultKind| kind.is_pending() || kind.is_failure();
    if results.is_empty() || !results.iter().all(is_unfinished) {
        return Ok(None);
    }

    let mut seqs = Vec::new();
    if results.contains(&ResultKind::Waiting) {
        let Some(queued) = queued(conn).await? else {
            return Ok(None);
        };
        seqs = queued;
    }

    // `seq > 0` enables a partial index on PostgreSQL.
    // `+ 0` keeps the planner from walking an index of all rows.
    let mut queries = Vec::new();
    let mut add = |seq: &str, table: &str, condition: &str| {
        queries.push(format!(
            "select {seq} from {table} where {condition} and {seq} + 0 < ? order by {seq} + 0 desc limit {MAX_CANDIDATES}"
        ));
    };
    if results.iter().any(|kind| kind.is_pending()) {
        let is_scheduled = format!("next_attempt_at < {NEVER_MS} and seq > 0");
        add("seq", "webhook_inbox", &is_scheduled);
        add("inbox_seq", "webhook_outbox", &is_scheduled);
    }
    if results.contains(&ResultKind::Failed) {
        let is_dead = format!("next_attempt_at = {NEVER_MS} and seq > 0");
        add("seq", "webhook_inbox", &is_dead);
        add("inbox_seq", "webhook_outbox", &is_dead);
        add("seq", "webhook_inbox", &recent_refusals(conn).await?);
    }

    let mut lowest = 0;
    for sql in queries {
        let found: Vec<i64> = conn.query_column(&sql, &[below.into()]).await.step(STEP)?;
        // A query that hit its limit has more rows below its last one.
        // So the candidates are complete only down to there.
        lowest = lowest.max(found.get(MAX_CANDIDATES - 1).copied().unwrap_or(0));
        seqs.extend(found);
    }
    Ok(Some(Candidates::in_range(seqs, lowest, below)))
}

/// Lists the events that are in a chunk, or have a message that is in a chunk.
/// Returns `None` if there are too many.
async fn queued(conn: &mut Conn<'_>) -> Result<Option<Vec<i64>>> {
    static EVENT: Select = Select::new("inbox_seq", "webhook_outbox", "seq = {0}", &[Kind::Int]);
    let mut events = chunked(conn, "webhook_parcels").await?;
    let messages = chunked(conn, "webhook_outbox_parcels").await?;
    if events.len() + messages.len() >= MAX_CANDIDATES {
        return Ok(None);
    }
    if !messages.is_empty() {
        let messages: ValueRows<'_> = messages.into_iter().collect();
        let found = conn.select_all(&EVENT, &messages, |_, row| row.get::<i64>("inbox_seq"));
        events.extend(found.await.step(STEP)?);
    }
    Ok(Some(events))
}

async fn chunked(conn: &mut Conn<'_>, table: &str) -> Result<Vec<i64>> {
    let sql = format!("select seqs from {table} limit {MAX_CANDIDATES}");
    let chunks: Vec<String> = conn.query_column(&sql, &[]).await.step(STEP)?;
    Ok(chunks.iter().flat_map(|seqs| parse_seqs(seqs)).collect())
}
