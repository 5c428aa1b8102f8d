//! How a sender marks the events of its test mode.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::place::ValueSources;

/// Whether an event is about real or simulated business.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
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
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct EnvironmentMark {
    /// Where it is.
    pub at: ValueSources,
    /// Its values in live events. Case does not matter, and a `*` at the end matches any text.
    pub live: Vec<String>,
    /// Its values in test events.
    pub test: Vec<String>,
    /// The environment of a source that names none. Without it, such a source runs all events.
    pub default: Option<Environment>,
}

impl EnvironmentMark {
    /// Returns the environment that a value of the field names.
    pub fn read(&self, value: &str) -> Option<Environment> {
        let is_it = |known: &String| match known.strip_suffix('*') {
            Some(start) => value
                .get(..start.len())
                .is_some_and(|own| own.eq_ignore_ascii_case(start)),
            None => known.eq_ignore_ascii_case(value),
        };
        let has = |values: &[String]| values.iter().any(is_it);
        let test = has(&self.test).then_some(Environment::Test);
        test.or(has(&self.live).then_some(Environment::Live))
    }
}
