//! Uses indexes to narrow an event filter down to a small set of candidates.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Value};
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::{Reason, Status};

use super::filter::EventFilter;
use super::ids::{self, IdRange};
use crate::store::{chunks, row_keys};

const STEP: &str = "look for events by an index";
/// Maximum number of candidates. Each costs a random read by `seq`.
pub const MAX_CANDIDATES: usize = 2_000;

/// The sequence numbers of the events that can match, in descending order.
pub struct Candidates {
    /// The sequence numbers.
    pub seqs: Vec<i64>,
    /// Whether there are more candidates below the last one.
    pub is_cut: bool,
}

// Dead letters all have the same due time (never), so the index lists them by `seq`. `seq > 0` is
// always true. It enables a partial index on PostgreSQL that per-source claims must not use.
const DEAD: &str =
    "select seq from webhook_inbox where next_attempt_at = ? and seq < ? and seq > 0";
const SCHEDULED: &str = "select seq from webhook_inbox where next_attempt_at < ? and seq > 0";
const OF_ENTITY: &str = "select seq from webhook_positions where entity_id = ?";
// Sorted in index order, so that only the first index entries are read.
const OF_SOURCE: &str = "select seq from webhook_inbox where source = ? order by scope, event_id";

/// Finds the candidates whose `seq` is less than `below`.
/// Returns `None` if no filter field is selective enough.
pub async fn find(
    conn: &mut Conn<'_>,
    filter: &EventFilter,
    below: i64,
) -> Result<Option<Candidates>> {
    let source = filter.source.as_deref();
    let complete = |seqs| Ok(Some(Candidates::in_range(seqs, 0, below)));

    // These lookups find all candidates, or give up if there are too many.
    // The cheapest comes first.
    if let Some(entity_id) = &filter.entity_id
        && let Some(seqs) = fetch_if_few(conn, OF_ENTITY, &[Value::Text(entity_id)]).await?
    {
        return complete(seqs);
    }
    if let Some(status) = filter.status
        && let Some(seqs) = pending(conn, status, source).await?
    {
        return complete(seqs);
    }
    if let Some(seqs) = by_id_prefix(conn, filter).await? {
        return complete(seqs);
    }

    // Dead letters are indexed by `seq`, so the newest can be listed however many there are.
    if filter.status == Some(Status::DeadLetter) {
        return dead_letters(conn, source, below).await.map(Some);
    }
    if filter.reason.is_some_and(Reason::is_only_for_unfinished) {
        return unfinished(conn, source, below).await;
    }

    if let Some(source) = source
        && let Some(seqs) = fetch_if_few(conn, OF_SOURCE, &[Value::Text(source)]).await?
    {
        return complete(seqs);
    }
    Ok(None)
}

/// Finds the newest events below a `seq` that name a user's row by this key.
/// That includes the events of an entity with that id.
pub async fn by_row_key(conn: &mut Conn<'_>, key: &str, below: i64) -> Result<Candidates> {
    const OF_KEY: &str =
        "select seq from webhook_row_keys where key_hash = ? and seq < ? order by seq desc";
    let of_entity = format!("{OF_ENTITY} and seq < ? order by seq desc");
    let lists = [
        fetch_limited(conn, &of_entity, &[Value::Text(key), below.into()]).await?,
        fetch_limited(conn, OF_KEY, &[row_keys::hash(key).into(), below.into()]).await?,
    ];

    // A list that hit its limit is complete only down to its last entry.
    // So the merged list is cut at the highest such entry.
    let cuts = lists
        .iter()
        .filter_map(|seqs| seqs.get(MAX_CANDIDATES).copied());
    let lowest = cuts.max().unwrap_or(0);
    Ok(Candidates::in_range(lists.concat(), lowest, below))
}

/// Finds a tenant's events below a `seq`.
/// Returns `None` if the tenant has more than [`MAX_CANDIDATES`] events.
pub async fn of_tenant(
    conn: &mut Conn<'_>,
    source: Option<&str>,
    tenant: &str,
    below: i64,
) -> Result<Option<Candidates>> {
    const OF_TENANT: &str =
        "select seq from webhook_inbox where source = ? and scope = ? order by event_id";

    // The index starts with the source, so each source needs a query of its own.
    let sources = match source {
        Some(source) => vec![source.to_owned()],
        None => all_sources(conn).await?,
    };

    let mut seqs = Vec::new();
    for source in &sources {
        let values = [Value::Text(source), Value::Text(tenant)];
        seqs.extend(fetch_limited(conn, OF_TENANT, &values).await?);
        if seqs.len() > MAX_CANDIDATES {
            return Ok(None);
        }
    }
    Ok(Some(Candidates::in_range(seqs, 0, below)))
}

/// Lists the sources in the inbox, with one index lookup for each.
pub(crate) async fn all_sources(conn: &mut Conn<'_>) -> Result<Vec<String>> {
    const NEXT_SOURCE: &str =
        "select source from webhook_inbox where source > ? order by source limit 1";
    let mut sources = Vec::new();
    loop {
        let previous = sources.last().map_or("", String::as_str);
        let next = conn
            .query_value(NEXT_SOURCE, &[previous.into()])
            .await
            .step(STEP)?;
        match next {
            Some(source) => sources.push(source),
            None => return Ok(sources),
        }
    }
}

impl Candidates {
    /// Keeps the candidates in `lowest..below`.
    /// A positive `lowest` means that there are more below it.
    pub fn in_range(mut seqs: Vec<i64>, lowest: i64, below: i64) -> Self {
        seqs.retain(|seq| (lowest..below).contains(seq));
        seqs.sort_unstable_by_key(|seq| std::cmp::Reverse(*seq));
        seqs.dedup();
        let is_cut = lowest > 0;
        Self { seqs, is_cut }
    }
}

/// Finds the events that match the filter's `id_prefix`.
/// Returns `None` if it has none, or if there are too many.
async fn by_id_prefix(conn: &mut Conn<'_>, filter: &EventFilter) -> Result<Option<Vec<i64>>> {
    let Some(prefix) = filter.id_prefix.as_deref() else {
        return Ok(None);
    };
    let ids = IdRange {
        source: filter.source.as_deref(),
        first: prefix,
        last: &ids::prefix_upper_bound(prefix),
    };
    ids::find(conn, &ids, MAX_CANDIDATES).await
}

/// Finds the newest dead letters below a `seq`.
async fn dead_letters(conn: &mut Conn<'_>, source: Option<&str>, below: i64) -> Result<Candidates> {
    let mut values = vec![NEVER_MS.into(), below.into()];
    let sql = restrict_to_source(DEAD, source, &mut values) + " order by seq desc";
    let seqs = fetch_limited(conn, &sql, &values).await?;
    let is_cut = seqs.len() > MAX_CANDIDATES;
    Ok(Candidates { seqs, is_cut })
}

/// Finds scheduled events and dead letters.
async fn unfinished(
    conn: &mut Conn<'_>,
    source: Option<&str>,
    below: i64,
) -> Result<Option<Candidates>> {
    let Some(mut seqs) = scheduled(conn, source).await? else {
        return Ok(None);
    };
    let dead = dead_letters(conn, source, below).await?;

    // If the list of dead letters was cut, the result is complete only down to the last of them.
    let lowest = match dead.seqs.last() {
        Some(last) if dead.is_cut => *last,
        _ => 0,
    };
    seqs.extend(dead.seqs);
    Ok(Some(Candidates::in_range(seqs, lowest, below)))
}

/// Finds pending events, both scheduled and in chunks.
/// Returns `None` if the status is not pending, or if there are too many.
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
        seqs.extend(chunks::newest(conn, source, MAX_CANDIDATES + 1).await?);
    }
    Ok(if_few(seqs))
}

/// Finds scheduled events, excluding dead letters.
async fn scheduled(conn: &mut Conn<'_>, source: Option<&str>) -> Result<Option<Vec<i64>>> {
    let mut values = vec![NEVER_MS.into()];
    let sql = restrict_to_source(SCHEDULED, source, &mut values);
    fetch_if_few(conn, &sql, &values).await
}

/// Appends the condition on the source to a query, and the source to its values.
fn restrict_to_source<'s>(
    sql: &str,
    source: Option<&'s str>,
    values: &mut Vec<Value<'s>>,
) -> String {
    match source {
        Some(source) => {
            values.push(source.into());
            format!("{sql} and source = ?")
        }
        None => sql.to_owned(),
    }
}

/// Returns a query's results, or `None` if there are more than [`MAX_CANDIDATES`].
async fn fetch_if_few(
    conn: &mut Conn<'_>,
    sql: &str,
    values: &[Value<'_>],
) -> Result<Option<Vec<i64>>> {
    Ok(if_few(fetch_limited(conn, sql, values).await?))
}

/// Returns `None` if there are more than [`MAX_CANDIDATES`].
fn if_few(seqs: Vec<i64>) -> Option<Vec<i64>> {
    if seqs.len() <= MAX_CANDIDATES {
        Some(seqs)
    } else {
        None
    }
}

/// Returns up to [`MAX_CANDIDATES`] + 1 results, so that the caller can detect overflow.
async fn fetch_limited(conn: &mut Conn<'_>, sql: &str, values: &[Value<'_>]) -> Result<Vec<i64>> {
    let sql = format!("{sql} limit {}", MAX_CANDIDATES + 1);
    conn.query_column::<i64>(&sql, values).await.step(STEP)
}
