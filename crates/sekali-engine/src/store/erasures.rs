//! What remains of an erased entity, customer or tenant: a mark under a keyed hash of its id, which is called its mask.
//!
//! The mask also replaces the id wherever that was stored. `sekali_repair::erasure` erases, and admission reads the marks.

use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _, if_granted};
use sekali_db::{Conn, Value};
use sekali_model::erased::{MASK_PREFIX, mentions};
use sekali_model::event::EntityKey;
use sekali_model::order::Position;
use sekali_order::EntityOrigins;
use sha2::{Digest as _, Sha256};

use super::entities::{columns, lock_entities};
use super::undecodable::{PLACEHOLDER, read_json};

/// The key of all masks. The first erasure creates it.
#[derive(Clone)]
pub struct ErasureKey(Arc<[u8]>);

/// Builds the SQL for the mask of columns on PostgreSQL, given the key's row `k`. It must agree with [`ErasureKey::mask`].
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
    /// Reads the key. Returns `None` if nothing has been erased, or the role has the grants of a release without erasures.
    pub async fn read(conn: &mut Conn<'_>) -> Result<Option<Self>> {
        const STEP: &str = "read the erasure key";
        const READ: &str = "select secret from webhook_erasure_key where id = 1";
        if conn.aborts_on_errors() && !conn.may("select", "webhook_erasure_key").await.step(STEP)? {
            return Ok(None);
        }
        let secret = if_granted(conn.query_value::<Vec<u8>>(READ, &[]).await.step(STEP))?;
        Ok(secret.flatten().map(|secret| Self::new(&secret)))
    }

    /// Creates a key from its stored bytes.
    pub fn new(secret: &[u8]) -> Self {
        Self(secret.into())
    }

    /// Returns the entity under its mask.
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

    /// Returns the mask of a customer. The empty parts are in the place of an entity's type and id.
    pub fn customer(&self, source: &str, scope: &str, id: &str) -> String {
        self.mask(&[source, scope, "", "", id])
    }

    /// Returns the mask of an event's id.
    pub fn event(&self, source: &str, scope: &str, event_id: &str) -> String {
        self.mask(&[source, scope, event_id])
    }

    /// Returns the id under which an erased entity's event is stored. It is masked only if it has the entity's id, or a part of that, in it.
    pub fn event_of(&self, entity: &EntityKey, event_id: &str) -> String {
        if !event_id.starts_with(MASK_PREFIX) && mentions(event_id, &entity.entity_id) {
            self.event(&entity.source, &entity.scope, event_id)
        } else {
            event_id.to_owned()
        }
    }

    /// Ids have no NUL, so the number of parts keeps tenants, events, entities and customers apart.
    fn mask(&self, parts: &[&str]) -> String {
        let keyed = Sha256::new_with_prefix(&self.0);
        let digest = parts.iter().fold(keyed, |digest, part| {
            digest.chain_update([0]).chain_update(part)
        });
        format!("{MASK_PREFIX}{}", hex::encode(&digest.finalize()[..16]))
    }
}

/// Says which events of an entity, customer or tenant are erased on arrival. The default erases none, and only hides the id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErasureMark {
    /// When it was erased, in milliseconds UTC.
    pub erased_at: Option<i64>,
    /// The highest version that it had.
    pub version: Option<i64>,
}

impl ErasureMark {
    /// Returns whether an event is from before the erasure. An event with neither a time nor a version counts as new.
    pub fn covers(self, position: &Position) -> bool {
        match (position.occurred_at, position.version) {
            (Some(at_ns), _) => Some(at_ns.div_euclid(1_000_000)) <= self.erased_at,
            (None, Some(version)) => Some(version) <= self.version,
            (None, None) => false,
        }
    }

    /// Stores the mark. It never covers less than an earlier one did.
    pub async fn save(self, conn: &mut Conn<'_>, mask: &str) -> Result<()> {
        const STEP: &str = "mark an erasure";
        const READ: &str = "select erased_at, version from webhook_erasures where digest = ?";
        const INSERT: &str =
            "insert into webhook_erasures (erased_at, version, digest) values (?, ?, ?)";
        const UPDATE: &str =
            "update webhook_erasures set erased_at = ?, version = ? where digest = ?";
        let earlier: Option<(Option<i64>, Option<i64>)> = conn
            .query_one(READ, &[mask.into()], |row| {
                Ok((row.get("erased_at")?, row.get("version")?))
            })
            .await
            .step(STEP)?;
        let (erased_at, version) = earlier.unwrap_or_default();
        let values = [
            self.erased_at.max(erased_at).into(),
            self.version.max(version).into(),
            mask.into(),
        ];
        conn.execute(if earlier.is_some() { UPDATE } else { INSERT }, &values)
            .await
            .step(STEP)
            .map(drop)
    }
}

/// Locks an entity. If it has no position, it gets back the one that is stored under its mask.
pub async fn revive(conn: &mut Conn<'_>, key: &ErasureKey, entity: &EntityKey) -> Result<()> {
    let now = conn.now_ms().await.step("lock an erased entity")?;
    let states = lock_entities(conn, [entity.clone()].into_iter(), now).await?;
    if states
        .values()
        .all(|state| state.position.is_none() && state.reset_at.is_none())
    {
        copy_entity(conn, &key.entity(entity), entity, str::to_owned).await?;
    }
    Ok(())
}

/// Copies an entity's position, state and origins to another key, and passes the ids of their events through `rename`.
pub async fn copy_entity(
    conn: &mut Conn<'_>,
    from: &EntityKey,
    to: &EntityKey,
    rename: impl Fn(&str) -> String + Sync,
) -> Result<()> {
    const STEP: &str = "copy an entity";
    const NUMBERS: [&str; 6] = [
        "version",
        "occurred_at",
        "type_rank",
        "deleted",
        "reset_at",
        "shared_at",
    ];
    const KEY: &str = "source = ? and scope = ? and entity_type = ? and entity_id = ?";
    let read = format!(
        "select {}, last_event_id, state, origins from webhook_entities where {KEY}",
        NUMBERS.join(", ")
    );
    let found = conn
        .query_one(&read, &columns(from), |row| {
            let numbers: Result<Vec<Option<i64>>, _> =
                NUMBERS.iter().map(|name| row.get(name)).collect();
            let texts = [
                row.get::<Option<String>>("last_event_id")?
                    .map(|id| rename(&id)),
                row.get("state")?,
                // Undecodable origins may hold the old ids, so only the fact of their damage is copied.
                read_json(row, "origins").map(|json| {
                    EntityOrigins::rename_events(&json, &rename)
                        .unwrap_or_else(|| PLACEHOLDER.to_owned())
                }),
            ];
            Ok((numbers?, texts))
        })
        .await
        .step(STEP)?;
    let Some((numbers, texts)) = found else {
        return Ok(());
    };
    let now = conn.now_ms().await.step(STEP)?;
    lock_entities(conn, [to.clone()].into_iter(), now).await?;
    let write = format!(
        "update webhook_entities set version = ?, occurred_at = ?, type_rank = ?, deleted = ?, reset_at = ?, \
        shared_at = coalesce(?, shared_at), last_event_id = ?, state = ?, origins = ? where {KEY}"
    );
    let mut values: Vec<Value<'_>> = numbers.into_iter().map(Value::from).collect();
    values.extend(texts.iter().map(|text| Value::from(text.as_deref())));
    values.extend(columns(to));
    conn.execute(&write, &values).await.step(STEP).map(drop)
}
