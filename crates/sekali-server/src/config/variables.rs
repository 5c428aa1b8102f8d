//! Listen addresses and URLs that are written as `env:NAME`.
//!
//! They are read with the file. An unset variable is an error only for a command that needs its value.

use std::fmt::Display;
use std::str::FromStr;

use anyhow::Context as _;
use sekali_db::error::Error;
use sekali_engine::sources::source::SourceDefinition;
use serde::{Deserialize, Deserializer, de};

use super::environment;

/// A value that may come from the environment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OrVariable<T> {
    Value(T),
    /// The name of a variable that is not set.
    Unset(String),
}

impl<T> OrVariable<T> {
    /// Returns the value. `key` names the setting in the error.
    pub(crate) fn get(&self, key: &str) -> anyhow::Result<&T> {
        match self {
            Self::Value(value) => Ok(value),
            Self::Unset(name) => anyhow::bail!("{key}: the variable {name} is not set"),
        }
    }
}

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for OrVariable<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let Some(name) = text.strip_prefix("env:") else {
            return text.parse().map(Self::Value).map_err(de::Error::custom);
        };
        let Some(value) = environment(name) else {
            return Ok(Self::Unset(name.to_owned()));
        };
        let invalid =
            |problem| de::Error::custom(format!("the variable {name} is invalid: {problem}"));
        value.parse().map(Self::Value).map_err(invalid)
    }
}

/// Returns a URL, or the one that `env:NAME` refers to. `key` names the setting in the error.
pub(crate) fn resolve_url(key: &str, url: &str) -> anyhow::Result<String> {
    match url.strip_prefix("env:") {
        Some(name) => {
            environment(name).with_context(|| format!("{key}: the variable {name} is not set"))
        }
        None => Ok(url.to_owned()),
    }
}

/// Lists the URLs of a source, each with its key.
fn urls(source: &mut SourceDefinition) -> impl Iterator<Item = (&'static str, &mut String)> {
    let all = [
        ("public_url", source.public_url.as_mut()),
        (
            "forward.url",
            source.forward.as_mut().map(|forward| &mut forward.url),
        ),
        (
            "api.url",
            source.api.as_mut().and_then(|api| api.url.as_mut()),
        ),
    ];
    all.into_iter().filter_map(|(key, url)| Some((key, url?)))
}

/// Replaces a URL with the value of its variable, if it has one that is set.
pub(super) fn read_url(url: &mut String) {
    if let Some(value) = url.strip_prefix("env:").and_then(environment) {
        *url = value;
    }
}

/// Replaces those of a source's URLs whose variables are set.
pub(super) fn read_urls(source: &mut SourceDefinition) {
    urls(source).for_each(|(_, url)| read_url(url));
}

/// Returns a source if it has all its URLs.
pub(super) fn with_urls(source: &SourceDefinition) -> Result<SourceDefinition, Error> {
    let mut copy = source.clone();
    let unset =
        urls(&mut copy).find_map(|(key, url)| Some((key, url.strip_prefix("env:")?.to_owned())));
    match unset {
        Some((key, name)) => Err(source.error(key, format!("the variable {name} is not set"))),
        None => Ok(copy),
    }
}

/// Returns a source in which a name that is never resolved takes the place of each missing URL.
pub(super) fn with_placeholders(source: &SourceDefinition) -> SourceDefinition {
    let mut copy = source.clone();
    for (_, url) in urls(&mut copy).filter(|(_, url)| url.starts_with("env:")) {
        "https://unset.invalid".clone_into(url);
    }
    copy
}
