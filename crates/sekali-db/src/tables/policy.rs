//! When Sekali writes a column of a user's table.
//!
//! Every column of an effect has exactly one [`WritePolicy`]. Workers, `rebuild`, `import` and the
//! reports all ask that policy, and never the configuration key from which it came. To add a
//! policy, add a variant. The compiler then makes you decide each method below for it, and the
//! callers need no change.

/// When Sekali writes a column.
///
/// # Example
///
/// An upsert has the key `id`, the column `status`, and the column `created_at` with
/// `insert_only = true`. Its events arrive in this order:
///
/// | event                | `status`  | `created_at` |
/// | -------------------- | --------- | ------------ |
/// | `e2` at 10:02        | from `e2` | from `e2`    |
/// | `e3` at 10:03        | from `e3` | from `e2`    |
/// | `e1` at 10:01 (late) | from `e3` | from `e2`    |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WritePolicy {
    /// The column identifies the row.
    /// It is written when the row is created, and used to find the row afterwards.
    Key,
    /// The column has the value of the newest event that gave it one.
    #[default]
    NewestWins,
    /// The column is written when the row is created, and then left alone.
    /// It keeps the value of the first event to arrive.
    InsertOnly,
    /// The column is the effect's `version_column`. Sekali writes the entity's version into it.
    Version,
}

impl WritePolicy {
    /// Returns whether the order of events decides the column's value.
    /// Only such a column has an origin.
    pub fn follows_order(self) -> bool {
        match self {
            Self::NewestWins => true,
            Self::Key | Self::InsertOnly | Self::Version => false,
        }
    }

    /// Returns whether a write may change the column in a row that already exists.
    pub fn changes_existing_row(self) -> bool {
        match self {
            Self::NewestWins | Self::Version => true,
            Self::Key | Self::InsertOnly => false,
        }
    }

    /// Returns whether the column only gets a starting value. Any value in an existing row is
    /// right, so that value is neither compared with an event nor attributed to one.
    pub fn only_fills_new_row(self) -> bool {
        match self {
            Self::InsertOnly => true,
            Self::Key | Self::NewestWins | Self::Version => false,
        }
    }
}
