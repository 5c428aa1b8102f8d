//! What is kept: the inbox and its queue, entities, deliveries and everything that explains them later.
//!
//! A file is about one table, or about one thing that is done to several. What always holds: a row is only changed by a
//! statement whose condition names the state it expects, and whose row count is checked; nothing here calls upwards; there
//! is no state in memory that matters after a crash.

mod admin;
mod answers;
mod attempts;
mod claim;
mod concern;
mod deliveries;
mod depth;
mod destinations;
mod entities;
mod handshakes;
mod history;
mod inbox;
mod latency;
mod lent;
mod messages;
mod next_due;
mod outbox;
mod parcels;
mod parked;
mod past;
mod people;
mod positions;
mod prune;
mod queue;
mod rebuild;
mod rejected;
mod replays;
mod requests;
mod settle;
mod signatures;
mod stalls;
mod strain;
mod taken;
mod variants;

pub use admin::{AcceptVariant, DismissVariant, Erase, Redrive, ResetEntity};
pub(crate) use answers::{DeliveryAnswer, KeepAnswers, ReadAnswers};
pub(crate) use attempts::{Attempt, ReadWaitingSince};
pub(crate) use claim::{Claim, Ends, GiveBack, Head, LookAtEnds, Renew, Share, take_over_all};
pub use concern::{Concern, Concerns, ReadConcerns};
pub(crate) use deliveries::WriteRejected;
pub use depth::{Depth, LineDepth, PendingSources, Ping, ReadClock, ReadDepth};
pub(crate) use destinations::PendingDestinations;
pub use destinations::{PauseDestination, PausedDestinations, PausedRow, ResumeDestination};
pub(crate) use entities::{EntityState, lock_entities, read_entity, save_entities};
pub use handshakes::{HandshakeOutcome, HandshakeRow, ListHandshakes, NoteHandshake};
pub use history::{
    AttemptRow, CountStatuses, DeliveryRow, EntityHistory, EntityRow, EntityTypes, EventFilter,
    EventPage, EventRow, FindEntity, FindSpan, GapRow, Latest, ListEntities, ListEvents, ListGaps,
    ListVariants, NextEvents, OpenVariant, ReadEvents, ReadLatest, ShowEntity, ShowEvent,
    StatusCounts, StoredEvent, Story, VariantRow, WaitingEntity,
};
pub(crate) use inbox::{Admit, AdmitAtOnce, Admitted, WorkerLease};
pub use latency::{Answered, ReadLatency};
pub(crate) use lent::{ExtendLease, Lend, LendMessages, ReadEnd};
pub use messages::{ChangeMessages, ListMessages, MessageAct, MessageRow, SendRow};
pub(crate) use next_due::{ReadNextDue, WorkKind};
pub(crate) use outbox::{
    Again, Before, HeldMessage, NewMessage, ReadMessages, SettleMessages, SettledMessage,
    write_messages,
};
pub(crate) use past::{AppliedEffects, PastEvent, ReadHad, ReadPast, find_event, number_of};
pub use people::{
    Act, ActRow, AddToken, CloseSession, FindPerson, ListActs, ListTokens, OpenSession, Person,
    Proves, Recorded, RevokeToken, SecretHash, TokenRow,
};
pub(crate) use positions::{
    Noted, conflicting, is_any_waiting, missing_versions, note_positions, waiting_since,
    wake_followers, wake_steps,
};
pub use prune::{Cursor, Prune, Pruned, Retention};
pub(crate) use queue::{EVENTS, MESSAGES, Queue};
pub use rebuild::SwapTables;
pub(crate) use rebuild::{Known, NextEntities, history, read_event, recent_until};
pub use rejected::{FindRejected, KeepRejected, ListRejected, RejectedRow};
pub use replays::{ChangeReplay, ListReplays, ReplayRow, StartReplay};
pub(crate) use replays::{Moved, count_replayed, hand_on_again, move_replay};
pub use requests::{FindRequest, Finished, Once, RequestKey};
pub(crate) use settle::{Ended, Fail, Kept, Settlement, settle};
pub use signatures::{ReadWrongSignatures, WrongSignatures};
pub(crate) use stalls::{ReadDue, RecordStall, is_idle};
pub use stalls::{Stall, read_stalls};
pub use strain::{ReadStrains, Strain};
pub(crate) use taken::{ReadTaken, Seen, Surely, Taken, Waits};
