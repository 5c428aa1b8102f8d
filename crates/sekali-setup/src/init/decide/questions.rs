//! What `init` cannot know. In the file, each question is a mark, followed by its answers as lines
//! to uncomment.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use sekali_node::config::GUESS_MARK;

use super::columns::{MappedColumn, RowMap, Unwritten};

const MAX_ANSWERS: usize = 3;

/// An open point about one column.
#[derive(Clone)]
pub(crate) struct Question {
    /// What is open. The text follows `table.column`, and never has a value from the user's data.
    pub(crate) doubt: String,
    /// Lines that show which of the column's words go with which of the provider's.
    /// They follow the doubt.
    pub(crate) word_table: Vec<String>,
    /// The ways to fill the column, the likeliest first.
    pub(crate) answers: Vec<MappedColumn>,
    /// Whether it is asked only because no name matches.
    /// Such a column says nothing about which object the table holds.
    pub(crate) is_by_likeness: bool,
    /// Whether it only asks for a confirmation, so that all columns with the same doubt can share
    /// one question.
    is_shared: bool,
}

/// One question about several columns.
pub(crate) struct SharedQuestion {
    pub(crate) columns: Vec<String>,
    doubt: String,
}

impl SharedQuestion {
    pub(crate) fn text(&self, table: &str) -> String {
        let names = Vec::from_iter(
            self.columns
                .iter()
                .map(|column| format!("{table}.{column}")),
        );
        format!("each of {} {}", names.join(", "), self.doubt)
    }
}

impl Question {
    pub(crate) fn new(doubt: impl Into<String>) -> Self {
        Self {
            doubt: doubt.into(),
            word_table: Vec::new(),
            answers: Vec::new(),
            is_by_likeness: false,
            is_shared: false,
        }
    }

    /// Creates a question that is asked once for all columns with this doubt.
    pub(crate) fn shared(doubt: impl Into<String>) -> Self {
        Self {
            is_shared: true,
            ..Self::new(doubt)
        }
    }

    /// Adds answers until there are three different ones.
    pub(crate) fn offering(mut self, answers: impl IntoIterator<Item = MappedColumn>) -> Self {
        for answer in answers {
            let is_new = self.answers.iter().all(|known| !known.is_same(&answer));
            if is_new && self.answers.len() < MAX_ANSWERS {
                self.answers.push(MappedColumn {
                    question: None,
                    ..answer
                });
            }
        }
        self
    }

    /// Writes the column with the first answer until the user decides.
    /// Without an answer, it stays unwritten.
    pub(crate) fn with_likeliest(self) -> Result<MappedColumn, Unwritten> {
        match self.answers.first().cloned() {
            Some(first) => Ok(MappedColumn {
                question: Some(self),
                ..first
            }),
            None => Err(Unwritten::Asked(self)),
        }
    }

    /// Returns the question as one line, with its answers.
    pub(crate) fn text(&self, table: &str, column: &str) -> String {
        let mut text = format!("{table}.{column} {}", self.doubt);
        let answers: Vec<String> = self.answers.iter().map(MappedColumn::source_name).collect();
        if !answers.is_empty() {
            let _ = write!(text, "; it may hold {}", answers.join(" or "));
        }
        text
    }
}

impl MappedColumn {
    /// Returns whether two mappings write the same value.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.from == other.from
            && self.lookup == other.lookup
            && self.translation == other.translation
            && self.minor_units == other.minor_units
    }

    /// Says in a few words where the value comes from.
    pub(crate) fn source_name(&self) -> String {
        const MAX_FILTER_CHARS: usize = 64;
        let mut text = match &*self.from {
            "" => "the whole body".to_owned(),
            filter if self.is_computed() && filter.chars().count() > MAX_FILTER_CHARS => {
                format!(
                    "the filter {}…",
                    String::from_iter(filter.chars().take(MAX_FILTER_CHARS))
                )
            }
            filter if self.is_computed() => format!("the filter {filter}"),
            path => path.to_owned(),
        };

        if let Some(lookup) = &self.lookup {
            let _ = write!(text, " (looked up in {}.{})", lookup.table, lookup.by);
        }
        if let Some(filter) = &self.translation {
            let _ = write!(text, " ({filter})");
        }
        if self.minor_units.is_some() {
            text += " (converted from minor units)";
        }
        text
    }
}

impl RowMap {
    /// Returns the question about all columns for which no field is likely.
    ///
    /// They share one, because a table of users can have twenty, and the answer is nearly always
    /// that they are the application's.
    pub(crate) fn leftover_question(&self, table: &str) -> Option<String> {
        let names: Vec<String> = self
            .unmapped
            .iter()
            .filter(|(_, why)| matches!(why, Unwritten::NoLikelyField))
            .map(|(column, _)| format!("{table}.{column}"))
            .collect();
        if names.is_empty() {
            return None;
        }

        Some(format!(
            "no field is likely for {}, so no event writes that; add a line for each column that \
             the provider should fill",
            names.join(", ")
        ))
    }

    /// Lists the questions that two or more columns share.
    pub(crate) fn shared_questions(&self) -> Vec<SharedQuestion> {
        let mut columns_by_doubt = BTreeMap::<&str, Vec<String>>::new();
        for mapped in &self.columns {
            if let Some(question) = &mapped.question
                && question.is_shared
            {
                columns_by_doubt
                    .entry(&question.doubt)
                    .or_default()
                    .push(mapped.column.clone());
            }
        }

        columns_by_doubt
            .into_iter()
            .filter(|(_, columns)| columns.len() > 1)
            .map(|(doubt, columns)| SharedQuestion {
                columns,
                doubt: doubt.to_owned(),
            })
            .collect()
    }

    /// Lists the questions about single columns, each with its column's name.
    pub(crate) fn questions(&self) -> Vec<(&str, &Question)> {
        let written = self.key.iter().chain(&self.columns).chain(&self.starting);
        let unwritten = self.unmapped.iter().filter_map(|(column, why)| match why {
            Unwritten::Asked(question) => Some((&**column, question)),
            _ => None,
        });
        written
            .filter_map(|mapped| Some((&*mapped.column, mapped.question.as_ref()?)))
            .chain(unwritten)
            .collect()
    }
}

/// Writes a mark for each question about a whole table.
pub(crate) fn marks<'g>(table: &str, guesses: impl IntoIterator<Item = &'g String>) -> String {
    guesses
        .into_iter()
        .map(|guess| mark(&format!("{table}: {guess}")))
        .collect()
}

/// A question may quote the names in a sample, which must not end the comment.
pub(crate) fn mark(text: &str) -> String {
    format!("{GUESS_MARK} {}\n", text.replace(char::is_control, " "))
}

/// Lists the marks in the text of some effects.
pub(crate) fn summary(effects: &str) -> String {
    let mut questions = Vec::new();
    for question in effects
        .lines()
        .filter_map(|line| line.strip_prefix(GUESS_MARK))
    {
        if !questions.contains(&question) {
            questions.push(question);
        }
    }
    if questions.is_empty() {
        return String::new();
    }

    format!(
        "these questions are open; `serve`, `check` and `test` fail until you delete their lines, \
         which begin with `{GUESS_MARK}`\n {}\n\n",
        questions.join("\n ")
    )
}
