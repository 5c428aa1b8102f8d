//! Finds the stored events of each row, since events of any entity and source may write it.
//!
//! The index lives in memory, and takes 16 bytes for each row that an event writes and about as
//! much for each entity. Its keys are hashes. If two rows share one, each only reads a few events
//! too many.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;

use sekali_db::error::Result;
use sekali_db::{Conn, Transaction};
use sekali_engine::apply::side_paths::stored::{
    ChangedRows, OpaqueWrite, SnapshotLoader, TableEvent,
};
use sekali_engine::store::EventPages;
use sekali_model::event::EntityKey;
use sekali_model::reason::Status;
use sekali_order::Origin;
use sekali_sources::Source;

use super::RebuildJob;
use super::scan::{FoundEvent, ScanStep};

/// How many bodies one transaction reads.
const EVENTS_PER_TRANSACTION: usize = 500;
/// A body of this size weighs as much as one more row.
const BYTES_PER_WEIGHT: usize = 4096;

/// The events of each row and list.
#[derive(Clone, Default)]
pub(super) struct EventIndexByRow {
    /// Sorted pairs of a row's or a list's hash, and an event's number.
    pairs: Vec<(u64, i64)>,
    /// The [weight](Self::weight) of each entity that may concern the table, by its hash.
    weights: HashMap<u64, usize>,
    /// The SQL statements that name no row, each with the newest event that ran it.
    /// That origin's `seq` is replaced by the highest `seq` of any event that ran the statement.
    pub(super) unnamed: Vec<(Origin, OpaqueWrite)>,
    /// How many events have statements, transitions or handlers that write the table.
    pub(super) opaque_events: u64,
    /// The `seq` up to which the inbox was read, for each source.
    read_until: Vec<i64>,
}

fn hash(key: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

impl EventIndexByRow {
    /// Lists the events of a row or a list, in the order of their admission.
    pub(super) fn events<K: Hash>(
        &self,
        key: &K,
    ) -> impl Iterator<Item = i64> + Clone + use<'_, K> {
        let hash = hash(key);
        let start = self.pairs.partition_point(|(other, _)| *other < hash);
        self.pairs[start..]
            .iter()
            .take_while(move |(other, _)| *other == hash)
            .map(|(_, seq)| *seq)
    }

    /// Returns how much work an entity is: one for each event, each row that an event writes, and
    /// each [`BYTES_PER_WEIGHT`] of the bodies. Returns `None` if no event concerns the table.
    pub(super) fn weight(&self, key: &EntityKey) -> Option<usize> {
        self.weights.get(&hash(key)).copied()
    }

    /// Returns whether any event concerns the table.
    pub(super) fn has_entities(&self) -> bool {
        !self.weights.is_empty()
    }

    /// Adds the events that were admitted since the last call.
    pub(super) async fn catch_up(&mut self, job: &Arc<RebuildJob>) -> Result<()> {
        self.read_until.resize(job.readers.len(), 0);
        for (source_index, source) in job.readers.iter().enumerate() {
            loop {
                let find = FindEvents {
                    job: job.clone(),
                    source: source.clone(),
                    after: self.read_until[source_index],
                };
                let Some((mut events, last)) = job.store.read(find).await? else {
                    break;
                };

                for event in &events {
                    *self.weights.entry(hash(&event.entity)).or_default() += 1;
                }
                events.retain(|event| event.may_write);
                for events in events.chunks(EVENTS_PER_TRANSACTION) {
                    let index = IndexEvents {
                        job: job.clone(),
                        events: events
                            .iter()
                            .map(|event| (event.seq, event.status))
                            .collect(),
                    };
                    self.merge(job.store.read(index).await?);
                }
                self.read_until[source_index] = last;
            }
        }
        self.pairs.sort_unstable();
        Ok(())
    }

    fn merge(&mut self, other: Self) {
        self.pairs.extend(other.pairs);
        self.opaque_events += other.opaque_events;
        for (entity, weight) in other.weights {
            *self.weights.entry(entity).or_default() += weight;
        }
        for (origin, write) in other.unnamed {
            self.add_unnamed(origin, write);
        }
    }

    fn add(&mut self, seq: i64, status: Option<Status>, event: TableEvent) {
        let mut keys: BTreeSet<u64> = event
            .rows
            .keys()
            .map(hash)
            .chain(event.lists.iter().map(hash))
            .collect();
        self.opaque_events += u64::from(!event.opaque.is_empty());

        // A pending event counts too, because it may run before its rows are rebuilt.
        let may_have_run =
            status.is_none_or(|status| status == Status::Processed || status.is_pending());
        for write in event.opaque {
            match &write.changed_rows {
                ChangedRows::Row(id) => {
                    keys.insert(hash(id));
                }
                ChangedRows::Table if may_have_run => self.add_unnamed(event.origin.clone(), write),
                ChangedRows::Table | ChangedRows::Entity => {}
            }
        }

        let weight = keys.len() + event.body_bytes / BYTES_PER_WEIGHT;
        *self.weights.entry(hash(&event.origin.entity)).or_default() += weight;
        self.pairs.extend(keys.into_iter().map(|key| (key, seq)));
    }

    /// Notes that an event ran a statement that names no row.
    /// Only the newest such event matters: it holds back all older ones.
    ///
    /// The highest `seq` is kept too, because a statement without order overwrote every event that
    /// was admitted before it.
    fn add_unnamed(&mut self, origin: Origin, write: OpaqueWrite) {
        let same = self
            .unnamed
            .iter_mut()
            .find(|(_, other)| (&other.effect, &other.write) == (&write.effect, &write.write));
        match same {
            Some((newest, _)) => {
                let seq = newest.seq.max(origin.seq);
                if origin.is_newer(newest) {
                    *newest = origin;
                }
                newest.seq = seq;
            }
            None => self.unnamed.push((origin, write)),
        }
    }
}

/// Takes one step of the scan.
struct FindEvents {
    job: Arc<RebuildJob>,
    source: Arc<Source>,
    after: i64,
}

impl Transaction for FindEvents {
    /// The events, and the `seq` at which the step ends. `None` if there are no more.
    type Output = Option<(Vec<FoundEvent>, i64)>;
    const STEP: &'static str = "find the events of a table";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        match ScanStep::after(conn, (&self.job, &self.source), self.after).await? {
            Some(step) => Ok(Some((step.events(conn).await?, step.last))),
            None => Ok(None),
        }
    }
}

/// Reads the bodies of some events, and returns their index.
struct IndexEvents {
    job: Arc<RebuildJob>,
    events: Vec<(i64, Option<Status>)>,
}

impl Transaction for IndexEvents {
    type Output = EventIndexByRow;
    const STEP: &'static str = "find the events of each row";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<EventIndexByRow> {
        let mut index = EventIndexByRow::default();
        let mut loader = SnapshotLoader::new(&self.job.sources, &self.job.owners, 0);
        let statuses: HashMap<i64, Option<Status>> = self.events.iter().copied().collect();
        let seqs = Vec::from_iter(self.events.iter().map(|(seq, _)| *seq));

        // The values of one page are dropped before the next is read.
        let mut pages = EventPages::new(&seqs);
        while let Some(page) = pages.next(conn).await? {
            for (seq, event) in
                TableEvent::of_each(conn, &mut loader, page, &self.job.table).await?
            {
                index.add(seq, statuses[&seq], event);
            }
        }
        Ok(index)
    }
}
