//! The types that say which event and effect a write belongs to, and what became of it.

use sekali_db::error::DbError;
use sekali_order::IfAbsent;
use sekali_sources::Effect;

use crate::apply::load::lookups::LookupFailure;
use crate::apply::prepare::MatchedEvent;

/// One effect of one event. Identifies the owner of a write, so that a failure can be attributed.
#[derive(Clone, Copy)]
pub(crate) struct EventEffect<'e> {
    /// The event's index in the batch.
    pub(crate) event_index: usize,
    /// The effect's index among the event's plans.
    pub(crate) plan_index: usize,
    pub(crate) effect: &'e Effect,
    pub(crate) matched: &'e MatchedEvent,
}

impl<'e> EventEffect<'e> {
    pub(crate) fn new(event_index: usize, matched: &'e MatchedEvent, plan_index: usize) -> Self {
        Self {
            event_index,
            plan_index,
            effect: matched.effect(plan_index),
            matched,
        }
    }
}

/// What a write has found out about the rows of an effect.
pub(crate) struct EffectResult {
    /// The event's index in the batch.
    pub(crate) event_index: usize,
    /// The effect's index among the event's plans.
    pub(crate) plan_index: usize,
    pub(crate) rows: RowsChanged,
}

/// Which rows a write has changed or missed.
pub(crate) enum RowsChanged {
    /// One row was not there.
    OneAbsent,
    /// One row was not there, because Sekali had deleted it.
    OneDeleted,
    /// One row was read before and after its write, because the event is replayed.
    OneCompared { is_equal: bool },
    /// How many rows each statement that ran has changed.
    ByStatement(Vec<u64>),
    /// The statements may change more than they report, as a function does.
    Unknown,
}

impl EffectResult {
    pub(super) fn new(owner: EventEffect<'_>, rows: RowsChanged) -> Self {
        Self {
            event_index: owner.event_index,
            plan_index: owner.plan_index,
            rows,
        }
    }

    /// Returns the result of a write that was skipped, because its row is absent.
    pub(super) fn absent(owner: EventEffect<'_>, if_absent: IfAbsent) -> Self {
        let rows = if if_absent == IfAbsent::SkipDeleted {
            RowsChanged::OneDeleted
        } else {
            RowsChanged::OneAbsent
        };
        Self::new(owner, rows)
    }
}

/// Why a group could not be written.
pub(super) enum GroupError {
    /// The database's error, and a message that says more, if there is one.
    Database(DbError, Option<String>),
    /// A row is absent, or a value was refused.
    /// After an absent row, the event is decided again, unless rows were checked first.
    Unresolvable(LookupFailure),
    /// The event has to wait for this reason. Deciding it again would not help.
    Waits(String),
    /// A row's version column has a higher version than the event.
    BlockedByGuard,
}

impl From<DbError> for GroupError {
    fn from(error: DbError) -> Self {
        Self::Database(error, None)
    }
}

impl From<LookupFailure> for GroupError {
    fn from(problem: LookupFailure) -> Self {
        Self::Unresolvable(problem)
    }
}
