//! The result of converting one value.

use super::cell::Cell;

/// What to do with a value.
#[derive(Debug, PartialEq, Eq, Clone)]
pub(crate) enum Conversion {
    /// The value is written as it is.
    Fits,
    /// This value is written instead.
    Becomes(Cell),
    /// The value is written as it is, but the database may refuse it.
    /// The error message then names it as a possible cause.
    Doubtful,
    /// The value is not written, for this reason.
    Refused(&'static str),
}

impl Conversion {
    /// Returns the value to bind in place of `cell`, or `None` if it is refused.
    pub(crate) fn applied_to(self, cell: &Cell) -> Option<Cell> {
        match self {
            Self::Fits | Self::Doubtful => Some(cell.clone()),
            Self::Becomes(converted) => Some(converted),
            Self::Refused(_) => None,
        }
    }
}
