//! The `[metrics]` table.

use schemars::JsonSchema;
use serde::Deserialize;

/// The settings of `/metrics`.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct MetricsConfig {
    /// Whether the histogram of timestamp drift has buckets below zero.
    /// OpenMetrics forbids that in a histogram with a sum.
    pub(crate) negative_buckets: bool,
}
