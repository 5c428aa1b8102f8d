//! The transaction that rebuilds the rows of some entities.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_engine::apply::side_paths::stored::{ChangedRows, OpaqueWrite, SnapshotLoader};
use sekali_engine::store::decode_origins;
use sekali_model::event::EntityKey;
use sekali_model::order::EffectOrder;
use sekali_order::rebuild::{WriteWithoutValues, fold};
use sekali_order::{
    ListId, ListPosition, Origin, PaymentHistory, RowChange, RowId, RowOrigins, SharedRow,
    TableWrite,
};
use sekali_sources::{RowEffect, Source};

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

/// Rebuilds the rows of the entities in `keys`, or of as many as fit into [`BUDGET`].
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
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let began = Instant::now();
        let mut transaction = BuildTransaction {
            build: self,
            loader: SnapshotLoader::new(&self.job.sources, &self.job.owners, now_ms),
            history: EntityHistories::new(&self.job),
            built: BuildResult::default(),
        };

        // Workers take the same locks, so no worker applies an event of these entities while their
        // rows are rewritten.
        if self.job.mode == RebuildMode::InPlace {
            transaction
                .loader
                .lock_entities(conn, self.keys.clone(), &[])
                .await?;
        }

        for key in &self.keys {
            transaction.rebuild_entity(conn, key).await?;
            transaction.built.last = Some(key.clone());
            if began.elapsed() > BUDGET {
                break;
            }
        }

        if self.job.mode == RebuildMode::InPlace {
            transaction.loader.save(conn).await?;
        }
        Ok(transaction.built)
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
    /// Rebuilds the rows that an entity's events write, and the entity's lists.
    async fn rebuild_entity(&mut self, conn: &mut Conn<'_>, key: &EntityKey) -> Result<()> {
        let events = self.history.entity(conn, &mut self.loader, key).await?;
        for seq in &events.contradicted {
            self.built
                .report
                .contradicted
                .add(|| format!("#{seq} ({})", key.entity_id));
        }

        // Collect each row that the events write, with one event that writes it.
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

        // If the newest event cannot be read, or an applied event matches no effect today, the rows
        // may lack its values.
        let newest_is_unusable = events
            .events
            .last()
            .is_some_and(|known| known.writes.is_none());
        let mut is_complete = !events.has_unmatched && !newest_is_unusable;
        for (id, writes) in &rows {
            if self.build.is_full_pass && self.is_left_to_another(conn, id, &events).await? {
                continue;
            }
            if self.build.job.mode == RebuildMode::InPlace
                && let Some(computed) = writes.rows.get(*id)
            {
                self.claim_owner(conn, key, id, &writes.source, &computed[0].effect)
                    .await?;
            }
            is_complete &= self
                .rebuild_row(conn, key, &events, id, rows.len() == 1)
                .await?;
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

    /// Returns whether the first admitted event that writes a row belongs to another entity.
    /// A full pass rebuilds the row there.
    ///
    /// Example: event 1 of payment `a` and event 2 of payment `b` both write order 7.
    /// The row is folded from both events when the pass reaches `a`, and is skipped at `b`.
    async fn is_left_to_another(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
        entity_events: &EntityEvents,
    ) -> Result<bool> {
        for seq in self.build.index.events(id) {
            let known = self.history.event(conn, &mut self.loader, seq).await?;
            if known
                .and_then(|known| known.writes)
                .is_some_and(|writes| writes.rows.contains_key(id))
            {
                return Ok(entity_events
                    .events
                    .iter()
                    .all(|known| known.origin.seq != seq));
            }
        }
        Ok(false)
    }

    /// Rebuilds a row that an entity writes. Returns `false` if it may be incomplete.
    async fn rebuild_row(
        &mut self,
        conn: &mut Conn<'_>,
        key: &EntityKey,
        entity_events: &EntityEvents,
        id: &RowId,
        is_only_row: bool,
    ) -> Result<bool> {
        let job = &*self.build.job;

        // The row's events are those of this entity, and those of other entities that the index has
        // for the row.
        let mut events: BTreeMap<i64, KnownEvent> = entity_events
            .events
            .iter()
            .map(|known| (known.origin.seq, known.clone()))
            .collect();
        self.add_events(conn, &mut events, self.build.index.events(id).collect())
            .await?;

        // An own row is covered by its entity's lock.
        // A shared row needs a lock of its own if it is written in place.
        let is_own = is_only_row && self.is_own_row(conn, key, id, &events).await?;
        let stored = if job.mode == RebuildMode::InPlace && !is_own {
            self.loader.row(conn, id).await?
        } else {
            self.loader.peek(conn, id).await?
        };

        // The stored order may name more events, such as one that a worker applied after the index
        // was read.
        let payment_origins = stored.payments.0.iter().map(|update| &update.origin);
        let origins = stored.origins.events().chain(payment_origins);
        let seqs = origins.map(|origin| origin.seq).collect();
        self.add_events(conn, &mut events, seqs).await?;

        // Fold all writes, including those whose values only the table has.
        // `later` has the writes after `--until`.
        let (mut writes, later): (Vec<_>, Vec<_>) = events
            .values()
            .flat_map(|known| known.row_events(id, job.keeps_newer))
            .partition(|write| job.includes(&write.origin));
        if job.keeps_newer {
            writes.extend(self.unreadable_origins(&stored.origins));
            let unnamed = self.build.index.unnamed.iter();
            writes.extend(
                unnamed.map(|(origin, write)| kept(Arc::new(origin.clone()), write, false)),
            );
        }
        let had_guesses = job.scope.drop_guesses(&mut writes);
        let payments = self.unreadable_payment_updates(&stored);
        let folded = fold(
            writes,
            &job.written().columns,
            payments,
            &stored.list_position,
            &self.history.ranks,
        );

        let schema = self.loader.snapshot.schema;
        let list = schema.list_of(&id.shape.table, &folded.list_position);
        let has_left = self
            .has_left(conn, id, &stored.list_position, &folded)
            .await?;

        let mut writer = RowWriter {
            job,
            history: &self.history,
            folded: &folded,
            later_upsert: later_upsert(&folded, &later),
            has_left,
            adds_rows: self.build.adds_rows,
            guarded: GuardedColumns::default(),
        };
        writer.guarded = match writer
            .guarded_columns(conn, &mut self.loader, &stored)
            .await
        {
            Err(RowWriteFailure::Store(error)) => return Err(error),
            // Any other failure happens again in the write below, which reports it.
            guarded => guarded.unwrap_or_default(),
        };
        let written = writer
            .write(conn, &mut self.loader, &mut self.built.report)
            .await?;

        // Store the new order, so that workers compare late events with the rebuilt row. If a
        // column's origin is only a guess, `folded.origins()` is `None`, and the stored order
        // stays.
        if job.mode == RebuildMode::InPlace
            && written != RowWriteResult::Refused
            && let Some(mut origins) = folded.origins()
        {
            for column in &writer.guarded.unwritten {
                origins.set_column(column, stored.origins.of_column(column).cloned());
            }

            // A write that was dropped as a guess may be the true origin, so a newer stored origin
            // is kept.
            if had_guesses {
                origins.merge(&stored.origins, |one, other| {
                    self.history.ranks.is_newer(one, other)
                });
            }

            if is_own {
                self.record_own(key, &origins)?;
            } else {
                // A row that is left over stays in its list, so that the parent's next list deletes
                // it.
                let list_position = ListPosition {
                    has_left: has_left && written != RowWriteResult::LeftOver,
                    ..folded.list_position.clone()
                };
                let row = SharedRow {
                    origins,
                    list_position,
                    payments: folded.payments.clone(),
                    ..stored
                };
                self.record_shared(conn, id, row, list).await?;
            }
        }

        // A column's value is lost if its newest write belongs to an event that cannot be read.
        let is_lost = |column: &String| {
            folded.of_column(column).is_some_and(|write| {
                events
                    .get(&write.origin.seq)
                    .is_some_and(|known| known.writes.is_none())
            })
        };
        Ok(written != RowWriteResult::Incomplete && !job.written().columns.iter().any(is_lost))
    }

    /// Returns whether a row with these events is the entity's own row, whose origins are stored
    /// with the entity.
    ///
    /// Example: only events of order 7 write the row with the key 7, so that is its own row. If an
    /// event of a refund writes the row too, it is a shared row. So is every row of a table with
    /// payment states, or with a list that has `delete_unknown`.
    async fn is_own_row(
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

        let must_be_shared = self.build.job.written().has_states
            || self.loader.snapshot.schema.tables[&id.shape.table].has_clearing_list()
            || events.values().any(is_other_writer);
        if must_be_shared {
            return Ok(false);
        }

        let owner = self.loader.find_owner(conn, id).await?;
        Ok(owner.as_ref() == Some(key) && is_unshared)
    }

    /// Returns the payment updates that a row has recorded from events whose payloads are gone.
    /// They still count in the fold.
    ///
    /// Example: attempt `a` is paid, and its event is pruned. Then attempt `b` expires. Without the
    /// recorded update of `a`, `b` would win, and the rebuild would mark a paid order as expired.
    fn unreadable_payment_updates(&self, row: &SharedRow) -> PaymentHistory {
        let job = &self.build.job;
        let mut updates = row.payments.clone();
        updates.0.retain(|update| {
            job.written().has_states
                && job.includes(&update.origin)
                && !self.history.is_readable(update.origin.seq)
        });
        updates
    }

    /// Adds the events `seqs` to `events`, together with the other events of their entities, which
    /// may have written the same rows.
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

    /// Returns a write without values for each stored origin whose event is pruned, erased, pending
    /// again or a dead letter.
    ///
    /// Example: an order is written as `paid`, then as `sent`, and the second event is erased. The
    /// stored origin still names that event, so the column keeps `sent` and does not go back to
    /// `paid`.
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

        let ordered_columns = &self.build.job.written().columns;
        let columns = ordered_columns.iter().filter_map(|column| {
            let origin = origins.of_column(column).filter(is_unreadable)?;
            Some(write(origin, RowChange::Update, vec![column.clone()]))
        });
        presence.into_iter().chain(columns).collect()
    }

    /// Stores the new origins of an own row, so that late events are compared with the rebuilt row.
    fn record_own(&mut self, key: &EntityKey, row: &RowOrigins<Arc<Origin>>) -> Result<()> {
        let Some((source, table)) = self.build.job.ordered_table(&key.source) else {
            return Ok(());
        };
        let Some(state) = self.loader.snapshot.entities.get_mut(key) else {
            return Ok(());
        };
        if state.position.is_none() {
            return Ok(());
        }

        let mut origins = decode_origins(key, state)?;
        origins.replace(
            &table.name,
            &table.columns,
            &row.map(|origin| Some(origin.position.clone())),
        );

        // The entity has to be saved only if it had changed before, or if its origins really
        // differ.
        let origins_before = state.origins.clone();
        let had_moved = state.has_moved;
        state.set_origins(origins, source.ordered_tables());
        state.has_moved = had_moved || state.origins != origins_before;
        Ok(())
    }

    /// Stores the new order of a shared row, and whether its list still contains it.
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
                    list.set_member(&id.shape.columns, &id.values, is_member)
                })
                .await?;
        }
        self.loader.snapshot.entries.set_row(id, row);
        Ok(())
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

impl KnownEvent {
    fn writes_row(&self, id: &RowId) -> bool {
        self.writes
            .as_ref()
            .is_some_and(|writes| writes.rows.contains_key(id))
    }

    /// Lists the event's writes to a row.
    /// Only with `keeps_newer` do they include its statements, transitions and handlers.
    fn row_events(&self, id: &RowId, keeps_newer: bool) -> Vec<StoredRowEvent<'_>> {
        let guess = |write| StoredRowEvent {
            origin: self.origin.clone(),
            values: RebuiltValues::Kept(WriteWithoutValues {
                write,
                is_unordered: false,
                is_certain: false,
            }),
        };

        // An event that cannot be read may have written anything.
        let Some(event) = self.writes.as_deref() else {
            return if keeps_newer {
                vec![guess(TableWrite::ANYTHING)]
            } else {
                Vec::new()
            };
        };

        let writes = event.rows.get(id).into_iter().flatten();
        let mut all: Vec<_> = writes
            .map(|write| StoredRowEvent {
                origin: self.origin.clone(),
                values: computed(event, write),
            })
            .collect();

        // A write by other key columns may have found the same row. It gets its values when the row
        // is rebuilt under that key. Here it only keeps older events from overwriting them.
        //
        // Example: one event writes a user's name by `id`, and a newer one by `email`.
        // Under `id`, the name is left alone.
        if all.is_empty() {
            let by_other_key = event
                .rows
                .iter()
                .filter(|(other, _)| other.shape != id.shape)
                .flat_map(|(_, writes)| writes);
            for write in by_other_key {
                let change = if write.effect.change() == RowChange::Delete {
                    RowChange::Delete
                } else {
                    RowChange::Update
                };
                let given = write.effect.given(Some(&write.cells));
                let columns = given.into_iter().map(str::to_owned).collect();
                all.push(guess(TableWrite { change, columns }));
            }
        }

        if !keeps_newer || !self.has_run {
            return all;
        }

        // A write without values is certain only if it names this very row.
        // If it names another row by the same key columns, it has not changed this one.
        for write in &event.opaque {
            match &write.changed_rows {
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

/// Returns the upsert that creates a row, if only events after `--until` do.
/// As of that time, the row is absent.
///
/// Example: order `b` is created at 10:06.
/// A rebuild until 10:03 takes the key from that upsert, and deletes the row.
fn later_upsert<'w>(
    folded: &RebuiltRow<'_>,
    later: &[StoredRowEvent<'w>],
) -> Option<EventWrite<'w>> {
    if folded.presence().is_some() {
        return None;
    }
    let mut computed = later.iter().filter_map(|write| write.values.computed());
    computed.find(|(_, write)| write.effect.write.kind().inserts())
}

/// Describes a statement, transition or handler to the fold.
/// The columns that it wins keep what the table has.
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
