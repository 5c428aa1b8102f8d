//! Finds the owners of tables, and whether the order of rows can be stored at all. Both are remembered between transactions.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::order::owner::TableOwner;
use serde::{Deserialize, Serialize};

use super::entries::HomedRow;
use super::targets::ListOwner;
use crate::sources::effect::{KeyShape, RowId, digest};
use crate::store::origins::{OriginsKey, claim_owner, may_order_rows, read_owner};
use crate::store::undecodable;

/// How long the answers are used. An owner never changes, but grants do, and a database may be restored.
const KEEP: Duration = Duration::from_secs(60);

/// What keeps the origins of a table's rows, if the rows do not.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Owner {
    Entity(TableOwner),
    List(ListOwner),
}

type OwnerByKey = BTreeMap<Arc<KeyShape>, Option<Arc<Owner>>>;

/// What the workers of one database know about its tables' owners. Clones share it.
#[derive(Clone, Default)]
pub struct Owners(Arc<Mutex<Option<Known>>>);

#[derive(Clone)]
struct Known {
    since: Instant,
    is_stored: bool,
    owners: OwnerByKey,
}

/// The owners as one transaction sees them. That includes its own claims, which may yet be rolled back.
pub(super) struct OwnersInUse<'o> {
    shared: &'o Owners,
    known: Option<Known>,
    /// Whether the transaction has stored an owner. Others that need it wait until that is committed.
    pub(super) has_claimed: bool,
}

impl Owners {
    fn lock(&self) -> MutexGuard<'_, Option<Known>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn begin(&self) -> OwnersInUse<'_> {
        let known = self
            .lock()
            .clone()
            .filter(|known| known.since.elapsed() < KEEP);
        OwnersInUse {
            shared: self,
            known,
            has_claimed: false,
        }
    }
}

impl OwnersInUse<'_> {
    async fn known(&mut self, conn: &mut Conn<'_>) -> Result<&mut Known> {
        Ok(match &mut self.known {
            Some(known) => known,
            unknown @ None => {
                let known = Known {
                    since: Instant::now(),
                    is_stored: may_order_rows(conn).await?,
                    owners: BTreeMap::new(),
                };
                *self.shared.lock() = Some(known.clone());
                unknown.insert(known)
            }
        })
    }

    /// Returns whether the role may store the order of rows. If not, only each entity's own order holds.
    pub(super) async fn is_stored(&mut self, conn: &mut Conn<'_>) -> Result<bool> {
        Ok(self.known(conn).await?.is_stored)
    }

    /// Returns whether [`Self::is_stored`] is known to be true.
    pub(super) fn has_found_stored(&self) -> bool {
        self.known.as_ref().is_some_and(|known| known.is_stored)
    }

    /// Finds the owner of the rows with this key. If no event has decided that yet, `claim` does, unless it is `None`.
    pub(super) async fn find(
        &mut self,
        conn: &mut Conn<'_>,
        shape: &Arc<KeyShape>,
        claim: Option<impl FnOnce() -> Option<Owner>>,
    ) -> Result<()> {
        let shared = self.shared;
        let known = self.known(conn).await?;
        if known.owners.contains_key(shape) || !known.is_stored {
            return Ok(());
        }
        let key: OriginsKey = (shape.table.clone(), digest([Some(&*shape.columns)]));
        if let Some(json) = read_owner(conn, &key).await? {
            let owner = decode(&key, json)?;
            if let Some(all) = &mut *shared.lock() {
                all.owners.insert(shape.clone(), owner.clone());
            }
            known.owners.insert(shape.clone(), owner);
        } else if let Some(claim) = claim {
            let json = claim().and_then(|owner| serde_json::to_string(&owner).ok());
            let owner = decode(&key, claim_owner(conn, &key, json.as_deref()).await?)?;
            known.owners.insert(shape.clone(), owner);
            self.has_claimed = true;
        }
        Ok(())
    }

    /// Returns the entities' rule for a key that [`Self::find`] was asked about.
    pub(super) fn entities(&self, shape: &KeyShape) -> Option<&TableOwner> {
        match self.get(shape)? {
            Owner::Entity(owner) => Some(owner),
            Owner::List(_) => None,
        }
    }

    /// Returns rows with their homes. [`Self::find`] must have been asked about their keys.
    pub(super) fn with_homes<'r>(
        &self,
        rows: impl IntoIterator<Item = &'r RowId>,
    ) -> Vec<HomedRow<'r>> {
        let mut homed: Vec<HomedRow<'r>> = Vec::new();
        for id in rows {
            let home = match (self.get(&id.shape), homed.last()) {
                (Some(Owner::List(owner)), Some((last, home)))
                    if owner.have_one_parent(id, last) =>
                {
                    home.clone()
                }
                (Some(Owner::List(owner)), _) => owner.of_row(id).map(Arc::new),
                _ => None,
            };
            homed.push((id, home));
        }
        homed
    }

    fn get(&self, shape: &KeyShape) -> Option<&Owner> {
        self.known.as_ref()?.owners.get(shape)?.as_deref()
    }
}

fn decode(key: &OriginsKey, json: Option<String>) -> Result<Option<Arc<Owner>>> {
    json.map(|json| serde_json::from_str(&json).map(Arc::new))
        .transpose()
        .map_err(|cause| undecodable::owner(key, &cause.into()))
}
