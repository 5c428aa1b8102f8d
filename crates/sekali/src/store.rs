//! Storage for the inbox and its queue, the outbox, entities, and the history of deliveries and attempts.
//!
//! Each module covers one table, or one operation on several tables. These rules apply to all of them:
//!
//! - A state change is a statement whose condition names the expected state and whose row count is checked.
//! - Nothing here calls a higher layer.
//! - No state in memory matters after a crash.

mod answers;
mod attempts;
mod chunks;
mod claim;
mod deliveries;
mod destinations;
mod entities;
pub(crate) mod fields;
mod handshakes;
mod import;
mod inbox;
mod leases;
mod next_due;
mod outbox;
mod past;
mod positions;
mod prune;
mod pull;
mod queue;
mod rebuild;
#[cfg(feature = "axum")]
pub(crate) mod reconcile;
mod rejected;
mod replays;
mod reports;
mod scheduled;
mod settle;
mod stalls;
pub mod traffic;
mod variants;

pub use crate::compat::store::*;
pub(crate) use answers::{DeliveryAnswer, ReadAnswers, StoreAnswers};
pub(crate) use attempts::{Attempt, ReadWaitingSince};
pub(crate) use claim::{
    Claim, FairShare, QueueBounds, QueueHead, ReadQueueBounds, ReleaseLeases, Renew,
    expire_all_leases,
};
pub(crate) use deliveries::WriteRejected;
pub(crate) use destinations::PendingDestinations;
pub use destinations::{PauseDestination, PausedDestinations, PausedRow, ResumeDestination};
pub(crate) use entities::{EntityState, lock_entities, read_entity, save_entities};
pub use fields::{ReadVanishedFields, VanishedField};
pub use handshakes::{HandshakeOutcome, HandshakeRow, ListHandshakes, NoteHandshake};
pub use import::{ImportKeys, ImportedKey};
pub(crate) use inbox::{Admit, Admitted, FastAdmit, WorkerLease};
pub(crate) use leases::{LeaseDeadline, LeasedRows, Leases, ReadLeasedEvents, WaitingDelivery};
pub(crate) use next_due::{ReadNextDue, WorkKind};
pub(crate) use outbox::{
    LeasedMessage, NewMessage, NextAttempt, Predecessor, ReadMessages, SettleMessages,
    SettledMessage, write_messages,
};
pub(crate) use past::{
    AppliedEffects, PastEvent, ReadAppliedEffects, ReadPast, find_event, find_event_seq,
};
pub(crate) use positions::{
    PositionRow, conflicting, is_any_waiting, missing_versions, record_positions, waiting_since,
    wake_followers, wake_steps,
};
pub use prune::{Cursor, Prune, Pruned, Retention};
pub(crate) use pull::{ExtendLease, Lend, LendMessages, ReadAttemptStatus};
pub(crate) use queue::{EVENTS, MESSAGES, Queue};
pub use rebuild::SwapTables;
pub(crate) use rebuild::{EventSummary, NextEntities, history, read_event, recent_until};
pub use rejected::{FindRejected, KeepRejected, ListRejected, RejectedRow};
pub use replays::{
    ChangeReplay, ListReplays, ListReplaysAfter, ReplayRow, ShowReplay, StartReplay,
    StartReplayBelow,
};
pub(crate) use replays::{ReplayProgress, advance_replay, count_replayed, deliver_again};
pub use reports::access::{
    ActRow, AddToken, AuditEntry, CloseSession, FindPerson, ListActs, ListTokens, OpenSession,
    Person, Proves, Recorded, RevokeToken, SecretHash, TokenRow,
};
pub use reports::admin::{
    AcceptVariant, DismissVariant, Erase, FindRedrivable, Redrive, ResetEntity,
};
pub use reports::alert_conditions::{AlertCondition, AlertConditions, ReadAlertConditions};
pub use reports::database_warnings::{DatabaseWarning, ReadDatabaseWarnings};
pub use reports::depth::{Depth, PendingSources, Ping, QueueDepth, ReadClock, ReadDepth};
pub(crate) use reports::destination::ReadRecentRedrive;
pub use reports::destination::{DestinationAttempts, PageMessages, ReadDestinationAttempts};
pub(crate) use reports::history::ReadOrigins;
pub use reports::history::{
    AttemptRow, CountRetryable, CountStatuses, DeliveryRow, EntityHistory, EntityPage, EntityRow,
    EntityTypes, EventFilter, EventPage, EventRow, FailedEvent, FailureGroup, FindEntity, FindSpan,
    GapRow, GroupFailures, IdMatches, Latest, ListEntities, ListEvents, ListGaps, ListGapsAfter,
    ListVariants, NextEvents, NextRetryable, OpenVariant, ReadEntityPage, ReadEvents, ReadLatest,
    RetryBounds, Retryable, SearchIds, ShowEntity, ShowEvent, StatusCounts, StoredEvent, Story,
    VariantRow, WaitingEntity,
};
pub use reports::idempotency::{FindRequest, Finished, IdempotentChange, RequestKey};
pub use reports::latency::{AnswerLatency, ReadLatency};
pub use reports::messages::{
    ChangeMessages, ListMessages, MessageAct, MessageRow, ReadMessageDestination, RetryMessages,
    SendRow,
};
pub use reports::missing::{Completeness, read_completeness};
pub use reports::outcome::{BulkOutcome, ReadReplayOutcome, RetryReceipt};
pub use reports::signatures::{ReadWrongSignatures, WrongSignatures};
pub(crate) use settle::{AttemptResults, EncodedAnswer, RecordFailure, Settlement, settle};
pub(crate) use stalls::{ReadDue, RecordStall, is_idle};
pub use stalls::{Stall, read_stalls};
