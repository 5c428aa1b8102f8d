//! Asks the open questions at a terminal.
//! An answer takes the place of the mark, and an empty one keeps it.

use std::fmt::Write as _;

use super::columns::{MappedColumn, RowMap, Unwritten};
use super::plan::InitPlan;
use super::questions::Question;

/// Asks a question. Returns `None` for an empty answer.
pub(crate) type Ask<'a> = &'a mut dyn FnMut(&str) -> anyhow::Result<Option<String>>;

const YES: [&str; 2] = ["y", "yes"];
const NO: [&str; 2] = ["n", "no"];
const CHOSEN: &str = "your answer";

impl InitPlan {
    pub(crate) fn ask(&mut self, ask: Ask<'_>) -> anyhow::Result<()> {
        let table = &self.table;
        let object = &mut self.object;

        if let Some(guess) = &object.types_guess
            && let Some(answer) = ask(&format!(
                "{table}: {guess}.\nIs that right? yes, or the types with commas between them \
                 [decide later]"
            ))?
            && !is_one_of(&answer, NO)
        {
            if !is_one_of(&answer, YES) {
                object.changed = answer
                    .split(',')
                    .map(|one| one.trim_matches([' ', '"', '[', ']']).to_owned())
                    .collect();
                object.changed.retain(|types| !types.is_empty());
            }
            object.types_guess = None;
        }
        confirm_all(table, &mut object.guesses, ask)?;

        let own = self.map.iter_mut().map(|map| (table, map));
        let lists = self
            .lists
            .iter_mut()
            .map(|list| (&list.table, &mut list.map));
        for (table, map) in own.chain(lists) {
            confirm_all(table, &mut map.guesses, ask)?;
            map.ask_about_columns(table, ask)?;
        }

        // An answer may have given the state a column.
        let status = object.status().map(|field| &field.path);
        for mapped in self.map.iter_mut().flat_map(|map| &mut map.columns) {
            mapped.is_state |= status == Some(&mapped.from);
        }
        Ok(())
    }
}

impl RowMap {
    fn ask_about_columns(&mut self, table: &str, ask: Ask<'_>) -> anyhow::Result<()> {
        let left_open = self.ask_shared_questions(table, ask)?;
        let questions: Vec<(String, Question)> = self
            .questions()
            .into_iter()
            .filter(|(column, _)| !left_open.iter().any(|open| open == column))
            .map(|(column, question)| (column.to_owned(), question.clone()))
            .collect();

        for (column, question) in questions {
            let text = self.listing(table, &column, &question);
            while let Some(answer) = ask(&text)? {
                if self.take_answer(&column, &question, answer) {
                    break;
                }
            }
        }

        if let Some(question) = self.leftover_question(table)
            && confirm(&question, ask)?
        {
            for (_, why) in &mut self.unmapped {
                if matches!(why, Unwritten::NoLikelyField) {
                    *why = Unwritten::Own(CHOSEN);
                }
            }
        }
        Ok(())
    }

    /// Asks the questions that several columns share, and returns the columns that the user decides
    /// later.
    ///
    /// After a "no", each column keeps its own question.
    fn ask_shared_questions(&mut self, table: &str, ask: Ask<'_>) -> anyhow::Result<Vec<String>> {
        let mut left_open = Vec::new();
        for shared in self.shared_questions() {
            let is_among = |mapped: &&mut MappedColumn| shared.columns.contains(&mapped.column);
            let mut text = format!("\n{}.\n", shared.text(table));
            for mapped in self.columns.iter_mut().filter(is_among) {
                let _ = writeln!(text, "  {}  {}", mapped.column, with_example(mapped));
            }

            match ask(&(text + "Are they all right? yes or no [decide later]"))? {
                Some(answer) if is_one_of(&answer, YES) => {
                    for mapped in self.columns.iter_mut().filter(is_among) {
                        mapped.question = None;
                        mapped.evidence = Some(CHOSEN.to_owned());
                    }
                }
                Some(_) => {}
                None => left_open.extend(shared.columns),
            }
        }
        Ok(left_open)
    }

    /// Returns a question with its numbered answers.
    fn listing(&self, table: &str, column: &str, question: &Question) -> String {
        let mut text = format!("\n{table}.{column} {}.\n", question.doubt);
        for line in &question.word_table {
            let _ = writeln!(text, "    {line}");
        }
        for (number, answer) in (1..).zip(self.choices(column, question)) {
            let _ = writeln!(text, "  {number}  {}", with_example(&answer));
        }

        let is_named = |mapped: &MappedColumn| mapped.column == column;
        if self.starting.iter().any(is_named) {
            let pick = if question.answers.is_empty() {
                ""
            } else {
                "Pick a number, or write a value in quotes. "
            };
            return text
                + pick
                + "With which value does it start in a new row? Write \"\" for empty text [decide \
                    later]";
        }

        if !self.key.iter().any(is_named) {
            text += "  0  nothing; events leave it alone\n";
        }
        text + "What fills it? [decide later]"
    }

    /// Returns the answers to pick from.
    /// A question without any asks whether the present mapping is right.
    fn choices(&self, column: &str, question: &Question) -> Vec<MappedColumn> {
        if !question.answers.is_empty() {
            return question.answers.clone();
        }
        let written = self.key.iter().chain(&self.columns);
        written
            .filter(|mapped| mapped.column == column)
            .cloned()
            .collect()
    }

    /// Applies an answer. Returns `false` if it is none of the choices.
    fn take_answer(&mut self, column: &str, question: &Question, answer: String) -> bool {
        let is_named = |mapped: &MappedColumn| mapped.column == column;
        let settled = |mapped: MappedColumn| MappedColumn {
            question: None,
            evidence: Some(CHOSEN.to_owned()),
            ..mapped
        };

        let number = answer.parse::<usize>().ok();
        let picked = number.and_then(|number| {
            self.choices(column, question)
                .into_iter()
                .nth(number.checked_sub(1)?)
        });

        if let Some(key) = self.key.iter_mut().find(|key| is_named(key)) {
            let Some(picked) = picked else {
                return false;
            };
            *key = settled(picked);
            return true;
        }
        if let Some(start) = self.starting.iter_mut().find(|start| is_named(start))
            && picked.is_none()
        {
            let text = serde_json::from_str(&answer).unwrap_or(answer);
            *start = settled(MappedColumn::new(column, &format!("literal:{text}")));
            return true;
        }
        if picked.is_none() && number != Some(0) {
            return false;
        }

        let previous = self
            .columns
            .extract_if(.., |mapped| is_named(mapped))
            .next();
        let was_starting = self
            .starting
            .extract_if(.., |mapped| is_named(mapped))
            .count()
            > 0;
        self.unmapped.retain(|(name, _)| name != column);

        match picked {
            Some(picked) => {
                let was_required = previous.as_ref().is_some_and(|old| old.is_required);
                let was_same_state =
                    previous.is_some_and(|old| old.is_state && old.from == picked.from);
                self.columns.push(MappedColumn {
                    is_required: was_starting || was_required,
                    is_state: picked.is_state || was_same_state,
                    ..settled(picked)
                });
            }
            None => self
                .unmapped
                .push((column.to_owned(), Unwritten::Own(CHOSEN))),
        }
        true
    }
}

/// Says where a value comes from, and shows one from the user's data if there is one.
fn with_example(mapped: &MappedColumn) -> String {
    const MAX_SHOWN_CHARS: usize = 60;
    match &mapped.real_value {
        Some(value) => {
            let shown = String::from_iter(value.chars().take(MAX_SHOWN_CHARS));
            format!("{}, such as {shown:?}", mapped.source_name())
        }
        None => mapped.source_name(),
    }
}

fn is_one_of(answer: &str, words: [&str; 2]) -> bool {
    words.contains(&&*answer.to_lowercase())
}

fn confirm(question: &str, ask: Ask<'_>) -> anyhow::Result<bool> {
    let answer = ask(&format!(
        "\n{question}.\nIs it right as it is? yes [decide later]"
    ))?;
    Ok(answer.is_some_and(|answer| is_one_of(&answer, YES)))
}

fn confirm_all(table: &str, guesses: &mut Vec<String>, ask: Ask<'_>) -> anyhow::Result<()> {
    for guess in std::mem::take(guesses) {
        if !confirm(&format!("{table}: {guess}"), ask)? {
            guesses.push(guess);
        }
    }
    Ok(())
}
