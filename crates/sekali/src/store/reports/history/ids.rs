//! Finding events by their ids where nobody says whose they are.
//!
//! Ids stand in an index behind their source and scope, and a further index would cost every admission. So the sources and
//! scopes that exist are found first, by a jump from each to the next, and the id is looked for in each of them.

use crate::db::rows::{Rows, Select};
use crate::db::{Conn, Kind, Value};
use crate::model::error::{Result, StepContext as _};

const STEP: &str = "look for an event's id";
/// How many scopes are looked into: each thousand takes up to a fiftieth of a second.
const MAX_SCOPES: i64 = 20_000;
/// How many scopes one statement looks into at most.
const SCOPES_AT_ONCE: usize = 512;

/// Ids from the first to the last, in one source or in all of them.
pub(super) struct IdRange<'i> {
    pub(super) source: Option<&'i str>,
    pub(super) first: &'i str,
    pub(super) last: &'i str,
}

/// Stands above every text.
const HIGHEST: &str = "\u{10ffff}";

/// Returns the highest id that starts with a text.
pub(super) fn last_with(prefix: &str) -> String {
    format!("{prefix}{HIGHEST}")
}

/// Jumps: the next scope of the same source, or else the first of the next one.
const SCOPES: &str = "with recursive known (seq, number) as (\
    select (select seq from webhook_inbox where source >= ? and source <= ? order by source, scope limit 1), 1 union all \
    select coalesce((select n.seq from webhook_inbox n where n.source = i.source and n.scope > i.scope order by n.scope limit 1), \
    (select n.seq from webhook_inbox n where n.source > i.source and n.source <= ? order by n.source, n.scope limit 1)), \
    number + 1 from known join webhook_inbox i on i.seq = known.seq where number <= ?) \
    select i.source, i.scope from known join webhook_inbox i on i.seq = known.seq";

/// The same where the database jumps by itself.
const DISTINCT_SCOPES: &str =
    "select distinct source, scope from webhook_inbox where source >= ? and source <= ? limit ?";

/// A row: source, scope, first id, last id, how many at most.
static WITH_IDS: Select = Select::new(
    "seq",
    "webhook_inbox",
    "source = {0} and scope = {1} and event_id >= {2} and event_id <= {3}",
    &[Kind::Key, Kind::Key, Kind::Key, Kind::Key, Kind::Int],
)
.reading("event_id", 4, "webhook_inbox_key");

/// Finds the numbers of all events with such ids; `None` where there are more than `most`, or too many scopes.
pub(super) async fn find(
    conn: &mut Conn<'_>,
    ids: &IdRange<'_>,
    most: usize,
) -> Result<Option<Vec<i64>>> {
    let scopes = scopes(conn, ids.source).await?;
    if scopes.len() as i64 > MAX_SCOPES {
        return Ok(None);
    }
    let limit = i64::try_from(most).unwrap_or(i64::MAX).saturating_add(1);
    let (mut found, mut rest, mut at_once) = (Vec::new(), &*scopes, 1);
    while !rest.is_empty() {
        // A short prefix has too many events in the first scopes already, and the others need not be asked.
        let (scopes, others) = rest.split_at(rest.len().min(at_once));
        (rest, at_once) = (others, SCOPES_AT_ONCE.min(at_once * 2));
        let mut rows = Rows::with_capacity(5, scopes.len());
        for (source, scope) in scopes {
            let [source, scope, first, last] =
                [source, scope, ids.first, ids.last].map(Value::Text);
            rows.push([source, scope, first, last, limit.into()]);
        }
        let more = conn.select_all(&WITH_IDS, &rows, |_, row| row.int(0));
        found.extend(more.await.step(STEP)?);
        if found.len() > most {
            return Ok(None);
        }
    }
    Ok(Some(found))
}

/// Lists sources with their scopes, at most one more than are looked into.
async fn scopes(conn: &mut Conn<'_>, source: Option<&str>) -> Result<Vec<(String, String)>> {
    let [first, last] = [source.unwrap_or(""), source.unwrap_or(HIGHEST)].map(Value::Text);
    let scopes = if conn.skips_by_itself() {
        let values = [first, last, (MAX_SCOPES + 1).into()];
        conn.fetch(DISTINCT_SCOPES, &values, |row| {
            Ok((row.text(0)?, row.text(1)?))
        })
        .await
    } else {
        let values = [first, last, last, MAX_SCOPES.into()];
        conn.fetch(SCOPES, &values, |row| Ok((row.text(0)?, row.text(1)?)))
            .await
    };
    scopes.step(STEP)
}
