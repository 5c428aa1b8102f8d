//! Finds the stored events of each row, since events of any entity and source may write it.
//!
//! The index lives in memory, and takes 16 bytes for each row that an event writes.
//! Its keys are hashes. If two rows share one, each only reads a few events too many.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::apply::side_paths::stored::{
    ChangedRows, OpaqueWrite, SnapshotLoader, TableEvent,
};
use sekali_model::reason::Status;
use sekali_order::Origin;
use sekali_sources::Source;

use super::RebuildJob;

/// How many events one transaction reads.
const EVENTS_PER_TRANSACTION: i64 = 200;

/// The events of each row and list.
#[derive(Clone, Default)]
pub(super) struct EventIndexByRow {
    /// Sorted pairs of a row's or a list's hash, and an event's number.
    pairs: Vec<(u64, i64)>,
    /// The SQL statements that name no row, each with the newest event that ran it.
    /// That origin's `seq` is replaced by the highest `seq` of any event that ran the statement.
    pub(super) unnamed: Vec<(Origin, OpaqueWrite)>,
    /// How many events have statements, transitions or handlers that write the table.
    pub(super) opaque_events: u64,
    /// The number of the last event that was read, for each source.
    read_until: Vec<i64>,
}

fn hash(key: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

impl EventIndexByRow {
    /// Lists the events of a row or a list, in the order of their admission.
    pub(super) fn events(&self, key: impl Hash) -> impl Iterator<Item = i64> {
        let hash = hash(key);
        let start = self.pairs.partition_point(|(other, _)| *other < hash);
        self.pairs[start..]
            .iter()
            .take_while(move |(other, _)| *other == hash)
            .map(|(_, seq)| *seq)
    }

    /// Adds the events that were admitted since the last call.
    pub(super) async fn catch_up(&mut self, job: &Arc<RebuildJob>) -> Result<()> {
        self.read_until.resize(job.readers.len(), 0);
        for (source_index, source) in job.readers.iter().enumerate() {
            loop {
                let scan = ScanEvents {
                    job: job.clone(),
                    source: source.clone(),
                    after: self.read_until[source_index],
                };
                let Some(found) = job.store.read(scan).await? else {
                    break;
                };

                self.read_until[source_index] = found.read_until[0];
                self.pairs.extend(found.pairs);
                self.opaque_events += found.opaque_events;
                for (origin, write) in found.unnamed {
                    self.add_unnamed(origin, write);
                }
            }
        }
        self.pairs.sort_unstable();
        Ok(())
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

/// Reads the next events of a source.
struct ScanEvents {
    job: Arc<RebuildJob>,
    source: Arc<Source>,
    after: i64,
}

impl Transaction for ScanEvents {
    /// `None` if there are no more.
    type Output = Option<EventIndexByRow>;
    const STEP: &'static str = "find the events of each row";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const NEXT: &str = "select seq, processing_status from webhook_inbox where source = ? and seq > ? order by seq limit ?";
        let values = [
            Value::Text(&self.source.id),
            self.after.into(),
            EVENTS_PER_TRANSACTION.into(),
        ];
        let events = conn.query(NEXT, &values, |row| {
            Ok((
                row.get::<i64>("seq")?,
                row.get::<Option<Status>>("processing_status")?,
            ))
        });
        let events = events.await.step(Self::STEP)?;
        let Some((last, _)) = events.last() else {
            return Ok(None);
        };

        let mut index = EventIndexByRow {
            read_until: vec![*last],
            ..EventIndexByRow::default()
        };
        let mut loader = SnapshotLoader::new(&self.job.sources, &self.job.owners, 0);
        for (seq, status) in events {
            let Some(event) =
                TableEvent::read(conn, &mut loader, &self.source, seq, &self.job.table).await?
            else {
                continue;
            };

            let mut keys: BTreeSet<u64> = event
                .rows
                .keys()
                .map(hash)
                .chain(event.lists.iter().map(hash))
                .collect();
            index.opaque_events += u64::from(!event.opaque.is_empty());

            // A pending event counts too, because it may run before its rows are rebuilt.
            let may_have_run =
                status.is_none_or(|status| status == Status::Processed || status.is_pending());
            for write in event.opaque {
                match &write.changed_rows {
                    ChangedRows::Row(id) => {
                        keys.insert(hash(id));
                    }
                    ChangedRows::Table if may_have_run => {
                        index.add_unnamed(event.origin.clone(), write)
                    }
                    ChangedRows::Table | ChangedRows::Entity => {}
                }
            }

            index.pairs.extend(keys.into_iter().map(|key| (key, seq)));
        }
        Ok(Some(index))
    }
}
