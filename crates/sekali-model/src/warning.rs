//! Settings that can be parsed, but lead or may lead to a wrong result.
//!
//! Each kind is declared once, in `codes`, with a [`Severity`] that says whether it is an error.
//! `serve`, `reload` and `check` all ask [`Accepted`] about what they have found, so they agree.
//!
//! # Add a code
//!
//! First ask whether Sekali can do the right thing by itself. If not, and the setting can lose,
//! double or leak something, it is an error. A warning is only for what is usually harmless, and
//! advice on tuning belongs to `doctor`.
//!
//! 1. Declare it in `warning/codes.rs`. `sekali explain` and the reference print its `meaning` and
//!    `remedy`.
//! 2. Return `Warning::new(WarningCode::NAME, message)` from `Source::risks`, `Config::warnings` or
//!    an effect's `Check`. The message names the line to write. Add `.about(effect)` if it is about
//!    one effect, so that `check.accept` can single it out.
//! 3. Stage it in a config file in the server's `tests/it/snapshots/cases`, or else in
//!    `snapshots/warnings.rs`.
//! 4. Write the snapshots and the reference with the command below, and read the difference. Some
//!    snapshots need the database servers that `./test` installs. Run the command twice. The first
//!    run may fail, because `every_warning_is_shown` can read a snapshot before it is rewritten.
//!
//! ```text
//! INSTA_UPDATE=always SEKALI_WRITE_DOCS=1 cargo test --tests -- --include-ignored snapshots:: reference::
//! ```
//!
//! No command needs a change. If you forget step 2 or 3, `every_warning_is_shown` names the code.

use std::fmt;

mod accepted;
mod codes;
mod spec;

pub use accepted::Accepted;
pub use codes::WarningCode;
pub use spec::{SearchInput, Severity, WarningSpec};

/// A risk in the configuration or in the database.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Warning {
    /// The kind of risk.
    pub code: WarningCode,
    /// What may go wrong and what to do about it.
    pub message: String,
    /// The name of the effect that the warning is about.
    /// With it, `check.accept` can accept the warning for this effect only.
    pub effect: Option<String>,
    /// Whether it stops Sekali, unless it is accepted.
    pub is_error: bool,
}

impl Warning {
    /// Creates a warning.
    pub fn new(code: WarningCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            effect: None,
            is_error: code.spec().severity != Severity::Warning,
        }
    }

    /// Marks a case of [`Severity::ErrorIfSure`] that may well be harmless, and so is only a
    /// warning.
    #[must_use]
    pub fn unsure(self) -> Self {
        debug_assert_eq!(self.code.spec().severity, Severity::ErrorIfSure);
        Self {
            is_error: false,
            ..self
        }
    }

    /// Returns the entry of `check.accept` that accepts it, or `None` if nothing does.
    pub fn accept_entry(&self) -> Option<String> {
        if self.code.spec().severity == Severity::Error {
            return None;
        }
        Some(match &self.effect {
            Some(effect) => format!("{}:{effect}", self.code),
            None => self.code.to_string(),
        })
    }

    /// Formats it for a user who has not accepted it. An error then says how to do that.
    pub fn with_hint(&self) -> String {
        match self.accept_entry() {
            Some(entry) if self.is_error => {
                format!("{self}; if you mean it, add {entry:?} to check.accept")
            }
            _ => self.to_string(),
        }
    }

    /// Sets the effect that the warning is about.
    #[must_use]
    pub fn about(self, effect: &str) -> Self {
        Self {
            effect: Some(effect.to_owned()),
            ..self
        }
    }

    /// Prefixes the message with the id of a source.
    #[must_use]
    pub fn of_source(self, id: &str) -> Self {
        Self {
            message: format!("source {id}: {}", self.message),
            ..self
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} [{}]", self.message, self.code)
    }
}

impl WarningCode {
    /// Returns whether `check.accept` has to name the effect.
    /// Accepting the code alone would also hide the next effect's warning.
    pub fn is_accepted_by_effect(self) -> bool {
        self == Self::UncheckedTenant
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_rare() {
        let may_warn = WarningCode::ALL.iter().filter(|code| {
            matches!(
                code.spec().severity,
                Severity::Warning | Severity::ErrorIfSure
            )
        });
        assert!(may_warn.count() <= 20);
    }
}
