//! Marks what `init` has guessed. At a terminal it asks first, and an answer takes the place of the mark.

use sekali_node::config::GUESS_MARK;

use super::columns::MappedColumn;
use super::plan::InitPlan;

/// Asks a question. Returns `None` for an empty answer.
pub(super) type Ask<'a> = &'a mut dyn FnMut(&str) -> anyhow::Result<Option<String>>;

pub(super) fn marks<'g>(subject: &str, guesses: impl IntoIterator<Item = &'g String>) -> String {
    guesses
        .into_iter()
        .map(|guess| mark(&format!("{subject}: {guess}")))
        .collect()
}

pub(super) fn column_mark(table: &str, mapped: &MappedColumn) -> String {
    mapped
        .guess
        .iter()
        .map(|guess| mark(&format!("{table}.{} {guess}", mapped.column)))
        .collect()
}

/// A guess may quote a sample, whose text must not end the comment.
fn mark(guess: &str) -> String {
    format!("{GUESS_MARK} {}\n", guess.replace(char::is_control, " "))
}

/// Lists the marks in the text of some effects.
pub(super) fn summary(effects: &str) -> String {
    let mut guesses = Vec::new();
    for guess in effects
        .lines()
        .filter_map(|line| line.strip_prefix(GUESS_MARK))
    {
        if !guesses.contains(&guess) {
            guesses.push(guess);
        }
    }
    if guesses.is_empty() {
        return String::new();
    }
    format!(
        "these are guesses; `check --strict` and `test` fail until you delete their lines, which begin with `{GUESS_MARK}`\n {}\n\n",
        guesses.join("\n ")
    )
}

impl InitPlan {
    /// Asks about each guess. An empty answer keeps its mark.
    pub(super) fn ask(&mut self, ask: Ask<'_>) -> anyhow::Result<()> {
        if self.map.as_ref().is_some_and(|map| !map.is_complete()) {
            return Ok(());
        }
        let (table, object) = (&self.table, &mut self.object);
        if let Some(guess) = &object.types_guess
            && let Some(answer) = ask(&format!(
                "{table}: {guess}.\nIs that right? yes, or the types with commas between them [decide later]"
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
        let lists = self
            .lists
            .iter_mut()
            .map(|list| (&list.table, &mut list.map));
        for (table, map) in self.map.iter_mut().map(|map| (table, map)).chain(lists) {
            confirm_all(table, &mut map.guesses, ask)?;
            for mapped in map.key.iter_mut().chain(&mut map.columns) {
                if let Some(guess) = &mapped.guess
                    && confirm(&format!("{table}.{} {guess}", mapped.column), ask)?
                {
                    mapped.guess = None;
                }
            }
            for mapped in map
                .starting
                .iter_mut()
                .filter(|mapped| mapped.guess.is_some())
            {
                let question = format!(
                    "With which value does {table}.{} start in a new row? Write \"\" for empty text [decide later]",
                    mapped.column
                );
                if let Some(answer) = ask(&question)? {
                    let text = serde_json::from_str(&answer).unwrap_or(answer);
                    (mapped.from, mapped.guess) = (format!("literal:{text}"), None);
                }
            }
        }
        Ok(())
    }
}

const YES: [&str; 2] = ["y", "yes"];
const NO: [&str; 2] = ["n", "no"];

fn is_one_of(answer: &str, words: [&str; 2]) -> bool {
    words.contains(&&*answer.to_lowercase())
}

fn confirm(guess: &str, ask: Ask<'_>) -> anyhow::Result<bool> {
    let answer = ask(&format!(
        "{guess}.\nIs it right as it is? yes [decide later]"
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
