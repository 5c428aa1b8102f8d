//! The transaction that rebuilds the rows of some entities.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_engine::apply::side_paths::stored::{ChangedRows, OpaqueWrite, SnapshotLoader};
use sekali_engine::sources::effect::{RowEffect, RowId, TableWrite};
use sekali_engine::sources::source::Source;
use sekali_engine::store::decode_origins;
use sekali_model::event::EntityKey;
use sekali_model::order::EffectOrder;
use sekali_order::rebuild::{WriteWithoutValues, fold};
use sekali_order::{
    ListId, ListPosition, Origin, PaymentHistory, RowChange, RowOrigins, SharedRow,
};

use super::clear::ListClearer;
use super::guards::GuardedColumns;
use super::history::{EntityEvents, EntityHistories, KnownEvent};
use super::index::EventIndexByRow;
use super::report::RebuildReport;
use super::values::{EventWrite, RebuiltRow, RebuiltValues, StoredRowEvent, computed};
use super::write::{RowWriteFailure, RowWriteResult, RowWriter};
use super::{RebuildJob, RebuildMode};

mod lists;

/// After this time a transaction starts no more entities, because workers wait for its locks.
const BUDGET: Duration = Duration::from_millis(500);

pub(super) struct Build {
    pub(super) job: Arc<RebuildJob>,
    pub(super) index: Arc<EventIndexByRow>,
    pub(super) keys: Vec<EntityKey>,
    /// Whether it inserts rows that the old table lacks.
    pub(super) adds_rows: bool,
    /// Whether all entities are rebuilt. A row that several of them write is then left to the first.
    pub(super) is_full_pass: bool,
}

#[derive(Default)]
pub(super) struct BuildResult {
    pub(super) entities: u64,
    pub(super) incomplete: u64,
    pub(super) report: RebuildReport,
    /// The last entity that was written.
    pub(super) last: Option<EntityKey>,
}

impl Transaction for Build {
    type Output = BuildResult;
    const STEP: &'static str = "rebuild rows";

    fn within(&self) -> Duration {
        // One entity may have a long list.
        Duration::from_mins(5)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<BuildResult> {
        let (now, began) = (conn.now_ms().await.step(Self::STEP)?, Instant::now());
        let mut pass = BuildTransaction {
            build: self,
            loader: SnapshotLoader::new(&self.job.sources, &self.job.owners, now),
            history: EntityHistories::new(&self.job),
            built: BuildResult::default(),
        };
        if self.job.mode == RebuildMode::InPlace {
            pass.loader
                .lock_entities(conn, self.keys.clone(), &[])
                .await?;
        }
        for key in &self.keys {
            pass.entity(conn, key).await?;
            pass.built.last = Some(key.clone());
            if began.elapsed() > BUDGET {
                break;
            }
        }
        if self.job.mode == RebuildMode::InPlace {
            pass.loader.save(conn).await?;
        }
        Ok(pass.built)
    }
}

/// The state of one transaction.
struct BuildTransaction<'b> {
    build: &'b Build,
    loader: SnapshotLoader<'b>,
    history: EntityHistories<'b>,
    built: BuildResult,
}

impl BuildTransaction<'_> {
    async fn entity(&mut self, conn: &mut Conn<'_>, key: &EntityKey) -> Result<()> {
        let events = self.history.entity(conn, &mut self.loader, key).await?;
        for seq in &events.contradicted {
            self.built
                .report
                .contradicted
                .add(|| format!("#{seq} ({})", key.entity_id));
        }
        let mut rows = BTreeMap::new();
        for writes in events
            .events
            .iter()
            .filter_map(|known| known.writes.as_ref())
        {
            rows.extend(writes.rows.keys().map(|id| (id, writes)));
            for id in self.build.job.scope.rows_of_statements(writes) {
                rows.entry(id).or_insert(writes);
            }
        }
        if self.build.job.mode == RebuildMode::InPlace {
            self.advance(key, &events)?;
        }
        let is_unusable = |known: &KnownEvent| known.writes.is_none();
        let mut is_complete =
            !events.has_unmatched && !events.events.last().is_some_and(is_unusable);
        for (id, writes) in &rows {
            if self.build.is_full_pass && self.is_left_to_another(conn, id, &events).await? {
                continue;
            }
            if self.build.job.mode == RebuildMode::InPlace
                && let Some(computed) = writes.rows.get(*id)
            {
                self.claim(conn, key, id, &writes.source, &computed[0].effect)
                    .await?;
            }
            is_complete &= self.row(conn, key, &events, id, rows.len() == 1).await?;
        }
        if self.build.job.mode == RebuildMode::InPlace {
            self.record_lists(conn, &events).await?;
        }
        let mut clearer = ListClearer {
            job: &self.build.job,
            index: &self.build.index,
            history: &mut self.history,
            loader: &mut self.loader,
            report: &mut self.built.report,
        };
        clearer.clear(conn, &events).await?;
        self.built.entities += u64::from(!events.events.is_empty() || events.has_unmatched);
        self.built.incomplete += u64::from(!is_complete);
        Ok(())
    }

    /// Lets a write of an entity's event decide on its table's owner, unless an event has.
    async fn claim(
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
        let may_own = ordered.any(|effect| effect.row().is_some_and(|own| std::ptr::eq(own, row)));
        let row_key = row.for_order().key;
        self.loader
            .claim(conn, id, may_own.then_some((key, &row_key)))
            .await
    }

    /// Returns whether another entity has the first event that writes a row.
    async fn is_left_to_another(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
        own: &EntityEvents,
    ) -> Result<bool> {
        for seq in self.build.index.events(id) {
            let known = self.history.event(conn, &mut self.loader, seq).await?;
            if known
                .and_then(|known| known.writes)
                .is_some_and(|writes| writes.rows.contains_key(id))
            {
                return Ok(own.events.iter().all(|known| known.origin.seq != seq));
            }
        }
        Ok(false)
    }

    /// Rebuilds a row that an entity writes. Returns `false` if it may be incomplete.
    async fn row(
        &mut self,
        conn: &mut Conn<'_>,
        key: &EntityKey,
        own: &EntityEvents,
        id: &RowId,
        is_only_row: bool,
    ) -> Result<bool> {
        let job = &*self.build.job;
        let mut events: BTreeMap<i64, KnownEvent> = own
            .events
            .iter()
            .map(|known| (known.origin.seq, known.clone()))
            .collect();
        self.add_events(conn, &mut events, self.build.index.events(id).collect())
            .await?;
        let is_own = is_only_row && self.is_own(conn, key, id, &events).await?;
        let current = if job.mode == RebuildMode::InPlace && !is_own {
            self.loader.row(conn, id).await?
        } else {
            self.loader.peek(conn, id).await?
        };
        let reported = current.payments.0.iter().map(|report| &report.origin);
        let origins = current.origins.events().chain(reported);
        let seqs = origins.map(|origin| origin.seq).collect();
        self.add_events(conn, &mut events, seqs).await?;
        let (mut writes, later): (Vec<_>, Vec<_>) = events
            .values()
            .flat_map(|known| known.row_events(id, job.keeps_newer))
            .partition(|write| job.includes(&write.origin));
        if job.keeps_newer {
            writes.extend(self.unreadable_origins(&current.origins));
            let unnamed = self.build.index.unnamed.iter();
            writes.extend(
                unnamed.map(|(origin, write)| kept(Arc::new(origin.clone()), write, false)),
            );
        }
        let had_guesses = job.scope.drop_guesses(&mut writes);

        let reports = self.unreadable_reports(&current);
        let folded = fold(
            writes,
            &job.written().columns,
            reports,
            &current.list_position,
            &self.history.ranks,
        );
        let schema = self.loader.snapshot.schema;
        let list = schema.list_of(&id.shape.table, &folded.child);
        let has_left = self
            .has_left(conn, id, &current.list_position, &folded)
            .await?;
        let mut writer = RowWriter {
            job,
            history: &self.history,
            folded: &folded,
            unborn: unborn(&folded, &later),
            has_left,
            adds_rows: self.build.adds_rows,
            guarded: GuardedColumns::default(),
        };
        writer.guarded = match writer
            .guarded_columns(conn, &mut self.loader, &current)
            .await
        {
            Err(RowWriteFailure::Store(error)) => return Err(error),
            // The write meets the same problem, and reports it.
            guarded => guarded.unwrap_or_default(),
        };
        let written = writer
            .write(conn, &mut self.loader, &mut self.built.report)
            .await?;
        if job.mode == RebuildMode::InPlace
            && written != RowWriteResult::Refused
            && let Some(mut origins) = folded.origins()
        {
            for column in &writer.guarded.unwritten {
                origins.set_column(column, current.origins.of_column(column).cloned());
            }
            if had_guesses {
                origins.merge(&current.origins, |one, other| {
                    self.history.ranks.is_newer(one, other)
                });
            }
            if is_own {
                self.record_own(key, &origins)?;
            } else {
                let child = ListPosition {
                    has_left: has_left && written != RowWriteResult::LeftOver,
                    ..folded.child.clone()
                };
                let row = SharedRow {
                    origins,
                    list_position: child,
                    payments: folded.reports.clone(),
                    ..current
                };
                self.record_shared(conn, id, row, list).await?;
            }
        }
        let is_lost = |column: &String| {
            folded.of_column(column).is_some_and(|write| {
                events
                    .get(&write.origin.seq)
                    .is_some_and(|known| known.writes.is_none())
            })
        };
        Ok(written != RowWriteResult::Incomplete && !job.written().columns.iter().any(is_lost))
    }

    /// Returns whether an entity's own origins can keep the order of a row with these events.
    async fn is_own(
        &mut self,
        conn: &mut Conn<'_>,
        key: &EntityKey,
        id: &RowId,
        events: &BTreeMap<i64, KnownEvent>,
    ) -> Result<bool> {
        let is_other_writer =
            |known: &KnownEvent| known.origin.entity != *key && known.writes_row(id);
        let state = self.loader.snapshot.entities.get(key);
        let is_unshared = state.is_some_and(|state| !state.is_shared);
        Ok(!self.build.job.written().has_states
            && !self.loader.snapshot.schema.tables[&id.shape.table].has_clearing_list()
            && !events.values().any(is_other_writer)
            && self.loader.find_owner(conn, id).await?.as_ref() == Some(key)
            && is_unshared)
    }

    /// Returns the states that a row has recorded from events whose payloads are gone.
    fn unreadable_reports(&self, row: &SharedRow) -> PaymentHistory {
        let (job, mut reports) = (&self.build.job, row.payments.clone());
        reports.0.retain(|report| {
            job.written().has_states
                && job.includes(&report.origin)
                && !self.history.is_readable(report.origin.seq)
        });
        reports
    }

    /// Adds events, and those events of their entities that may have written any of their rows.
    async fn add_events(
        &mut self,
        conn: &mut Conn<'_>,
        events: &mut BTreeMap<i64, KnownEvent>,
        seqs: BTreeSet<i64>,
    ) -> Result<()> {
        for seq in seqs {
            if !events.contains_key(&seq)
                && let Some(known) = self.history.event(conn, &mut self.loader, seq).await?
            {
                events.extend(
                    self.history
                        .relatives(seq)
                        .map(|other| (other.origin.seq, other.clone())),
                );
                events.insert(seq, known);
            }
        }
        Ok(())
    }

    /// Lists the values of a row that come from events which are pruned, erased, pending again or dead letters.
    fn unreadable_origins(
        &self,
        origins: &RowOrigins<Arc<Origin>>,
    ) -> Vec<StoredRowEvent<'static>> {
        let is_unreadable = |origin: &&Arc<Origin>| !self.history.is_readable(origin.seq);
        let write = |origin: &Arc<Origin>, change, columns| StoredRowEvent {
            origin: origin.clone(),
            values: RebuiltValues::Kept(WriteWithoutValues {
                write: TableWrite { change, columns },
                is_unordered: false,
                is_certain: true,
            }),
        };
        let change = if origins.is_deleted {
            RowChange::Delete
        } else {
            RowChange::Upsert
        };
        let presence = origins
            .presence
            .as_ref()
            .filter(is_unreadable)
            .map(|origin| write(origin, change, Vec::new()));
        let columns = self
            .build
            .job
            .written()
            .columns
            .iter()
            .filter_map(|column| {
                Some(write(
                    origins.of_column(column).filter(is_unreadable)?,
                    RowChange::Update,
                    vec![column.clone()],
                ))
            });
        presence.into_iter().chain(columns).collect()
    }

    /// Stores the new origins of an own row, so that late events are compared with the rebuilt row.
    fn record_own(&mut self, key: &EntityKey, row: &RowOrigins<Arc<Origin>>) -> Result<()> {
        let Some((source, table)) = self.build.job.ordered_table(&key.source) else {
            return Ok(());
        };
        if let Some(state) = self
            .loader
            .snapshot
            .entities
            .get_mut(key)
            .filter(|state| state.position.is_some())
        {
            let mut origins = decode_origins(key, state)?;
            origins.replace(
                &table.name,
                &table.columns,
                &row.map(|origin| Some(origin.position.clone())),
            );
            let former = state.origins.clone();
            let has_moved = state.has_moved;
            state.set_origins(origins, source.ordered_tables());
            state.has_moved = has_moved || state.origins != former;
        }
        Ok(())
    }

    async fn record_shared(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
        row: SharedRow,
        list: Option<ListId>,
    ) -> Result<()> {
        if let Some(list) = list {
            let is_member = !row.list_position.has_left && !row.origins.is_deleted;
            self.loader
                .change_list(conn, &list, |list| {
                    list.place(&id.shape.columns, &id.values, is_member)
                })
                .await?;
        }
        self.loader.snapshot.entries.set_row(id, row);
        Ok(())
    }

    /// Moves an entity to an event that matched no effect when it arrived, and has now written rows.
    fn advance(&mut self, key: &EntityKey, events: &EntityEvents) -> Result<()> {
        let (Some(source), Some(state)) = (
            self.build.job.sources.get(&key.source),
            self.loader.snapshot.entities.get_mut(key),
        ) else {
            return Ok(());
        };
        let newest = events.events.iter().rev().find(|known| {
            known
                .writes
                .as_ref()
                .is_some_and(|writes| !writes.rows.is_empty())
        });
        if let Some(newest) = newest
            .filter(|known| !known.has_run && known.follows_position && state.reset_at.is_none())
        {
            let origins = decode_origins(key, state)?;
            state.position = Some(newest.origin.position.clone());
            state.set_origins(origins, source.ordered_tables());
        }
        Ok(())
    }
}

impl KnownEvent {
    fn writes_row(&self, id: &RowId) -> bool {
        self.writes
            .as_ref()
            .is_some_and(|writes| writes.rows.contains_key(id))
    }

    /// Lists what it does to a row. Without `keeps`, only the writes that can be computed count.
    fn row_events(&self, id: &RowId, keeps: bool) -> Vec<StoredRowEvent<'_>> {
        let guess = |write| StoredRowEvent {
            origin: self.origin.clone(),
            values: RebuiltValues::Kept(WriteWithoutValues {
                write,
                is_unordered: false,
                is_certain: false,
            }),
        };
        let Some(event) = self.writes.as_deref() else {
            return Vec::from_iter(keeps.then(|| guess(TableWrite::ANYTHING)));
        };
        let writes = event.rows.get(id).into_iter().flatten();
        let mut all: Vec<_> = writes
            .map(|write| StoredRowEvent {
                origin: self.origin.clone(),
                values: computed(event, write),
            })
            .collect();
        // Another key may find the same row. Its own rebuild writes these columns.
        let by_other_key = event
            .rows
            .iter()
            .filter(|(other, _)| other.shape != id.shape && all.is_empty())
            .flat_map(|(_, writes)| writes);
        let by_other_key: Vec<_> = by_other_key
            .map(|write| {
                let change = if write.effect.change() == RowChange::Delete {
                    RowChange::Delete
                } else {
                    RowChange::Update
                };
                guess(TableWrite {
                    change,
                    columns: write
                        .effect
                        .given(Some(&write.cells))
                        .into_iter()
                        .map(str::to_owned)
                        .collect(),
                })
            })
            .collect();
        all.extend(by_other_key);
        if !keeps || !self.has_run {
            return all;
        }
        for write in &event.opaque {
            match &write.reach {
                ChangedRows::Row(row) if row == id => {
                    all.push(kept(self.origin.clone(), write, true))
                }
                ChangedRows::Row(row) if row.shape == id.shape => {}
                ChangedRows::Row(_) | ChangedRows::Entity | ChangedRows::Table => {
                    all.push(kept(self.origin.clone(), write, false))
                }
            }
        }
        all
    }
}

/// Returns the upsert that creates a row, if only events after `--until` do. As of that time, the row is absent.
fn unborn<'w>(folded: &RebuiltRow<'_>, later: &[StoredRowEvent<'w>]) -> Option<EventWrite<'w>> {
    if folded.presence().is_some() {
        return None;
    }
    let mut computed = later.iter().filter_map(|write| write.values.computed());
    computed.find(|(_, write)| write.effect.write.kind().inserts())
}

fn kept(origin: Arc<Origin>, write: &OpaqueWrite, is_certain: bool) -> StoredRowEvent<'static> {
    StoredRowEvent {
        origin,
        values: RebuiltValues::Kept(WriteWithoutValues {
            write: write.write.clone(),
            is_unordered: write.is_unordered,
            is_certain,
        }),
    }
}
