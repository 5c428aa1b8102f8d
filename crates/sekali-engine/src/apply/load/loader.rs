//! The state of a loader. The other modules of `load` add its methods.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use foldhash::HashMap;
use sekali_db::Conn;
use sekali_db::error::{Result, StepContext as _};
use sekali_order::{GuardedValues, Snapshot, TableOwners};

use super::plans::LookedUp;
use crate::apply::prepare::MatchedEvent;
use crate::sources::source::Sources;
use crate::store::origins::{self, ChangedOrigins};
use crate::store::save_entities;

/// How long a loader starts with the owners that others have read. An owner never changes, but grants do, and a database may be restored.
const KEEP_OWNERS: Duration = Duration::from_secs(60);

/// Fills the snapshot of one transaction.
pub struct SnapshotLoader<'s> {
    /// What the transaction has locked and read, with its changes.
    pub snapshot: Snapshot<'s>,
    pub(crate) sources: &'s Sources,
    pub(super) now: i64,
    pub(super) owners: OwnerCache,
    /// Whether the transaction has stored an owner. Others that need it wait until that is committed.
    pub(super) has_claimed: bool,
    /// The values of the stored events that the snapshot's facts have, by their numbers.
    pub(super) past: HashMap<i64, (MatchedEvent, LookedUp)>,
    /// The guarded values that were read for a whole batch, by their events' numbers and plans.
    pub(crate) guarded_ahead: HashMap<i64, HashMap<usize, Option<GuardedValues>>>,
    /// How often something was locked. A rollback to a savepoint releases the locks that were taken after it.
    pub(crate) lockings: usize,
    /// Whether it reads what it would lock, and stores nothing. Its decisions are then only forecasts.
    pub(crate) is_read_only: bool,
}

/// What the workers of one database know about its tables' owners, and since when. Clones share it.
#[derive(Clone, Default)]
pub struct OwnerCache(Arc<Mutex<Option<(Instant, TableOwners)>>>);

impl OwnerCache {
    pub(super) fn lock(&self) -> MutexGuard<'_, Option<(Instant, TableOwners)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'s> SnapshotLoader<'s> {
    /// Creates a loader that has locked nothing yet.
    pub fn new(sources: &'s Sources, owners: &OwnerCache, now: i64) -> Self {
        let mut snapshot = Snapshot::new(&sources.tables().schema);
        if let Some((since, known)) = &*owners.lock()
            && since.elapsed() < KEEP_OWNERS
        {
            snapshot.owners = Some(known.clone());
        }
        Self {
            snapshot,
            sources,
            now,
            owners: owners.clone(),
            has_claimed: false,
            past: HashMap::default(),
            guarded_ahead: HashMap::default(),
            lockings: 0,
            is_read_only: false,
        }
    }

    /// Returns a stored event that the last decision has read.
    pub(crate) fn past(&self, seq: i64) -> &MatchedEvent {
        &self.past[&seq].0
    }

    /// Encodes the rows and lists that have changed.
    pub(crate) fn changed(&self) -> Vec<ChangedOrigins> {
        match &self.snapshot.owners {
            Some(owners) if owners.is_stored => self.snapshot.entries.changed(),
            _ => Vec::new(),
        }
    }

    /// Stores all that has changed.
    pub async fn save(&self, conn: &mut Conn<'_>) -> Result<()> {
        save_entities(conn, &self.snapshot.entities, self.now).await?;
        self.save_entries(conn).await
    }

    /// Stores the rows and lists that have changed.
    pub(crate) async fn save_entries(&self, conn: &mut Conn<'_>) -> Result<()> {
        let changed = self.changed();
        let saved = conn.change(origins::save(&changed, self.now)).await;
        saved.step("save the origins of rows").map(drop)
    }
}
