//! The stored order of shared rows and of lists, and the owners of tables.
//!
//! An *entry* is a row of `webhook_origins`. It says which event gave each column of a shared row,
//! or of a list's rows, its value. A table's *owner* is the kind of entity or the list that owns
//! its rows, and is stored in `webhook_row_owners`.
//!
//! Workers lock [entities](super::entities) first, and then these entries, each in key order.
//! Workers that took these locks in different orders could deadlock.

use std::collections::HashMap;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, Select, Update, ValueRows};
use sekali_db::{Conn, Kind, Value};
use sekali_model::event::EntityKey;
use sekali_order::{AdmissionTime, EntryKey, EventRef};

use super::entities::{OF_ENTITY, columns};
use super::undecodable::read_json;

const fn by_key() -> Select {
    Select::new(
        "origins",
        "webhook_origins",
        "table_name = {0} and row_key = {1}",
        &[Kind::Key, Kind::Key],
    )
}

/// Creates an entry without origins, so that there is a row to lock.
static INSERT_MISSING: Insert = Insert::new(
    "webhook_origins",
    &[
        ("table_name", Kind::Key),
        ("row_key", Kind::Key),
        ("updated_at", Kind::Int),
    ],
    OnConflict::Ignore,
);

/// Locks and reads entries, creating the missing ones first. `keys` must be sorted.
///
/// Returns each entry's JSON by its index in `keys`.
/// An entry without origins is `None` or left out.
pub(crate) async fn lock_origins(
    conn: &mut Conn<'_>,
    keys: &[&EntryKey],
    now_ms: i64,
) -> Result<HashMap<usize, Option<String>>> {
    static LOCK: Select = by_key().locking();
    let found = select(conn, &LOCK, keys).await?;
    // SQLite has one writer, so nothing has to exist to be locked.
    if found.len() == keys.len() || conn.is_local() {
        return Ok(found);
    }

    let missing_count = keys.len() - found.len();
    let mut rows = ValueRows::with_capacity(3, missing_count);
    for (index, (table, key)) in keys.iter().enumerate() {
        if !found.contains_key(&index) {
            rows.push([Value::Text(table), Value::Text(key), now_ms.into()]);
        }
    }
    let inserted = conn
        .change(BulkWrite::insert(&INSERT_MISSING, rows))
        .await
        .step("create the origins of rows")?;

    // An entry that this transaction created is locked and empty, so it need not be read. But
    // another worker may have created some of the entries meanwhile, and MySQL does not report
    // whether that happened.
    let created_all = conn.reports_new_rows() && inserted == missing_count as u64;
    if created_all {
        return Ok(found);
    }
    select(conn, &LOCK, keys).await
}

/// Reads entries like [`lock_origins`], without locking or creating them.
pub(crate) async fn read_origins(
    conn: &mut Conn<'_>,
    keys: &[&EntryKey],
) -> Result<HashMap<usize, Option<String>>> {
    static READ: Select = by_key();
    select(conn, &READ, keys).await
}

async fn select(
    conn: &mut Conn<'_>,
    query: &'static Select,
    keys: &[&EntryKey],
) -> Result<HashMap<usize, Option<String>>> {
    if keys.is_empty() {
        return Ok(HashMap::new());
    }

    let mut rows = ValueRows::with_capacity(2, keys.len());
    for (table, key) in keys {
        rows.push([Value::Text(table), Value::Text(key)]);
    }
    let found = conn.select_all(query, &rows, |index, row| {
        Ok((index, read_json(row, "origins")))
    });
    Ok(found
        .await
        .step("read the origins of rows")?
        .into_iter()
        .collect())
}

static SAVE: Insert = Insert::new(
    "webhook_origins",
    &[
        ("table_name", Kind::Key),
        ("row_key", Kind::Key),
        ("origins", Kind::Text),
        ("updated_at", Kind::Int),
    ],
    OnConflict::Update {
        key: "table_name, row_key",
        columns: &["origins", "updated_at"],
    },
);

/// An entry with its new JSON.
pub(crate) type ChangedOrigins = (EntryKey, String);

/// Builds the write that saves entries.
pub(crate) fn save(changed: &[ChangedOrigins], now_ms: i64) -> BulkWrite<'_> {
    let mut rows = ValueRows::with_capacity(4, changed.len());
    for ((table, key), json) in changed {
        rows.push([
            Value::Text(table),
            Value::Text(key),
            Value::Text(json),
            now_ms.into(),
        ]);
    }
    BulkWrite::insert(&SAVE, rows)
}

/// Records that the own rows of these entities have become shared, and have entries.
/// The entities must be locked.
pub(crate) async fn mark_shared(
    conn: &mut Conn<'_>,
    entities: &[EntityKey],
    now_ms: i64,
) -> Result<()> {
    static SET_SHARED: Update = Update::new(
        "webhook_entities",
        "shared_at = {4}",
        OF_ENTITY,
        &[Kind::Key, Kind::Key, Kind::Key, Kind::Key, Kind::Int],
    );

    let mut rows = ValueRows::with_capacity(5, entities.len());
    for entity in entities {
        rows.push_both(columns(entity), [now_ms.into()]);
    }
    conn.change(BulkWrite::update(&SET_SHARED, rows))
        .await
        .step("share the rows of entities")
        .map(drop)
}

/// Reads a table's owner as JSON.
///
/// Returns `None` if no event has decided on an owner yet, and `Some(None)` if the decision was
/// that the table has none.
pub async fn read_owner(
    conn: &mut Conn<'_>,
    (table, key): &EntryKey,
) -> Result<Option<Option<String>>> {
    const OWNER: &str =
        "select owner from webhook_row_owners where table_name = ? and key_columns = ?";
    conn.query_one(OWNER, &[Value::Text(table), Value::Text(key)], |row| {
        Ok(read_json(row, "owner"))
    })
    .await
    .step("read the owner of a table")
}

/// Stores a table's owner, unless the decision is already stored. Returns the stored owner.
///
/// The first insert wins, so two workers that propose different owners still agree afterwards.
pub(crate) async fn claim_owner(
    conn: &mut Conn<'_>,
    key: &EntryKey,
    owner: Option<&str>,
) -> Result<Option<String>> {
    const STEP: &str = "store the owner of a table";
    static CLAIM: Insert = Insert::new(
        "webhook_row_owners",
        &[
            ("table_name", Kind::Key),
            ("key_columns", Kind::Key),
            ("owner", Kind::Text),
        ],
        OnConflict::Ignore,
    );

    let mut rows = ValueRows::with_capacity(3, 1);
    rows.push([Value::Text(&key.0), Value::Text(&key.1), owner.into()]);
    conn.change(BulkWrite::insert(&CLAIM, rows))
        .await
        .step(STEP)?;

    // On MySQL, the row of another worker may not be visible yet. The transaction then runs again.
    read_owner(conn, key)
        .await?
        .ok_or(DbError::Broken)
        .step(STEP)
}

/// Returns whether an operator has redriven or replayed an event.
pub(crate) async fn was_requeued(conn: &mut Conn<'_>, seq: i64) -> Result<bool> {
    const NOTE: &str = "select 1 from webhook_attempts where inbox_seq = ? and reason in ('redriven', 'replayed') limit 1";
    let found = conn.fetch_one(NOTE, &[seq.into()], |_| Ok(())).await;
    Ok(found.step("read the attempts of an event")?.is_some())
}

/// Returns the `seq` and arrival time of each event, or `None` if it is pruned.
pub(crate) async fn find_admissions(
    conn: &mut Conn<'_>,
    events: &[EventRef],
) -> Result<Vec<Option<AdmissionTime>>> {
    static BY_ID: Select = Select::new(
        "seq, received_at",
        "webhook_inbox",
        "source = {0} and scope = {1} and event_id = {2}",
        &[Kind::Key; 3],
    );
    let mut rows = ValueRows::with_capacity(3, events.len());
    for EventRef { entity, event_id } in events {
        rows.push([&*entity.source, &entity.scope, event_id].map(Value::Text));
    }

    let found = conn.select_each(&BY_ID, &rows, |row| {
        Ok(AdmissionTime {
            seq: row.get("seq")?,
            received_at_ms: row.get("received_at")?,
        })
    });
    let found = found.await.step("find events by their ids")?;
    Ok(found.into_iter().map(|mut found| found.pop()).collect())
}
