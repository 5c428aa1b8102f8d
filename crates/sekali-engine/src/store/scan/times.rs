//! Finds events by arrival time without an index on that column.
//!
//! Sequence numbers increase with time, so a binary search can map a time to a `seq`.
//! A margin allows for concurrent deliveries and for clock skew between nodes.

use sekali_db::Conn;
use sekali_db::error::{Result, StepContext as _};

const STEP: &str = "find events by arrival time";
/// How far arrival times may be out of `seq` order. A delivery takes seconds at most, and the
/// nodes' clocks must be accurate anyway to check signed timestamps.
const MARGIN_MS: i64 = 30_000;

// Two subqueries, because not every database uses index lookups for `min` and `max` in the same
// select.
const ENDS: &str = "select (select min(seq) from webhook_inbox) as first_seq, \
    (select max(seq) from webhook_inbox) as last_seq";

/// Reads the first event at or above a `seq`, since the numbers have gaps.
const FIRST_FROM: &str =
    "select seq, received_at from webhook_inbox where seq >= ? order by seq limit 1";

/// Returns a `seq` below which every event was received before `at_ms`.
pub async fn first_since(conn: &mut Conn<'_>, at_ms: i64) -> Result<i64> {
    first_at(conn, at_ms.saturating_sub(MARGIN_MS)).await
}

/// Returns a `seq` at and above which every event was received at `at_ms` or later.
pub async fn first_after(conn: &mut Conn<'_>, at_ms: i64) -> Result<i64> {
    first_at(conn, at_ms.saturating_add(MARGIN_MS)).await
}

/// Finds the first `seq` that was received at `at_ms` or later, by a binary search that assumes
/// exactly ordered times.
async fn first_at(conn: &mut Conn<'_>, at_ms: i64) -> Result<i64> {
    let ends = conn.query_one(ENDS, &[], |row| {
        Ok(row
            .get::<Option<i64>>("first_seq")?
            .zip(row.get::<Option<i64>>("last_seq")?))
    });
    let Some((mut low, last)) = ends.await.step(STEP)?.flatten() else {
        return Ok(0);
    };

    let mut high = last.saturating_add(1);
    while low < high {
        let middle = low + (high - low) / 2;
        let from = [middle.into()];
        let found = conn.query_one(FIRST_FROM, &from, |row| {
            Ok((row.get::<i64>("seq")?, row.get::<i64>("received_at")?))
        });
        match found.await.step(STEP)? {
            Some((seq, received_at)) if received_at < at_ms => low = seq + 1,
            _ => high = middle,
        }
    }
    Ok(low)
}
