//! Finds events by id when the source or tenant is unknown.
//!
//! The only index on ids is `(source, scope, event_id)`, and a second one would slow down every
//! admission. So a skip scan first lists the sources and tenants, and the id is then looked up in
//! each.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, Value};

const STEP: &str = "look for an event's id";
/// Maximum number of tenants to search. A thousand take up to 20 ms.
const MAX_SCOPES: i64 = 20_000;
/// Maximum number of tenants for an interactive search, which has to answer at once.
const MAX_SEARCH_SCOPES: i64 = 1_000;
/// Maximum number of tenants per statement.
const SCOPES_PER_QUERY: usize = 512;

/// An inclusive range of event ids, in one source or in all.
pub struct IdRange<'i> {
    /// The source, or `None` for all.
    pub source: Option<&'i str>,
    /// The lowest id.
    pub first: &'i str,
    /// The highest id.
    pub last: &'i str,
}

/// The highest code point, used as an upper bound for text.
const HIGHEST: &str = "\u{10ffff}";

/// Returns the upper bound of the ids that start with `prefix`.
pub fn prefix_upper_bound(prefix: &str) -> String {
    format!("{prefix}{HIGHEST}")
}

/// Lists the pairs of source and tenant by emulating a skip scan.
///
/// `known` gets the `seq` of one event for each pair, and `number` counts the pairs. Each step of
/// the recursion finds the source's next tenant, or else the next source's first tenant. If there
/// is neither, `seq` is null and the recursion ends.
///
/// Parameters: first source, last source, last source again, maximum number of steps.
const SCOPES: &str = "with recursive known (seq, number) as (\
    select (select seq from webhook_inbox where source >= ? and source <= ? order by source, scope limit 1), 1 union all \
    select coalesce((select n.seq from webhook_inbox n where n.source = i.source and n.scope > i.scope order by n.scope limit 1), \
    (select n.seq from webhook_inbox n where n.source > i.source and n.source <= ? order by n.source, n.scope limit 1)), \
    number + 1 from known join webhook_inbox i on i.seq = known.seq where number <= ?) \
    select i.source, i.scope from known join webhook_inbox i on i.seq = known.seq";

/// Replaces [`SCOPES`] on databases with a native skip scan.
const DISTINCT_SCOPES: &str =
    "select distinct source, scope from webhook_inbox where source >= ? and source <= ? limit ?";

/// Finds the events of one tenant whose ids are in a range.
///
/// Parameters: source, tenant, first id, last id, limit.
static WITH_IDS: Select = Select::new(
    "seq",
    "webhook_inbox",
    "source = {0} and scope = {1} and event_id >= {2} and event_id <= {3}",
    &[Kind::Key, Kind::Key, Kind::Key, Kind::Key, Kind::Int],
)
.reading("event_id", 4, "webhook_inbox_key");

/// Returns the `seq` of every event in the range, or `None` if there are more than `max_len` or too
/// many tenants.
pub async fn find(
    conn: &mut Conn<'_>,
    ids: &IdRange<'_>,
    max_len: usize,
) -> Result<Option<Vec<i64>>> {
    let scopes = list_scopes(conn, ids.source, MAX_SCOPES).await?;
    if scopes.len() as i64 > MAX_SCOPES {
        return Ok(None);
    }
    let found = in_scopes(conn, &scopes, ids, max_len).await?;
    Ok(if found.len() <= max_len {
        Some(found)
    } else {
        None
    })
}

/// Finds up to `len` events whose ids start with `prefix`, exact matches first.
///
/// Returns their `seq`, and whether there were too many tenants to search them all.
pub async fn first_with_prefix(
    conn: &mut Conn<'_>,
    prefix: &str,
    len: usize,
) -> Result<(Vec<i64>, bool)> {
    let scopes = list_scopes(conn, None, MAX_SEARCH_SCOPES).await?;
    let mut ids = IdRange {
        source: None,
        first: prefix,
        last: prefix,
    };
    let mut found = in_scopes(conn, &scopes, &ids, len).await?;

    let last = prefix_upper_bound(prefix);
    ids.last = &last;
    let mut longer = in_scopes(conn, &scopes, &ids, len).await?;
    longer.retain(|seq| !found.contains(seq));

    found.extend(longer);
    found.truncate(len);
    Ok((found, scopes.len() as i64 > MAX_SEARCH_SCOPES))
}

/// Looks for the ids in each tenant. Stops once it has found more than `max_len` events.
async fn in_scopes(
    conn: &mut Conn<'_>,
    scopes: &[(String, String)],
    ids: &IdRange<'_>,
    max_len: usize,
) -> Result<Vec<i64>> {
    let limit = i64::try_from(max_len).unwrap_or(i64::MAX).saturating_add(1);
    let mut found = Vec::new();
    let mut remaining = scopes;
    // Start with small batches. A short prefix exceeds the limit in the first few tenants, which
    // ends the search.
    let mut batch_len = 1;

    while !remaining.is_empty() && found.len() <= max_len {
        let (batch, rest) = remaining.split_at(remaining.len().min(batch_len));
        let mut rows = ValueRows::with_capacity(5, batch.len());
        for (source, scope) in batch {
            rows.push([
                Value::Text(source),
                Value::Text(scope),
                Value::Text(ids.first),
                Value::Text(ids.last),
                limit.into(),
            ]);
        }
        let seqs = conn.select_all(&WITH_IDS, &rows, |_, row| row.get::<i64>("seq"));
        found.extend(seqs.await.step(STEP)?);

        remaining = rest;
        batch_len = SCOPES_PER_QUERY.min(batch_len * 2);
    }
    Ok(found)
}

/// Lists up to `max` + 1 pairs of source and tenant, so that the caller can detect that there are
/// more than `max`.
async fn list_scopes(
    conn: &mut Conn<'_>,
    source: Option<&str>,
    max: i64,
) -> Result<Vec<(String, String)>> {
    let first = Value::Text(source.unwrap_or(""));
    let last = Value::Text(source.unwrap_or(HIGHEST));
    let scopes = if conn.has_loose_index_scan() {
        let values = [first, last, (max + 1).into()];
        conn.query(DISTINCT_SCOPES, &values, |row| {
            Ok((row.get("source")?, row.get("scope")?))
        })
        .await
    } else {
        let values = [first, last, last, max.into()];
        conn.query(SCOPES, &values, |row| {
            Ok((row.get("source")?, row.get("scope")?))
        })
        .await
    };
    scopes.step(STEP)
}
