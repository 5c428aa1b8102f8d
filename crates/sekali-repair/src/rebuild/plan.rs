//! Decides what to do with each rebuilt row. It reads the user's tables, and writes nothing.

use sekali_db::error::Result;
use sekali_db::{Cell, Conn};
use sekali_engine::apply::side_paths::stored::{ComputedWrite, SnapshotLoader, TableEvent};
use sekali_order::{RowChange, SharedRow};

use super::guards::GuardedColumns;
use super::history::EntityHistories;
use super::parents::ResolvedValues;
use super::parts::{RowFailure, Savepoint};
use super::reads::{NoPlan, RowReads};
use super::values::{EventWrite, RebuiltRow, RebuiltValues};
use super::{EffectWrites, RebuildJob, RebuildScope};

/// One row with its folded writes.
#[derive(Clone, Copy)]
pub(super) struct RowPlanner<'r> {
    pub(super) job: &'r RebuildJob,
    pub(super) history: &'r EntityHistories<'r>,
    pub(super) folded: &'r RebuiltRow<'r>,
    /// The row's order before the rebuild.
    pub(super) stored: &'r SharedRow,
    /// The upsert that creates the row after `--until`, if no earlier event has created it.
    pub(super) later_upsert: Option<EventWrite<'r>>,
    /// Whether a newer list of its parent lacks the row.
    pub(super) has_left: bool,
    /// Whether rows that the old table lacks are inserted.
    pub(super) adds_rows: bool,
}

/// The write whose key and statements a row uses.
#[derive(Clone, Copy)]
pub(super) struct BaseWrite<'b> {
    pub(super) event: &'b TableEvent,
    pub(super) write: &'b ComputedWrite,
    pub(super) writes: &'b EffectWrites,
}

/// What to do with one row.
pub(super) struct RowPlan {
    pub(super) action: RowAction,
    pub(super) guarded: GuardedColumns,
    /// Whether the row keeps a state that the rebuild would otherwise have written.
    pub(super) keeps_state: bool,
}

pub(super) enum RowAction {
    /// Leaves the row alone.
    Nothing,
    /// Leaves a row that has left its list, because the rebuild deletes no row.
    LeaveOver,
    /// Reports the row, for this reason.
    Refuse(String),
    /// Deletes the row with this key.
    Delete(Vec<Cell>),
    Upsert(RowUpsert),
}

/// The values of a row that exists or should exist.
pub(super) struct RowUpsert {
    /// `None` if the key names a parent that is gone.
    pub(super) key: Option<Vec<Cell>>,
    /// The values of a new row.
    pub(super) cells: Vec<Cell>,
    /// The indexes of the columns that the row keeps if it exists.
    pub(super) kept: Vec<usize>,
    pub(super) if_absent: IfAbsent,
}

/// What becomes of a row that the table lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfAbsent {
    Create,
    StayAbsent,
    /// It is not created, because it would lack a state that a state machine or a statement had
    /// given it.
    StayIncomplete,
}

/// Plans rows, and loads what they ask for until each has a plan.
pub(super) async fn plan_rows<'r>(
    conn: &mut Conn<'_>,
    loader: &mut SnapshotLoader<'_>,
    savepoint: &mut Savepoint,
    rows: &[RowPlanner<'r>],
) -> Result<Vec<RowPlan>> {
    let mut reads = RowReads::default();
    let mut plans = Vec::from_iter(rows.iter().map(|_| None));
    while plans.iter().any(Option::is_none) {
        for (row, plan) in rows.iter().zip(&mut plans) {
            if plan.is_none() {
                *plan = row.plan(conn, &mut reads).await?;
            }
        }
        reads.load(conn, loader, savepoint).await?;
    }
    Ok(plans.into_iter().flatten().collect())
}

/// Returns the write that decides whether a row exists, if it can be computed.
fn decided<'r>(folded: &RebuiltRow<'r>) -> Option<EventWrite<'r>> {
    folded.presence()?.values.computed()
}

/// Chooses the write that supplies a row's key.
/// Returns `None` if no write can be computed, so there is nothing to do.
pub(super) fn base_event<'r>(
    folded: &RebuiltRow<'r>,
    later_upsert: Option<EventWrite<'r>>,
) -> Option<EventWrite<'r>> {
    let any = folded.computed().last();
    decided(folded).or(later_upsert).or(any)
}

impl<'r> RowPlanner<'r> {
    /// Returns the [`base_event`] with its statements.
    pub(super) fn base(&self) -> Option<BaseWrite<'r>> {
        let (event, write) = base_event(self.folded, self.later_upsert)?;
        Some(BaseWrite {
            event,
            write,
            writes: self.job.writes_of(&write.effect)?,
        })
    }

    /// Returns the row's plan, or `None` if it has asked for something that is not loaded yet.
    async fn plan(&self, conn: &mut Conn<'_>, reads: &mut RowReads<'r>) -> Result<Option<RowPlan>> {
        let mut plan = RowPlan {
            action: RowAction::Nothing,
            guarded: GuardedColumns::default(),
            keeps_state: false,
        };
        match self.fill(conn, reads, &mut plan).await {
            Ok(()) | Err(NoPlan::Orphan) => {}
            Err(NoPlan::Unread) => return Ok(None),
            Err(NoPlan::Failed(RowFailure::Refused(why))) => plan.action = RowAction::Refuse(why),
            Err(NoPlan::Failed(RowFailure::Store(error))) => return Err(error),
        }
        Ok(Some(plan))
    }

    /// Plans as much as the scope allows.
    async fn fill(
        &self,
        conn: &mut Conn<'_>,
        reads: &mut RowReads<'r>,
        plan: &mut RowPlan,
    ) -> Result<(), NoPlan> {
        let Some(base) = &self.base() else {
            return Ok(());
        };
        plan.guarded = self.guarded_columns(conn, reads, base).await?;

        let scope = &self.job.scope;
        let change = decided(self.folded).map(|(_, write)| write.effect.change());
        let is_absent =
            self.has_left || self.later_upsert.is_some() || change == Some(RowChange::Delete);

        // Only a rebuild of whole rows deletes any.
        // In the other scopes, a row that has left its list is only reported.
        if *scope == RebuildScope::Order || (is_absent && *scope != RebuildScope::Rows) {
            if self.has_left && self.read_original(conn, reads, base, None).await?.is_some() {
                plan.action = RowAction::LeaveOver;
            }
        } else if is_absent {
            plan.action = RowAction::Delete(self.key(conn, reads, base).await?);
        } else {
            plan.keeps_state = plan.guarded.kept.iter().any(|column| scope.has(column));
            let may_create = change.is_some() && *scope == RebuildScope::Rows;
            plan.action = self
                .upsert(conn, reads, base, &plan.guarded, may_create)
                .await?;
        }
        Ok(())
    }

    /// Plans to update the row. With `may_create`, it is created if it is absent.
    async fn upsert(
        &self,
        conn: &mut Conn<'_>,
        reads: &mut RowReads<'r>,
        base: &BaseWrite<'r>,
        guarded: &GuardedColumns,
        may_create: bool,
    ) -> Result<RowAction, NoPlan> {
        let key = match self.key(conn, reads, base).await {
            Err(NoPlan::Orphan) => None,
            key => Some(key?),
        };
        let ResolvedValues {
            cells,
            mut kept,
            is_orphan,
        } = self.resolve(conn, reads, base).await?;

        // If events may not create the row, only the original table knows whether it exists. The
        // original may have lost the row since an earlier pass copied it, and then the copy must
        // lose it too.
        if self.job.copy.is_some()
            && (is_orphan || !may_create)
            && self.read_original(conn, reads, base, None).await?.is_none()
        {
            return Ok(RowAction::Delete(key.ok_or(NoPlan::Orphan)?));
        }

        // A row that exists also keeps its protected and insert-only columns.
        let columns = base.writes.upsert.columns();
        for (index, name) in columns.names().enumerate() {
            if guarded.kept.contains(name) || columns.policy(name).only_fills_new_row() {
                kept.push(index);
            }
        }

        let is_kept = |column: &String| {
            self.folded.of_column(column).is_some_and(
                |write| matches!(&write.values, RebuiltValues::Kept(kept) if kept.is_certain),
            )
        };
        let if_absent = if !may_create || !self.adds_rows || is_orphan {
            IfAbsent::StayAbsent
        } else if self.job.state_columns.iter().any(is_kept) {
            IfAbsent::StayIncomplete
        } else {
            IfAbsent::Create
        };
        Ok(RowAction::Upsert(RowUpsert {
            key,
            cells,
            kept,
            if_absent,
        }))
    }

    /// Returns the value that the events give a column, before its lookup, and the write that has
    /// it.
    pub(super) fn value(
        &self,
        base: &BaseWrite<'r>,
        index: usize,
        name: &String,
    ) -> (&'r ComputedWrite, Cell) {
        if !self.job.written().columns.contains(name) || index < base.writes.upsert.key_len() {
            return self.unordered_value(base, name);
        }

        // A column that no event gives a value usually keeps the one that it has. There are two
        // exceptions, in which it gets its default. With `--until`, the table's value may be from a
        // later time. And a value that only a losing payment attempt had must not stay beside those
        // of the winning attempt.
        let is_hidden =
            self.folded.hidden_columns.contains(name) && self.folded.of_column(name).is_none();
        let otherwise = if self.job.until_ns.is_some() || is_hidden {
            Cell::Default
        } else {
            Cell::Keep
        };
        match self
            .folded
            .of_column(name)
            .and_then(|write| write.values.computed())
        {
            Some((_, write)) => (write, write.effect.cell(&write.cells, name)),
            None => (base.write, otherwise),
        }
    }

    /// Returns the value of a key, of a column that is written only once, or of a version column.
    /// A version is the newest event's.
    fn unordered_value(&self, base: &BaseWrite<'r>, name: &str) -> (&'r ComputedWrite, Cell) {
        let is_version = self
            .job
            .written()
            .rows()
            .any(|row| row.write.columns().version.as_deref() == Some(name));
        let from = if is_version {
            self.folded.version().map(|(_, write)| write)
        } else {
            Some(base.write)
        };
        let cell = from.map(|write| write.effect.cell(&write.cells, name));
        (
            base.write,
            cell.filter(Cell::is_value).unwrap_or(Cell::Keep),
        )
    }

    /// Names the row by its key, without private values.
    pub(super) fn describe(&self, base: &BaseWrite<'_>) -> String {
        let effect = &base.write.effect;
        let pairs = effect
            .names()
            .zip(effect.key(&base.write.cells))
            .map(|(name, cell)| format!("{name} = {cell}"));
        self.redacted(&pairs.collect::<Vec<_>>().join(", "))
    }

    /// Removes the events' private values from a message.
    pub(super) fn redacted(&self, message: &str) -> String {
        self.folded
            .computed()
            .fold(message.to_owned(), |message, (event, _)| {
                event.private.left_out_of(&message)
            })
    }
}
