//! What a decision can lack. Each need says where its answer goes.

use std::ops::Range;

use sekali_model::event::EntityKey;

use crate::ids::{EventRef, ListId, RowId};
use crate::stored::json::DecodeError;

/// Why there is no decision yet.
#[derive(Debug)]
pub enum NoDecision {
    /// These have to be loaded before the next call. One may be there several times.
    Missing(Vec<MissingFact>),
    /// The stored order of an entity is damaged.
    Undecodable(Box<EntityKey>, DecodeError),
}

pub(crate) type Result<T, E = NoDecision> = std::result::Result<T, E>;

/// Something to load. Unless it says otherwise, it takes no lock, and goes into the [`Facts`](crate::Facts) of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MissingFact {
    /// A shared row, locked, for the snapshot's entries.
    LockRow(RowId),
    /// A list, locked, for the snapshot's entries.
    LockList(ListId),
    /// Whether the role may store the order of rows, for the snapshot's owners.
    Grants,
    /// The parents of all lists, for the snapshot.
    ListParents,
    /// The entry of any row. The owner of its table goes into the snapshot, if it has one.
    Row(RowId),
    /// The state of an entity.
    Entity(EntityKey),
    /// All events of an entity, in the order of arrival.
    History(EntityKey),
    /// Its [most recent](crate::RECENT_EVENTS) events up to a version and a time, highest version and latest arrival first.
    Recent(EntityKey, [Option<i64>; 2]),
    /// When its first waiting event at or above a version arrived.
    WaitingSince(EntityKey, i64),
    /// The number and arrival of an event.
    Admission(EventRef),
    /// The attempts of the event with this number, oldest first.
    Attempts(i64),
    /// What its payload says about the order.
    Payload(i64),
    /// The rows that it writes under the current configuration.
    Past(i64),
    /// The names of the effects that ran for it.
    Ran(i64),
    /// An answer about the inbox.
    Answer(InboxQuery),
    /// Something in a user's table, for the event's plan with this index.
    Table(usize, MissingTableFact),
}

/// A question about the inbox.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum InboxQuery {
    /// Has an operator redriven or replayed the event with this number?
    WasRequeued(i64),
    /// Is the event of one of these versions unfinished, or still to arrive?
    HasGap(EntityKey, Range<i64>),
    /// Is an event with one of these versions waiting?
    IsAnyWaiting(EntityKey, Range<i64>),
    /// Is an event of the entity held, other than the one with this number?
    IsOtherHeld(EntityKey, i64),
}

/// Something to read from a user's table.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MissingTableFact {
    /// Whether lookups find these rows.
    Found(Vec<RowId>),
    /// Whether a lookup finds this row now, after it has missed it.
    FoundLater(RowId),
    /// Whether the row of the list's element with this index exists. It is 0 for a single row.
    Exists(usize),
    /// Whether the row that the list's foreign key names exists.
    ParentExists,
    /// The columns that a new row needs a value for, apart from its key and version.
    Required,
    /// The state in the transition's row. That row is locked.
    State,
    /// The values in the plan's guarded columns. That row is locked.
    Guarded,
    /// The rows that the table has for a list. It is the plan's own, or else one under this parent.
    Children(ListId, Option<RowId>),
}

impl From<MissingFact> for NoDecision {
    fn from(need: MissingFact) -> Self {
        Self::Missing(vec![need])
    }
}

/// An error that may only mean that something is missing.
pub(crate) trait MayLackFacts: From<NoDecision> {
    /// Returns what is missing, or else the error.
    fn into_needs(self) -> Result<Vec<MissingFact>, Self>;
}

impl MayLackFacts for NoDecision {
    fn into_needs(self) -> Result<Vec<MissingFact>> {
        match self {
            Self::Missing(needs) => Ok(needs),
            undecodable @ Self::Undecodable(..) => Err(undecodable),
        }
    }
}

/// Maps items, and goes on if something is missing, so that the needs of all are loaded together.
///
/// Otherwise a list of n rows could be decided n times. Once an item lacks something, later ones only add their needs.
pub(crate) fn for_all<I, T, E: MayLackFacts>(
    items: impl IntoIterator<Item = I>,
    mut map: impl FnMut(I) -> Result<T, E>,
) -> Result<Vec<T>, E> {
    let mut mapped = Vec::new();
    let mut missing = Vec::new();
    for item in items {
        match map(item).map_err(E::into_needs) {
            Ok(value) => mapped.push(value),
            Err(Ok(needs)) => missing.extend(needs),
            Err(Err(error)) if missing.is_empty() => return Err(error),
            Err(Err(_)) => break,
        }
    }
    if missing.is_empty() {
        Ok(mapped)
    } else {
        Err(NoDecision::Missing(missing).into())
    }
}
