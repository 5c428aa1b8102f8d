//! The `[alerts]` table.

use std::time::Duration;

use schemars::JsonSchema;
use sekali_db::error::{Error, Result};
use sekali_model::warning::WarningCode;
use sekali_sources::{EffectDefinition, Source, SourceDefinition};
use sekali_status::health::{ALERTS, HealthSettings};
use sekali_status::incidents::units::UnitWatch;
use sekali_verify::Span;
use serde::Deserialize;
use serde_json::json;

use super::Config;

/// The thresholds and effects of alerts.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AlertsConfig {
    /// How often an idle node checks the conditions (30s).
    pub(crate) every: Span,
    /// The minimum time between reminders for an active alert that has grown (1h).
    pub(crate) again: Span,
    /// How long an event or message may wait before it raises an alert (5m).
    pub(crate) backlog: Span,
    /// How long before its expiry a secret raises an alert (14d).
    pub(crate) secret_ends: Span,
    /// The shortest silence of a source that can raise an alert (30m).
    pub(crate) silence: Span,
    /// The effects that are applied to each alert.
    pub(crate) effect: Vec<EffectDefinition>,
}

impl Default for AlertsConfig {
    fn default() -> Self {
        let span = |seconds| Span(Duration::from_secs(seconds));
        Self {
            every: span(30),
            again: span(3600),
            backlog: span(300),
            secret_ends: span(14 * 24 * 3600),
            silence: span(1800),
            effect: Vec::new(),
        }
    }
}

impl Config {
    /// Returns the settings of the health check. Without `[alerts]`, the default thresholds apply.
    pub fn health(&self) -> HealthSettings {
        let alerts = self.alerts.clone().unwrap_or_default();
        // `status` may run without the variable of a forward's URL, and must still see the source's
        // effects.
        let watched = |source| {
            self.with_placeholders(source)
                .as_ref()
                .unwrap_or(source)
                .into()
        };
        let sources = self.sources_without_secrets().ok();
        let effects = sources
            .iter()
            .flat_map(|all| all.iter())
            .flat_map(|source| &source.effects);
        let mut accepted_units = Vec::from_iter(effects.map(|effect| effect.name().to_owned()));
        accepted_units.retain(|name| self.accepts_units(name));

        HealthSettings {
            accepted_units,
            sources: self.source.iter().map(watched).collect(),
            order: sources,
            destinations: self.destination.iter().map(|to| to.id.clone()).collect(),
            retired: self.retired.clone(),
            applications: self.applications(),
            backlog: alerts.backlog.into(),
            secret_ends: alerts.secret_ends.into(),
            silence: alerts.silence.into(),
            own_node: None,
        }
    }

    /// Returns the watch over the units of a source's amounts.
    pub fn unit_watch(&self, source: &Source) -> UnitWatch {
        UnitWatch::new(source, |effect| self.accepts_units(effect))
    }

    fn accepts_units(&self, effect: &str) -> bool {
        self.check
            .accepts_code(WarningCode::WrongUnits, Some(effect))
    }

    /// Builds the source of alerts, if they are enabled.
    pub(super) fn alerts_source(&self) -> Result<Option<Source>> {
        let Some(alerts) = &self.alerts else {
            return Ok(None);
        };

        for (name, span) in [("every", alerts.every), ("again", alerts.again)] {
            if span.0 < Duration::from_secs(1) {
                return Err(Error::config(
                    format!("alerts.{name}"),
                    "must be at least 1s",
                ));
            }
        }

        let config = json!({
            "id": ALERTS,
            "unsigned": true,
            // Two nodes that emit the same alert may have different times and counts.
            // That must count as a duplicate, not a variant.
            "volatile": ["/timestamp", "/text", "/detail", "/data"],
            "map": {
                "event_id": "/id",
                "event_type": "/type",
                "entity_type": ["/entity", "/data/kind"],
                "entity_id": "/data/subject",
                "version": "/data/number",
                "occurred_at": "/timestamp",
            },
        });
        let mut config = serde_json::from_value::<SourceDefinition>(config)
            .map_err(|error| Error::config("alerts", error.to_string()))?;
        config.effect = alerts.effect.clone();

        let no_secret = |_: &str| Err("alerts have no secrets".to_owned());
        Ok(Some(Source::new(config, &no_secret)?.inside()))
    }
}
