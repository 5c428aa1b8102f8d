//! Warnings: settings that can be used but carry a risk.
//!
//! Each kind is declared once, in `codes`. That declaration decides which searches a command runs,
//! and which warnings it shows.
//!
//! # Add a warning
//!
//! 1. Declare it at the end of `warning/codes.rs`, with `strict: OnlyAll` unless it is about a new
//!    key. `sekali explain` and the reference print its `meaning` and `remedy`. `found_by` names
//!    the search that finds it, and the search decides whether it needs the file, the database or
//!    events. `shown_by` names the commands.
//! 2. Return `Warning::new(WarningCode::NAME, message)` from that search. Each variant of
//!    `WarningSearch` names its function. Add `.about(effect)` if the warning is about one effect,
//!    so that `check.accept` can single it out.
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
//! Another test fails if `shown_by` has a command that cannot run the search.

use std::fmt;

mod codes;
mod spec;

pub use codes::WarningCode;
pub use spec::{SearchInput, Strictness, WarningCommand, WarningSearch, WarningSpec};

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
}

impl Warning {
    /// Creates a warning.
    pub fn new(code: WarningCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            effect: None,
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

    /// Returns whether `check --strict` fails on this warning.
    pub fn is_strict(self) -> bool {
        self.spec().strict == Strictness::Always
    }
}

impl WarningCommand {
    /// Returns whether this command shows warnings with this code.
    pub fn shows(self, code: WarningCode) -> bool {
        code.spec().shown_by.contains(&self)
    }

    /// Returns whether this command runs a search.
    /// It does if it shows any of the warnings that the search finds.
    pub fn runs(self, search: WarningSearch) -> bool {
        WarningCode::ALL
            .iter()
            .any(|code| code.spec().found_by == search && self.shows(*code))
    }

    /// Keeps the warnings that this command shows.
    pub fn select(self, found: &[Warning]) -> impl Iterator<Item = &Warning> {
        found.iter().filter(move |warning| self.shows(warning.code))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each command can call only some searches.
    /// It would silently miss a warning that another search finds.
    #[test]
    fn each_command_is_able_to_run_its_searches() {
        use WarningCommand::{Check, Doctor, Reload, Serve};
        for code in WarningCode::ALL {
            let able: &[WarningCommand] = match code.spec().found_by {
                WarningSearch::Settings | WarningSearch::Effects | WarningSearch::Connection => {
                    &[Check, Doctor, Serve]
                }
                WarningSearch::Tables => &[Check, Serve],
                WarningSearch::PacketSize | WarningSearch::Providers => &[Check],
                WarningSearch::Catalog
                | WarningSearch::RecentEvents
                | WarningSearch::StoredOrder
                | WarningSearch::ListRows => &[Check, Doctor, Reload],
            };
            for command in code.spec().shown_by {
                assert!(able.contains(command), "{command:?} cannot find {code}");
            }
        }
    }
}
