//! How a sender marks the events of its test mode.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::place::ValueSources;

/// Whether an event is about real or simulated business.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Environment {
    /// Real business.
    Live,
    /// The provider's test mode or sandbox.
    Test,
}

impl fmt::Display for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The field that says in which environment an event happened.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct EnvironmentMark {
    /// Where the field is.
    pub at: ValueSources,
    /// Its values in live events. Case does not matter, and a `*` at the end matches any text.
    pub live: Vec<String>,
    /// Its values in test events.
    pub test: Vec<String>,
    /// The environment of a source that does not configure one.
    /// Without a default, such a source runs only live events.
    pub default: Option<Environment>,
}

impl EnvironmentMark {
    /// Returns the environment that a value of the field names.
    pub fn read(&self, value: &str) -> Option<Environment> {
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => value
                .get(..prefix.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(prefix)),
            None => pattern.eq_ignore_ascii_case(value),
        };

        if self.test.iter().any(matches) {
            Some(Environment::Test)
        } else if self.live.iter().any(matches) {
            Some(Environment::Live)
        } else {
            None
        }
    }
}
