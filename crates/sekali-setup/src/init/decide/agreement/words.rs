//! Decides about a column that holds a few words, such as a state or a plan.
//! It never decides what a word means.
//!
//! | the column's words | example | result |
//! | --- | --- | --- |
//! | are all words of one field | `active`, `canceled` | a copy of that field in the column's letter case, also if rows disagree |
//! | include one of the application's | `active`, `free` | not written; the question shows the table of words |
//! | come from several fields | a checkout's `paid` and `expired` | the same, since a copy of either field would change a word |
//!
//! Example: the old handler has missed two cancellations, and no other row can be paired with a
//! cancelled subscription. Every row for `canceled` then says `active`. A translation that follows
//! the rows would make all cancelled customers active.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use sekali_db::ColumnType;

use super::{ColumnCheck, is_enum};
use crate::init::decide::columns::{MappedColumn, Unwritten, default_word, is_filter};
use crate::init::decide::learn::{Candidate, Conversion, WordTable};
use crate::init::decide::questions::Question;
use crate::init::quoted;

/// With fewer rows, almost any column seems to follow the state.
const ROWS_FOR_WORDS: usize = 50;

impl ColumnCheck<'_> {
    /// Proposes a copy of the field that has all of the column's words.
    /// `namesake` is the mapping that its name suggests.
    pub(super) fn copy_of_words(&self, namesake: Option<&MappedColumn>) -> Option<Question> {
        if !self.holds_text() {
            return None;
        }
        let is_namesake = |table: &WordTable| namesake.is_some_and(|own| own.from == table.path);

        // Any field may have the same words by chance, so the column's name or its rows must point
        // to it.
        let is_likely = |table: &WordTable, errors: usize| {
            let is_telling = self.ranked.iter().any(|other| other.path == table.path);
            let is_similar = self.matcher.likeness(self.column, &table.path).is_similar();
            is_namesake(table)
                || is_telling
                || (namesake.is_some() && is_similar && errors * 2 < table.rows())
        };
        let (table, case, errors) = self
            .found
            .word_tables
            .iter()
            .filter_map(|table| {
                let case = self.letter_case(table)?;
                let errors = table.errors_of_copy(&case);
                Some((table, case, errors))
            })
            .filter(|(table, _, errors)| is_likely(table, *errors))
            .min_by_key(|(table, _, errors)| (*errors, !is_namesake(table)))?;

        let agrees = format!(
            "agrees in {} of {} rows",
            table.rows() - errors,
            table.rows()
        );
        let mut doubt = format!("has only words of its likeliest field, which {agrees}");
        if is_enum(self.column) {
            doubt +=
                "; it is an enum, so an event with a value that it lacks becomes a dead letter";
        }

        let candidate = Candidate {
            path: table.path.clone(),
            conversion: case,
            lookup: None,
            errors,
            errors_in_nulls: 0,
            real_value: table.sent.first().cloned(),
        };
        let copy = MappedColumn {
            is_state: is_namesake(table) && namesake.is_some_and(|own| own.is_state),
            evidence: Some(agrees),
            ..self.matcher.mapping_of(self.column, &candidate)
        };
        Some(Question::new(doubt).offering([copy].into_iter().chain(self.answers())))
    }

    /// Finds the table of a state that the column is named after or mostly copies.
    /// The caller knows that no field has all its words.
    ///
    /// A state has a fixed set of words, so one row with another word is enough.
    /// A price's id has not: such a row may have an old price.
    pub(super) fn table_of_state(&self, namesake: Option<&MappedColumn>) -> Option<&WordTable> {
        if !self.holds_text() {
            return None;
        }

        let named = namesake
            .filter(|own| own.is_state || self.has_fixed_words(&own.from))
            .map(|own| &own.from);
        let copied = self
            .ranked
            .first()
            .map(|best| &best.path)
            .filter(|path| self.has_fixed_words(path));

        named.into_iter().chain(copied).find_map(|path| {
            let mut tables = self.found.word_tables.iter();
            tables.find(|table| table.path == *path)
        })
    }

    /// Finds the table of the field whose words tell the column's values best, if that is better
    /// than any copy.
    pub(super) fn table_of_followed_field(&self) -> Option<&WordTable> {
        let matcher = self.matcher;
        let object = matcher.object;
        let unusual = self.found.unusual;

        let is_followed = |table: &&WordTable| {
            let exceptions = table.exceptions();
            let explains_column = unusual > 0 && exceptions * 2 <= unusual;
            let beats_copies = self.ranked.iter().all(|copy| exceptions < copy.errors);
            table.rows() >= ROWS_FOR_WORDS
                && table.sent.len() > 1
                && table.is_printable()
                && explains_column
                && beats_copies
        };

        let followed = self.found.word_tables.iter().filter(is_followed);
        followed.min_by_key(|table| {
            let path = &table.path;
            let is_state = self.is_state(path);
            // An event's type may go with the state in these rows, but a later event of that type
            // can have any state.
            let is_event_type = object.type_path.as_ref() == Some(path) && !is_state;
            let likeness = matcher.likeness(self.column, path);
            (
                is_event_type,
                table.exceptions(),
                !is_state,
                !matcher.is_described(path),
                Reverse(likeness.if_similar()),
                !path.starts_with(&object.at),
                path.len(),
            )
        })
    }

    /// Leaves the column unwritten, and shows the user the table from which to write its
    /// translation.
    pub(super) fn ask_for_translation(
        &self,
        table: &WordTable,
        namesake: Option<&MappedColumn>,
    ) -> Unwritten {
        let field = MappedColumn::new(&self.column.name, &table.path).source_name();
        let mut question = Question::new(format!(
            "is not written, because it has values of its own for {field}, and rows cannot show \
             what a word means; write a jq filter that translates each word"
        ));
        if table.is_printable() {
            question.word_table = self.lines_of(table);
        }

        // A copy is right if the application only adds its words to the provider's, as a shop adds
        // `shipped`.
        let copy = namesake.map(|own| MappedColumn {
            default: default_word(self.column),
            ..own.clone()
        });
        let flag = self.matcher.by_state(self.column);
        Unwritten::Asked(question.offering(copy.into_iter().chain(flag).chain(self.answers())))
    }

    /// Example: `"canceled" is stored as "free" in 10 rows`, and `"paused" occurs in no row`.
    fn lines_of(&self, table: &WordTable) -> Vec<String> {
        let pair = |(word, cell, rows): (Option<&str>, Option<&str>, usize)| {
            format!(
                "{} is stored as {} in {rows} {}",
                word.map_or("a missing value".to_owned(), quoted),
                cell.map_or("NULL".to_owned(), quoted),
                if rows == 1 { "row" } else { "rows" }
            )
        };
        let unseen = self
            .known_words(&table.path)
            .into_iter()
            .filter(|known| table.pairs().all(|(word, _, _)| word != Some(*known)))
            .map(|known| format!("{} occurs in no row", quoted(known)));
        table.pairs().map(pair).chain(unseen).collect()
    }

    /// Returns the letter case in which a field has all of the column's words.
    fn letter_case(&self, table: &WordTable) -> Option<Conversion> {
        let mut words = self.known_words(&table.path);
        words.extend(table.sent.iter().map(String::as_str));
        if self.is_state(&table.path) {
            words.extend(self.matcher.object.seen_states.iter().map(String::as_str));
        }

        // Another letter case needs a jq filter, which can read only the body.
        let is_in_body = table.path.starts_with('/') || is_filter(&table.path);
        let mut cases = vec![Conversion::Plain];
        if is_in_body {
            cases.extend(Conversion::LETTER_CASES);
        }

        cases.into_iter().find(|case| {
            let spelled: BTreeSet<String> = words.iter().map(|word| case.spell(word)).collect();
            table.stored().all(|cell| spelled.contains(cell))
        })
    }

    /// Returns the words that the preset knows for a field.
    fn known_words(&self, path: &str) -> BTreeSet<&str> {
        if let Some(listed) = self.listed_words(path) {
            return listed.iter().map(String::as_str).collect();
        }
        if !self.is_state(path) {
            return BTreeSet::new();
        }

        // `expire*` is no pattern here, or it would take an application's `expired` for the
        // provider's word. A state that joins two fields, such as `capture:challenge`, is no word
        // of either.
        let states = self.matcher.object.states.iter();
        states
            .flat_map(|known| &known.order)
            .map(|state| state.trim_end_matches('*'))
            .filter(|state| !state.is_empty() && !state.contains(['*', ':']))
            .collect()
    }

    fn listed_words(&self, path: &str) -> Option<&Vec<String>> {
        let object = self.matcher.object;
        let values = &object.description.as_ref()?.values;
        values.get(path.strip_prefix(&object.at)?)
    }

    fn has_fixed_words(&self, path: &str) -> bool {
        self.is_state(path) || self.listed_words(path).is_some()
    }

    fn is_state(&self, path: &str) -> bool {
        let object = self.matcher.object;
        let mut sources = object
            .states
            .iter()
            .flat_map(|known| &known.state)
            .chain(object.status().map(|field| &field.path))
            .chain(object.computed.get("status"));
        sources.any(|source| source == path)
    }

    fn holds_text(&self) -> bool {
        matches!(
            self.column.column_type,
            ColumnType::Text { .. } | ColumnType::Enum(_)
        )
    }
}
