//! Storage for the inbox and its queue, the outbox, entities, and the history of deliveries and
//! attempts.

mod history;
mod recorded;
pub mod traffic;
mod variants;

pub use history::{
    EntityHistory, EntityPage, EventPage, EventRow, IdMatches, ListEvents, ListMessages,
    MessageRow, PageMessages, ReadEntityPage, ReadEvents, SearchIds, ShowEntity, ShowEvent,
    StoredEvent, Story,
};
pub use recorded::Recorded;
pub use sekali_access::idempotency::{FindRequest, Finished, IdempotentChange, RequestKey};
pub use sekali_access::{
    AddToken, AuditEntry, AuditRow as ActRow, CloseSession, Credential as Proves, FindPerson,
    ListAudit as ListActs, ListTokens, OpenSession, Person, RevokeToken, SecretHash, TokenRow,
};
pub use sekali_engine::store::{
    ChangeReplay, EventFilter, FindRedrivable, FindSpan, HandshakeOutcome, KeepRejected,
    ListReplays, NextEvents, NoteHandshake, PausedDestinations, PausedRow, PendingSources, Ping,
    ReadWrongSignatures, Redrive, ReplayRow, Stall, VariantRow, WrongSignatures, read_stalls,
};
pub use sekali_repair::corrections::{DismissVariant, Erase, ResetEntity};
pub use sekali_repair::import_keys::{ImportKeys, ImportedKey};
pub use sekali_repair::messages::{ChangeMessages, MessageAction as MessageAct, RetryMessages};
pub use sekali_repair::pauses::{PauseDestination, ResumeDestination};
pub use sekali_repair::prune::{Cursor, Prune, Pruned, Retention};
pub use sekali_repair::rebuild::SwapTables;
pub use sekali_repair::replays::{StartReplay, StartReplayBelow};
pub use sekali_status::reports::messages::{ReadMessageDestination, SendRow};
pub use sekali_status::reports::replays::{ListReplaysAfter, ShowReplay};
pub use sekali_status::reports::{
    AlertCondition, AlertConditions, AnswerLatency, AttemptRow, BulkOutcome, Completeness,
    CountRetryable, CountStatuses, DatabaseWarning, DeliveryRow, Depth, DestinationAttempts,
    EntityRow, EntityTypes, FailedEvent, FailureGroup, FindEntity, FindRejected, GapRow,
    GroupFailures, HandshakeRow, Latest, ListEntities, ListGaps, ListGapsAfter, ListHandshakes,
    ListRejected, NextRetryable, QueueDepth, ReadAlertConditions, ReadClock, ReadDatabaseWarnings,
    ReadDepth, ReadDestinationAttempts, ReadLatency, ReadLatest, ReadReplayOutcome, RejectedRow,
    RetryBounds, RetryReceipt, Retryable, StatusCounts, WaitingEntity, read_completeness,
};
pub use sekali_status::watch::fields::{ReadVanishedFields, VanishedField};
pub use variants::{AcceptVariant, ListVariants, OpenVariant};

// An alias would lack the variants of an enum, and the pattern of a unit struct.
pub use self::{
    DatabaseWarning as Strain, ReadAlertConditions as ReadConcerns,
    ReadDatabaseWarnings as ReadStrains,
};

/// The former name of [`AlertCondition`].
#[deprecated(note = "use `AlertCondition`")]
pub type Concern = AlertCondition;
/// The former name of [`AlertConditions`].
#[deprecated(note = "use `AlertConditions`")]
pub type Concerns = AlertConditions;
/// The former name of [`QueueDepth`].
#[deprecated(note = "use `QueueDepth`")]
pub type LineDepth = QueueDepth;
/// The former name of [`AnswerLatency`].
#[deprecated(note = "use `AnswerLatency`")]
pub type Answered = AnswerLatency;
/// The former name of [`AuditEntry`].
#[deprecated(note = "use `AuditEntry`")]
pub type Act = AuditEntry;
/// The former name of [`IdempotentChange`].
#[deprecated(note = "use `IdempotentChange`")]
pub type Once<T> = IdempotentChange<T>;
