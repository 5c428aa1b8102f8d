//! What a rebuild has found: the rows that the database refuses, and what it has changed or, in a
//! dry run, would change.

use std::collections::BTreeMap;

use sekali_model::private::{HIDDEN, without_client_secrets};
use serde::Serialize;

/// How many examples are kept of each kind of change.
const MAX_EXAMPLES: usize = 3;
/// How many refused rows and contradicted events are named.
pub(super) const MAX_NAMED: usize = 100;
/// Longer values are cut in examples.
const MAX_VALUE_CHARS: usize = 60;

/// The findings of a pass. The names of its fields are those of `rebuild --json`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RebuildReport {
    /// The rows that the database refuses, each with the reason.
    pub refused: RowTally<MAX_NAMED>,
    /// The applied events that contradict their signatures, each with its entity.
    pub contradicted: RowTally<MAX_NAMED>,
    /// The created rows.
    pub created: RowTally<MAX_EXAMPLES>,
    /// The deleted rows.
    pub deleted: RowTally<MAX_EXAMPLES>,
    /// How many rows have changed.
    pub changed: u64,
    /// The changes of each column.
    pub columns: BTreeMap<String, RowTally<MAX_EXAMPLES>>,
    /// The rows that have left their lists, if the rebuild deletes no row.
    pub left_over: RowTally<MAX_EXAMPLES>,
    /// The rows that keep a state which Sekali did not write.
    pub guarded: RowTally<MAX_EXAMPLES>,
}

/// A number of rows, and a description of the first `N`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RowTally<const N: usize> {
    /// How many there are.
    pub count: u64,
    /// The first of them.
    pub examples: Vec<String>,
}

impl<const N: usize> RowTally<N> {
    pub(super) fn add(&mut self, describe: impl FnOnce() -> String) {
        self.count += 1;
        if self.examples.len() < N {
            self.examples.push(describe());
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.count += other.count;
        self.examples.extend(other.examples);
        self.examples.truncate(N);
    }
}

impl RebuildReport {
    /// Returns how many rows are created, changed or deleted.
    pub fn total(&self) -> u64 {
        self.created.count + self.changed + self.deleted.count
    }

    pub(super) fn refuse(&mut self, row: String) {
        self.refused.add(|| row);
    }

    /// Notes the changes of one row. Each column comes with whether it is private, and with its
    /// texts before and after.
    pub(super) fn change<'c>(
        &mut self,
        describe: impl Fn() -> String,
        columns: impl Iterator<Item = (&'c str, bool, [Option<String>; 2])>,
    ) {
        let mut has_changed = false;
        for (name, is_private, texts) in columns {
            let [before, after] = texts.map(|text| match text.map(without_client_secrets) {
                None => "NULL".to_owned(),
                Some(_) if is_private => HIDDEN.to_owned(),
                Some(text) if text.chars().count() > MAX_VALUE_CHARS => format!(
                    "{:?}…",
                    String::from_iter(text.chars().take(MAX_VALUE_CHARS))
                ),
                Some(text) => format!("{text:?}"),
            });
            self.columns
                .entry(name.to_owned())
                .or_default()
                .add(|| format!("{}: {before} → {after}", describe()));
            has_changed = true;
        }
        self.changed += u64::from(has_changed);
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.refused.merge(other.refused);
        self.contradicted.merge(other.contradicted);
        self.created.merge(other.created);
        self.deleted.merge(other.deleted);
        self.left_over.merge(other.left_over);
        self.guarded.merge(other.guarded);
        self.changed += other.changed;
        for (name, tally) in other.columns {
            self.columns.entry(name).or_default().merge(tally);
        }
    }
}
