//! Why an event is decided.

use crate::rules::compare::Freshness;

/// Why an event is decided.
#[derive(Clone, Copy, Debug)]
pub enum DecisionMode {
    /// A worker or a synchronous request applies it. The snapshot has its [locks](crate::Snapshot::locks).
    Apply(ApplyOptions),
    /// Its rows are written again, because it is a [successor](crate::Decision::successors). It has only plans for ordered rows.
    Rewrite(Freshness),
    /// It is forwarded, before it is applied. Others may be on their way at the same time. Its plans are not decided.
    Forward,
    /// A replay sends it to a destination, which may have had any of the others. Its plans are not decided.
    Replay,
}

/// The circumstances in which an event is applied.
#[derive(Clone, Copy, Debug)]
pub struct ApplyOptions {
    /// The time, in milliseconds UTC.
    pub now_ms: i64,
    /// Whether to ask if the rows that it needs exist. Otherwise they are taken to, and the caller decides again if one does not.
    pub checks_rows_first: bool,
    /// Whether an earlier event has the same version and different content.
    pub has_version_conflict: bool,
}
