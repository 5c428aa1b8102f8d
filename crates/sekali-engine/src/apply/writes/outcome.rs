//! Whose write it is, and what became of it.

use sekali_db::error::DbError;

use crate::apply::lookups::Unresolvable;
use crate::apply::prepare::Prepared;
use crate::apply::steps::IfAbsent;
use crate::sources::effect::Effect;

/// One effect of one event. Identifies the owner of a write, so that a failure can be attributed.
#[derive(Clone, Copy)]
pub(in crate::apply) struct EventEffect<'e> {
    /// The event's index in the batch.
    pub(in crate::apply) index: usize,
    /// The effect's index among the event's plans.
    pub(in crate::apply) place: usize,
    pub(in crate::apply) effect: &'e Effect,
    pub(in crate::apply) prepared: &'e Prepared,
}

/// What a write has found out about the rows of an effect.
pub(in crate::apply) struct EffectResult {
    /// As in [`EventEffect`].
    pub(in crate::apply) index: usize,
    pub(in crate::apply) place: usize,
    pub(in crate::apply) rows: RowsChanged,
}

pub(in crate::apply) enum RowsChanged {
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
    Unresolvable(Unresolvable),
    /// The event waits, for this reason.
    Waits(String),
    BlockedByGuard,
}
