//! Keeps imports and rebuilds from writing an amount in the wrong unit, and remembers the columns
//! that have such amounts.
//!
//! A corrected configuration does not correct the rows. So a stored column stays until its rows
//! were written again as a whole, by a rebuild or an import.

use std::sync::Arc;

use sekali_db::error::{Error, Result};
use sekali_db::{Store, UnitCheck, WrongUnit, is_same_table};
use sekali_model::warning::{Accepted, Warning};
use sekali_sources::Source;
use serde::{Deserialize, Serialize};

/// A column with wrong amounts. The serialized names are stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct WrongColumn {
    pub(crate) table: String,
    pub(crate) column: String,
    pub(crate) effect: String,
    pub(crate) message: String,
    /// When the first wrong write was noticed, in milliseconds UTC.
    pub(crate) since: i64,
    /// When they last began. A dismissal does not cover those that begin again later.
    pub(crate) began_at: i64,
}

/// Checks the units of one source's writes.
#[derive(Clone)]
pub struct UnitWatch {
    source: Arc<str>,
    /// Each check, after the name of its effect.
    checks: Vec<(String, UnitCheck)>,
}

impl UnitWatch {
    /// Creates the watch. It leaves out the effects for whose name the user has accepted the
    /// warning.
    pub fn new(source: &Source, is_accepted: impl Fn(&str) -> bool) -> Self {
        let checks = source
            .checks_by_effect()
            .filter(|(effect, _)| !is_accepted(effect.name()))
            .filter_map(|(effect, check)| Some((effect.name().to_owned(), check.of_units()?)));
        Self {
            source: source.id.clone(),
            checks: checks.collect(),
        }
    }

    /// Warns about each column that would get the wrong unit now.
    pub async fn warnings(&self, store: &Store) -> Result<Vec<Warning>> {
        let mut warnings = Vec::new();
        for (effect, check) in &self.checks {
            let wrong = store.read(check.clone()).await?;
            warnings.extend(
                wrong
                    .into_iter()
                    .map(|one| Warning::from(one).about(effect)),
            );
        }
        Ok(warnings)
    }

    /// Fails if a column would get the wrong unit now.
    pub async fn enforce(&self, store: &Store) -> Result<()> {
        let errors = Accepted::default().enforce(self.warnings(store).await?);
        errors
            .map(drop)
            .map_err(|problem| Error::Conflict { problem })
    }

    /// Forgets the columns of the tables that were written again as a whole, unless they are still
    /// wrong.
    pub async fn settle(&self, store: &Store, is_rewritten: impl Fn(&str) -> bool) -> Result<()> {
        let mut still_wrong = Vec::new();
        for (_, check) in &self.checks {
            still_wrong.extend(store.read(check.clone()).await?);
        }

        let mut repaired = stored_columns(store, &self.source).await?;
        repaired.retain(|own| {
            is_rewritten(&own.table) && !still_wrong.iter().any(|wrong| own.is(wrong))
        });
        if repaired.is_empty() {
            return Ok(());
        }
        super::update(store, &self.source, move |stored| {
            stored.wrong_units.retain(|own| !repaired.contains(own))
        })
        .await
    }
}

impl WrongColumn {
    fn is(&self, wrong: &WrongUnit) -> bool {
        self.column == wrong.column && is_same_table(&self.table, &wrong.table)
    }
}

async fn stored_columns(store: &Store, source: &str) -> Result<Vec<WrongColumn>> {
    Ok(super::read(store)
        .await?
        .remove(source)
        .unwrap_or_default()
        .wrong_units)
}
