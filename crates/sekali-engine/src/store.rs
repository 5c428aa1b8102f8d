//! The engine's SQL: the inbox and its queue, the outbox, entities, and the history of deliveries
//! and attempts.
//!
//! Each module covers one table, or one operation on several tables.
//! A webhook passes through them in this order:
//!
//! | step | modules |
//! | --- | --- |
//! | admission stores and queues the event | `inbox`, `payloads`, `deliveries`, `chunks` |
//! | a worker leases and reads the event | `claim`, `scheduled`, `leases` |
//! | the worker locks the stored order | `entities`, `origins` |
//! | the worker saves the result | `settle`, `attempts`, `positions` |
//! | the relay sends the event's messages | `outbox` |
//!
//! `seq` is the sequence number of an event in the inbox, or of a message in the outbox.
//! The column `scope` holds the tenant.
//!
//! # Rules for all modules
//!
//! - A state change is a statement whose condition names the expected state and whose row count is
//!   checked.
//! - Entities are locked first, then the origins of shared rows, each in key order.
//!   Two workers that took these locks in different orders could deadlock.
//! - Leases and due times use the database's clock ([`Conn::now_ms`](sekali_db::Conn::now_ms)). So
//!   all nodes agree on when a lease ends, even if their own clocks differ. SQLite has only one
//!   node, and uses the clock of the process.
//! - Only [`payloads`] knows how a body is compressed, and every read of `webhook_payloads.body`
//!   goes through it.
//! - A new fact about an event gets a column or a detail code ([`details`]). It is never hidden in
//!   a field with another purpose.
//! - Nothing here calls a higher layer, and the files have no import cycle. A file imports a name
//!   from the file that defines it, not from the re-exports below.
//! - No state in memory matters after a crash.

mod answers;
pub mod attempts;
pub mod chunks;
mod claim;
pub mod customer_reads;
mod deliveries;
mod destinations;
pub mod details;
pub mod entities;
mod environment;
pub mod erasures;
mod first_import;
mod handshakes;
mod held;
mod inbox;
mod leases;
mod low_priority;
pub mod mirror;
mod next_due;
pub mod origins;
pub mod outbox;
pub mod past;
pub mod payloads;
mod positions;
mod pull;
mod queue;
mod readiness;
mod redrive;
mod rejected;
mod renamed;
mod replayed;
pub mod replays;
pub mod results;
pub mod row_keys;
pub mod scan;
mod scheduled;
mod settle;
mod share;
pub mod signatures;
mod stalls;
pub(crate) mod steps;
mod summaries;
mod timeout;
pub mod undecodable;
mod variants;
mod waits;

pub(crate) use answers::{DeliveryAnswer, ReadAnswers, StoreAnswers};
pub(crate) use attempts::Attempt;
pub use attempts::read_attempts;
pub(crate) use attempts::read_attempts_of_each;
pub(crate) use claim::{
    ClaimDueWork, QueueBounds, ReadQueueBounds, ReleaseLeases, RenewLeases, expire_all_leases,
};
pub(crate) use deliveries::WriteRejected;
pub use destinations::{PausedDestinations, PausedRow};
pub(crate) use destinations::{PendingDestinations, ReadRecentRedrive};
pub use entities::{decode_origins, lock_entities, read_entity, save_entities};
pub use environment::check_environments;
pub use first_import::{
    CompleteFirstImport, CustomerHash, FirstImport, ReadFirstImport, ReadHeldCustomers,
    ReleaseCustomers, ScheduleFirstImport,
};
pub(crate) use first_import::{MarkHeld, wake_held_messages};
pub use handshakes::{HandshakeOutcome, NoteHandshake};
pub(crate) use held::{CheckedEffect, ReadCheckedEffects, RecordCheckedEffects, wake_held};
pub use inbox::{AdmissionResult, Admit, FastAdmit, WorkerLease};
pub(crate) use leases::{LeaseDeadline, LeasedRows, Leases, ReadLeasedEvents, WaitingDelivery};
pub use low_priority::LOW_PRIORITY_MS;
pub(crate) use low_priority::is_imported;
pub(crate) use next_due::{ReadNextDue, WorkKind};
pub(crate) use outbox::{
    HandledState, LeasedMessage, NewMessage, NextAttempt, Predecessor, ReadMessages,
    SettleMessages, SettledMessage, WrittenMessages, has_message, has_pending_message,
    read_destinations, read_handler_positions, write_messages,
};
pub(crate) use past::read_considered_effects;
pub use past::{
    AppliedEffects, EventPages, MAX_BODY_BYTES, ReadAppliedEffects, ReadPast, UnleasedEvent,
    find_entities, find_event, find_event_seq, page_len,
};
pub use positions::{PositionRow, record_positions};
pub(crate) use positions::{
    conflicting, is_any_waiting, is_other_held, missing_versions, waiting_since, wake_followers,
    wake_transition_and_row_waits,
};
pub(crate) use pull::{ExtendLease, LeaseToPuller, MessageToLease, ReadAttemptStatus};
pub(crate) use queue::{EVENTS, MESSAGES, QueueTables};
pub use readiness::{PendingSources, Ping};
pub use redrive::{
    FindRedrivable, IS_OVERTAKEN, Redrive, StoredState, WithoutOvertaken, operator_attempt,
    read_state,
};
pub use rejected::KeepRejected;
pub use renamed::check_renamed;
pub(crate) use replayed::RunningReplay;
pub use replays::{
    BulkOutcome, ChangeReplay, ChooseReplayed, ListReplays, NotedAction, OutcomeCounter, ReplayRow,
    ReplayScope,
};
pub(crate) use replays::{
    ListEndingReplays, ReplayProgress, StoreOutcome, advance_replay, count_replayed, deliver_again,
};
pub use scan::{EventFilter, FindSpan, NextEvents, WhereClause};
pub use sekali_order::{EntityState, EventSummary, PastAttempt};
pub(crate) use settle::{
    AttemptResults, EncodedAnswer, FailedAttempt, RecordFailures, StatusUpdate, settle,
};
pub(crate) use share::{FairShare, QueueHead};
pub use signatures::{
    ReadRefusedSources, ReadWrongSignatures, RefusedSources, RejectedDeliveries, WrongSignatures,
};
pub(crate) use stalls::{ReadDue, RecordStall, is_idle, stall_message};
pub use stalls::{Stall, read_stalls};
pub(crate) use summaries::{histories, recent_events, recent_within};
pub use summaries::{history, read_event};
pub(crate) use timeout::WORKER_TIMEOUT;
pub use variants::VariantRow;
pub(crate) use waits::{ReadFirstWait, ReadWaits, RowWait, WakeEvents};

pub(crate) use inbox::readmit;
pub use inbox::{IsStored, discard_reconciled, is_customer_erased, object_erasures};
