//! Decides what an import does about one row.
//! [`classify`] is a pure function, and has all of these rules.
//!
//! The engine finds the [`RowFacts`], which are the same in every run.
//! `narrow` adds the [`RunFacts`], and acts on the outcome.

use std::collections::BTreeSet;

use sekali_engine::apply::side_paths::import::{
    ColumnDifference, Comparison, PredictedWrite, RowFacts, WriteObstacle,
};

#[cfg(test)]
mod tests;

/// What a run's options and its other objects mean for a row.
/// The default is a run that knows only this object.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunFacts {
    /// Whether the run has `--include-deleted`.
    pub(super) includes_deleted: bool,
    /// Whether the run has `--columns` or `--missing-only`.
    pub(super) is_narrowed: bool,
    /// Whether the absent row that this one needs would exist by now, if the run had `--yes`.
    pub(super) needed_row_would_exist: bool,
    /// Whether the provider has deleted the object's customer, so that no import can create her
    /// row.
    pub(super) customer_is_deleted: bool,
    /// Whether the row can be written without the absent row that it refers to.
    pub(super) can_lack_parent: bool,
    /// Whether an object with a later state writes the row too.
    pub(super) is_claimed: bool,
    /// Whether such an object creates or deletes the row, and does not only update it.
    pub(super) existence_is_claimed: bool,
    /// Whether another effect writes the row for a type that describes the object's state better.
    pub(super) has_better_type: bool,
    /// Whether an effect that imports leave out writes the object's present state into the row.
    pub(super) is_overwritten: bool,
    /// Whether an event of another object has created or deleted the row, perhaps after this object
    /// got its state.
    pub(super) has_rival: bool,
    /// The columns that the run leaves alone, because the user or a better object says so.
    pub(super) kept_columns: BTreeSet<String>,
    /// The columns that something else may have written after the object got its state.
    pub(super) contested_columns: BTreeSet<String>,
}

/// What a run concludes about a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowFinding {
    /// There is nothing to write.
    Equal,

    /// The row is created.
    Missing,
    /// Columns are written.
    Differs,
    /// The row is deleted.
    Surplus,
    /// The object's payment attempt is recorded, although the row goes on showing another.
    AttemptMissing,

    /// The row is not in its object's list, and no worker would delete it.
    NotInList,
    /// A newer event has written the row.
    Newer,
    /// The row shows a payment, and the object does not.
    PaidOnlyHere,
    /// Sekali has written the row, and something else has deleted it.
    DeletedHere,
    /// Another object may be the reason why the row exists, or does not.
    Undecided,
    /// The row is absent, and its effect only updates.
    NotCreated,
    /// The row refers to another that is absent.
    LacksParent,
    /// The row is absent, and the import could only create it in a state of its past.
    Overwritten,
    /// A value does not fit its column.
    Unfit,

    /// The row is skipped, because `states` has it show another attempt or the application's value.
    KeptByStates,
    /// The row is skipped, because it shows another object.
    ShowsAnotherObject,
    /// The row is skipped, because it needs the row of a deleted customer.
    CustomerDeleted,
    /// The row is left to another event of the object, or the run's options exclude it.
    NotAskedFor,
}

/// A finding, and what becomes of each column that differs.
#[derive(Debug)]
pub(crate) struct RowOutcome<'r> {
    pub(crate) finding: RowFinding,
    /// The columns that the finding is about.
    pub(super) columns: Vec<&'r ColumnDifference>,
    /// Those that are left alone, and not reported.
    pub(super) kept: Vec<&'r ColumnDifference>,
    /// Those that are left alone, and reported as undecided.
    pub(super) undecided: Vec<&'r ColumnDifference>,
    /// Whether the row has no values to keep: it is new, or changes to another payment attempt.
    pub(crate) needs_all_columns: bool,
}

/// Decides what an import does about a row.
pub(crate) fn classify<'r>(row: &'r RowFacts, run: &RunFacts) -> RowOutcome<'r> {
    let by_worker = as_a_worker_would(row);
    let of_row = within_run(by_worker, row, run);

    // If a worker would write only some columns, the others have newer values, and are right.
    let is_partly_written = by_worker == RowFinding::Differs;
    let differences = row
        .differences
        .iter()
        .filter(|difference| difference.is_written || !is_partly_written);
    let (kept, asked_for): (Vec<_>, Vec<_>) =
        differences.partition(|difference| run.kept_columns.contains(&difference.column));

    // Objects do not say when they last changed, so a value that something else writes too may be
    // the later one.
    //
    // Example: `users.plan` is "free", and the active subscription says "pro". A transition, which
    // imports leave out, also writes that column. The column stays, and the run reports it as
    // undecided.
    let (undecided, columns): (Vec<_>, Vec<_>) = asked_for.into_iter().partition(|difference| {
        of_row == RowFinding::Differs && run.contested_columns.contains(&difference.column)
    });

    let has_no_column_left = columns.is_empty() && !(kept.is_empty() && undecided.is_empty());
    let is_left_alone = matches!(
        of_row,
        RowFinding::ShowsAnotherObject | RowFinding::NotAskedFor
    );
    let finding = if has_no_column_left && !is_left_alone {
        RowFinding::Equal
    } else {
        of_row
    };

    let shows_other_attempt = row.attempt.is_some_and(|attempt| attempt.is_other_shown);
    RowOutcome {
        finding,
        columns,
        kept,
        undecided,
        needs_all_columns: finding == RowFinding::Missing || shows_other_attempt,
    }
}

/// Returns what would become of the row if the object arrived as a webhook.
fn as_a_worker_would(row: &RowFacts) -> RowFinding {
    if row.unfit_value.is_some() {
        return RowFinding::Unfit;
    }

    // A worker writes nothing below a row that an event has deleted, so that parent is not missing.
    //
    // Example: `customer.deleted` has removed a customer, and with her the subscription.
    // The provider still lists that.
    if row.absent_parent.is_some() {
        let writes_nothing =
            row.write == PredictedWrite::None || (row.exists && !row.would_be_written());
        return if writes_nothing {
            RowFinding::Equal
        } else {
            RowFinding::LacksParent
        };
    }

    let is_written = row.would_be_written();
    match row.comparison {
        Comparison::Same => RowFinding::Equal,

        Comparison::AbsentForUpdate => {
            let is_needless = matches!(
                row.write,
                PredictedWrite::None | PredictedWrite::SkipsDeletedRow
            );
            if is_needless || row.is_created_by_same_event {
                RowFinding::Equal
            } else {
                RowFinding::NotCreated
            }
        }

        Comparison::Absent if is_written && row.was_written => RowFinding::DeletedHere,
        Comparison::Absent if is_written => RowFinding::Missing,
        Comparison::ToDelete | Comparison::NotInList if is_written => RowFinding::Surplus,
        Comparison::NotInList => RowFinding::NotInList,

        // An attempt that is only as good as the one in the row must not win by being read later.
        //
        // Example: two attempts at an order have expired, and the row shows the second.
        // The import reads the first.
        Comparison::Differs if is_written => match row.attempt {
            Some(attempt) if attempt.is_other_shown && attempt.has_state => {
                RowFinding::KeptByStates
            }
            _ => RowFinding::Differs,
        },

        Comparison::Absent | Comparison::ToDelete
            if row.write == PredictedWrite::SkipsAbsentRow =>
        {
            RowFinding::Newer
        }
        Comparison::Absent | Comparison::ToDelete | Comparison::Differs => why_not_written(row),
    }
}

/// Returns the finding for a row that differs, and that a worker would leave as it is.
fn why_not_written(row: &RowFacts) -> RowFinding {
    match (row.obstacle, row.attempt) {
        (WriteObstacle::PaidElsewhere, _) => RowFinding::PaidOnlyHere,
        (WriteObstacle::NewerEvent, _) => RowFinding::Newer,

        // An attempt that the row does not show may be the one that it has to show next, so
        // `states` must hear of it.
        //
        // Example: the row shows a paid attempt, and the import finds a second one that is paid
        // too. It records that. If the first is refunded later, the row shows the second, and the
        // order stays paid.
        (WriteObstacle::States, Some(attempt)) if attempt.is_other_shown && !attempt.has_state => {
            if attempt.has_later_time {
                RowFinding::Newer
            } else {
                RowFinding::AttemptMissing
            }
        }
        (WriteObstacle::States, _) => RowFinding::KeptByStates,
    }
}

/// Returns what a worker's finding means in a run, with its options and its other objects.
fn within_run(by_worker: RowFinding, row: &RowFacts, run: &RunFacts) -> RowFinding {
    // A run without `--yes` reports what one with it would do, so it assumes the rows that it has
    // found missing.
    //
    // Example: a customer and her subscription both lack a row. Both are reported as missing.
    let parent_is_settled =
        run.needed_row_would_exist || (run.customer_is_deleted && run.can_lack_parent);
    let assumed = match by_worker {
        RowFinding::DeletedHere if run.includes_deleted => RowFinding::Missing,
        RowFinding::LacksParent if parent_is_settled && row.exists => RowFinding::Differs,
        RowFinding::LacksParent if parent_is_settled => RowFinding::Missing,
        RowFinding::NotCreated if run.needed_row_would_exist => RowFinding::Equal,
        other => other,
    };

    match assumed {
        // Example: a user has a cancelled subscription and an active one. The first would delete
        // her row of `plans`, and the second would write it. The active one is the later state, so
        // the row stays.
        RowFinding::Missing | RowFinding::DeletedHere if run.existence_is_claimed => {
            RowFinding::ShowsAnotherObject
        }
        RowFinding::Surplus | RowFinding::NotInList if run.is_claimed => {
            RowFinding::ShowsAnotherObject
        }

        RowFinding::Surplus | RowFinding::NotInList | RowFinding::AttemptMissing
            if run.has_better_type || run.is_narrowed =>
        {
            RowFinding::NotAskedFor
        }
        RowFinding::NotCreated if run.has_better_type => RowFinding::NotAskedFor,

        RowFinding::Missing | RowFinding::Surplus if run.has_rival => RowFinding::Undecided,

        RowFinding::LacksParent | RowFinding::NotCreated if run.customer_is_deleted => {
            RowFinding::CustomerDeleted
        }

        // Example: `subscription.created` upserts the status "active", and an SQL effect for the
        // cancellation changes that. The import would create the row of a cancelled subscription as
        // active.
        RowFinding::Missing if run.is_overwritten => RowFinding::Overwritten,

        other => other,
    }
}
