//! The queries of the console, the commands and the alerts. They change nothing.
//!
//! A page of a list reads a bounded number of rows, however large the inbox is and however few rows
//! match. If it reaches that bound, it reports where it stopped, and the caller continues from
//! there. So a short or empty page does not mean that the list has ended.

mod alert_conditions;
mod changes;
mod current;
mod database_warnings;
mod depth;
mod destination;
mod environments;
pub mod failed_calls;
mod failing;
mod handshakes;
mod history;
mod latency;
pub mod messages;
mod missing;
mod null_columns;
mod rejected;
mod replay_preview;
pub mod replays;
pub mod results;

pub(crate) use alert_conditions::ReadContradicted;
pub use alert_conditions::{AlertCondition, AlertConditions, ReadAlertConditions};
pub use changes::{ColumnChange, changes};
pub(crate) use current::is_all_private;
pub use current::{CurrentEntity, CurrentRow, CurrentValue, RowLookup, current_entity};
pub use database_warnings::{DatabaseWarning, ReadDatabaseWarnings};
pub use depth::{Depth, QueueDepth, ReadClock, ReadDepth};
pub use destination::{DestinationAttempts, PageMessages, ReadDestinationAttempts};
pub use failing::AwaitsRetry;
pub(crate) use failing::{FailingItems, LastFailure, LastFailures, ReadFailing, ReadLastFailures};
pub use handshakes::{HandshakeRow, ListHandshakes};
pub use history::{
    AttemptRow, ChangedEntities, CountLists, CountRetryable, CountStatuses, CountedList,
    DeliveryRow, EntityHistory, EntityPage, EntityRow, EntityTypes, EventHistory, EventPage,
    EventRow, EventWithBody, FailedEvent, FailedPart, FailureGroup, FindEntity, FindEvents, GapRow,
    GroupFailures, IdMatches, Latest, ListEntities, ListEvents, ListGaps, ListGapsAfter,
    ListLength, ListVariants, NextRetryable, OpenVariant, ReadEntityPage, ReadEvents, ReadLatest,
    ReadNotice, RetryBounds, Retryable, SearchIds, ShowEntity, ShowEvent, StatusCounts,
    WaitingEntity,
};
pub(crate) use history::{ReadOrigins, events_by_seq};
pub use latency::{AnswerLatency, ReadLatency};
pub use missing::{Completeness, NO_WEBHOOK_YET, read_completeness};
pub use null_columns::{event_warnings, null_columns};
pub use rejected::{FindRejected, ListRejected, RejectedRow};
pub use replay_preview::{EffectCount, ReplayPreview};
pub use results::{EventResult, ResultKind};

pub use environments::GetsLiveEvents;
pub(crate) use environments::{AllExcluded, FindAllExcluded};
pub(crate) use history::CountRepeats;
pub(crate) use history::CountUnfetched;

/// The id of the built-in source whose events are alerts.
pub const ALERTS: &str = "sekali";
