//! Decides what an event may write, when it has to wait, and why. Nothing here does I/O.
//!
//! [`decide()`] takes an [`OrderEvent`] and a [`Snapshot`] of what is known about its entity and rows. It returns a [`Decision`], or
//! names what has to be loaded first:
//!
//! ```text
//! loop {
//!     match decide(&event, occasion, &snapshot) {
//!         Ok(decision) => break decision,
//!         Err(NoDecision::Missing(needs)) => load(needs, &mut snapshot),
//!         Err(NoDecision::Undecodable(..)) => fail,
//!     }
//! }
//! ```
//!
//! Each call starts from the beginning and changes nothing. Apart from states, the crate never sees the values of a row. It only
//! says which event gives each column its value.
//!
//! | module     | job                                                                  |
//! | ---------- | -------------------------------------------------------------------- |
//! | `rules`    | compares two events, and says how much of a row one may write        |
//! | `stored`   | the two forms in which an order is stored, with an entity or a row   |
//! | `snapshot` | what is known, and what can be missing                               |
//! | `decide`   | applies the rules to one event                                       |
//! | `rebuild`  | applies them to all stored events of a row                           |
//!
//! To add a rule, write its case in `tests/it/cases.rs` first. If it needs a new fact, add a [`MissingFact`], and the compiler
//! shows where the engine and the tests load it.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may change any item.
//! Programs depend on `sekali`.

mod decide;
mod decision;
mod event;
mod ids;
mod mode;
pub mod rebuild;
mod rules;
mod schema;
mod snapshot;
mod stored;

pub use decide::decide;
pub use decision::{
    AppliedStatus, Comparison, Decision, Disposition, EffectDecision, IfAbsent, LatestResend,
    Placement, PlannedWrite, Replacement, RowWrite, StatePlacement, StatementsWrite, Successor,
};
pub use event::{
    EffectKey, ListPlan, ListValues, Lookup, OrderEvent, ParentReference, Plan, PlanAction,
    PlannedState, RemappedEvent, RowOperation, RowPlan, RowValues, StateRow, StatementRow,
    StatementsPlan, TableWrite, TransitionPlan,
};
pub use ids::{
    EventRef, KeyShape, KeyValues, ListId, RowId, digest, parent_digest, table_identity,
};
pub use mode::{ApplyOptions, DecisionMode};
pub use rules::compare::{Freshness, RULES, Rule, compare, is_regressed, is_tied};
pub use rules::guard::Guard;
pub use rules::handler_states::{HandlerStateUpdate, HighestKey};
pub use rules::row::{RowChange, RowOrigins};
pub use rules::sort_key::{SortKey, TiePlace, time_key};
pub use rules::states::{
    ConfiguredTieBreakers, PaymentHistory, PaymentRank, PaymentUpdate, States,
};
pub use rules::tick::SequenceValue;
pub use schema::{
    GapRules, ListParent, ListRules, OrderSchema, OrderedTable, SenderSequence, SourceRules,
    TableRules,
};
pub use snapshot::facts::{
    AdmissionTime, EventSummary, Facts, GuardedValues, PastAttempt, PayloadFacts, RECENT_EVENTS,
};
pub use snapshot::locks::Locks;
pub use snapshot::missing::{InboxQuery, MissingFact, MissingTableFact, NoDecision};
pub use snapshot::past::{PastEvent, PastValue};
pub use snapshot::{OrderChanges, Snapshot};
pub use stored::entity::EntityState;
pub use stored::entries::{EntryKey, LockedEntries, RowWithList, UnreadEntry};
pub use stored::json::DecodeError;
pub use stored::origin::Origin;
pub use stored::origins::EntityOrigins;
pub use stored::owner::{Owner, TableOwners};
pub use stored::shared::{self, ListPosition, Parents, SharedList, SharedRow};
