//! The `[retention]` table.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use anyhow::bail;
use schemars::JsonSchema;
use sekali_repair::prune::Retention;
use sekali_sources::SourceDefinition;
use sekali_status::health::ALERTS;
use serde::Deserialize;

use super::{Config, KeepDuration};

/// How long stored data is kept. `"forever"` disables pruning.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RetentionConfig {
    /// Bodies and variants of finished events.
    pub(crate) payloads: KeepDuration,
    /// Delivery and attempt rows.
    pub(crate) audit: KeepDuration,
    /// Keys of finished events.
    pub(crate) keys: KeepDuration,
    /// Overrides, by source id.
    pub(crate) source: BTreeMap<String, SourceRetention>,
}

/// The retention periods that one source overrides.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct SourceRetention {
    payloads: Option<KeepDuration>,
    audit: Option<KeepDuration>,
    keys: Option<KeepDuration>,
}

impl Default for RetentionConfig {
    fn default() -> Self {
        let days = |days: u64| KeepDuration(Some(Duration::from_secs(days * 24 * 3600)));
        Self {
            payloads: days(90),
            audit: days(90),
            keys: days(400),
            source: BTreeMap::new(),
        }
    }
}

impl Config {
    /// Fails if event keys would be pruned while they are still needed to detect duplicates.
    pub(super) fn check_retention(&self) -> anyhow::Result<()> {
        let overrides = &self.retention.source;
        let is_alerts = |id: &String| self.alerts.is_some() && id == ALERTS;
        let is_source =
            |id: &String| is_alerts(id) || self.source.iter().any(|source| source.id == *id);
        if let Some(id) = overrides.keys().find(|id| !is_source(id)) {
            bail!("retention.source.{id}: no source has this id");
        }

        let defaults = [(String::new(), self.retention())];
        let of_source = |id: &String| (format!("source.{id}."), self.written_retention(id));
        for (prefix, kept) in overrides.keys().map(of_source).chain(defaults) {
            let outlives = |keys| kept.payloads_ms.is_some_and(|payloads| keys >= payloads);
            if !kept.keys_ms.is_none_or(outlives) {
                bail!(
                    "retention.{prefix}keys: event ids must be kept at least as long as payloads, \
                     or a resent event would be treated as new; raise keys, or lower payloads"
                );
            }
        }

        // A signed time may be `tolerance` in the past and, by default, as far in the future. So a
        // captured request verifies for twice the tolerance, and only the event's key shows that it
        // is a duplicate. A preset's tolerance and `tolerance_future` are no errors here, since
        // such files have always loaded. `longer_keys_ms` covers them.
        for source in &self.source {
            let tolerance = source
                .tolerance
                .map_or(Duration::from_secs(300), Duration::from);
            let tolerance_ms = i64::try_from(tolerance.as_millis()).unwrap_or(i64::MAX);
            let keys_ms = self.written_retention(&source.id).keys_ms;
            if keys_ms.is_some_and(|keys_ms| keys_ms < tolerance_ms.saturating_mul(2)) {
                let id = &source.id;
                bail!(
                    "retention.keys: event ids must be kept for at least twice the tolerance of \
                    source {id}, or a captured request could be applied again"
                );
            }
        }
        Ok(())
    }

    /// Returns a source's retention periods.
    pub(crate) fn retention_of(&self, id: &str) -> Retention {
        let written = self.written_retention(id);
        let source = self.source.iter().find(|source| source.id == id);
        let longer_ms = source.and_then(|source| self.longer_keys_ms(source));
        Retention {
            keys_ms: longer_ms.or(written.keys_ms),
            ..written
        }
    }

    /// Returns how long a source's event ids have to be kept, if `retention.keys` is too short.
    ///
    /// Example: Mercado Pago's signatures are valid for four days. If an id were pruned after one
    /// day, a captured request would be a new event for three more.
    fn longer_keys_ms(&self, source: &SourceDefinition) -> Option<i64> {
        let written_ms = self.written_retention(&source.id).keys_ms?;
        source
            .replayable_ms()
            .filter(|needed_ms| *needed_ms > written_ms)
    }

    /// Returns a source's retention periods as the file has them.
    fn written_retention(&self, source: &str) -> Retention {
        let overrides = self
            .retention
            .source
            .get(source)
            .copied()
            .unwrap_or_default();
        let defaults = self.retention();
        let ms =
            |period: Option<KeepDuration>, default_ms| period.map_or(default_ms, KeepDuration::ms);
        Retention {
            payloads_ms: ms(overrides.payloads, defaults.payloads_ms),
            audit_ms: ms(overrides.audit, defaults.audit_ms),
            keys_ms: ms(overrides.keys, defaults.keys_ms),
        }
    }

    /// Returns the retention periods of each source that does not have the default ones.
    pub fn retention_overrides(&self) -> HashMap<String, Retention> {
        let extended = self
            .source
            .iter()
            .filter(|source| self.longer_keys_ms(source).is_some())
            .map(|source| &source.id);
        let ids = self.retention.source.keys().chain(extended);
        ids.map(|id| (id.clone(), self.retention_of(id))).collect()
    }

    /// Returns the default retention periods.
    pub fn retention(&self) -> Retention {
        Retention {
            payloads_ms: self.retention.payloads.ms(),
            audit_ms: self.retention.audit.ms(),
            keys_ms: self.retention.keys.ms(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(text: &str) -> String {
        Config::parse(text, "sekali.toml").unwrap_err().to_string()
    }

    #[test]
    fn retention_that_forgets_too_early_is_refused() {
        let source = "[[source]]\nid = \"a\"\nunsigned = true\n";
        for (text, says) in [
            ("payloads = \"30d\"\nkeys = \"1d\"", "as long as payloads"),
            (
                "payloads = \"1m\"\naudit = \"1m\"\nkeys = \"5m\"",
                "twice the tolerance",
            ),
            ("source.a = { keys = \"1d\" }", "retention.source.a.keys"),
            ("source.b = { payloads = \"1d\" }", "no source has this id"),
        ] {
            let problem = problem(&format!("[retention]\n{text}\n{source}"));
            assert!(problem.contains(says), "{problem}");
        }
        let text = format!("[retention]\nsource.a = {{ payloads = \"7d\" }}\n{source}");
        let config = Config::parse(&text, "sekali.toml").unwrap();
        let days = |of: Retention| of.payloads_ms.map(|ms| ms / 86_400_000);
        assert_eq!(days(config.retention_of("a")), Some(7));
        assert_eq!(days(config.retention()), Some(90));
    }
}
