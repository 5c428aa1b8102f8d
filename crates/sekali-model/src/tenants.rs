//! What a node reports about the tenants of a source with `secrets_query`.
//!
//! A report has only names that the query has returned.
//! A name that merely occurs in a URL could be anything, and is never kept.

use serde::{Deserialize, Serialize};

use crate::reason::Reason;

/// How many tenants each list of a report names. The report is written with every heartbeat.
pub const MAX_NAMED_TENANTS: usize = 10;

/// One node's view of a source's tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TenantReport {
    /// When the query last ran, in milliseconds UTC, rounded down to a multiple of 10 seconds.
    pub read_at: i64,
    /// Why that run failed. It is absent if the whole database was unavailable.
    pub failure: Option<String>,
    /// How many tenants the last successful run returned.
    pub tenants: Option<usize>,
    /// How many rows of that run had no usable tenant.
    pub rows_without_tenant: usize,
    /// How many tenants have an unusable secret.
    pub unusable_count: usize,
    /// Some of those tenants.
    pub unusable: Vec<UnusableTenant>,
    /// How many tenants had their latest request refused, within the last day.
    pub refused_count: usize,
    /// The most recent of those tenants, newest first.
    pub refused: Vec<RefusedTenant>,
    /// The time of the newest accepted request, in milliseconds UTC, rounded down to a multiple of
    /// 10 seconds. A tenant counts only if it was not refused since, and still has the same
    /// secrets.
    pub accepted_at: Option<i64>,
    /// When a signed request last named none of the tenants, within the last day and rounded
    /// likewise.
    pub unknown_at: Option<i64>,
}

/// A tenant whose secret cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UnusableTenant {
    /// The tenant.
    pub tenant: String,
    /// What is wrong with its secret.
    pub cause: String,
}

/// A tenant whose latest request was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RefusedTenant {
    /// The tenant.
    pub tenant: String,
    /// Why the request was refused.
    pub reason: Reason,
    /// When it arrived, in milliseconds UTC.
    pub at: i64,
}
