//! Keeps a provider's test events out of live tables, and its live events out of test tables.
//!
//! An event's *environment mark* is the field that says whether it is a test event. The mark is
//! read whenever the event is planned, and the result is not stored. So a replay or a rebuild
//! follows the current setting.

use std::sync::Once;

use bytes::Bytes;
use sekali_db::error::Result;
use sekali_model::event::ClaimedEvent;
use sekali_model::headers;
use sekali_verify::{Environment, Json, Preset, ValueSource};
use serde::Deserialize;

use super::{Source, SourceDefinition};
use crate::effect::value::context;
use crate::mapping::FieldReader;

/// The value of a source's `environment`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum EnvironmentSetting {
    /// Test events run nothing.
    Live,
    /// Live events run nothing.
    Test,
    /// All events run.
    Any,
}

impl EnvironmentSetting {
    /// Returns the one environment whose events run.
    fn only(self) -> Option<Environment> {
        match self {
            Self::Live => Some(Environment::Live),
            Self::Test => Some(Environment::Test),
            Self::Any => None,
        }
    }
}

/// Makes a source log only the first event that it ignores.
/// A live endpoint may get many, which would flood the log.
#[derive(Debug)]
pub(super) struct FirstIgnored(Once);

impl Default for FirstIgnored {
    fn default() -> Self {
        Self(Once::new())
    }
}

impl SourceDefinition {
    /// Returns whether the source runs the events of only one environment.
    pub fn has_one_environment(&self) -> bool {
        let preset = self.preset.as_deref().and_then(Preset::find);
        let mark = self
            .environment_mark
            .as_ref()
            .or_else(|| preset?.rules().environment_mark.as_ref());
        match self.environment {
            Some(written) => written.only().is_some(),
            None => mark.is_some(),
        }
    }

    /// Returns where an event's mark is, if the source has to read it.
    pub(super) fn mark_places(&self) -> &[ValueSource] {
        match &self.environment_mark {
            Some(mark) if self.has_one_environment() => &mark.at.0,
            _ => &[],
        }
    }

    /// Fills in the preset's mark and its default environment, unless the source sets them.
    /// Fails if `environment` could never take effect.
    pub(super) fn settle_environment(&mut self, preset: Option<&Preset>) -> Result<()> {
        if self.environment_mark.is_none() {
            self.environment_mark =
                preset.and_then(|preset| preset.rules().environment_mark.clone());
        }

        if self.environment.is_none() {
            self.environment = self
                .environment_mark
                .as_ref()
                .map(|mark| match mark.default {
                    Some(Environment::Test) => EnvironmentSetting::Test,
                    _ => EnvironmentSetting::Live,
                });
        }

        if self.has_one_environment() && self.environment_mark.is_none() {
            let problem = "Sekali knows no field by which this sender marks test events; name one in environment_mark, or remove the key and \
                           give each environment a source and a secret of its own";
            return Err(self.error("environment", problem));
        }
        Ok(())
    }
}

impl Source {
    /// Returns whether the source runs only live events although nothing in its settings says so.
    pub fn is_live_by_default(&self) -> bool {
        let mark = self.mapping.environment_mark.as_ref();
        !self.has_written_environment && mark.is_some_and(|mark| mark.default.is_none())
    }

    /// Returns the only environment whose events the source runs, or `None` if it runs all.
    pub fn only_environment(&self) -> Option<Environment> {
        self.environment?.only()
    }

    /// Returns the environment that a stored event is marked with.
    pub fn environment_of(&self, event: &ClaimedEvent) -> Option<Environment> {
        self.mapping.environment_mark.as_ref()?;
        self.environment_in(
            &event.headers,
            event.body.as_ref()?,
            event.context.as_deref(),
        )
    }

    /// Returns the environment that the parts of a stored payload are marked with.
    pub fn environment_in(
        &self,
        headers: &str,
        body: &Bytes,
        context: Option<&str>,
    ) -> Option<Environment> {
        self.mapping.look(&headers::read(headers), body, |lookup| {
            self.read_environment(&lookup, context)
        })
    }

    /// Reads an event's mark. `context` has the stored values from outside of its batch element.
    fn read_environment(
        &self,
        lookup: &FieldReader<'_>,
        context: Option<&str>,
    ) -> Option<Environment> {
        let mark = self.mapping.environment_mark.as_ref()?;
        let context = context.and_then(|text| Json::parse(text.as_bytes()).ok());
        let value = |place: &ValueSource| {
            let stored = context
                .as_ref()
                .and_then(|context| context::find(context, place)?);
            match stored.or_else(|| lookup.view.json_at(place).ok()?) {
                Some(json) => Some(
                    json.as_str()
                        .map_or_else(|| json.to_string(), str::to_owned),
                ),
                None => Some(lookup.scalar_at(place).ok()??.as_text().to_owned()),
            }
        };
        mark.at.0.iter().find_map(|place| mark.read(&value(place)?))
    }

    /// Returns an event's environment if the source does not run events of it.
    /// An event without a mark always runs.
    pub fn excluded_environment(
        &self,
        lookup: &FieldReader<'_>,
        context: Option<&str>,
    ) -> Option<Environment> {
        let only = self.only_environment()?;
        self.read_environment(lookup, context)
            .filter(|environment| *environment != only)
    }

    /// Returns the environment of a body that holds one event, if the source does not run events of
    /// it.
    pub fn excludes(&self, headers: &http::HeaderMap, body: &Bytes) -> Option<Environment> {
        self.only_environment()?;
        self.mapping.look(headers, body, |lookup| {
            self.excluded_environment(&lookup, None)
        })
    }

    /// Formats the reason why an event of another environment runs nothing.
    pub fn explain_exclusion(&self, environment: Environment) -> String {
        let only = self.only_environment().unwrap_or(environment);
        let default = if self.is_live_by_default() {
            ", which is the default; to develop with test keys, write environment = \"test\""
        } else {
            ""
        };
        format!(
            "a {environment} event runs nothing, because source {} has environment = \"{only}\"{default}",
            self.id
        )
    }

    /// Logs that an event runs nothing, once for each configuration.
    pub fn log_exclusion(&self, environment: Environment) {
        self.first_ignored.0.call_once(|| {
            tracing::warn!(
                target: "sekali::apply", event = "event.other_environment",
                source = &*self.id,
                "{}; further ones are stored without a warning",
                self.explain_exclusion(environment)
            );
        });
    }
}
