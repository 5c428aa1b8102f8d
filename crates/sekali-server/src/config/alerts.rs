//! What people hear of by themselves.

use std::time::Duration;

use sekali::effect::EffectSettings;
use sekali::source::Span;
use sekali::{Error, Result, Source, SourceSettings};
use serde::Deserialize;
use serde_json::json;

use super::Config;

/// The source whose events are alerts.
pub(crate) const ALERTS: &str = "sekali";

/// What people hear of by themselves: it is looked for now and then, and told as an event of a source of its own.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AlertsConfig {
    /// How often it is looked for (30s).
    pub(crate) every: Span,
    /// After how long something is told again that goes on (1h).
    pub(crate) again: Span,
    /// For how long an event or a message may wait (5m).
    pub(crate) backlog: Span,
    /// How long before its end a secret is told of (14d).
    pub(crate) secret_ends: Span,
    /// What is done with an alert, as with any event.
    pub(crate) effect: Vec<EffectSettings>,
}

impl Default for AlertsConfig {
    fn default() -> Self {
        let span = |seconds| Span(Duration::from_secs(seconds));
        Self {
            every: span(30),
            again: span(3600),
            backlog: span(300),
            secret_ends: span(14 * 24 * 3600),
            effect: Vec::new(),
        }
    }
}

impl Config {
    /// Makes the source whose events are alerts, where people want them.
    pub(super) fn alerts_source(&self) -> Result<Option<Source>> {
        let Some(alerts) = &self.alerts else {
            return Ok(None);
        };
        for (name, span) in [("every", alerts.every), ("again", alerts.again)] {
            if span.0 < Duration::from_secs(1) {
                return Err(Error::config(format!("alerts.{name}"), "write 1s or more"));
            }
        }
        let config = json!({
            "id": ALERTS,
            "unsigned": true,
            // Two nodes that tell of one thing may have counted it at different moments.
            "volatile": ["/timestamp", "/text", "/data"],
            "map": {
                "event_id": "/id",
                "event_type": "/type",
                "entity_type": "/data/kind",
                "entity_id": "/data/subject",
                "version": "/data/number",
                "occurred_at": "/timestamp",
            },
        });
        let config = serde_json::from_value::<SourceSettings>(config);
        let config = config.map_err(|error| Error::config("alerts", error.to_string()))?;
        let mut config: SourceSettings = config;
        config.effect = alerts.effect.clone();
        let no_secret = |_: &str| Err("alerts have no secrets".to_owned());
        Ok(Some(Source::new(config, &no_secret)?.inside()))
    }
}
