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
    /// How it compares with its entity's last event.
    pub comparison: Comparison,
    /// Whether it is applied now.
    pub disposition: Disposition,
    /// The decision about each of its plans, as the attempt records it.
    pub effects: Vec<EffectDecision<'s>>,
    /// What has to run, in this order, each with the index of its plan.
    ///
    /// If the event is not applied, they are those that were decided until then. A value that does not fit its column fails it at once.
    pub writes: Vec<(usize, PlannedWrite<'s>)>,
    /// What the snapshot [records](crate::Snapshot::record) once they have run.
    pub changes: OrderChanges,
    /// Its sort key, if it needs one.
    pub placement: Option<Placement>,
    /// The events whose rows have to be [written again](crate::DecisionMode::Rewrite), because this one shows that they are newer.
    pub successors: Vec<Successor>,
}

/// Whether an event is applied now.
#[derive(Debug, PartialEq, Eq)]
pub enum Disposition {
    /// Its writes run. It may have none.
    Apply,
    /// It waits until this time, unless another event wakes it.
    Wait(Reason, i64),
    /// It is at fault, and becomes a dead letter.
    Refuse(Failure),
    /// The role may not use a table that an effect needs. The event becomes a dead letter with this message.
    LacksGrant(String),
}

/// The result of comparing an event with its entity, and any anomalies found.
#[derive(Clone, Copy, Debug)]
pub struct Comparison {
    /// Whether it is newer than the entity's last event. Imported objects do not make a sent event stale.
    pub freshness: Freshness,
    /// The same for its rows, which imported objects have written too.
    pub row_freshness: Freshness,
    /// Whether another event has the same version and different content.
    pub has_version_conflict: bool,
    /// Whether it has a lower version but a later time.
    pub is_version_regressed: bool,
    /// Whether earlier versions did not arrive in time.
    pub gap_timed_out: bool,
    /// Whether it is from before its entity's reset, and so older than all that came after, whatever its position is.
    pub precedes_reset: bool,
    /// The tie-breaker that was used, if the entity's last event has the same version, time and rank.
    pub tie: Option<TieRule>,
}

impl Comparison {
    pub(crate) fn new(standing: Freshness) -> Self {
        Self {
            freshness: standing,
            row_freshness: standing,
            has_version_conflict: false,
            is_version_regressed: false,
            gap_timed_out: false,
            precedes_reset: false,
            tie: None,
        }
    }

    /// Returns whether a newer event of the entity was applied. An event that is applied again is still the newest.
    pub fn is_late(&self) -> bool {
        !matches!(
            self.freshness,
            Freshness::Newer | Freshness::Stale(Reason::AlreadyApplied)
        )
    }

    /// Returns the reason to store with the event's status: an anomaly, or else why the event is stale.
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

/// One thing to do. An effect may have several, or none.
#[derive(Debug, PartialEq, Eq)]
pub enum PlannedWrite<'s> {
    /// Upserts, updates or deletes one of the plan's rows.
    Row(RowWrite<'s>),
    /// Deletes a row that has left a list, which need not be the plan's.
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
    /// The index of the list's element that has its values. It is 0 for a single row.
    pub element: usize,
    /// Whether it is an upsert of the columns of all effects on the table, instead of the effect's own statement.
    pub is_widened: bool,
    /// The columns that do not get the event's own value.
    pub replaced: Vec<(&'s str, Replacement)>,
    /// `None` if it creates a row that is absent.
    pub if_absent: Option<IfAbsent>,
    /// Whether the row's version column may block it.
    pub is_guarded: bool,
    /// Whether the version is only checked, and not written.
    pub keeps_version: bool,
}

/// What a column gets in place of the event's own value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replacement {
    /// The value that it has.
    Keep,
    /// Its default.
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
    /// What it means if the row that they name is absent and the first statement changes nothing.
    pub if_absent: IfAbsent,
}

/// What happens if a row that has to exist does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfAbsent {
    /// The write changes no row.
    Skip,
    /// The same, and the attempt says that Sekali had deleted the row.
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
    /// The events that were forwarded before this untimed one, although they arrived later. They need new keys too.
    ///
    /// Say a restore was forwarded before the deletion that it undoes. Its key is then lower than the deletion's.
    pub forwarded_earlier: Vec<EventSummary>,
    /// What replaces these keys for the destinations that follow states.
    pub by_states: Vec<StatePlacement>,
}

/// An event's place for the handlers of one destination, which follow states.
#[derive(Debug)]
pub struct StatePlacement {
    /// The destination.
    pub destination: Arc<str>,
    /// The event's key, as its message stores it.
    pub sort_key: String,
    /// The event that a row would now show, if `latest` has to run for it again.
    pub resend: Option<LatestResend>,
}

/// An event that is due to be sent again, for `latest` only.
#[derive(Debug, PartialEq, Eq)]
pub enum LatestResend {
    /// It is sent.
    Event {
        /// Its number in the inbox.
        seq: i64,
        /// Its new key.
        sort_key: String,
    },
    /// The event with this id cannot be sent: its body is gone, or the effect no longer sends it.
    Lost(String),
}

/// A finished event that turns out to be newer than an origin of its entity's rows.
#[derive(Debug)]
pub struct Successor {
    /// The event.
    pub event: EventSummary,
    /// How it compares with the entity's last event.
    pub freshness: Freshness,
}
