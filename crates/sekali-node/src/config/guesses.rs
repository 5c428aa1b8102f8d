//! The marks by which `init` says that a setting is a guess.
//!
//! A mark is a comment on a line of its own. So it changes nothing about its effect, and nodes of earlier releases can read the file.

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
            let message = format!("{name}:{number}: {about}; once that is right, delete this line");
            lines
                .contains(&number)
                .then(|| Warning::new(WarningCode::Guess, message))
        };
        (1..).zip(text.lines()).filter_map(guess).collect()
    }

    /// Returns the numbers of the lines from a source to the next one.
    fn lines_of_source(&self, id: &str) -> Range<usize> {
        let from_here = self.source.iter().skip_while(|source| source.id != id);
        let mut starts =
            from_here.map(|source| line_of(&self.file.1, &format!("source.{}", source.id)));
        starts.next().flatten().unwrap_or(0)..starts.next().flatten().unwrap_or(usize::MAX)
    }
}
