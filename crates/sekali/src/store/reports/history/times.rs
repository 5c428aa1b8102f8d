//! Finding events by when they were received, without an index on that time.
//!
//! Numbers are given when events are stored, so that they rise with the time, but for events that were under way together
//! and for nodes whose clocks differ. A search between the lowest and the highest number finds where a time begins.

use crate::db::Conn;
use crate::model::error::{Result, StepContext as _};

const STEP: &str = "look for a time in the inbox";
/// How far numbers and times may stand apart: a delivery takes some seconds at most, and signed times need good clocks.
const MARGIN_MS: i64 = 30_000;

// One of them alone is a look at an end of the key, both in one query are not on every database.
const ENDS: &str =
    "select (select min(seq) from webhook_inbox), (select max(seq) from webhook_inbox)";

const FROM: &str = "select seq, received_at from webhook_inbox where seq >= ? order by seq limit 1";

/// Returns a number below which every event was received before a time.
pub(super) async fn first_since(conn: &mut Conn<'_>, at_ms: i64) -> Result<i64> {
    first_at(conn, at_ms.saturating_sub(MARGIN_MS)).await
}

/// Returns a number from which on every event was received at a time or later.
pub(super) async fn first_after(conn: &mut Conn<'_>, at_ms: i64) -> Result<i64> {
    first_at(conn, at_ms.saturating_add(MARGIN_MS)).await
}

async fn first_at(conn: &mut Conn<'_>, at_ms: i64) -> Result<i64> {
    let ends = conn.fetch_one(ENDS, &[], |row| Ok(row.opt_int(0)?.zip(row.opt_int(1)?)));
    let Some((mut low, last)) = ends.await.step(STEP)?.flatten() else {
        return Ok(0);
    };
    let mut high = last.saturating_add(1);
    while low < high {
        let middle = low + (high - low) / 2;
        let from = [middle.into()];
        let found = conn.fetch_one(FROM, &from, |row| Ok((row.int(0)?, row.int(1)?)));
        match found.await.step(STEP)? {
            Some((seq, received_at)) if received_at < at_ms => low = seq + 1,
            _ => high = middle,
        }
    }
    Ok(low)
}
