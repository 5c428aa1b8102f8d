//! Counts which of a column's words occur with which of a field's words.
//!
//! Such a table is no [`Conversion`], and no effect is made from it. Rows show which field a column
//! copies, and not what a word means: the old handler may have ignored a state, or missed the
//! events of the few objects that have it.

use std::collections::{BTreeMap, BTreeSet};

use sekali_db::ColumnType;

use super::{ColumnValues, Conversion, History};
use crate::init::read::names;

const MAX_WORDS: usize = 12;
/// Only the words of a state or a plan may be written into the config file. So a table is printed
/// only if the field's name has one of these, and for a text column also the column's name.
/// Otherwise a column `seller` with one person for each product would put people's names into the
/// file.
const NAMES_OF_WORDS: [&str; 11] = [
    "status", "state", "type", "action", "plan", "tier", "level", "price", "product", "variant",
    "interval",
];

/// The number of rows with each of a column's values. `None` is null.
type RowCounts = BTreeMap<Option<String>, usize>;

/// How the few values of a column go with the few values of a field.
/// Stale rows count too, since they may have a word of their own.
pub(crate) struct WordTable {
    /// A value source, or one of the preset's jq filters.
    pub(crate) path: String,
    /// The column's values for each value of the field. `None` is a field that is null or absent.
    counts: BTreeMap<Option<String>, RowCounts>,
    /// The field's values in all events, also in the older ones.
    pub(crate) sent: BTreeSet<String>,
}

/// Builds a table for each field with few values, if the column has few values and may hold a state
/// or a plan.
pub(super) fn tables(column: &ColumnValues, histories: &[History<'_>]) -> Vec<WordTable> {
    let may_hold_words = match column.column_type {
        ColumnType::Enum(_)
        | ColumnType::Boolean
        | ColumnType::Flag(_)
        | ColumnType::Integer(_) => true,
        ColumnType::Text { .. } => names_words(&column.name),
        _ => false,
    };
    if !may_hold_words || !has_few_words(column.cells.iter().map(Option::as_deref)) {
        return Vec::new();
    }

    let paths: BTreeSet<&str> = histories
        .iter()
        .flat_map(|history| history.paths())
        .collect();
    paths
        .into_iter()
        .filter(|path| has_few_words(histories.iter().map(|history| history.value(path))))
        .map(|path| WordTable::count(path, column, histories))
        .collect()
}

fn has_few_words<'v>(values: impl Iterator<Item = Option<&'v str>>) -> bool {
    let words: BTreeSet<&str> = values.flatten().filter(|word| !word.is_empty()).collect();
    (1..=MAX_WORDS).contains(&words.len())
}

fn names_words(name: &str) -> bool {
    names::words(name)
        .iter()
        .any(|word| NAMES_OF_WORDS.contains(&&**word))
}

impl WordTable {
    fn count(path: &str, column: &ColumnValues, histories: &[History<'_>]) -> Self {
        let mut counts = BTreeMap::<Option<String>, RowCounts>::new();
        for (history, cell) in histories.iter().zip(&column.cells) {
            let word = history.value(path).map(str::to_owned);
            let cells = counts.entry(word).or_default();
            *cells.entry(cell.clone()).or_default() += 1;
        }

        let events = histories.iter().flat_map(|history| history.0);
        Self {
            path: path.to_owned(),
            counts,
            sent: events
                .filter_map(|event| event.get(path)?.clone())
                .collect(),
        }
    }

    /// Lists each pair of the field's value and the column's, with its number of rows.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (Option<&str>, Option<&str>, usize)> {
        self.counts.iter().flat_map(|(word, cells)| {
            cells
                .iter()
                .map(|(cell, rows)| (word.as_deref(), cell.as_deref(), *rows))
        })
    }

    pub(crate) fn rows(&self) -> usize {
        self.pairs().map(|(_, _, rows)| rows).sum()
    }

    /// Lists the column's words. Null and empty text are none.
    pub(crate) fn stored(&self) -> impl Iterator<Item = &str> {
        self.pairs()
            .filter_map(|(_, cell, _)| cell)
            .filter(|cell| !cell.is_empty())
    }

    /// Returns the number of rows that differ from a copy of the field in this letter case.
    pub(crate) fn errors_of_copy(&self, case: &Conversion) -> usize {
        self.pairs()
            .filter(|(word, cell, _)| word.map(|word| case.spell(word)).as_deref() != *cell)
            .map(|(_, _, rows)| rows)
            .sum()
    }

    /// Returns the number of rows that lack the value which the column has most often with their
    /// word.
    pub(crate) fn exceptions(&self) -> usize {
        let commonest = self
            .counts
            .values()
            .filter_map(|cells| cells.values().max());
        self.rows() - commonest.sum::<usize>()
    }

    /// Returns whether its words may be written into the config file.
    pub(crate) fn is_printable(&self) -> bool {
        let is_word = |text: &str| {
            text.len() <= 64
                && text
                    .chars()
                    .all(|letter| letter.is_alphanumeric() || "_-.:/ ".contains(letter))
        };
        let mut texts = self.pairs().flat_map(|(word, cell, _)| [word, cell]);
        names_words(&self.path) && texts.all(|text| text.is_none_or(is_word))
    }
}
