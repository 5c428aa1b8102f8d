//! Whose write it is, and what became of it.

use sekali_db::error::DbError;
use sekali_order::IfAbsent;

use crate::apply::load::lookups::LookupFailure;
use crate::apply::prepare::MatchedEvent;
use crate::sources::effect::Effect;

/// One effect of one event. Identifies the owner of a write, so that a failure can be attributed.
#[derive(Clone, Copy)]
pub(crate) struct EventEffect<'e> {
    /// The event's index in the batch.
    pub(crate) index: usize,
    /// The effect's index among the event's plans.
    pub(crate) place: usize,
    pub(crate) effect: &'e Effect,
    pub(crate) prepared: &'e MatchedEvent,
}

impl<'e> EventEffect<'e> {
    pub(crate) fn new(index: usize, prepared: &'e MatchedEvent, place: usize) -> Self {
        Self {
            index,
            place,
            effect: prepared.effect(place),
            prepared,
        }
    }
}

/// What a write has found out about the rows of an effect.
pub(crate) struct EffectResult {
    /// As in [`EventEffect`].
    pub(crate) index: usize,
    pub(crate) place: usize,
    pub(crate) rows: RowsChanged,
}

pub(crate) enum RowsChanged {
    /// One row was not there.
    OneAbsent,
    /// One row was not there, because Sekali had deleted it.
    OneDeleted,
    /// The number for each statement that ran.
    ByStatement(Vec<u64>),
    /// The statements may change more than they report, as a function does.
    Unknown,
}

impl EffectResult {
    pub(super) fn new(
        EventEffect { index, place, .. }: EventEffect<'_>,
        rows: RowsChanged,
    ) -> Self {
        Self { index, place, rows }
    }

    pub(super) fn absent(owner: EventEffect<'_>, if_absent: IfAbsent) -> Self {
        Self::new(
            owner,
            if if_absent == IfAbsent::SkipDeleted {
                RowsChanged::OneDeleted
            } else {
                RowsChanged::OneAbsent
            },
        )
    }
}

/// Why a group could not be written.
pub(super) enum GroupError {
    /// The database's error, and a message that says more, if there is one.
    Database(DbError, Option<String>),
    Unresolvable(LookupFailure),
    /// The event waits, for this reason.
    Waits(String),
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
