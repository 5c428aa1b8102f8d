//! The situations in which an event is decided.

use crate::rules::compare::Freshness;

/// What the caller is about to do with the event that it wants decided.
#[derive(Clone, Copy, Debug)]
pub enum DecisionMode {
    /// A worker or a synchronous request applies the event.
    /// The snapshot holds the event's [locks](crate::Snapshot::locks).
    Apply(ApplyOptions),
    /// The event's rows are written again, because it is a
    /// [successor](crate::Decision::successors). The event has plans only for ordered rows.
    Rewrite(Freshness),
    /// The event is forwarded before it is applied. Other events may be in flight at the same time.
    /// Its plans are not decided.
    Forward,
    /// A replay sends the event to a destination, which may have received any of the other events.
    /// Its plans are not decided.
    Replay,
}

/// The circumstances in which an event is applied.
#[derive(Clone, Copy, Debug)]
pub struct ApplyOptions {
    /// The current time, in milliseconds UTC.
    pub now_ms: i64,
    /// Whether to check that the rows which the event needs exist. Otherwise the decision assumes
    /// that they do, and the caller decides again if one turns out to be absent.
    pub checks_rows_first: bool,
    /// Whether an earlier event has the same version and different content.
    pub has_version_conflict: bool,
}
