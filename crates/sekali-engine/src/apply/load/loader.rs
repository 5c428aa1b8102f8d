//! The state of a loader. The other modules of `load` add its methods.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use foldhash::HashMap;
use sekali_db::Conn;
use sekali_db::error::{Result, StepContext as _};
use sekali_model::event::EntityKey;
use sekali_order::{EventSummary, GuardedValues, Snapshot, TableOwners};
use sekali_sources::Sources;

use super::plans::LookedUp;
use crate::apply::prepare::MatchedEvent;
use crate::store::origins::{self, ChangedOrigins};
use crate::store::save_entities;

/// How long new loaders reuse the table owners that an earlier one has read.
/// An owner never changes, but grants do, and a database may be restored from a backup.
const KEEP_OWNERS: Duration = Duration::from_secs(60);

/// Fills the snapshot of one transaction.
pub struct SnapshotLoader<'s> {
    /// What the transaction has locked and read, with its changes.
    pub snapshot: Snapshot<'s>,
    pub(crate) sources: &'s Sources,
    pub(super) now_ms: i64,
    pub(super) owners: OwnerCache,
    /// Whether the transaction has claimed the owner of a table.
    /// Other writers of that table wait until this one commits.
    pub(super) has_claimed: bool,
    /// The values of the stored events that the last decision has read, by `seq`.
    pub(super) past: HashMap<i64, (MatchedEvent, LookedUp)>,
    /// The guarded values that were read for a whole batch, by the event's `seq` and the plan's
    /// index. `None` is an absent row.
    pub(crate) guarded_ahead: HashMap<i64, HashMap<usize, Option<GuardedValues>>>,
    /// The recent events of the entities for which they were read with a whole batch.
    /// They are out of date once the transaction writes a status.
    pub(crate) recent_ahead: HashMap<EntityKey, Vec<EventSummary>>,
    /// How often the loader has taken locks.
    /// A rollback to a savepoint releases later locks, so it is safe only if this has not risen.
    pub(crate) lock_count: usize,
    /// Whether the loader only reads what it would otherwise lock, and stores nothing.
    /// Decisions are then only predictions.
    pub(crate) is_read_only: bool,
}

/// What the workers of one database know about its tables' owners, and when they began to collect
/// it. Clones share it.
#[derive(Clone, Default)]
pub struct OwnerCache(Arc<Mutex<Option<(Instant, TableOwners)>>>);

impl OwnerCache {
    pub(super) fn lock(&self) -> MutexGuard<'_, Option<(Instant, TableOwners)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'s> SnapshotLoader<'s> {
    /// Creates a loader that has locked nothing yet.
    pub fn new(sources: &'s Sources, owners: &OwnerCache, now_ms: i64) -> Self {
        let mut snapshot = Snapshot::new(&sources.tables().schema);
        let mut cache = owners.lock();
        cache.take_if(|(cached_at, _)| cached_at.elapsed() >= KEEP_OWNERS);
        let (_, cached) = cache.get_or_insert_with(|| (Instant::now(), TableOwners::default()));
        snapshot.owners = cached.clone();

        Self {
            snapshot,
            sources,
            now_ms,
            owners: owners.clone(),
            has_claimed: false,
            past: HashMap::default(),
            guarded_ahead: HashMap::default(),
            recent_ahead: HashMap::default(),
            lock_count: 0,
            is_read_only: false,
        }
    }

    /// Returns a stored event that the last decision has read. Panics for any other `seq`.
    pub(crate) fn past(&self, seq: i64) -> &MatchedEvent {
        &self.past[&seq].0
    }

    /// Encodes the entries of the rows and lists that have changed.
    pub(crate) fn changed(&self) -> Vec<ChangedOrigins> {
        self.snapshot.entries.changed()
    }

    /// Stores the entities, rows and lists that have changed.
    pub async fn save(&self, conn: &mut Conn<'_>) -> Result<()> {
        save_entities(conn, &self.snapshot.entities, self.now_ms).await?;
        self.save_entries(conn).await
    }

    /// Stores the rows and lists that have changed.
    pub(crate) async fn save_entries(&self, conn: &mut Conn<'_>) -> Result<()> {
        let changed = self.changed();
        let saved = conn.change(origins::save(&changed, self.now_ms)).await;
        saved.step("save the origins of rows").map(drop)
    }
}
