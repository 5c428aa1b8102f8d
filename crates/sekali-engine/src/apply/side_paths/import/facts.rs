//! The facts about one row of a comparison.
//! Each is found once, and none is a conclusion: `sekali_provider::import` draws those.

use serde::Serialize;

/// What the table and the order say about a row that an event names.
#[derive(Clone, Debug, Default)]
pub struct RowFacts {
    /// How the table compares with the event, whatever the order says.
    pub comparison: Comparison,
    /// Whether the table has the row.
    pub exists: bool,
    /// The columns that differ.
    pub differences: Vec<ColumnDifference>,
    /// Why a value does not fit its column.
    pub unfit_value: Option<String>,
    /// A table that lacks a row which a lookup or a foreign key needs.
    /// It is only set if the event would write the row.
    pub absent_parent: Option<String>,
    /// Whether an earlier effect of the same event creates a row in its table.
    pub is_created_by_same_event: bool,
    /// What a worker would do with the effect's statement.
    pub write: PredictedWrite,
    /// Why a worker would leave a difference, if it does.
    pub obstacle: WriteObstacle,
    /// Set if `states` has recorded payment attempts for the row, and so chooses among them.
    pub attempt: Option<AttemptFacts>,
    /// Whether the row is absent, although an event has created it and none has deleted it.
    pub was_written: bool,
}

/// How a table compares with an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Comparison {
    /// The table is as the event would leave it.
    #[default]
    Same,
    /// The row is absent, and the effect creates rows.
    Absent,
    /// The row is absent, and the effect is an update that waits for it.
    AbsentForUpdate,
    /// Columns have other values.
    Differs,
    /// The row exists, and the effect deletes it.
    ToDelete,
    /// The row belongs to a list, and the event's list lacks it.
    NotInList,
}

/// What a worker would do with a statement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PredictedWrite {
    /// It would run it.
    #[default]
    Runs,
    /// It would neither create nor delete the row, because a newer event has decided whether that
    /// exists.
    SkipsAbsentRow,
    /// It would accept that the row is absent, because an event has deleted it.
    SkipsDeletedRow,
    /// It would not run it.
    None,
}

/// Why a worker leaves a row as it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WriteObstacle {
    /// `states` has the row show another payment attempt, or keeps the application's value.
    #[default]
    States,
    /// A newer event has written the row.
    NewerEvent,
    /// The row shows a payment that Sekali did not write.
    PaidElsewhere,
}

/// What `states` has recorded about the event's payment attempt.
#[derive(Clone, Copy, Debug, Default)]
pub struct AttemptFacts {
    /// Whether the row shows another attempt.
    /// If it changes to the event's, a column without a value is reset.
    pub is_other_shown: bool,
    /// Whether the attempt is not recorded at all, and the row shows one that an import has found
    /// right.
    pub is_left_out: bool,
    /// Whether the attempt is recorded in the event's state.
    pub has_state: bool,
    /// Whether the attempt is recorded with a later time than the event's.
    pub has_later_time: bool,
}

/// A column with another value. Private values are hidden.
#[derive(Clone, Debug, Serialize)]
pub struct ColumnDifference {
    /// Its name.
    pub column: String,
    /// What the row has.
    pub stored: Option<String>,
    /// What the event has.
    pub provider: Option<String>,
    /// Whether a worker would write the column.
    #[serde(skip)]
    pub is_written: bool,
}

impl RowFacts {
    /// Returns whether a worker would remove the difference, or a part of it.
    pub fn would_be_written(&self) -> bool {
        if self.comparison == Comparison::Differs {
            self.differences.iter().any(|column| column.is_written)
        } else {
            matches!(
                self.write,
                PredictedWrite::Runs | PredictedWrite::SkipsDeletedRow
            )
        }
    }
}
