//! What remains of an erased entity, customer or tenant.
//!
//! A *mask* is a keyed hash of an id. It replaces the id wherever that was stored. An *erasure
//! mark* is a row under the mask, which says which late events must be erased on arrival.
//! `sekali_repair::erasure` does the erasing, and admission reads the marks.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, Select, Update, ValueRows};
use sekali_db::{Conn, Kind, Value, from_row};
use sekali_model::erased::{MASK_PREFIX, mentions};
use sekali_model::event::EntityKey;
use sekali_model::order::Position;
use sekali_order::EntityOrigins;
use sha2::{Digest as _, Sha256};

use super::entities::{OF_ENTITY, columns, key_rows, lock_entities};
use super::undecodable::{PLACEHOLDER, read_json};

/// The secret key from which all masks are computed. The first erasure creates it.
#[derive(Clone)]
pub struct ErasureKey(Arc<[u8]>);

/// Builds the PostgreSQL expression for the mask of these columns.
/// It must agree with [`ErasureKey::mask`].
///
/// The query must select from `webhook_erasure_key` under the alias `k`.
macro_rules! mask_sql {
    ($($part:literal),*) => {
        concat!(
            "'erased:' || left(encode(sha256(k.secret",
            $(" || decode('00', 'hex') || convert_to(", $part, ", 'UTF8')",)*
            "), 'hex'), 32)"
        )
    };
}
pub(super) use mask_sql;

impl ErasureKey {
    /// Reads the key. Returns `None` if nothing has been erased.
    pub async fn read(conn: &mut Conn<'_>) -> Result<Option<Self>> {
        const STEP: &str = "read the erasure key";
        const READ: &str = "select secret from webhook_erasure_key where id = 1";

        let secret = conn.query_value::<Vec<u8>>(READ, &[]).await.step(STEP)?;
        Ok(secret.map(|secret| Self::new(&secret)))
    }

    /// Creates a key from its stored bytes.
    pub fn new(secret: &[u8]) -> Self {
        Self(secret.into())
    }

    /// Returns the entity's key with the mask in place of its id.
    pub fn entity(&self, entity: &EntityKey) -> EntityKey {
        let EntityKey {
            source,
            scope,
            entity_type,
            entity_id,
        } = entity;
        EntityKey {
            entity_id: self.mask(&[source, scope, entity_type, entity_id]),
            ..entity.clone()
        }
    }

    /// Returns the mask of a tenant.
    pub fn tenant(&self, source: &str, scope: &str) -> String {
        self.mask(&[source, scope])
    }

    /// Returns the mask of a customer.
    /// The two empty parts make it differ from the mask of any entity or event.
    pub fn customer(&self, source: &str, scope: &str, id: &str) -> String {
        self.mask(&[source, scope, "", "", id])
    }

    /// Returns the mask of an event's id.
    pub fn event(&self, source: &str, scope: &str, event_id: &str) -> String {
        self.mask(&[source, scope, event_id])
    }

    /// Returns the id under which an erased entity's event is stored.
    ///
    /// The event's id is masked only if it would reveal the entity: it contains the entity's id, or
    /// a part of that id.
    pub fn event_of(&self, entity: &EntityKey, event_id: &str) -> String {
        let is_masked = event_id.starts_with(MASK_PREFIX);
        if !is_masked && mentions(event_id, &entity.entity_id) {
            self.event(&entity.source, &entity.scope, event_id)
        } else {
            event_id.to_owned()
        }
    }

    /// Hashes the key and the parts, with a NUL before each part.
    ///
    /// Ids contain no NUL, so the number of parts keeps the masks of tenants, events, entities and
    /// customers apart.
    fn mask(&self, parts: &[&str]) -> String {
        let mut digest = Sha256::new_with_prefix(&self.0);
        for part in parts {
            digest.update([0]);
            digest.update(part);
        }
        format!("{MASK_PREFIX}{}", hex::encode(&digest.finalize()[..16]))
    }
}

/// Says which events of an entity, customer or tenant are erased on arrival.
///
/// The default mark erases no event. It is for an id that is only hidden.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErasureMark {
    /// When the entity, customer or tenant was erased, in milliseconds UTC.
    pub erased_at_ms: Option<i64>,
    /// The highest version that the entity had.
    pub version: Option<i64>,
}

impl ErasureMark {
    /// Returns whether an event is from before the erasure.
    ///
    /// The event's time decides. Without a time its version decides, and an event with neither
    /// counts as new.
    ///
    /// Example: an entity is erased at 12:00. An event of 11:59 that arrives afterwards is covered,
    /// so it cannot bring the data back. An event of 12:01 is not covered.
    pub fn covers(self, position: &Position) -> bool {
        if let Some(occurred_at_ns) = position.occurred_at {
            let occurred_at_ms = occurred_at_ns.div_euclid(1_000_000);
            self.erased_at_ms
                .is_some_and(|erased_at_ms| occurred_at_ms <= erased_at_ms)
        } else if let Some(version) = position.version {
            self.version.is_some_and(|highest| version <= highest)
        } else {
            false
        }
    }
}

/// Stores erasure marks by their masks. If a mask has one already, the later time and the higher
/// version are kept.
pub async fn save_marks(conn: &mut Conn<'_>, marks: BTreeMap<String, ErasureMark>) -> Result<()> {
    const STEP: &str = "mark an erasure";
    static READ: Select = Select::new(
        "erased_at, version",
        "webhook_erasures",
        "digest = {0}",
        &[Kind::Key],
    );
    static SAVE: Insert = Insert::new(
        "webhook_erasures",
        &[
            ("digest", Kind::Key),
            ("erased_at", Kind::Int),
            ("version", Kind::Int),
        ],
        OnConflict::Update {
            key: "digest",
            columns: &["erased_at", "version"],
        },
    );

    let mut masks = ValueRows::with_capacity(1, marks.len());
    for mask in marks.keys() {
        masks.push([Value::Text(mask)]);
    }
    let earlier = conn.select_each(&READ, &masks, |row| {
        Ok(from_row!(row => ErasureMark { erased_at_ms: row.get("erased_at")?, version }))
    });
    let earlier = earlier.await.step(STEP)?;

    let mut rows = ValueRows::with_capacity(3, marks.len());
    for ((mask, mark), mut earlier) in marks.iter().zip(earlier) {
        let earlier = earlier.pop().unwrap_or_default();
        rows.push([
            Value::Text(mask),
            mark.erased_at_ms.max(earlier.erased_at_ms).into(),
            mark.version.max(earlier.version).into(),
        ]);
    }
    let saved = conn.change(BulkWrite::insert(&SAVE, rows)).await;
    saved.step(STEP).map(drop)
}

/// What the erasures of an object, its customer and its tenant mean for a read of that object.
///
/// A read is later than any erasure, and the provider may still have the data. So the read's time
/// cannot decide, as an event's does. An object stays out unless it was created after the erasure.
///
/// Only a tenant can return with its old objects, as a shop does that installs an app again. The
/// operator says so by naming it in an import. From then on, schedules repair what has returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectErasure {
    /// The time of the last erasure, in milliseconds UTC.
    pub at_ms: i64,
    /// Whether only the tenant was erased, and never the object or its customer in particular.
    pub is_of_tenant: bool,
    /// Whether a state from after the erasure is stored for the object.
    pub has_later_state: bool,
}

impl ObjectErasure {
    /// Combines the time of the tenant's erasure with those of the object and its owners.
    ///
    /// A tenant's erasure marks each of its entities with the same time. If the tenant is erased
    /// twice, an entity that had not returned in between keeps the first time, and stays out.
    pub(super) fn of(tenant_ms: Option<i64>, others_ms: &[Option<i64>]) -> Option<Self> {
        let mut others = others_ms.iter().flatten().copied();
        Some(Self {
            at_ms: others.clone().max().max(tenant_ms)?,
            is_of_tenant: others.all(|at_ms| Some(at_ms) == tenant_ms),
            has_later_state: false,
        })
    }

    /// Returns this erasure for an object whose stored state has this time, in nanoseconds UTC.
    pub(super) fn with_state_at(self, at_ns: Option<i64>) -> Self {
        let has_later_state = at_ns.is_some_and(|at_ns| at_ns / 1_000_000 > self.at_ms);
        Self {
            has_later_state,
            ..self
        }
    }

    /// Returns whether an object that was read after the erasure must not be stored.
    pub fn keeps_out(self, created_ms: Option<i64>, is_tenant_named: bool) -> bool {
        let is_new = created_ms > Some(self.at_ms);
        let has_returned = self.is_of_tenant && (is_tenant_named || self.has_later_state);
        !is_new && !has_returned
    }
}

/// Locks erased entities for which new events have arrived, and restores their positions.
///
/// The erasure moved each position to its entity's mask.
/// It is copied back unless the entity has a position again, or was reset.
pub async fn revive(conn: &mut Conn<'_>, key: &ErasureKey, entities: &[EntityKey]) -> Result<()> {
    let now_ms = conn.now_ms().await.step("lock an erased entity")?;
    let mut states = lock_entities(conn, entities.iter().cloned(), now_ms).await?;
    states.retain(|_, state| state.position.is_none() && state.reset_at_ms.is_none());

    let blank = Vec::from_iter(states.into_keys());
    let masks = Vec::from_iter(blank.iter().map(|entity| key.entity(entity)));
    copy_entities(conn, &masks, &blank, |_, id| id.to_owned()).await
}

/// Copies the position, state and origins of each entity in `from` to the key at the same index of
/// `to`. Every event id in them is passed through `rename`, with the entity in `from`.
///
/// An entity without a row is left out.
pub async fn copy_entities(
    conn: &mut Conn<'_>,
    from: &[EntityKey],
    to: &[EntityKey],
    rename: impl Fn(&EntityKey, &str) -> String + Sync,
) -> Result<()> {
    const STEP: &str = "copy entities";
    // The integer columns, in the order in which the update sets them.
    const NUMBERS: [&str; 6] = [
        "version",
        "occurred_at",
        "type_rank",
        "deleted",
        "reset_at",
        "shared_at",
    ];
    static READ: Select = Select::new(
        "version, occurred_at, type_rank, deleted, reset_at, shared_at, last_event_id, state, origins",
        "webhook_entities",
        OF_ENTITY,
        &[Kind::Key; 4],
    );
    static WRITE: Update = Update::new(
        "webhook_entities",
        "version = {4}, occurred_at = {5}, type_rank = {6}, deleted = {7}, reset_at = {8}, \
         shared_at = coalesce({9}, shared_at), last_event_id = {10}, state = {11}, origins = {12}",
        OF_ENTITY,
        &[
            Kind::Key,
            Kind::Key,
            Kind::Key,
            Kind::Key,
            Kind::Int,
            Kind::Int,
            Kind::Int,
            Kind::Int,
            Kind::Int,
            Kind::Int,
            Kind::Key,
            Kind::Key,
            Kind::Text,
        ],
    );

    let keys = key_rows(from);
    let found = conn.select_all(&READ, &keys, |index, row| {
        let rename = |id: &str| rename(&from[index], id);
        let numbers: Result<Vec<Option<i64>>, _> =
            NUMBERS.iter().map(|name| row.get(name)).collect();
        let last_event_id = row.get::<Option<String>>("last_event_id")?;
        let state = row.get("state")?;
        // Undecodable origins may hold the old ids, so only the fact of their damage is copied.
        let origins = read_json(row, "origins").map(|json| {
            EntityOrigins::rename_events(&json, rename).unwrap_or_else(|| PLACEHOLDER.to_owned())
        });
        let texts = [last_event_id.as_deref().map(rename), state, origins];
        Ok((&to[index], numbers?, texts))
    });
    let found = found.await.step(STEP)?;
    if found.is_empty() {
        return Ok(());
    }

    // Locking also creates the rows that the update needs.
    let now_ms = conn.now_ms().await.step(STEP)?;
    let targets = Vec::from_iter(found.iter().map(|(key, ..)| (*key).clone()));
    lock_entities(conn, targets.into_iter(), now_ms).await?;

    let mut rows = ValueRows::with_capacity(13, found.len());
    for (key, numbers, texts) in &found {
        let numbers = numbers.iter().copied().map(Value::from);
        let texts = texts.iter().map(|text| Value::from(text.as_deref()));
        rows.push_values(columns(key).into_iter().chain(numbers).chain(texts));
    }
    let written = conn.change(BulkWrite::update(&WRITE, rows)).await;
    written.step(STEP).map(drop)
}
