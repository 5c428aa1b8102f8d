//! Decides an upsert, update or delete of one row.
//! The rows of a list are written here too, one by one.
//!
//! The rule is that each column has the newest value that any event gave it.
//! A write takes three steps:
//!
//! 1. [`order`](super::order) compares the event with the row's origins, and returns a
//!    [`WritePermission`].
//! 2. This module drafts a write that changes no more than the permission allows.
//! 3. The write is recorded in the row's origins.
//!    That also shows whether the row has left a list, which may cancel the write.
//!
//! The permission's [`AllowedChanges`] has the `columns` that no newer event wrote. A write
//! *decides presence* if it is an upsert or delete, and the row has had no newer one. It *is
//! newest* if no newer event wrote any of the row. It *is superseded* if neither holds, and it has
//! no column left.
//!
//! A delete counts as writing every column.
//! An update never decides presence, so a newer update does not keep a row from being deleted.
//!
//! Example: a row has the columns `name` and `email`.
//! Its events arrive in this order, and a higher number is newer:
//!
//! | event | is                  | write                                            |
//! | ----- | ------------------- | ------------------------------------------------ |
//! | `e1`  | an upsert of both   | creates the row                                  |
//! | `e5`  | an upsert of `name` | sets `name`                                      |
//! | `e3`  | an upsert of both   | sets `email`, and keeps `name`                   |
//! | `e4`  | a delete            | resets `email`, and keeps the row and its `name` |
//! | `e2`  | an upsert of both   | none: it is superseded                           |

use sekali_model::order::EffectOrder;
use sekali_model::reason::Status;

use super::deleted::LookupStatus;
use super::draft::{DraftWrite, TargetRow};
use super::lists::{ListContext, ListMembership};
use super::order::{VersionGuard, WritePermission, WriteRequest};
use super::{EffectDecider, Result};
use crate::decision::{EffectDecision, IfAbsent, PlannedWrite, Replacement, RowWrite};
use crate::event::RowPlan;
use crate::ids::RowId;
use crate::rules::row::{AllowedChanges, RowChange};
use crate::snapshot::missing::for_all;

/// What was decided about one row.
pub(super) enum RowOutcome<'s> {
    /// A write changes the row. That may be the delete of a row that leaves its list.
    Written,
    /// The event's values are not written.
    /// Newer events have replaced them all, or a newer list lacks the row.
    Superseded,
    /// The write is left out, because it looks up a row in this table that Sekali has deleted.
    NeedsDeletedRow(&'s str),
}

impl<'a, 's> EffectDecider<'a, 's> {
    /// Decides an upsert, update or delete without `each`.
    pub(super) fn decide_row(
        &mut self,
        plan: &'a RowPlan<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<()> {
        let schema = self.snapshot.schema;
        let Some(table) = schema.tables.get(&plan.effect.key.shape.table) else {
            return Ok(());
        };
        let row = TargetRow {
            effect: &plan.effect,
            table,
            values: &plan.values,
            element: 0,
        };
        let request = WriteRequest {
            table: plan.effect.key.table,
            order: self.plan().order,
            change: plan.effect.change,
            columns: &plan.values.columns,
        };

        if request.order == EffectOrder::None
            && let Some(id) = row.id()
        {
            self.record_arrivals_during_wait(id)?;
        }

        // There is no permission if the effect has `states`, and the row's payment attempts have
        // already decided everything.
        let Some(permission) = self.permit_by_states(plan, row, &request, decision)? else {
            return Ok(());
        };
        decision.limit(
            &permission.allowed,
            permission.newer_writer(),
            request.order,
        );

        // The rows of a parent's lists are deleted before the parent. Each list has its own order,
        // so even a delete that is too late to remove the parent empties the lists that are older
        // than it.
        let mut deleted_children = 0;
        if request.change == RowChange::Delete
            && let Some(id) = row.id()
        {
            deleted_children = self.empty_lists_under(id)?;
        }
        self.order.update_tombstone(&permission);

        let context = ListContext {
            list: None,
            parents: &plan.parents,
        };
        match self.write_row(row, permission, context, decision)? {
            // The attempt has no row count for an upsert or delete of just one row.
            RowOutcome::Written => {
                if request.change == RowChange::Update || deleted_children > 0 {
                    decision.count_rows(deleted_children + 1);
                }
            }
            RowOutcome::Superseded if deleted_children > 0 => decision.count_rows(deleted_children),
            RowOutcome::Superseded => decision.skip(),
            RowOutcome::NeedsDeletedRow(table) => decision.lacks_deleted_row(table),
        }
        Ok(())
    }

    /// Records a write in its row's origins, and adds it to the event's writes unless it is
    /// superseded or cannot run.
    pub(super) fn write_row(
        &mut self,
        row: TargetRow<'a, 's>,
        mut permission: WritePermission<'s>,
        context: ListContext<'_>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<RowOutcome<'s>> {
        let change = permission.allowed.change;

        // The draft needs the row's origins as they are before this write, so it comes first. A
        // superseded write gets none, unless its row has left a list: recording the write may bring
        // that row back.
        let mut write = None;
        if !permission.allowed.is_superseded() || permission.row_has_left_list() {
            let mut draft = self.draft_write(row, &permission, decision)?;
            if self.would_wait_for_ever(row, &permission, &draft, context)? {
                draft.write.if_absent = Some(IfAbsent::SkipDeleted);
            }
            for column in &permission.kept_columns {
                draft.set(column, Replacement::Keep);
            }

            match self.drop_deleted_lookups(row, &mut draft)? {
                LookupStatus::Resolvable => write = Some(draft.write),
                LookupStatus::ColumnKept(lookup) => {
                    decision.add_note(format!(
                        "{} was left as it is, because the row in {} that it looks up was deleted",
                        lookup.name, lookup.table
                    ));
                    write = Some(draft.write);
                }
                // A delete that needs a deleted row has nothing to run.
                // It is recorded below, and ends as superseded.
                LookupStatus::NeedsDeletedRow(_) if change == RowChange::Delete => {}
                LookupStatus::NeedsDeletedRow(table) => {
                    if context.list.is_none() && self.inserts_new_row(row)? {
                        return Err(self.refuse_without_deleted_row(table));
                    }
                    self.record_left_out_write(row, permission, context)?;
                    return Ok(RowOutcome::NeedsDeletedRow(table));
                }
            }
        }

        let membership = self.record_write_and_membership(row, &mut permission, context)?;

        // The event's later effects may look this row up, so they have to know whether it will
        // exist.
        let affects_presence =
            permission.allowed.decides_presence || membership != ListMembership::Stays;
        if affects_presence && let Some(id) = row.id() {
            let is_in_list = matches!(membership, ListMembership::Stays | ListMembership::Returns);
            self.note_row_exists(id, change != RowChange::Delete && is_in_list);
        }

        Ok(self.add_write_unless_superseded(write, membership, &permission.allowed))
    }

    /// Adds a drafted write to the event's writes, if the row's list and its origins leave anything
    /// to write.
    fn add_write_unless_superseded(
        &mut self,
        write: Option<RowWrite<'s>>,
        membership: ListMembership,
        allowed: &AllowedChanges<'s>,
    ) -> RowOutcome<'s> {
        // A row that leaves its list is deleted instead of written.
        // That counts as a change only if Sekali had created the row.
        //
        // Example: the newest list of an order is empty. A late list with the item `x` arrives.
        // `x` leaves at once, and the late event has changed nothing.
        if let ListMembership::Leaves { existed } = membership {
            return if existed {
                RowOutcome::Written
            } else {
                RowOutcome::Superseded
            };
        }
        let Some(mut write) = write else {
            return RowOutcome::Superseded;
        };

        // A row that returns to a list is absent, so its write runs even if newer events gave all
        // of its values.
        if membership == ListMembership::Returns {
            self.push_write(PlannedWrite::Row(write));
            return RowOutcome::Written;
        }

        // An upsert must not bring back a row that a newer list lacks.
        let is_upsert = allowed.change == RowChange::Upsert;
        let would_bring_row_back = is_upsert && membership == ListMembership::StaysAway;
        if would_bring_row_back || allowed.is_superseded() {
            return RowOutcome::Superseded;
        }

        // A late upsert only fills in columns.
        // A newer upsert or delete has decided whether the row exists.
        if is_upsert && !allowed.decides_presence {
            write.if_absent = Some(IfAbsent::Skip);
        }
        self.push_write(PlannedWrite::Row(write));
        RowOutcome::Written
    }

    /// Returns whether an update would wait for an absent row that will never come.
    ///
    /// That is so if no upsert has written the row, and its parent has a newer list with
    /// `delete_unknown`. Such a list deletes the rows that it lacks, and Sekali has no record of a
    /// row that was not there to delete.
    fn would_wait_for_ever(
        &mut self,
        row: TargetRow<'a, 's>,
        permission: &WritePermission<'s>,
        draft: &DraftWrite<'a, 's>,
        context: ListContext<'_>,
    ) -> Result<bool> {
        let is_waiting_update = permission.allowed.change == RowChange::Update
            && draft.write.if_absent == Some(IfAbsent::Wait);
        let was_never_upserted = permission
            .shared_row()
            .is_some_and(|stored_row| stored_row.origins.presence.is_none());
        if !is_waiting_update || !was_never_upserted {
            return Ok(false);
        }

        self.newer_list_deletes_unknown(row, context.parents)
    }

    /// Records a write that is left out because it looks up a deleted row.
    ///
    /// The origins become the same as if the write had run before that delete, and a cascade had
    /// then removed its row. So if a later event creates the row, the row gets this event's values,
    /// whichever of the write and the delete arrived first.
    fn record_left_out_write(
        &mut self,
        row: TargetRow<'a, 's>,
        mut permission: WritePermission<'s>,
        context: ListContext<'_>,
    ) -> Result<()> {
        self.record_write_and_membership(row, &mut permission, context)?;

        // The event's later effects must not wait for a row that this write has failed to create.
        let is_list_element = context.list.is_some();
        if !is_list_element
            && let Some(id) = row.id()
            && !self.touched_rows.contains_key(id)
            && !self.row_exists(row)?
        {
            self.note_row_exists(id, false);
        }
        Ok(())
    }

    /// Drafts a write that changes no more than its permission allows, and says what happens if the
    /// row is absent.
    fn draft_write(
        &mut self,
        row: TargetRow<'a, 's>,
        permission: &WritePermission<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<DraftWrite<'a, 's>> {
        let allowed = &permission.allowed;
        let mut draft = DraftWrite::new(row);

        // A delete that is older than the row's newest upsert leaves the row, and resets the
        // columns whose values are older than it. That needs a statement for all of the table's
        // columns, instead of the effect's own.
        let is_delete = allowed.change == RowChange::Delete;
        let deletes_row = is_delete && allowed.decides_presence;
        let is_late_delete = is_delete && !allowed.decides_presence;
        draft.write.is_widened = is_late_delete;

        // The columns that the event may not write keep their values.
        let writes_some_columns_only = is_late_delete || (!is_delete && !allowed.is_whole);
        if writes_some_columns_only {
            for column in row.ordered_columns() {
                if !allowed.columns.contains(&column) {
                    draft.set(column, Replacement::Keep);
                }
            }
        }

        // A late event never writes the version column.
        draft.write.keeps_version = !allowed.is_newest && !deletes_row;
        if let Some(version_column) = row.effect.version_column {
            self.set_version_guard(version_column, permission, &mut draft);
        }

        draft.write.if_absent = match allowed.change {
            RowChange::Delete if is_late_delete => Some(IfAbsent::Skip),
            RowChange::Delete => None,
            // An update does not wait for a row that Sekali has deleted.
            RowChange::Update if self.order.was_deleted(permission) => Some(IfAbsent::SkipDeleted),
            RowChange::Update if row.effect.waits_for_row => Some(IfAbsent::Wait),
            RowChange::Update => Some(IfAbsent::Skip),
            RowChange::Upsert | RowChange::Replace => {
                // A row that is created may also need the values of other events.
                let may_create_row = allowed.decides_presence || permission.row_has_left_list();
                if may_create_row {
                    return self.refill(row, permission, draft, decision);
                }
                Some(IfAbsent::Skip)
            }
        };
        Ok(draft)
    }

    /// Sets up the guard that blocks a write if another program has stored a higher version in the
    /// row.
    ///
    /// The guard normally compares the row's version with the event's.
    /// For a late event, it compares it with the version that Sekali's own writes have left there.
    ///
    /// Example: version 3 wrote `name`, and the late version 2 may still write `email`.
    /// Compared with 2, the row's version 3 would block that write. So the guard compares with 3.
    fn set_version_guard(
        &mut self,
        version_column: &'s str,
        permission: &WritePermission<'s>,
        draft: &mut DraftWrite<'a, 's>,
    ) {
        let guard = self.order.version_guard(permission);
        draft.write.is_guarded = guard != VersionGuard::Off;
        if permission.allowed.is_newest {
            return;
        }

        match guard {
            VersionGuard::Off => {}
            VersionGuard::ExpectsNull => draft.set(version_column, Replacement::Null),
            VersionGuard::Expects(version) => {
                draft.set(version_column, Replacement::Version(version));
            }
        }
    }

    /// Adds to a row's origins what the entity's later events wrote while this event waited for a
    /// row.
    ///
    /// This is for effects with `order = "none"`, where the later arrival wins. An old database may
    /// have no origins for such a write, so they are restored from the stored events.
    ///
    /// Example: `e1` waits for a row. `e2` arrives later, and is applied. The retried `e1` must not
    /// overwrite `e2`.
    fn record_arrivals_during_wait(&mut self, id: &RowId) -> Result<()> {
        if !self.event.has_waited_for_row {
            return Ok(());
        }
        let Some(entity) = self.event.key() else {
            return Ok(());
        };

        // Only the events that arrived after this one, and after all that the row knows of, can be
        // missing.
        let mut row = self.order.row(id)?;
        let last_known_seq = row
            .origins
            .events()
            .map(|origin| origin.seq)
            .fold(self.event.seq, i64::max);
        let later_arrivals =
            self.facts.history(entity)?.iter().filter(|other| {
                other.seq > last_known_seq && other.status == Some(Status::Processed)
            });
        let later_events = for_all(later_arrivals, |other| self.facts.past(other.seq))?;

        // The history is in the order of arrival, so each event overwrites all before it.
        for past in later_events.into_iter().flatten() {
            for write in past.writes(id) {
                let columns = &write.values.columns;
                let written = row.origins.allowed_changes(|_| true, write.change, columns);
                row.origins.record(&past.origin, |_| true, &written);
            }
        }
        self.order.set_row(id.clone(), row);
        Ok(())
    }
}
