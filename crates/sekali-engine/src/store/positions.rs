//! The position index, which lists each entity's events in version order.
//!
//! An event is added when a worker first processes it, or at admission if no worker will. The index
//! is used to find conflicts, gaps and an entity's history. The position itself is stored in the
//! inbox and never changes.

use std::collections::HashSet;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, Select, Update, ValueRows};
use sekali_db::{Conn, Kind, Value};
use sekali_model::event::{ClaimedEvent, EntityKey};

use super::entities::columns;

/// Sentinel for an event without a version. Real versions start at 0.
const NO_VERSION: i64 = -1;

static INSERT: Insert = Insert::new(
    "webhook_positions",
    &[
        ("source", Kind::Key),
        ("scope", Kind::Key),
        ("entity_type", Kind::Key),
        ("entity_id", Kind::Key),
        ("source_version", Kind::Int),
        ("seq", Kind::Int),
    ],
    OnConflict::Ignore,
);

/// An index entry: `(entity, version, event seq)`.
pub type PositionRow<'k> = (&'k EntityKey, Option<i64>, i64);

/// Adds events to the position index.
pub async fn record_positions<'k>(
    conn: &mut Conn<'_>,
    events: impl Iterator<Item = PositionRow<'k>>,
) -> Result<()> {
    conn.change_all(&[record(events)])
        .await
        .step("record positions")
        .map(drop)
}

/// Builds the insert for index entries.
pub(super) fn record<'k>(events: impl Iterator<Item = PositionRow<'k>>) -> BulkWrite<'k> {
    let mut rows = ValueRows::with_capacity(6, events.size_hint().0);
    for (key, version, seq) in events {
        let [source, scope, entity_type, entity_id] = columns(key);
        let version = version.unwrap_or(NO_VERSION).into();
        rows.push([source, scope, entity_type, entity_id, version, seq.into()]);
    }
    BulkWrite::insert(&INSERT, rows)
}

/// Builds a query over one entity's events (`i`), joined to their positions (`p`).
macro_rules! of_entity {
    ($columns:literal, $condition:literal) => {
        concat!(
            "select ",
            $columns,
            " from webhook_positions p join webhook_inbox i on i.seq = p.seq where p.source = ? and p.scope = ? \
             and p.entity_type = ? and p.entity_id = ? ",
            $condition
        )
    };
}

/// Finds another event of the same entity and version whose content differs.
///
/// The sender's content hashes are compared if both events have one, and otherwise the
/// fingerprints. Imported objects, from the provider's API or from a file, are left out.
///
/// Parameters: the entity's key (4 values), version, the event's `seq`, its content hash, its
/// fingerprint.
static CONFLICTING: Select = Select::new(
    "i.seq",
    "webhook_positions p join webhook_inbox i on i.seq = p.seq",
    "p.source = {0} and p.scope = {1} and p.entity_type = {2} and p.entity_id = {3} and p.source_version = {4} \
     and p.seq <> {5} and coalesce(i.origin, '') not in ('api', 'file') \
     and case when i.content_hash is not null and {6} is not null then i.content_hash <> {6} \
     else i.fingerprint <> {7} end",
    &[
        Kind::Key,
        Kind::Key,
        Kind::Key,
        Kind::Key,
        Kind::Int,
        Kind::Int,
        Kind::Key,
        Kind::Bytes,
    ],
)
.first();

/// Returns the `seq` of those `events` that have the same entity and version as an indexed event,
/// but different content.
pub(crate) async fn conflicting(
    conn: &mut Conn<'_>,
    events: &[(&EntityKey, &ClaimedEvent)],
) -> Result<HashSet<i64>> {
    let versioned: Vec<_> = events
        .iter()
        .filter_map(|(key, event)| Some((*key, *event, event.position.version?)))
        .collect();

    let mut rows = ValueRows::with_capacity(8, versioned.len());
    for (key, event, version) in &versioned {
        let [source, scope, entity_type, entity_id] = columns(key);
        rows.push([
            source,
            scope,
            entity_type,
            entity_id,
            (*version).into(),
            event.seq.into(),
            event.content_hash.as_deref().into(),
            Value::Bytes(&event.fingerprint),
        ]);
    }

    let seqs = conn
        .select_all(&CONFLICTING, &rows, |index, _| Ok(versioned[index].1.seq))
        .await
        .step("look for conflicting versions")?;
    Ok(seqs.into_iter().collect())
}

const FINISHED_VERSIONS: &str = of_entity!(
    "count(distinct p.source_version)",
    "and p.source_version >= ? and p.source_version < ? \
     and i.processing_status not in ('received', 'processing', 'failed')"
);

/// Counts the versions in `from..below` that are not finished.
///
/// A version is finished once its event is processed, ignored or a dead letter. A dead letter
/// counts, so that it does not block the entity's later versions. A failed event does not count,
/// because it is still retried.
///
/// Example: version 1 is processed, 2 is a dead letter, 3 has failed and 4 has not arrived.
/// In `1..5`, two versions are missing.
pub(crate) async fn missing_versions(
    conn: &mut Conn<'_>,
    key: &EntityKey,
    from: i64,
    below: i64,
) -> Result<i64> {
    let mut values = columns(key).to_vec();
    values.extend([Value::Int(from), Value::Int(below)]);
    let finished = conn
        .query_value::<i64>(FINISHED_VERSIONS, &values)
        .await
        .step("count earlier versions")?
        .unwrap_or(0);
    Ok(below.saturating_sub(from).saturating_sub(finished))
}

const WAITING_SINCE: &str = of_entity!(
    "min(i.received_at)",
    "and p.source_version >= ? and i.processing_status in ('received', 'processing')"
);

/// Returns when the first of the waiting events at or above `version` arrived, in milliseconds UTC.
pub(crate) async fn waiting_since(
    conn: &mut Conn<'_>,
    key: &EntityKey,
    version: i64,
) -> Result<Option<i64>> {
    let mut values = columns(key).to_vec();
    values.push(version.into());
    conn.query_value::<Option<i64>>(WAITING_SINCE, &values)
        .await
        .step("find waiting events")
        .map(Option::flatten)
}

const IS_ANY_WAITING: &str = of_entity!(
    "1",
    "and p.source_version >= ? and p.source_version < ? \
     and i.processing_status in ('received', 'processing') limit 1"
);

/// Returns whether an event with a version in `from..below` is waiting.
pub(crate) async fn is_any_waiting(
    conn: &mut Conn<'_>,
    key: &EntityKey,
    from: i64,
    below: i64,
) -> Result<bool> {
    let mut values = columns(key).to_vec();
    values.extend([Value::Int(from), Value::Int(below)]);
    let found = conn.fetch_one(IS_ANY_WAITING, &values, |_| Ok(())).await;
    found
        .step("find waiting events")
        .map(|found| found.is_some())
}

const IS_OTHER_HELD: &str = of_entity!(
    "1",
    "and i.seq <> ? and i.processing_status in ('received', 'processing') and i.status_reason = 'effect_failed' limit 1"
);

/// Returns whether another event of the entity is [held](super::held), or was held and is being
/// tried again.
pub(crate) async fn is_other_held(conn: &mut Conn<'_>, key: &EntityKey, seq: i64) -> Result<bool> {
    let mut values = columns(key).to_vec();
    values.push(seq.into());
    let found = conn.fetch_one(IS_OTHER_HELD, &values, |_| Ok(())).await;
    Ok(found.step("find held events")?.is_some())
}

const WAITING_FOR_VERSION: &str = of_entity!(
    "i.seq",
    "and p.source_version > ? and i.processing_status = 'received' and i.status_reason = 'waiting_for_version' \
     and i.next_attempt_at > ?"
);

const WAITING_FOR_TRANSITION_OR_ROW: &str = of_entity!(
    "i.seq",
    "and i.processing_status = 'received' and i.status_reason in ('waiting_for_transition', 'waiting_for_row') and i.next_attempt_at > ?"
);

/// Makes a waiting event due earlier, at `{1}`.
/// An event that is leased or already due is left alone.
static WAKE: Update = Update::new(
    "webhook_inbox",
    "next_attempt_at = {1}",
    "seq = {0} and processing_status = 'received' and status_reason is not null and next_attempt_at > {1}",
    &[Kind::Int, Kind::Int],
);

/// Wakes the entity's events above `version` that wait for an earlier version.
/// Returns how many it woke.
///
/// Example: version 3 waits for version 2.
/// When 2 is applied or becomes a dead letter, 3 is due at once instead of at the end of its wait.
pub(crate) async fn wake_followers(
    conn: &mut Conn<'_>,
    key: &EntityKey,
    version: Option<i64>,
    now_ms: i64,
) -> Result<u64> {
    let mut values = columns(key).to_vec();
    values.extend([version.unwrap_or(NO_VERSION).into(), Value::Int(now_ms)]);
    wake(conn, WAITING_FOR_VERSION, &values, now_ms).await
}

/// Wakes the entity's events that wait for a state transition or a row. Returns how many it woke.
pub(crate) async fn wake_transition_and_row_waits(
    conn: &mut Conn<'_>,
    key: &EntityKey,
    now_ms: i64,
) -> Result<u64> {
    let mut values = columns(key).to_vec();
    values.push(now_ms.into());
    wake(conn, WAITING_FOR_TRANSITION_OR_ROW, &values, now_ms).await
}

/// Wakes the events whose `seq` the query selects.
async fn wake(conn: &mut Conn<'_>, query: &str, values: &[Value<'_>], now_ms: i64) -> Result<u64> {
    const STEP: &str = "wake waiting events";
    let waiting = conn.query_column::<i64>(query, values).await.step(STEP)?;
    wake_seqs(conn, &waiting, now_ms).await.step(STEP)
}

/// Makes these events due if they are waiting. Returns how many it woke.
pub(super) async fn wake_seqs(
    conn: &mut Conn<'_>,
    seqs: &[i64],
    now_ms: i64,
) -> Result<u64, DbError> {
    let mut rows = ValueRows::with_capacity(2, seqs.len());
    for seq in seqs {
        rows.push([(*seq).into(), now_ms.into()]);
    }
    conn.change(BulkWrite::update(&WAKE, rows)).await
}
