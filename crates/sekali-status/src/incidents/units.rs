//! Records the columns that have been written with an amount in the wrong unit.
//!
//! A corrected configuration does not correct the rows. So the record stays until they were written
//! again as a whole, by a rebuild or an import.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sekali_db::error::Result;
use sekali_db::{Store, UnitCheck, WrongUnit, is_same_table};
use sekali_model::warning::Warning;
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
    /// Whether the column's type was changed back since.
    is_corrected: bool,
}

/// Checks the units of one source's writes.
#[derive(Clone)]
pub struct UnitWatch {
    source: Arc<str>,
    /// Each check, after the name of its effect.
    checks: Vec<(String, UnitCheck)>,
    /// The wrong columns of each check, by its index, as this process has last recorded them.
    recorded: BTreeMap<usize, Vec<String>>,
    /// The indexes of the checks that are due, because their tables were written.
    due: BTreeSet<usize>,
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
            recorded: BTreeMap::new(),
            due: BTreeSet::new(),
        }
    }

    /// Returns whether the source writes no amount that could have the wrong unit.
    pub fn is_empty(&self) -> bool {
        self.checks.is_empty()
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

    /// Checks the tables that this process has written since the last call, and records what it
    /// finds.
    pub async fn record_written(&mut self, store: &Store) -> Result<()> {
        for (index, (effect, check)) in self.checks.iter().enumerate() {
            // A check stays due until it has succeeded.
            self.due.extend(check.take_written().then_some(index));
            if !self.due.contains(&index) {
                continue;
            }

            let wrong = store.read(check.clone()).await?;
            let columns = Vec::from_iter(wrong.iter().map(|one| one.column.clone()));
            if self.recorded.get(&index) != Some(&columns) {
                let (effect, now_ms) = (effect.clone(), store.clock().now_ms());
                update(store, &self.source, move |stored| {
                    note_write(stored, &effect, &wrong, now_ms)
                })
                .await?;
                self.recorded.insert(index, columns);
            }
            self.due.remove(&index);
        }
        Ok(())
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
        update(store, &self.source, move |stored| {
            stored.retain(|own| !repaired.contains(own))
        })
        .await
    }
}

impl WrongColumn {
    fn is(&self, wrong: &WrongUnit) -> bool {
        self.column == wrong.column && is_same_table(&self.table, &wrong.table)
    }
}

/// Notes that an effect has run, and which of its columns got the wrong unit.
fn note_write(stored: &mut Vec<WrongColumn>, effect: &str, wrong: &[WrongUnit], now_ms: i64) {
    for own in stored.iter_mut().filter(|own| own.effect == effect) {
        let is_wrong = wrong.iter().any(|one| own.is(one));
        if is_wrong && own.is_corrected {
            own.began_at = now_ms;
        }
        own.is_corrected = !is_wrong;
    }

    for one in wrong {
        if !stored.iter().any(|own| own.effect == effect && own.is(one)) {
            stored.push(WrongColumn {
                table: one.table.clone(),
                column: one.column.clone(),
                effect: effect.to_owned(),
                message: one.message.clone(),
                since: now_ms,
                began_at: now_ms,
                is_corrected: false,
            });
        }
    }
}

async fn stored_columns(store: &Store, source: &str) -> Result<Vec<WrongColumn>> {
    Ok(super::read(store)
        .await?
        .remove(source)
        .unwrap_or_default()
        .wrong_units)
}

/// Changes a source's columns. It writes nothing if they would stay the same.
async fn update(
    store: &Store,
    source: &str,
    change: impl Fn(&mut Vec<WrongColumn>) + Send + Sync + 'static,
) -> Result<()> {
    let stored = stored_columns(store, source).await?;
    let mut changed = stored.clone();
    change(&mut changed);
    if changed == stored {
        return Ok(());
    }
    super::update(store, source, move |own| change(&mut own.wrong_units)).await
}
