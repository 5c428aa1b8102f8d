//! Warnings: settings that can be used but carry a risk.
//!
//! To add one, give it a [`WarningCode`], a place in [`WarningCode::is_strict`] and a row in `docs/reference/warnings.md`.
//! A code never changes its meaning.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::edition::Edition;

/// A risk in the configuration or in the database.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Warning {
    /// The kind of risk.
    pub code: WarningCode,
    /// What may go wrong and what to do about it.
    pub message: String,
    /// The name of the effect that it is about, by which `check.accept` can single it out.
    pub effect: Option<String>,
}

impl Warning {
    /// Creates a warning.
    pub fn new(code: WarningCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            effect: None,
        }
    }

    /// Names the effect that it is about.
    #[must_use]
    pub fn about(self, effect: &str) -> Self {
        Self {
            effect: Some(effect.to_owned()),
            ..self
        }
    }

    /// Puts the id of its source in front of the message.
    #[doc(hidden)]
    #[must_use]
    pub fn of_source(self, id: &str) -> Self {
        Self {
            message: format!("source {id}: {}", self.message),
            ..self
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} [{}]", self.message, self.code)
    }
}

/// The stable name of a kind of risk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WarningCode {
    /// The connection to the database is less protected than its URL suggests.
    DatabaseTls,
    /// The server cannot repair a page that a crash left half written.
    TornPages,
    /// The server's binary log refuses writes at READ COMMITTED.
    BinlogFormat,
    /// The URL leads to a transaction pooler, and the configuration does not say so.
    UndeclaredPooler,
    /// The key of an upsert has no unique index that it can use.
    NoUniqueKey,
    /// An upsert does not fill a `not null` column without a default.
    UnfilledColumn,
    /// A mapped value can never fit the type of its column.
    TypeMismatch,
    /// A mapped column got NULL from every recent event.
    AlwaysNull,
    /// Row-level security may hide rows from Sekali's role.
    RowSecurity,
    /// A key's collation treats different ids as equal.
    LooseKey,
    /// The database would refuse the largest body that a source accepts.
    PacketTooSmall,
    /// A source names no `event_id`, so every resend is applied again.
    MissingEventId,
    /// A forward has no `final`, so most 4xx answers are stored and never retried.
    ImplicitFinal,
    /// Events of several sources or tenants can reach one application under the same `Idempotency-Key`.
    SharedIdempotencyKey,
    /// A forward or an HTTP destination has no `header_encoding`, so ids outside of ASCII may arrive garbled.
    ImplicitHeaderEncoding,
    /// An optional column has no `missing`, so an event without the field erases its value.
    ImplicitMissing,
    /// A source names no revision, and its preset has a newer one.
    OldRevision,
    /// An effect that must not run twice has a type whose deliveries can be replayed.
    RepeatingType,
    /// A type in `when` has leading or trailing whitespace, or an invisible or typographic character.
    OddEventType,
    /// Every user of the machine can change a file that holds a secret.
    WritableSecret,
    /// No source is configured.
    NoSource,
    /// An effect may take more than half of a lease.
    ShortLease,
    /// A late event skips a transition, or a statement that adds to a column.
    LateEventSkipped,
    /// The order of arrival decides in which state an entity ends.
    TransitionRace,
    /// A source's `concurrency` is higher than the number of workers.
    UnusedConcurrency,
    /// On SQLite, deliveries may wait for more than a second.
    LongApplyBudget,
    /// On MySQL, a statement compares a text column with a number parameter.
    NumberAgainstText,
    /// The parser does not know a statement's syntax, so what it writes is a guess.
    UnparsedStatement,
    /// An `sql` effect has no `order`, so it also runs for late events.
    ImplicitOrder,
    /// An `sql` effect has no `no_row`, so its update or delete is lost if the row does not exist yet.
    ImplicitNoRow,
    /// A waiting statement guards itself, and would wait although its row exists.
    GuardedWait,
    /// Two `sql` effects write overlapping columns, so skipping one of them loses values.
    OverlappingStatements,
    /// Two lists of one parent may have the same row, so one may delete what the other still has.
    OverlappingLists,
    /// Two effects write one column through different keys, so they cannot be ordered.
    DifferentKeys,
    /// A transition waits for the row that an upsert of the same event would create.
    OwnRowAwaited,
    /// The rows of a list are not deleted with their parent, or its `parent` may name several rows.
    UnknownParent,
    /// A path can never have a value.
    UnreadablePath,
    /// The role may not use the tables that this release adds.
    MissingGrant,
    /// A parent has rows that none of its lists knows, so they are never deleted.
    UnknownRows,
    /// The order of a table's rows is stored under names that the configuration no longer has.
    OrderLost,
    /// The provider cut a list short, so rows that left it were not deleted.
    ListCutShort,
    /// A source sends events to handlers under a revision whose entities will change.
    HandlersOnOldRevision,
    /// A private value is part of an id, and ids are not hidden.
    PrivateInId,
    /// A setting waits until no node of an earlier version runs.
    UnfinishedUpgrade,
    /// A table on the search path has the name of one of Sekali's tables in `store.schema`.
    HiddenTable,
    /// The role may not write a column that a later release than its grants added.
    MissingColumnGrant,
    /// A configuration without `store.schema` uses one set of Sekali's tables, and that key has placed another.
    SecondSet,
    /// The role may not record what the handlers of applications do.
    UnwatchedHandlers,
    /// The role may not record the event types and mapped fields of sources.
    UnwatchedSources,
    /// A transition keeps one state for an order that can have several payment attempts.
    TransitionIgnoresAttempts,
    /// Events that have states go to an application's handlers without `follow_states`.
    HandlersIgnoreStates,
    /// A source makes events of what its provider's API says, and does not say from when.
    NoStart,
    /// A statement would run for a fetched payment, and again for each of its refunds.
    RepeatedByRefund,
    /// The database role may not use the tables that an import needs.
    CannotImport,
    /// A statement is ordered within one entity, but finds its row by something else.
    OrderedByEntity,
    /// A late event skips a merge that adds to a column.
    LateMergeSkipped,
    /// The elements of a list violate a unique index if they swap their values.
    ListElementsCollide,
    /// The provider is known to cut a list short, and the effect has no `incomplete_if`.
    IncompleteList,
    /// A column seems to hold a payment's state, in a form that its guard does not know.
    UnguardedState,
    /// An update sets the column that names the parent of a list's rows.
    MovedByUpdate,
    /// The file still has a mark by which `init` asks for a guess to be confirmed.
    Guess,
    /// A type in `when` is not in the provider's complete list.
    UnknownType,
    /// A path names a field that the provider's object does not have.
    UnknownPath,
    /// A state seems to be a misspelling of one of the provider's.
    UnknownState,
    /// An upsert takes several kinds of object into one table.
    MixedObjects,
    /// The rows of an object have the id of an event as their key.
    EventIdAsKey,
    /// An amount in minor units goes into a column with decimals unconverted, or one in whole units is converted.
    WrongUnits,
    /// An effect writes the status of a payment without `states`, or with too few in `states.paid`.
    MissingStates,
    /// A statement adds to a column for several types that report one payment.
    CountedTwice,
    /// A source has several secrets and takes its tenant from the URL, so any tenant can sign for another.
    TenantFromUrl,
}

impl WarningCode {
    /// Returns whether `check --strict` fails on it.
    ///
    /// People start with `check --strict && serve`, so both lists are frozen: the codes of 0.1.1, and with edition 2 those of 0.1.2.
    /// A newer code would stop a file that worked, so only `--strict=all` fails on it. No such file has the mark of a guess.
    #[doc(hidden)]
    pub fn is_strict(self, edition: Edition) -> bool {
        match self {
            Self::DatabaseTls
            | Self::TornPages
            | Self::BinlogFormat
            | Self::UndeclaredPooler
            | Self::NoUniqueKey
            | Self::UnfilledColumn
            | Self::TypeMismatch
            | Self::AlwaysNull
            | Self::RowSecurity
            | Self::LooseKey
            | Self::PacketTooSmall
            | Self::MissingEventId
            | Self::ImplicitFinal
            | Self::SharedIdempotencyKey
            | Self::ImplicitHeaderEncoding
            | Self::ImplicitMissing
            | Self::OldRevision
            | Self::RepeatingType
            | Self::OddEventType
            | Self::WritableSecret
            | Self::NoSource
            | Self::ShortLease
            | Self::LateEventSkipped
            | Self::TransitionRace
            | Self::UnusedConcurrency
            | Self::LongApplyBudget
            | Self::Guess => true,
            Self::NumberAgainstText
            | Self::UnparsedStatement
            | Self::ImplicitOrder
            | Self::ImplicitNoRow
            | Self::GuardedWait
            | Self::OverlappingStatements
            | Self::OverlappingLists
            | Self::DifferentKeys
            | Self::OwnRowAwaited
            | Self::UnknownParent
            | Self::UnreadablePath
            | Self::MissingGrant
            | Self::ListCutShort
            | Self::HandlersOnOldRevision
            | Self::PrivateInId
            | Self::UnfinishedUpgrade => edition >= Edition::Second,
            Self::HiddenTable
            | Self::UnknownRows
            | Self::OrderLost
            | Self::MissingColumnGrant
            | Self::SecondSet
            | Self::UnwatchedHandlers
            | Self::UnwatchedSources
            | Self::TransitionIgnoresAttempts
            | Self::HandlersIgnoreStates
            | Self::NoStart
            | Self::RepeatedByRefund
            | Self::CannotImport
            | Self::OrderedByEntity
            | Self::LateMergeSkipped
            | Self::ListElementsCollide
            | Self::IncompleteList
            | Self::UnguardedState
            | Self::MovedByUpdate
            | Self::UnknownType
            | Self::UnknownPath
            | Self::UnknownState
            | Self::MixedObjects
            | Self::EventIdAsKey
            | Self::WrongUnits
            | Self::MissingStates
            | Self::CountedTwice
            | Self::TenantFromUrl => false,
        }
    }
}

impl fmt::Display for WarningCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
