//! The marks by which `init` says that a setting is a guess.
//!
//! A mark is a comment on a line of its own. So it changes nothing about its effect, and nodes of earlier releases can read the file.

use sekali_model::warning::{Warning, WarningCode};

use super::Config;
use super::location::line_of;

/// How the line of a mark begins.
pub(crate) const GUESS_MARK: &str = "# sekali-guess:";

impl Config {
    /// Returns a warning for each mark in the file, or for each one that is not in another source than `source`.
    pub(crate) fn guesses(&self, source: Option<&str>) -> Vec<Warning> {
        let (name, text) = &self.file;
        let guess = |(number, line): (usize, &str)| {
            let about = line.trim().strip_prefix(GUESS_MARK)?.trim();
            let mut ids = self.source.iter().map(|source| &*source.id);
            let owner = ids.rfind(|id| {
                line_of(text, &format!("source.{id}")).is_some_and(|start| start < number)
            });
            let is_meant = source
                .zip(owner)
                .is_none_or(|(source, owner)| source == owner);
            let message = format!("{name}:{number}: {about}; once that is right, delete this line");
            is_meant.then(|| Warning::new(WarningCode::Guess, message))
        };
        (1..).zip(text.lines()).filter_map(guess).collect()
    }
}
