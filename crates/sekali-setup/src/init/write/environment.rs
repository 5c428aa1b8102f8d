//! Writes a source's `environment`, if its provider marks test events.

use std::fmt;

use clap::ValueEnum;
use sekali_verify::{EnvironmentMark, Preset};

/// The value of `--environment`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Choice {
    /// Test events are stored, and run nothing
    #[default]
    Live,
    /// Live events are stored, and run nothing
    Test,
    /// All events run
    Any,
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

pub(crate) fn mark(preset: &Preset) -> Option<&'static EnvironmentMark> {
    preset.rules().environment_mark.as_ref()
}

impl Choice {
    /// Returns the line of the config file. The default needs none.
    pub(crate) fn key(self, preset: &Preset) -> String {
        if self == Self::Live || mark(preset).is_none() {
            return String::new();
        }
        format!(
            "environment = \"{self}\"     # live, test or any; events of the other kind are \
             stored, and run nothing\n"
        )
    }

    /// Says what happens to the events of the provider's test mode.
    pub(crate) fn summary(self, preset: Option<&Preset>) -> String {
        let Some(place) = preset.and_then(mark).and_then(|mark| mark.at.0.first()) else {
            return String::new();
        };
        let effect = match self {
            Self::Live => {
                "run nothing; while you develop with test keys, write environment = \"test\""
            }
            Self::Test => "run, and live ones do not; remove the key before you go live",
            Self::Any => "run like live ones",
        };
        format!("test events (marked in {place}) {effect}\n\n")
    }
}
