//! Accepts the warning `repeating_type` for the effect that `init --app` writes, and tells the user
//! of the risk instead.
//!
//! Handlers choose their own types, so the file cannot leave out those that may run twice.
//! The effect gets a name of its own, so that the warning stays on for every other effect.

use sekali_model::warning::WarningCode;
use sekali_sources::Source;

use crate::init::quoted;

/// The types of one source for which a replayed delivery can count as a new event.
pub(crate) struct Repeats {
    source: String,
    types: String,
}

impl Repeats {
    pub(crate) fn of(source: &Source) -> Option<Self> {
        let types = source.repeating_types(None);
        if types.is_empty() {
            return None;
        }
        Some(Self {
            source: source.id.to_string(),
            types: if types.contains(&"*") {
                "any type".to_owned()
            } else {
                types.join(", ")
            },
        })
    }

    /// Returns the lines to add to the effect.
    pub(crate) fn keys(&self) -> String {
        format!(
            "# Accepted in [check]: {}.\nname = {}\n",
            self.risk(),
            quoted(&self.effect_name())
        )
    }

    /// Returns the entry for `check.accept`.
    pub(crate) fn accepted(&self) -> String {
        format!("{}:{}", WarningCode::RepeatingType, self.effect_name())
    }

    pub(crate) fn summary(&self) -> String {
        format!(
            "warning: {}; make such a handler safe to repeat. \
             The file accepts this in [check].\n\n",
            self.risk()
        )
    }

    fn effect_name(&self) -> String {
        format!("{} handlers", self.source)
    }

    fn risk(&self) -> String {
        format!(
            "a handler may run twice for {}, because a repeated delivery can look like a new event",
            self.types
        )
    }
}
