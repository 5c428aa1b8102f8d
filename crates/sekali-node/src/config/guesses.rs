//! Finds the marks with which `sekali init` flags a setting as a guess.
//!
//! A mark is a comment on a separate line. So it does not change the effect that it is in.

use std::ops::Range;

use sekali_model::warning::{Warning, WarningCode};

use super::Config;
use super::location::line_of;

/// How the line of a mark begins.
pub const GUESS_MARK: &str = "# sekali-guess:";

impl Config {
    /// Returns a warning for each mark in the file, or in one source.
    pub fn guesses(&self, source: Option<&str>) -> Vec<Warning> {
        let (name, text) = &self.file;
        let lines = source.map_or(0..usize::MAX, |id| self.lines_of_source(id));
        let guess = |(number, line): (usize, &str)| {
            let about = line.trim().strip_prefix(GUESS_MARK)?.trim();
            let message = format!(
                "{name}:{number}: {about}; check the setting, and then delete \
                this comment line"
            );
            lines
                .contains(&number)
                .then(|| Warning::new(WarningCode::Guess, message))
        };
        (1..).zip(text.lines()).filter_map(guess).collect()
    }

    /// Returns the line numbers from the start of a source to the start of the next source.
    fn lines_of_source(&self, id: &str) -> Range<usize> {
        let from_here = self.source.iter().skip_while(|source| source.id != id);
        let mut starts =
            from_here.map(|source| line_of(&self.file.1, &format!("source.{}", source.id)));
        let first = starts.next().flatten().unwrap_or(0);
        let end = starts.next().flatten().unwrap_or(usize::MAX);
        first..end
    }
}
