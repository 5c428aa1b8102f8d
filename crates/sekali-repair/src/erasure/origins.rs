//! Masks entities in the origins of shared rows and lists, which have no index by entity.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Select, Update, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value};
use sekali_engine::store::erasures::ErasureKey;
use sekali_engine::store::undecodable;
use sekali_model::event::EntityKey;
use sekali_order::{Origin, shared};

use super::plan::is_absent_or_masked;
use super::{BATCH_LEN, SCAN_TIMEOUT};
use crate::corrections::overwrite_deleted;

/// The most `like` patterns that one scan of the table tries on each entry.
const MAX_PATTERNS: usize = 50;

/// What happens to the keys that a list of an erased entity remembers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ListKeyHandling {
    /// The keys stay, so that the next list still deletes the rows that it lacks.
    Keep,
    /// The keys are removed, since they are the entity's data too.
    Forget,
}

/// The key of an entry of `webhook_origins`: a table and a digest.
type OriginsKey = (String, String);

/// Finds the entries of `webhook_origins` that may name one of the entities.
/// Fails if one cannot be decoded.
pub(super) async fn find_origins(
    store: &Store,
    entities: &BTreeSet<EntityKey>,
) -> Result<Vec<OriginsKey>> {
    // The table has to be scanned with `like` patterns, each for the start of an entity's key as a
    // JSON array. If there are many entities, only their source and tenant are matched, so that the
    // table is read once.
    let len = if entities.len() > MAX_PATTERNS { 2 } else { 4 };
    let pattern = |entity: &EntityKey| {
        let key = serde_json::json!(
            [
                &*entity.source,
                &*entity.scope,
                &*entity.entity_type,
                &*entity.entity_id
            ][..len]
        )
        .to_string();
        format!(
            "%{}%",
            key[..key.len() - 1]
                .replace('!', "!!")
                .replace('%', "!%")
                .replace('_', "!_")
        )
    };
    let patterns: Vec<String> = entities
        .iter()
        .map(pattern)
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect();

    let mut found = Vec::new();
    for patterns in patterns.chunks(MAX_PATTERNS) {
        found.extend(store.read(FindOrigins(patterns.to_vec())).await?);
    }
    Ok(found)
}

struct FindOrigins(Vec<String>);

impl Transaction for FindOrigins {
    type Output = Vec<OriginsKey>;
    const STEP: &'static str = "search the origins of rows";

    fn within(&self) -> Duration {
        SCAN_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let condition = vec!["origins like ? escape '!'"; self.0.len()].join(" or ");
        let values: Vec<_> = self.0.iter().map(|pattern| Value::Text(pattern)).collect();
        let sql =
            format!("select table_name, row_key, origins from webhook_origins where {condition}");
        let entries = conn.query(&sql, &values, |row| {
            let key = (row.get("table_name")?, row.get("row_key")?);
            let json = undecodable::read_json(row, "origins").unwrap_or_default();
            Ok(match shared::check(&json) {
                Ok(()) => Ok(key),
                Err(cause) => Err(undecodable::entry(&key, &cause)),
            })
        });
        entries.await.step(Self::STEP)?.into_iter().collect()
    }
}

/// Masks the entities in the origins of shared rows and lists.
/// Their events keep their order among those of other entities.
///
/// `changed` gets the new JSON of each entry.
pub(super) async fn mask_origins(
    store: &Store,
    key: &ErasureKey,
    entities: &BTreeSet<EntityKey>,
    lists: ListKeyHandling,
    mut changed: impl FnMut(&str),
) -> Result<()> {
    let mut entities = entities.clone();
    if lists == ListKeyHandling::Forget {
        // If `events erase` has hidden an entity before, its lists still have their keys, under its
        // mask.
        entities.extend(
            entities
                .iter()
                .map(|entity| key.entity(entity))
                .collect::<Vec<_>>(),
        );
    }

    let mut entries = find_origins(store, &entities).await?;
    // Workers lock entries in this order, so any other could deadlock.
    entries.sort_unstable();
    let entities = Arc::new(entities);
    for entries in entries.chunks(BATCH_LEN) {
        let mask = MaskOrigins {
            key: key.clone(),
            entities: entities.clone(),
            entries: entries.to_vec(),
            lists,
        };
        for json in store.write(mask).await? {
            changed(&json);
        }
    }
    Ok(())
}

struct MaskOrigins {
    key: ErasureKey,
    entities: Arc<BTreeSet<EntityKey>>,
    entries: Vec<OriginsKey>,
    lists: ListKeyHandling,
}

impl Transaction for MaskOrigins {
    /// The new JSON of the entries that have changed.
    type Output = Vec<String>;
    const STEP: &'static str = "mask the origins of rows";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<String>> {
        const KEY: &str = "table_name = {0} and row_key = {1}";
        static LOCK: Select =
            Select::new("origins", "webhook_origins", KEY, &[Kind::Key; 2]).locking();
        static WRITE: Update = Update::new(
            "webhook_origins",
            "origins = {2}",
            KEY,
            &[Kind::Key, Kind::Key, Kind::Text],
        );
        overwrite_deleted(conn).await?;

        let mask = |origin: &Origin| {
            if !self.entities.contains(&origin.entity) {
                return None;
            }

            let mut masked = origin.clone();
            if !is_absent_or_masked(&origin.entity.entity_id) {
                masked.entity = self.key.entity(&origin.entity);
                masked.position.event_id =
                    self.key.event_of(&origin.entity, &origin.position.event_id);
            }
            Some(masked)
        };

        let mut keys = ValueRows::with_capacity(2, self.entries.len());
        for (table, row) in &self.entries {
            keys.push([Value::Text(table), Value::Text(row)]);
        }
        let stored = conn.select_all(&LOCK, &keys, |index, row| {
            Ok((&self.entries[index], row.get::<Option<String>>("origins")?))
        });

        let mut changed = Vec::new();
        for (entry, json) in stored.await.step(Self::STEP)? {
            let Some(json) = json else { continue };
            let masked =
                shared::replace_origins(&json, mask, self.lists == ListKeyHandling::Forget)
                    .map_err(|cause| undecodable::entry(entry, &cause))?;
            changed.extend(masked.map(|masked| (entry, masked)));
        }

        let mut rows = ValueRows::with_capacity(3, changed.len());
        for ((table, row), json) in &changed {
            rows.push([table, row, json].map(|text| Value::Text(text)));
        }
        let written = conn.change(BulkWrite::update(&WRITE, rows)).await;
        written.step(Self::STEP)?;
        Ok(changed.into_iter().map(|(_, json)| json).collect())
    }
}
