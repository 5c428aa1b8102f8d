//! Finds the owners of tables, and whether the order of rows can be stored at all. Both are remembered between transactions.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::order::owner::TableOwner;

use crate::sources::effect::{KeyShape, digest};
use crate::store::origins::{OriginsKey, claim_owner, may_order_rows, read_owner};

/// How long the answers are used. An owner never changes, but grants do, and a database may be restored.
const KEEP: Duration = Duration::from_secs(60);

type OwnerByKey = BTreeMap<Arc<KeyShape>, Option<Arc<TableOwner>>>;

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

    /// Returns the owner of the rows with this key. If no event has decided that yet, `claim` does, unless it is `None`.
    pub(super) async fn find(
        &mut self,
        conn: &mut Conn<'_>,
        shape: &Arc<KeyShape>,
        claim: Option<impl FnOnce() -> Option<TableOwner>>,
    ) -> Result<Option<Arc<TableOwner>>> {
        let shared = self.shared;
        let known = self.known(conn).await?;
        let mut claims = false;
        if let Some(owner) = known.owners.get(shape) {
            return Ok(owner.clone());
        } else if !known.is_stored {
            return Ok(None);
        }
        let key: OriginsKey = (shape.table.clone(), digest([Some(&*shape.columns)]));
        let owner = match (read_owner(conn, &key).await?, claim) {
            (Some(json), _) => {
                let owner = decode(json);
                if let Some(all) = &mut *shared.lock() {
                    all.owners.insert(shape.clone(), owner.clone());
                }
                owner
            }
            (None, Some(claim)) => {
                claims = true;
                let json = claim().and_then(|owner| serde_json::to_string(&owner).ok());
                decode(claim_owner(conn, &key, json.as_deref()).await?)
            }
            (None, None) => return Ok(None),
        };
        known.owners.insert(shape.clone(), owner.clone());
        self.has_claimed |= claims;
        Ok(owner)
    }

    /// Returns an owner that [`Self::find`] has found.
    pub(super) fn get(&self, shape: &KeyShape) -> Option<&TableOwner> {
        self.known.as_ref()?.owners.get(shape)?.as_deref()
    }
}

fn decode(json: Option<String>) -> Option<Arc<TableOwner>> {
    serde_json::from_str(&json?).ok().map(Arc::new)
}
