//! The parts of a warning's declaration.

/// The declaration of one code, from which the commands and the reference work.
#[derive(Debug)]
pub struct WarningSpec {
    /// Whether it stops Sekali.
    pub severity: Severity,
    /// What has to be read to find it. The config file alone may show some of its cases.
    pub needs: SearchInput,
    /// What it means, in Markdown.
    pub meaning: &'static str,
    /// What to do about it, in Markdown.
    pub remedy: &'static str,
}

/// How `serve`, `reload` and `check` treat a code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// An error that no user can have meant. Nothing lifts it.
    Error,
    /// An error that `check.accept` lifts.
    AcceptableError,
    /// An acceptable error, except in the cases that are [unsure](super::Warning::unsure).
    ErrorIfSure,
    /// Usually harmless. Only `check --strict` fails for it.
    Warning,
}

/// What a search has to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchInput {
    /// Only the configuration.
    File,
    /// The database's settings, grants or tables.
    Database,
    /// Events that have arrived. That is too slow for a start, so only `doctor` does it.
    Events,
}
