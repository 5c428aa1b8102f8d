//! Lists the events of one entity, without their bodies.

use std::cmp::Reverse;

use sekali_db::error::{DbError, Error, Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, NamedRow, Value};
use sekali_model::event::{ClaimedEvent, EntityKey};
use sekali_model::order::Position;
use sekali_order::{EventSummary, RECENT_EVENTS};

use super::entities::{columns, key_rows};
use super::leases;

const STEP: &str = "read the events of an entity";

/// A reset of the entity adds an attempt row with the reason `entity_reset` to the entity's last
/// event. So `resets` marks the last event before each reset.
const COLUMNS: &str = "i.seq, i.event_type, i.source_version, i.occurred_at, i.type_rank, i.event_id, i.received_at, \
    i.processing_status, i.bypass_equal, \
    (select count(*) from webhook_attempts a where a.inbox_seq = i.seq and a.reason = 'entity_reset') as resets";

/// Reads an entity's events in arrival order.
pub async fn history(conn: &mut Conn<'_>, key: &EntityKey) -> Result<Vec<EventSummary>> {
    let mut found = histories(conn, std::slice::from_ref(key)).await?;
    Ok(found.pop().unwrap_or_default())
}

/// Reads the events of each entity in arrival order.
pub(crate) async fn histories(
    conn: &mut Conn<'_>,
    keys: &[EntityKey],
) -> Result<Vec<Vec<EventSummary>>> {
    static HISTORY: Select = Select::new(
        COLUMNS,
        "webhook_positions p join webhook_inbox i on i.seq = p.seq",
        "p.source = {0} and p.scope = {1} and p.entity_type = {2} and p.entity_id = {3}",
        &[Kind::Key; 4],
    );
    let rows = key_rows(keys);
    let mut found = conn.select_each(&HISTORY, &rows, decode).await.step(STEP)?;
    for events in &mut found {
        events.sort_by_key(|event| event.seq);
    }
    Ok(found)
}

/// The highest version and the latest `occurred_at` (in nanoseconds) to include.
/// `None` means no bound.
pub(crate) type RecentBounds = [Option<i64>; 2];

/// Reads the recent events of each entity, highest version and latest arrival first.
pub(crate) async fn recent_events(
    conn: &mut Conn<'_>,
    keys: &[EntityKey],
    bounds: RecentBounds,
) -> Result<Vec<Vec<EventSummary>>> {
    static RECENT: Select = Select::new(
        COLUMNS,
        "webhook_positions p cross join webhook_inbox i",
        "i.seq = p.seq and p.source = {0} and p.scope = {1} and p.entity_type = {2} and p.entity_id = {3} \
         and p.source_version <= {4} and coalesce(i.occurred_at, 0) <= {5}",
        &[Kind::Key, Kind::Key, Kind::Key, Kind::Key, Kind::Int, Kind::Int, Kind::Int],
    )
    .reading("p.source_version desc, p.seq desc", 6, "primary");

    let [version, time] = bounds.map(|bound| Value::Int(bound.unwrap_or(i64::MAX)));
    let mut rows = ValueRows::with_capacity(7, keys.len());
    for key in keys {
        rows.push_both(
            columns(key),
            [version, time, Value::Int(RECENT_EVENTS as i64)],
        );
    }

    let mut found = conn.select_each(&RECENT, &rows, decode).await.step(STEP)?;
    for events in &mut found {
        events.sort_by_key(|event| Reverse((event.position.version, event.seq)));
    }
    Ok(found)
}

/// Takes the result of [`recent_events`] for some bounds from its result for none.
/// Returns `None` if that list is full, because the entity may then have more events within them.
pub(crate) fn recent_within(
    unbounded: &[EventSummary],
    bounds: RecentBounds,
) -> Option<Vec<EventSummary>> {
    if bounds != [None, None] && unbounded.len() == RECENT_EVENTS {
        return None;
    }
    let [version, time] = bounds.map(|bound| bound.unwrap_or(i64::MAX));
    let is_within = |event: &&EventSummary| {
        let position = &event.position;
        position.version <= Some(version) && position.occurred_at.unwrap_or(0) <= time
    };
    Some(unbounded.iter().filter(is_within).cloned().collect())
}

fn decode(row: &NamedRow<'_>) -> Result<EventSummary, DbError> {
    Ok(EventSummary {
        seq: row.get("seq")?,
        event_type: row.get("event_type")?,
        position: Position {
            version: row.get("source_version")?,
            occurred_at: row.get("occurred_at")?,
            rank: row.get("type_rank")?,
            event_id: row.get("event_id")?,
        },
        received_at_ms: row.get("received_at")?,
        status: row.get("processing_status")?,
        is_accepted_variant: row.get("bypass_equal")?,
        precedes_reset: row.get("resets")?,
    })
}

/// Reads an event that [`history`] listed. Fails if it no longer exists.
pub async fn read_event(conn: &mut Conn<'_>, seq: i64) -> Result<ClaimedEvent> {
    let found = leases::read_unleased(conn, &[seq]).await?.pop();
    found
        .map(|(_, event)| event)
        .ok_or_else(|| Error::NotFound {
            what: "event",
            name: format!("number {seq}"),
        })
}
