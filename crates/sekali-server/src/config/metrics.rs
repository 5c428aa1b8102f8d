//! The `[metrics]` table.

use serde::Deserialize;

/// The settings of `/metrics`.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct MetricsConfig {
    /// Whether the histogram of timestamp drift goes below zero. OpenMetrics forbids that in a histogram with a sum.
    pub(crate) negative_buckets: bool,
}

impl Default for MetricsConfig {
    fn default() -> Self {
        Self {
            negative_buckets: true,
        }
    }
}
