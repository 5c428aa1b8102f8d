//! Finds out who owns the rows of each table.
//!
//! A row that is keyed by the id of the one entity that writes it is that entity's own row. Its
//! origins are stored with the entity, which is locked and written anyway. The first event that
//! writes a table shows which kind of entity, or which list, owns its rows. That answer is stored
//! in `webhook_row_owners`, and never changes. It is cached between transactions.

use std::sync::Arc;

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::EntityKey;
use sekali_order::{EffectKey, EntryKey, KeyShape, OrderEvent, Owner, RowId};

use super::loader::SnapshotLoader;
use crate::store::origins::{claim_owner, read_owner};
use crate::store::undecodable;

impl SnapshotLoader<'_> {
    /// Reads the owner of the rows with this shape of key, unless it is known.
    /// Returns `true` if no write has decided on one yet.
    pub(super) async fn read_owner(
        &mut self,
        conn: &mut Conn<'_>,
        shape: &Arc<KeyShape>,
    ) -> Result<bool> {
        let known = &mut self.snapshot.owners;
        if known.by_key.contains_key(shape) {
            return Ok(false);
        }

        let key = owner_key(shape);
        let Some(json) = read_owner(conn, &key).await? else {
            return Ok(true);
        };

        let owner = decode(&key, json)?;
        known.by_key.insert(shape.clone(), owner.clone());
        if let Some((_, cached)) = &mut *self.owners.lock() {
            cached.by_key.insert(shape.clone(), owner);
        }
        Ok(false)
    }

    /// Returns the entity that owns a row, if the table has owners.
    pub async fn find_owner(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
    ) -> Result<Option<EntityKey>> {
        self.read_owner(conn, &id.shape).await?;
        Ok(self.snapshot.owner_of(id))
    }

    /// Decides from a write who owns the rows of its table, and stores that, unless it is decided
    /// already.
    ///
    /// `writer` is the entity and the effect's key, if that entity may own the row.
    pub async fn claim(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
        writer: Option<(&EntityKey, &EffectKey<'_>)>,
    ) -> Result<()> {
        let is_undecided = self.read_owner(conn, &id.shape).await?;
        if !is_undecided {
            return Ok(());
        }

        let key = owner_key(&id.shape);
        let json = self
            .snapshot
            .infer_owner(id, writer)
            .and_then(|owner| serde_json::to_string(&owner).ok());
        let stored = if self.is_read_only {
            json
        } else {
            claim_owner(conn, &key, json.as_deref()).await?
        };
        let owner = decode(&key, stored)?;

        // This transaction may yet be rolled back, so the owner goes into its snapshot only, and
        // not into the cache.
        self.snapshot.owners.by_key.insert(id.shape.clone(), owner);
        self.has_claimed = true;
        Ok(())
    }

    /// Stores the owner of each table that a batch is the first to write.
    /// Returns whether this transaction has claimed any.
    pub(crate) async fn claim_owners(
        &mut self,
        conn: &mut Conn<'_>,
        events: &[&OrderEvent<'_>],
    ) -> Result<bool> {
        for event in events {
            for plan in &event.plans {
                // All rows of a plan have the same key columns, so the first row is enough.
                let Some(id) = plan.rows().next() else {
                    continue;
                };
                self.claim(conn, id, event.possible_owner(plan)).await?;
            }
        }
        Ok(self.has_claimed)
    }
}

fn owner_key(shape: &KeyShape) -> EntryKey {
    (shape.table.clone(), shape.digest())
}

fn decode(key: &EntryKey, json: Option<String>) -> Result<Option<Arc<Owner>>> {
    json.map(|json| serde_json::from_str(&json).map(Arc::new))
        .transpose()
        .map_err(|cause| undecodable::owner(key, &cause.into()))
}
