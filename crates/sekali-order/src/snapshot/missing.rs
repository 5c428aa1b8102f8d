//! The facts that a decision can lack, and where the caller has to put each of them.

use std::ops::Range;

use sekali_model::event::EntityKey;

use crate::ids::{EventRef, ListId, RowId};
use crate::stored::json::DecodeError;

/// Why there is no decision yet.
#[derive(Debug)]
pub enum NoDecision {
    /// These facts have to be loaded before the next call. A fact may be listed several times.
    Missing(Vec<MissingFact>),
    /// The stored order of an entity is damaged.
    Undecodable(Box<EntityKey>, DecodeError),
}

pub(crate) type Result<T, E = NoDecision> = std::result::Result<T, E>;

/// A fact that the caller has to load.
/// Unless its variant says otherwise, it takes no lock, and goes into [`Facts`](crate::Facts).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MissingFact {
    /// The entry of a shared row. It is locked, and goes into the snapshot's `entries`.
    LockRow(RowId),
    /// The entry of a list. It is locked, and goes into the snapshot's `entries`.
    LockList(ListId),
    /// The parents of all lists. They go into the snapshot's `list_parents`.
    ListParents,
    /// The entry of any row. If the row's table has an owner, that goes into the snapshot's
    /// `owners`.
    Row(RowId),
    /// The state of an entity.
    Entity(EntityKey),
    /// All events of an entity, in the order of arrival.
    History(EntityKey),
    /// An entity's [most recent](crate::RECENT_EVENTS) events up to a version and a time in
    /// nanoseconds. The highest version and the latest arrival come first.
    Recent(EntityKey, [Option<i64>; 2]),
    /// When an entity's first waiting event at or above this version arrived.
    WaitingSince(EntityKey, i64),
    /// The inbox number and the arrival of an event.
    Admission(EventRef),
    /// The attempts of the event with this number, oldest first.
    Attempts(i64),
    /// What the payload of the event with this number says about the order.
    Payload(i64),
    /// The rows that the event with this number writes under the current configuration.
    Past(i64),
    /// The names of the effects that ran for the event with this number.
    Ran(i64),
    /// The names of the effects that were run or skipped for the event with this number.
    Considered(i64),
    /// The answer to a question about the inbox.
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
    /// Whether a lookup that has missed this row finds it now.
    /// Another worker may have created it since.
    FoundLater(RowId),
    /// Whether the row of the list element with this index exists. The index is 0 for a single row.
    Exists(usize),
    /// Whether the row that the list's foreign key names exists.
    ParentExists,
    /// The columns that a new row needs a value for, apart from its key and version.
    Required,
    /// The state in the transition's row. That row is locked.
    State,
    /// The values in the plan's guarded columns. That row is locked.
    Guarded,
    /// The rows that the table has for a list.
    /// If a row is given, the list is one under that parent. Otherwise it is the plan's own.
    Children(ListId, Option<RowId>),
}

impl From<MissingFact> for NoDecision {
    fn from(fact: MissingFact) -> Self {
        Self::Missing(vec![fact])
    }
}

/// An error type that can say that facts are missing, among other things.
pub(crate) trait MayLackFacts: From<NoDecision> {
    /// Returns the missing facts. Any other error is returned unchanged, as `Err`.
    fn into_missing_facts(self) -> Result<Vec<MissingFact>, Self>;
}

impl MayLackFacts for NoDecision {
    fn into_missing_facts(self) -> Result<Vec<MissingFact>> {
        match self {
            Self::Missing(facts) => Ok(facts),
            undecodable @ Self::Undecodable(..) => Err(undecodable),
        }
    }
}

/// Maps items like `map` and `collect`, but continues if an item lacks facts, so that the caller
/// can load those of all items at once.
///
/// Otherwise a list of 200 rows that each lack a fact would be decided 200 times.
pub(crate) fn for_all<I, T, E: MayLackFacts>(
    items: impl IntoIterator<Item = I>,
    mut map: impl FnMut(I) -> Result<T, E>,
) -> Result<Vec<T>, E> {
    let mut mapped = Vec::new();
    let mut missing = Vec::new();

    for item in items {
        let error = match map(item) {
            Ok(value) => {
                mapped.push(value);
                continue;
            }
            Err(error) => error,
        };

        match error.into_missing_facts() {
            Ok(facts) => missing.extend(facts),
            Err(failure) if missing.is_empty() => return Err(failure),
            // An earlier item is not decided yet, so this failure may not be the one that counts.
            // If it is, the next call finds it again.
            Err(_) => break,
        }
    }

    if missing.is_empty() {
        Ok(mapped)
    } else {
        Err(NoDecision::Missing(missing).into())
    }
}
