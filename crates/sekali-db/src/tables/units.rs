//! Finds the columns with decimals that get an amount in minor units, such as cents.
//!
//! The database accepts such a write, so no event fails.

use super::TableWriter;
use super::check::{Check, SchemaCheckTarget};
use super::targets::{ExpectedValue, is_in_minor_units};
use super::wrong_unit::WrongUnit;
use crate::conn::Conn;
use crate::error::{Result, StepContext as _};
use crate::transaction::Transaction;

/// Checks the columns of a write that get amounts in minor units. It reads only the catalogue.
#[derive(Clone, Debug)]
pub struct UnitCheck {
    write: TableWriter,
    samples: Vec<Vec<ExpectedValue>>,
}

impl Check {
    /// Returns the check of its units, if it is about a write with an amount in minor units.
    pub fn of_units(self) -> Option<UnitCheck> {
        let (write, samples) = match self.checked {
            SchemaCheckTarget::Write(write, samples) => (*write, samples),
            // All forms of a list's write have the same columns.
            SchemaCheckTarget::List(writes, samples, _) => (writes[0].clone(), samples),
            SchemaCheckTarget::Sql(_)
            | SchemaCheckTarget::State(_)
            | SchemaCheckTarget::Find(_) => return None,
        };
        let has_amount = samples.iter().any(|own| is_in_minor_units(own));
        has_amount.then_some(UnitCheck { write, samples })
    }
}

impl Transaction for UnitCheck {
    type Output = Vec<WrongUnit>;
    const STEP: &'static str = "check the units of amounts";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<WrongUnit>> {
        self.write
            .wrong_units(conn, &self.samples)
            .await
            .step(Self::STEP)
    }
}
