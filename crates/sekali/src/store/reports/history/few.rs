//! Events of which an index says that there are few and that no others can match a filter.

use super::filter::EventFilter;
use super::ids::{self, IdRange};
use crate::db::{Conn, Value};
use crate::model::error::{Result, StepContext as _};
use crate::model::limits::NEVER_MS;
use crate::model::reason::{Reason, Status};
use crate::store::chunks;

const STEP: &str = "look for events by an index";
/// How many are few: each is read by its number, wherever it stands on the disk.
const FEW: usize = 2_000;

/// The numbers of all events that can match, the highest first.
pub(super) struct Few {
    pub(super) seqs: Vec<i64>,
    /// Whether there are others below the last.
    pub(super) is_cut: bool,
}

// Dead letters wait for ever, and are found by that in the order of their numbers. Every number is above 0: PostgreSQL has an
// index for those who say so, which whoever claims events of one source must not take.
const DEAD: &str =
    "select seq from webhook_inbox where next_attempt_at = ? and seq < ? and seq > 0";
const SCHEDULED: &str = "select seq from webhook_inbox where next_attempt_at < ? and seq > 0";
const OF_ENTITY: &str = "select seq from webhook_positions where entity_id = ?";
// In the order of an index, only the first of its entries are read.
const OF_SOURCE: &str = "select seq from webhook_inbox where source = ? order by scope, event_id";

/// Finds the events below a number that can match, by whichever part of the filter names few.
pub(super) async fn find(
    conn: &mut Conn<'_>,
    filter: &EventFilter,
    below: i64,
) -> Result<Option<Few>> {
    let source = filter.source.as_deref();
    // Whoever tells all that can match at the least cost is asked first.
    let mut found = None;
    if let Some(entity_id) = &filter.entity_id {
        found = few(conn, OF_ENTITY, &[Value::Text(entity_id)]).await?;
    }
    if let (None, Some(status)) = (&found, filter.status) {
        found = pending(conn, status, source).await?;
    }
    if found.is_none() {
        found = by_id(conn, filter).await?;
    }
    if found.is_none() && filter.status == Some(Status::DeadLetter) {
        return dead(conn, source, below).await.map(Some);
    }
    if found.is_none() && filter.reason.is_some_and(Reason::is_of_unfinished) {
        return unfinished(conn, source, below).await;
    }
    if let (None, Some(source)) = (&found, source) {
        found = few(conn, OF_SOURCE, &[Value::Text(source)]).await?;
    }
    Ok(found.map(|seqs| Few::among(seqs, 0, below)))
}

impl Few {
    /// Keeps the numbers from the lowest on and below another one; with a lowest, there are others below it.
    fn among(mut seqs: Vec<i64>, lowest: i64, below: i64) -> Self {
        seqs.retain(|seq| (lowest..below).contains(seq));
        seqs.sort_unstable_by_key(|seq| std::cmp::Reverse(*seq));
        seqs.dedup();
        let is_cut = lowest > 0;
        Self { seqs, is_cut }
    }
}

async fn by_id(conn: &mut Conn<'_>, filter: &EventFilter) -> Result<Option<Vec<i64>>> {
    let Some(prefix) = filter.id_prefix.as_deref() else {
        return Ok(None);
    };
    let ids = IdRange {
        source: filter.source.as_deref(),
        first: prefix,
        last: &ids::last_with(prefix),
    };
    ids::find(conn, &ids, FEW).await
}

async fn dead(conn: &mut Conn<'_>, source: Option<&str>, below: i64) -> Result<Few> {
    let mut values = vec![NEVER_MS.into(), below.into()];
    let sql = of_source(DEAD, source, &mut values) + " order by seq desc";
    let seqs = first(conn, &sql, &values).await?;
    let is_cut = seqs.len() > FEW;
    Ok(Few { seqs, is_cut })
}

/// Finds what is parked, dead letters among it.
async fn unfinished(conn: &mut Conn<'_>, source: Option<&str>, below: i64) -> Result<Option<Few>> {
    let Some(mut seqs) = scheduled(conn, source).await? else {
        return Ok(None);
    };
    let dead = dead(conn, source, below).await?;
    let lowest = dead.seqs.last().copied().filter(|_| dead.is_cut);
    seqs.extend(dead.seqs);
    Ok(Some(Few::among(seqs, lowest.unwrap_or(0), below)))
}

/// Finds what waits for a worker, which is parked, or on its way in a parcel.
async fn pending(
    conn: &mut Conn<'_>,
    status: Status,
    source: Option<&str>,
) -> Result<Option<Vec<i64>>> {
    if !status.is_pending() {
        return Ok(None);
    }
    let Some(mut seqs) = scheduled(conn, source).await? else {
        return Ok(None);
    };
    if status == Status::Received {
        seqs.extend(chunks::newest(conn, source, FEW + 1).await?);
    }
    Ok((seqs.len() <= FEW).then_some(seqs))
}

/// Finds what is parked and not given up.
async fn scheduled(conn: &mut Conn<'_>, source: Option<&str>) -> Result<Option<Vec<i64>>> {
    let mut values = vec![NEVER_MS.into()];
    let sql = of_source(SCHEDULED, source, &mut values);
    few(conn, &sql, &values).await
}

fn of_source<'s>(sql: &str, source: Option<&'s str>, values: &mut Vec<Value<'s>>) -> String {
    match source {
        Some(source) => {
            values.push(source.into());
            format!("{sql} and source = ?")
        }
        None => sql.to_owned(),
    }
}

/// Returns what a query finds, unless that is too much.
async fn few(conn: &mut Conn<'_>, sql: &str, values: &[Value<'_>]) -> Result<Option<Vec<i64>>> {
    let seqs = first(conn, sql, values).await?;
    Ok((seqs.len() <= FEW).then_some(seqs))
}

/// Returns the first numbers that a query finds, one more than are few.
async fn first(conn: &mut Conn<'_>, sql: &str, values: &[Value<'_>]) -> Result<Vec<i64>> {
    let sql = format!("{sql} limit {}", FEW + 1);
    conn.fetch(&sql, values, |row| row.int(0)).await.step(STEP)
}
