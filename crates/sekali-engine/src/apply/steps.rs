//! Steps: what an event does once its order is decided. `ready` makes them, and `writes` runs them.

use std::borrow::Cow;

use sekali_db::{Cell, ConvertedRow, Write};

use super::lookups::Unresolved;
use crate::sources::effect::{PlannedMessage, PlannedTransition, RowId, Statements};
use crate::sources::handler::Run;

/// One thing to do. An effect may have several steps, or none.
pub(super) enum Step<'e> {
    Row(RowWrite<'e>),
    Statements(StatementsRun<'e>),
    /// A transition, and the statements of its target state.
    Transition(&'e PlannedTransition, Option<StatementsRun<'e>>),
    Message(&'e PlannedMessage),
    Handler(&'e dyn Run),
}

/// A write of one row.
pub(super) struct RowWrite<'e> {
    pub(super) write: &'e Write,
    /// `None` if its key is null.
    pub(super) id: Option<RowId>,
    /// Its values, with null for those that are still to be looked up.
    pub(super) row: ConvertedRow<'e>,
    pub(super) unresolved: Vec<Unresolved>,
    /// Whether the row's version column may block the write.
    pub(super) is_guarded: bool,
    pub(super) if_absent: IfAbsent,
    /// Whether a list deletes it. Such a delete may run before the writes of earlier events to other rows.
    pub(super) has_left_list: bool,
}

/// What happens if a row that has to exist does not.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfAbsent {
    /// The write changes no row.
    Skip,
    /// The same, and the attempt says that Sekali had deleted the row.
    SkipDeleted,
    /// The event waits.
    Wait,
    /// The event runs again, and then creates the row with the values of other events.
    Refill,
}

/// One run of an effect's statements.
pub(super) struct StatementsRun<'e> {
    pub(super) statements: &'e Statements,
    pub(super) cells: Cow<'e, [Cell]>,
    pub(super) unresolved: Vec<Unresolved>,
    /// The key of the row that they name.
    pub(super) key: &'e [Cell],
    /// What it means if that row is absent and the first statement changes nothing.
    pub(super) if_absent: IfAbsent,
}
