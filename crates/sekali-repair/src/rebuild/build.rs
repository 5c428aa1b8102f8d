//! The transaction that rebuilds the rows of some entities.
//!
//! Each step handles all of its entities or rows, so the number of statements does not depend on
//! how many they are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_engine::apply::side_paths::stored::{SnapshotLoader, TableEvent};
use sekali_engine::store::decode_origins;
use sekali_model::event::EntityKey;
use sekali_model::order::EffectOrder;
use sekali_order::RowId;
use sekali_sources::{RowEffect, Source};

use super::clear::ListClearer;
use super::history::{EntityEvents, EntityHistories};
use super::index::EventIndexByRow;
use super::parts::Savepoint;
use super::report::RebuildReport;
use super::{RebuildJob, RebuildMode};

mod fold;
mod lists;
mod rows;

use fold::RowHistory;

/// A transaction takes no more entities once their [weight](EventIndexByRow::weight) has reached
/// this, or once their rows have this many events. That bounds its memory, and how long workers
/// wait for its locks.
pub(super) const MAX_WEIGHT: usize = 2_000;

/// Rebuilds the rows of the entities in `keys`, or of the first ones that fit into [`MAX_WEIGHT`].
pub(super) struct Build {
    pub(super) job: Arc<RebuildJob>,
    pub(super) index: Arc<EventIndexByRow>,
    pub(super) keys: Vec<EntityKey>,
    /// Whether it inserts rows that the old table lacks.
    pub(super) adds_rows: bool,
    /// Whether all entities are rebuilt.
    /// A row that several of them write is then rebuilt only once, with its first event's entity.
    pub(super) is_full_pass: bool,
}

#[derive(Default)]
pub(super) struct BuildResult {
    /// How many of the keys were handled.
    pub(super) done: usize,
    /// How many of those concern the table.
    pub(super) entities: u64,
    pub(super) incomplete: u64,
    pub(super) report: RebuildReport,
}

impl Transaction for Build {
    type Output = BuildResult;
    const STEP: &'static str = "rebuild rows";

    fn within(&self) -> Duration {
        // One entity may have a long list.
        Duration::from_mins(5)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<BuildResult> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let mut transaction = BuildTransaction {
            build: self,
            loader: SnapshotLoader::new(&self.job.sources, &self.job.owners, now_ms),
            history: EntityHistories::new(&self.job),
            savepoint: Savepoint::default(),
            report: RebuildReport::default(),
        };
        transaction.run(conn).await
    }
}

/// The state of one transaction.
struct BuildTransaction<'b> {
    build: &'b Build,
    loader: SnapshotLoader<'b>,
    history: EntityHistories<'b>,
    savepoint: Savepoint,
    report: RebuildReport,
}

/// An entity that is being rebuilt.
struct RebuiltEntity<'k> {
    key: &'k EntityKey,
    events: Arc<EntityEvents>,
    /// Each row that its events write, with one event that writes it.
    rows: BTreeMap<RowId, Arc<TableEvent>>,
    /// Whether its events write only one row, counting those that are left to other entities.
    has_one_row: bool,
}

impl<'b> BuildTransaction<'b> {
    fn is_in_place(&self) -> bool {
        self.build.job.mode == RebuildMode::InPlace
    }

    async fn run(&mut self, conn: &mut Conn<'_>) -> Result<BuildResult> {
        // Workers take the same locks, so no worker applies an event of these entities while their
        // rows are rewritten.
        if self.is_in_place() {
            let keys = self.build.keys.clone();
            self.loader.lock_entities(conn, keys, &[]).await?;
        }

        let entities = self.read_entities(conn).await?;
        for entity in &entities {
            for seq in &entity.events.contradicted {
                let name = || format!("#{seq} ({})", entity.key.entity_id);
                self.report.contradicted.add(name);
            }
            if self.is_in_place() {
                self.advance(entity.key, &entity.events)?;
                self.claim_owners(conn, entity).await?;
            }
        }

        let rows = self.read_rows(conn, &entities).await?;
        let incomplete_rows = self.rebuild_rows(conn, &rows).await?;

        let events = Vec::from_iter(entities.iter().map(|entity| &*entity.events));
        if self.is_in_place() {
            self.record_lists(conn, &events).await?;
        }
        let mut clearer = ListClearer {
            job: &self.build.job,
            index: &self.build.index,
            history: &mut self.history,
            loader: &mut self.loader,
            savepoint: &mut self.savepoint,
            report: &mut self.report,
        };
        clearer.clear(conn, &events).await?;
        if self.is_in_place() {
            self.loader.save(conn).await?;
        }

        let mut built = BuildResult {
            done: entities.len(),
            report: std::mem::take(&mut self.report),
            ..BuildResult::default()
        };
        for RebuiltEntity { events, rows, .. } in &entities {
            // If the newest event cannot be read, or an applied event matches no effect today, the
            // rows may lack its values.
            let newest = events.events.last();
            let is_incomplete = events.has_unmatched
                || newest.is_some_and(|known| known.writes.is_none())
                || rows.keys().any(|id| incomplete_rows.contains(id));
            built.entities += u64::from(newest.is_some() || events.has_unmatched);
            built.incomplete += u64::from(is_incomplete);
        }
        Ok(built)
    }

    /// Reads the events of the entities, and chooses the rows to rebuild with each.
    async fn read_entities(&mut self, conn: &mut Conn<'_>) -> Result<Vec<RebuiltEntity<'b>>> {
        let Build { keys, index, .. } = self.build;
        self.history
            .read_entities(conn, &mut self.loader, keys.iter().collect())
            .await?;
        let mut entities = Vec::from_iter(keys.iter().map(|key| self.entity(key)));
        if self.build.is_full_pass {
            self.leave_rows_to_others(conn, &mut entities).await?;
        }

        // A row that other entities write too may have far more events than this entity.
        let mut weight = 0;
        let fitting = entities.iter().take_while(|entity| {
            let has_room = weight < MAX_WEIGHT;
            weight += entity.rows.keys().flat_map(|id| index.events(id)).count();
            has_room
        });
        entities.truncate(fitting.count());
        Ok(entities)
    }

    fn entity(&self, key: &'b EntityKey) -> RebuiltEntity<'b> {
        let events = self.history.entity(key);
        let mut rows = BTreeMap::new();
        for writes in events.readable() {
            rows.extend(writes.rows.keys().map(|id| (id.clone(), writes.clone())));
            for id in self.build.job.scope.rows_of_statements(writes) {
                rows.entry(id.clone()).or_insert_with(|| writes.clone());
            }
        }
        RebuiltEntity {
            key,
            has_one_row: rows.len() == 1,
            events,
            rows,
        }
    }

    /// Removes the rows whose first admitted event belongs to another entity.
    /// A full pass rebuilds them there.
    ///
    /// Example: event 1 of payment `a` and event 2 of payment `b` both write order 7.
    /// The row is folded from both events when the pass reaches `a`, and is skipped at `b`.
    async fn leave_rows_to_others(
        &mut self,
        conn: &mut Conn<'_>,
        entities: &mut [RebuiltEntity<'_>],
    ) -> Result<()> {
        // The index's first event of a row nearly always counts. If it does not, as a dead letter,
        // the next round reads the next one.
        let index = &self.build.index;
        let mut first_writers = BTreeMap::new();
        let ids = entities.iter().flat_map(|entity| entity.rows.keys());
        let mut undecided: BTreeMap<RowId, _> =
            ids.map(|id| (id.clone(), index.events(id))).collect();
        while !undecided.is_empty() {
            let seqs = undecided.values().filter_map(|seqs| seqs.clone().next());
            let seqs = seqs.collect();
            self.history
                .read_events(conn, &mut self.loader, seqs)
                .await?;

            undecided.retain(|id, seqs| {
                let Some(seq) = seqs.next() else { return false };
                let is_writer = self
                    .history
                    .event(seq)
                    .is_some_and(|known| known.writes_row(id));
                if is_writer {
                    first_writers.insert(id.clone(), seq);
                }
                !is_writer
            });
        }

        for RebuiltEntity { events, rows, .. } in entities {
            rows.retain(|id, _| first_writers.get(id).is_none_or(|seq| events.has(*seq)));
        }
        Ok(())
    }

    async fn claim_owners(
        &mut self,
        conn: &mut Conn<'_>,
        entity: &RebuiltEntity<'_>,
    ) -> Result<()> {
        for (id, writes) in &entity.rows {
            if let Some(computed) = writes.rows.get(id) {
                self.claim_owner(conn, entity.key, id, &writes.source, &computed[0].effect)
                    .await?;
            }
        }
        Ok(())
    }

    /// Records which kind of entity or which list owns the table's rows, unless an earlier write
    /// has settled that.
    ///
    /// The entity is a candidate only if the effect has `order = "latest_wins"`.
    async fn claim_owner(
        &mut self,
        conn: &mut Conn<'_>,
        key: &EntityKey,
        id: &RowId,
        source: &Source,
        row: &RowEffect,
    ) -> Result<()> {
        let mut ordered = source
            .effects
            .iter()
            .filter(|effect| effect.order() == EffectOrder::LatestWins);
        let may_own =
            ordered.any(|effect| effect.row().is_some_and(|other| std::ptr::eq(other, row)));
        let row_key = row.for_order().key;

        let candidate = if may_own { Some((key, &row_key)) } else { None };
        self.loader.claim(conn, id, candidate).await
    }

    /// Collects the events of each row, and reads its stored order.
    async fn read_rows(
        &mut self,
        conn: &mut Conn<'_>,
        entities: &[RebuiltEntity<'_>],
    ) -> Result<Vec<RowHistory>> {
        // A row's events are those of its entities here, and those that the index has for it.
        let mut rows: Vec<RowHistory> = Vec::new();
        let mut row_indexes = BTreeMap::new();
        for entity in entities {
            for id in entity.rows.keys() {
                let index = *row_indexes.entry(id).or_insert(rows.len());
                if index == rows.len() {
                    let owner = entity.has_one_row.then(|| entity.key.clone());
                    rows.push(RowHistory::new(id.clone(), owner));
                } else {
                    rows[index].owner = None;
                }
                rows[index].add(&entity.events.events);
            }
        }
        let index = &self.build.index;
        self.add_events(conn, &mut rows, |row| index.events(&row.id).collect())
            .await?;

        // An own row is covered by its entity's lock.
        // A shared row needs a lock of its own if it is written in place, and so does a list.
        if self.is_in_place() {
            let mut shared = Vec::new();
            for row in &mut rows {
                if !self.is_own_row(conn, row).await? {
                    row.owner = None;
                    shared.push(row.id.clone());
                }
            }
            let events = entities.iter().flat_map(|entity| entity.events.readable());
            let lists = Vec::from_iter(events.flat_map(|event| event.lists.iter().cloned()));
            self.loader.lock(conn, &shared, &lists).await?;
        }

        let ids = Vec::from_iter(rows.iter().map(|row| row.id.clone()));
        let stored = self.loader.peek_each(conn, &ids).await?;
        for (row, stored) in rows.iter_mut().zip(stored) {
            row.stored = stored;
        }

        // The stored order may name more events, such as one that a worker applied after the index
        // was read.
        self.add_events(conn, &mut rows, RowHistory::stored_events)
            .await?;
        Ok(rows)
    }

    /// Adds the events `seqs_of` each row to it, together with the other events of their entities,
    /// which may have written the same rows.
    async fn add_events(
        &mut self,
        conn: &mut Conn<'_>,
        rows: &mut [RowHistory],
        seqs_of: impl Fn(&RowHistory) -> BTreeSet<i64>,
    ) -> Result<()> {
        let all = rows.iter().flat_map(&seqs_of).collect();
        self.history
            .read_events(conn, &mut self.loader, all)
            .await?;

        for row in rows {
            for seq in seqs_of(row) {
                if !row.events.contains_key(&seq)
                    && let Some(known) = self.history.event(seq)
                {
                    row.add(self.history.relatives(seq).chain([known]));
                }
            }
        }
        Ok(())
    }

    /// Returns whether a row is its entity's own row, whose origins are stored with the entity.
    ///
    /// Example: only events of order 7 write the row with the key 7, so that is its own row. If an
    /// event of a refund writes the row too, it is a shared row. So is every row of a table with
    /// payment states, or with a list that has `delete_unknown`.
    async fn is_own_row(&mut self, conn: &mut Conn<'_>, row: &RowHistory) -> Result<bool> {
        let Some(key) = &row.owner else {
            return Ok(false);
        };
        let state = self.loader.snapshot.entities.get(key);
        let is_unshared = state.is_some_and(|state| !state.is_shared);

        let mut events = row.events.values();
        let must_be_shared = self.build.job.written().has_states
            || self.loader.snapshot.schema.tables[&row.id.shape.table].has_clearing_list()
            || events.any(|known| known.origin.entity != *key && known.writes_row(&row.id));
        if must_be_shared {
            return Ok(false);
        }

        let owner = self.loader.find_owner(conn, &row.id).await?;
        Ok(owner.as_ref() == Some(key) && is_unshared)
    }

    /// Advances an entity's position to its newest event that writes rows, if that event's effects
    /// never ran.
    ///
    /// Example: version 1 is applied, and version 2 is ignored because no effect handles its type.
    /// Then an effect is added, and the rebuild writes the values of version 2. The entity's
    /// position becomes version 2, as if a worker had applied it.
    fn advance(&mut self, key: &EntityKey, events: &EntityEvents) -> Result<()> {
        let Some(source) = self.build.job.sources.get(&key.source) else {
            return Ok(());
        };
        let Some(state) = self.loader.snapshot.entities.get_mut(key) else {
            return Ok(());
        };

        let newest = events.events.iter().rev().find(|known| {
            known
                .writes
                .as_ref()
                .is_some_and(|writes| !writes.rows.is_empty())
        });
        if let Some(newest) = newest
            && !newest.has_run
            && newest.follows_position
            && state.reset_at_ms.is_none()
        {
            let origins = decode_origins(key, state)?;
            state.position = Some(newest.origin.position.clone());
            state.set_origins(origins, source.ordered_tables());
        }
        Ok(())
    }
}
