//! Finds the owners of tables, and whether the order of rows can be stored at all. Both are remembered between transactions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::EntityKey;
use sekali_order::{EffectKey, EntryKey, KeyShape, OrderEvent, Owner, RowId, TableOwners};

use super::loader::SnapshotLoader;
use crate::store::origins::{claim_owner, may_order_rows, read_owner};
use crate::store::undecodable;

impl SnapshotLoader<'_> {
    /// Returns the owners that are known, and checks the grants first if that is due.
    pub(super) async fn table_owners(&mut self, conn: &mut Conn<'_>) -> Result<&mut TableOwners> {
        Ok(match &mut self.snapshot.owners {
            Some(known) => known,
            unknown @ None => {
                let known = TableOwners {
                    is_stored: may_order_rows(conn).await?,
                    by_key: BTreeMap::new(),
                };
                *self.owners.lock() = Some((Instant::now(), known.clone()));
                unknown.insert(known)
            }
        })
    }

    /// Reads the owner of the rows with a key, unless it is known. Returns whether that is still to be decided.
    async fn read_owner(&mut self, conn: &mut Conn<'_>, shape: &Arc<KeyShape>) -> Result<bool> {
        let known = self.table_owners(conn).await?;
        if !known.is_stored || known.by_key.contains_key(shape) {
            return Ok(false);
        }
        let key = owner_key(shape);
        let Some(json) = read_owner(conn, &key).await? else {
            return Ok(true);
        };
        let owner = decode(&key, json)?;
        known.by_key.insert(shape.clone(), owner.clone());
        if let Some((_, shared)) = &mut *self.owners.lock() {
            shared.by_key.insert(shape.clone(), owner);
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

    /// Lets a write decide on the owner of its row's table, unless another has. `writer` is its entity and key, if they may own the row.
    pub async fn claim(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
        writer: Option<(&EntityKey, &EffectKey<'_>)>,
    ) -> Result<()> {
        if !self.read_owner(conn, &id.shape).await? {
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
        // It may yet be rolled back, so other transactions do not get it.
        self.table_owners(conn)
            .await?
            .by_key
            .insert(id.shape.clone(), owner);
        self.has_claimed = true;
        Ok(())
    }

    /// Stores the owner of each table that a batch is the first to write. Returns whether there was one.
    pub(crate) async fn claim_owners(
        &mut self,
        conn: &mut Conn<'_>,
        events: &[&OrderEvent<'_>],
    ) -> Result<bool> {
        for event in events {
            for plan in &event.plans {
                // The rows of one plan have one key.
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
