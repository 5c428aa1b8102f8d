//! Builds a `sekali storm` command that the user can paste into a shell.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use sekali_model::text::shell_word;

use crate::samples::SampleArgs;

/// The words of a command, each quoted for the shell.
pub(crate) struct CommandLine {
    words: Vec<String>,
    reads_standard_input: bool,
}

impl CommandLine {
    /// Begins a storm against `url`, with these files of events.
    pub(crate) fn storm(url: &str, files: &[PathBuf]) -> Self {
        let mut words = vec!["sekali storm".to_owned(), shell_word(url)];
        for file in files {
            words.push(shell_word(&file.display().to_string()));
        }
        Self {
            words,
            reads_standard_input: files.iter().any(|file| file.as_os_str() == "-"),
        }
    }

    /// Adds an option that takes no value.
    pub(crate) fn flag(&mut self, name: &str) {
        self.words.push(format!("--{name}"));
    }

    /// Adds an option if it has a value.
    pub(crate) fn option(&mut self, name: &str, value: Option<impl Display>) {
        let Some(value) = value.map(|value| value.to_string()) else {
            return;
        };
        // After a space, such a value would be read as the next option.
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        self.words
            .push(format!("--{name}{separator}{}", shell_word(&value)));
    }

    /// Adds an option if it has a path.
    pub(crate) fn path(&mut self, name: &str, path: Option<&Path>) {
        self.option(name, path.map(Path::display));
    }

    /// Adds the options that choose and edit the events.
    pub(crate) fn samples(&mut self, samples: &SampleArgs) {
        self.option("scenario", samples.scenario.as_ref());
        for assignment in &samples.set {
            self.option("set", Some(assignment));
        }
        for (name, value) in &samples.headers {
            let value = String::from_utf8_lossy(value.as_bytes());
            self.option("header", Some(format!("{name}:{value}")));
        }
    }

    /// Returns the command as one line.
    pub(crate) fn finish(mut self) -> String {
        if self.reads_standard_input {
            self.words
                .push("# with the same events on standard input".to_owned());
        }
        self.words.join(" ")
    }
}
