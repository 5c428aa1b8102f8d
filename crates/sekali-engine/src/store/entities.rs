//! Entity rows. Each holds the position that the gate compares events with.
//! Workers lock a row before reading it.
//!
//! Entities are locked first, then the [origins of shared rows](super::origins), each in key order.
//! Workers that took these locks in different orders could deadlock.

use std::collections::{BTreeMap, HashMap};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, Select, ValueRows};
use sekali_db::{Conn, Kind, Value};
use sekali_model::event::EntityKey;
use sekali_model::order::Position;
use sekali_order::{EntityOrigins, EntityState};

use super::undecodable;

/// Decodes an entity's origins. `key` is only used to name the entity in the error.
pub fn decode_origins(key: &EntityKey, state: &EntityState) -> Result<EntityOrigins> {
    state
        .origins()
        .map_err(|cause| undecodable::entity(key, &cause))
}

/// Matches the entity whose [`columns`] are the first values of a bulk statement's row.
pub const OF_ENTITY: &str =
    "source = {0} and scope = {1} and entity_type = {2} and entity_id = {3}";
const KEY: &[Kind] = &[Kind::Key, Kind::Key, Kind::Key, Kind::Key];

/// Creates an entity's row without a position, so that there is a row to lock.
static INSERT_MISSING: Insert = Insert::new(
    "webhook_entities",
    &[
        ("source", Kind::Key),
        ("scope", Kind::Key),
        ("entity_type", Kind::Key),
        ("entity_id", Kind::Key),
        ("updated_at", Kind::Int),
    ],
    OnConflict::Ignore,
);

static READ: Select = by_key();
static LOCK: Select = by_key().locking();

const fn by_key() -> Select {
    Select::new(
        "version, occurred_at, type_rank, last_event_id, deleted, reset_at, state, origins, shared_at",
        "webhook_entities",
        OF_ENTITY,
        KEY,
    )
}

/// Locks and reads entities in key order, creating missing rows first.
///
/// A missing row cannot be locked, so two workers could otherwise apply a new entity's first events
/// concurrently.
///
/// Example: two workers get versions 1 and 2 of a new entity. Both find no row, and both insert
/// one. The second insert waits for the first worker's commit and adds nothing. The second worker
/// then reads again, and sees the first worker's position.
pub async fn lock_entities(
    conn: &mut Conn<'_>,
    keys: impl Iterator<Item = EntityKey>,
    now_ms: i64,
) -> Result<BTreeMap<EntityKey, EntityState>> {
    let mut keys: Vec<EntityKey> = keys.collect();
    keys.sort_unstable();
    keys.dedup();
    let mut found = select(conn, &LOCK, &keys).await?;

    let is_missing = |index: &usize| !found.contains_key(index);
    let missing: Vec<usize> = (0..keys.len()).filter(is_missing).collect();
    if !missing.is_empty() {
        let mut rows = ValueRows::with_capacity(5, missing.len());
        for index in &missing {
            let [source, scope, entity_type, entity_id] = columns(&keys[*index]);
            rows.push([source, scope, entity_type, entity_id, now_ms.into()]);
        }
        let inserted = conn
            .change(BulkWrite::insert(&INSERT_MISSING, rows))
            .await
            .step("create entities")?;

        // A row that this transaction created is locked and empty, so it need not be read. But
        // another worker may have created some of the rows meanwhile, and MySQL does not report
        // whether that happened.
        let created_all = conn.reports_new_rows() && inserted == missing.len() as u64;
        if !created_all {
            found = select(conn, &LOCK, &keys).await?;
        }
    }

    Ok(states_by_key(keys, found))
}

/// Reads an entity without locking or creating it.
pub async fn read_entity(conn: &mut Conn<'_>, key: &EntityKey) -> Result<EntityState> {
    let mut found = select(conn, &READ, std::slice::from_ref(key)).await?;
    Ok(found.remove(&0).unwrap_or_default())
}

/// Reads entities without locking or creating them.
pub async fn read_entities(
    conn: &mut Conn<'_>,
    keys: impl Iterator<Item = EntityKey>,
) -> Result<BTreeMap<EntityKey, EntityState>> {
    let keys: Vec<EntityKey> = keys.collect();
    let found = select(conn, &READ, &keys).await?;
    Ok(states_by_key(keys, found))
}

/// Pairs each key with the state that [`select`] found for it.
/// An entity without a row gets the default state.
fn states_by_key(
    keys: Vec<EntityKey>,
    mut found: HashMap<usize, EntityState>,
) -> BTreeMap<EntityKey, EntityState> {
    keys.into_iter()
        .enumerate()
        .map(|(index, key)| (key, found.remove(&index).unwrap_or_default()))
        .collect()
}

/// Returns the state of each entity that has a row, by its index in `keys`.
async fn select(
    conn: &mut Conn<'_>,
    query: &'static Select,
    keys: &[EntityKey],
) -> Result<HashMap<usize, EntityState>> {
    let rows = key_rows(keys);
    let states = conn.select_all(query, &rows, |index, row| {
        let position = match row.get("last_event_id")? {
            Some(event_id) => Some(Position {
                version: row.get("version")?,
                occurred_at: row.get("occurred_at")?,
                rank: row.get("type_rank")?,
                event_id,
            }),
            None => None,
        };
        let state = EntityState {
            position,
            is_deleted: row.get("deleted")?,
            reset_at_ms: row.get("reset_at")?,
            machine_state: row.get("state")?,
            origins: undecodable::read_json(row, "origins"),
            is_shared: row.get::<Option<i64>>("shared_at")?.is_some(),
            has_moved: false,
        };
        Ok((index, state))
    });
    Ok(states.await.step("lock entities")?.into_iter().collect())
}

static SAVE: Insert = Insert::new(
    "webhook_entities",
    &[
        ("source", Kind::Key),
        ("scope", Kind::Key),
        ("entity_type", Kind::Key),
        ("entity_id", Kind::Key),
        ("version", Kind::Int),
        ("occurred_at", Kind::Int),
        ("type_rank", Kind::Int),
        ("last_event_id", Kind::Key),
        ("deleted", Kind::Int),
        ("reset_at", Kind::Int),
        ("state", Kind::Key),
        ("origins", Kind::Text),
        ("updated_at", Kind::Int),
    ],
    // The row exists and is locked. On MySQL an upsert costs half as much as an update joined to a
    // table of keys.
    OnConflict::Update {
        key: "source, scope, entity_type, entity_id",
        columns: &[
            "version",
            "occurred_at",
            "type_rank",
            "last_event_id",
            "deleted",
            "reset_at",
            "state",
            "origins",
            "updated_at",
        ],
    },
);

/// Builds the write that saves the entities that have changed.
pub(super) fn save(states: &BTreeMap<EntityKey, EntityState>, now_ms: i64) -> BulkWrite<'_> {
    let mut rows = ValueRows::with_capacity(13, states.len());
    for (key, state) in states {
        if !state.has_moved {
            continue;
        }
        let Some(position) = &state.position else {
            continue;
        };

        let [source, scope, entity_type, entity_id] = columns(key);
        rows.push([
            source,
            scope,
            entity_type,
            entity_id,
            position.version.into(),
            position.occurred_at.into(),
            position.rank.into(),
            Value::Text(&position.event_id),
            i64::from(state.is_deleted).into(),
            // Saving a position clears `reset_at`.
            Value::Null(Kind::Int),
            state.machine_state.as_deref().into(),
            state.origins.as_deref().into(),
            now_ms.into(),
        ]);
    }
    BulkWrite::insert(&SAVE, rows)
}

/// Stores the entities that have changed.
pub async fn save_entities(
    conn: &mut Conn<'_>,
    states: &BTreeMap<EntityKey, EntityState>,
    now_ms: i64,
) -> Result<()> {
    conn.change_all(&[save(states, now_ms)])
        .await
        .step("save entities")
        .map(drop)
}

/// Returns the [`columns`] of each entity, as the rows of a bulk statement.
pub fn key_rows(keys: &[EntityKey]) -> ValueRows<'_> {
    let mut rows = ValueRows::with_capacity(4, keys.len());
    for key in keys {
        rows.push(columns(key));
    }
    rows
}

/// Returns the values of an entity's key: source, tenant, type and id.
pub fn columns(key: &EntityKey) -> [Value<'_>; 4] {
    [
        Value::Text(&key.source),
        Value::Text(&key.scope),
        Value::Text(&key.entity_type),
        Value::Text(&key.entity_id),
    ]
}
