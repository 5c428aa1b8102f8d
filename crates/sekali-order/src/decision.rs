//! What [`decide`](crate::decide()) returns: the writes, the waits and the reasons.

use std::sync::Arc;

use sekali_model::error::Failure;
use sekali_model::order::TieRule;
use sekali_model::placed::HandlerPosition;
use sekali_model::reason::Reason;

use crate::ids::{ListId, RowId};
use crate::rules::compare::Freshness;
use crate::rules::sort_key::SortKey;
use crate::snapshot::OrderChanges;
use crate::snapshot::facts::EventSummary;
use crate::snapshot::past::PastValue;

mod effect;

pub use effect::{AppliedStatus, EffectDecision};

/// The decision about one event.
#[derive(Debug)]
pub struct Decision<'s> {
    /// How the event compares with its entity's last event.
    pub comparison: Comparison,
    /// Whether the event is applied now, waits or fails.
    pub disposition: Disposition,
    /// The decision about each of the event's plans, as the attempt records it.
    pub effects: Vec<EffectDecision<'s>>,
    /// The writes to run, in this order, each with the index of its plan.
    ///
    /// If the event waits or fails, this has the writes that were decided up to that point. They do
    /// not run. But if one of them has a value that its column cannot hold, the event fails at
    /// once.
    pub writes: Vec<(usize, PlannedWrite<'s>)>,
    /// What the caller has to [record](crate::Snapshot::record) in the snapshot once the writes
    /// have run.
    pub changes: OrderChanges,
    /// The event's sort key, if it needs one.
    pub placement: Option<Placement>,
    /// The events whose rows have to be [written again](crate::DecisionMode::Rewrite), because this
    /// event shows that a tie was applied in the wrong order.
    pub successors: Vec<Successor>,
}

/// Whether an event is applied now, waits or fails.
#[derive(Debug, PartialEq, Eq)]
pub enum Disposition {
    /// The event's writes run. It may have none.
    Apply,
    /// The event waits until this time in milliseconds UTC, unless another event wakes it earlier.
    Wait(Reason, i64),
    /// The event cannot be applied as it is, and becomes a dead letter.
    Refuse(Failure),
}

/// The result of comparing an event with its entity, and any anomalies found.
#[derive(Clone, Copy, Debug)]
pub struct Comparison {
    /// Whether the event is newer than the entity's last event.
    /// An imported object does not make a sender's event stale.
    pub freshness: Freshness,
    /// Whether the event is newer for the purpose of writing rows.
    /// Imported objects count here, because they write rows too.
    pub row_freshness: Freshness,
    /// Whether another event has the same version and different content.
    pub has_version_conflict: bool,
    /// Whether the event has a lower version but a later time than the entity's last event.
    pub is_version_regressed: bool,
    /// Whether earlier versions did not arrive in time.
    pub gap_timed_out: bool,
    /// Whether the event belongs to the time before its entity's reset.
    /// It is then older than every event after the reset, whatever its position is.
    pub precedes_reset: bool,
    /// The tie-breaker that was used, if the entity's last event has the same version, time and
    /// rank.
    pub tie: Option<TieRule>,
}

impl Comparison {
    /// Creates a comparison that found no anomaly and no tie.
    pub(crate) fn new(freshness: Freshness) -> Self {
        Self {
            freshness,
            row_freshness: freshness,
            has_version_conflict: false,
            is_version_regressed: false,
            gap_timed_out: false,
            precedes_reset: false,
            tie: None,
        }
    }

    /// Returns whether a newer event of the entity was applied.
    /// If the entity's last event is applied again, it is not late.
    pub fn is_late(&self) -> bool {
        !matches!(
            self.freshness,
            Freshness::Newer | Freshness::Stale(Reason::AlreadyApplied)
        )
    }

    /// Returns the reason to store with the event's status: an anomaly, or else why the event is
    /// stale.
    pub fn reason(&self) -> Option<Reason> {
        match self.freshness {
            Freshness::Stale(reason) => self.anomaly().or(Some(reason)),
            Freshness::Newer => self.anomaly(),
        }
    }

    /// Returns what is wrong with the sender's versions, if anything is.
    fn anomaly(&self) -> Option<Reason> {
        if self.has_version_conflict {
            Some(Reason::VersionConflict)
        } else if self.is_version_regressed {
            Some(Reason::VersionRegressed)
        } else if self.gap_timed_out {
            Some(Reason::GapTimedOut)
        } else {
            None
        }
    }
}

/// One step in carrying out an effect. An effect may have several steps, or none.
#[derive(Debug, PartialEq, Eq)]
pub enum PlannedWrite<'s> {
    /// Upserts, updates or deletes one of the plan's rows.
    Row(RowWrite<'s>),
    /// Deletes a row that has left a list.
    /// That may be another list than the plan's, such as one under a deleted parent.
    Leave(ListId, RowId),
    /// Runs the plan's statements.
    Statements(StatementsWrite<'s>),
    /// Takes the plan's transition, and runs the statements of its target state.
    Transition(Option<StatementsWrite<'s>>),
    /// Queues the plan's message, or runs its handler.
    Run,
}

/// A write of one row.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RowWrite<'s> {
    /// The index of the list element that has the row's values. It is 0 for a single row.
    pub element: usize,
    /// Whether to run an upsert of the columns of all effects on the table, instead of the effect's
    /// own statement. A late delete needs that to reset columns.
    pub is_widened: bool,
    /// The columns that do not get the event's own value.
    pub replaced: Vec<(&'s str, Replacement)>,
    /// What happens if the row is absent.
    /// `None` if the write does not need the row to exist, as an upsert that creates it.
    pub if_absent: Option<IfAbsent>,
    /// Whether the value in the row's version column may block the write.
    pub is_guarded: bool,
    /// Whether the version is only checked, and not written.
    pub keeps_version: bool,
}

/// What a column gets in place of the event's own value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replacement {
    /// The value that the column already has.
    Keep,
    /// The column's default.
    Default,
    /// Null.
    Null,
    /// The version that the row should have.
    Version(i64),
    /// The value of a stored event.
    Past(PastValue),
}

/// One run of an effect's statements.
#[derive(Debug, PartialEq, Eq)]
pub struct StatementsWrite<'s> {
    /// The parameters that get null, because the rows that they look up are deleted.
    pub nulls: Vec<&'s str>,
    /// What happens if the first statement changes nothing, because the row that the statements
    /// name is absent.
    pub if_absent: IfAbsent,
}

/// What happens if a row that has to exist does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfAbsent {
    /// The write changes no row.
    Skip,
    /// The write changes no row, and the attempt records that Sekali had deleted the row.
    SkipDeleted,
    /// The event waits.
    Wait,
    /// The event is decided again, and then creates the row with the values of other events.
    Refill,
}

/// The sort keys that follow from one event.
#[derive(Debug)]
pub struct Placement {
    /// The event's own key.
    pub sort_key: SortKey,
    /// The other events that got a higher key.
    pub raised: Vec<(EventSummary, HandlerPosition)>,
    /// If this event has no time: the events that were forwarded before it, although they arrived
    /// later. They need new keys too.
    ///
    /// Example: a restore is forwarded before the deletion that it undoes.
    /// Without a new key, the restore would sort below the deletion.
    pub forwarded_earlier: Vec<EventSummary>,
    /// The keys that replace `sort_key` and `raised` for the destinations with `follow_states`.
    pub by_states: Vec<StatePlacement>,
}

/// An event's sort key for one destination with `follow_states`.
#[derive(Debug)]
pub struct StatePlacement {
    /// The destination.
    pub destination: Arc<str>,
    /// The event's key, as its message stores it.
    pub sort_key: String,
    /// The winning event of the order, if the `latest` handlers have to run for it again.
    pub resend: Option<LatestResend>,
}

/// An event that has to be sent again, to the `latest` handlers only.
#[derive(Debug, PartialEq, Eq)]
pub enum LatestResend {
    /// The event can be sent.
    Event {
        /// The event's number in the inbox.
        seq: i64,
        /// The event's new key.
        sort_key: String,
    },
    /// The event with this id cannot be sent, because its body is gone or the effect no longer
    /// sends it.
    Lost(String),
}

/// A finished event that turns out to be newer than an origin of its entity's rows.
#[derive(Debug)]
pub struct Successor {
    /// The event.
    pub event: EventSummary,
    /// How the event compares with the entity's last event.
    pub freshness: Freshness,
}
