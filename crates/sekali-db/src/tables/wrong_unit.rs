//! A column with decimals that gets an amount in minor units, and the warning about it.

use sekali_model::warning::{Warning, WarningCode};

/// A column that gets 1999 for 19.99.
#[derive(Clone, Debug)]
pub struct WrongUnit {
    /// The column's table.
    pub table: String,
    /// The column's name.
    pub column: String,
    /// What `check` says about it.
    pub message: String,
}

impl From<WrongUnit> for Warning {
    fn from(wrong: WrongUnit) -> Self {
        Self::new(WarningCode::WrongUnits, wrong.message)
    }
}
