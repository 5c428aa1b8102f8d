//! Decides what an event may write, when it has to wait, and why. Nothing here does I/O.
//!
//! [`decide()`] takes an [`Event`] and a [`Snapshot`] of what is known about its entity and rows. It returns a [`Decision`], or
//! names what has to be loaded first:
//!
//! ```text
//! loop {
//!     match decide(&event, occasion, &snapshot) {
//!         Ok(decision) => break decision,
//!         Err(Undecided::Missing(needs)) => load(needs, &mut snapshot),
//!         Err(Undecided::Undecodable(..)) => fail,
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
//! To add a rule, write its case in `tests/it/cases.rs` first. If it needs a new fact, add a [`Need`], and the compiler
//! shows where the engine and the tests load it.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may change any item.
//! Programs depend on `sekali`.

mod decide;
mod decision;
mod event;
mod ids;
mod occasion;
pub mod rebuild;
mod rules;
mod schema;
mod snapshot;
mod stored;

pub use decide::decide;
pub use decision::{
    Comparison, Decision, EffectDecision, IfAbsent, Outcome, Placement, Resend, RowWrite,
    StatePlacement, StatementsWrite, Successor, Value, Verdict, Write,
};
pub use event::{
    Action, Event, Key, ListPlan, ListValues, Lookup, NamedRow, Parent, Plan, PlannedState,
    RemappedEvent, RowEffect, RowPlan, RowValues, StateRow, StatementsPlan, TableWrite,
    TransitionPlan,
};
pub use ids::{
    EventRef, KeyShape, KeyValues, ListId, RowId, digest, parent_digest, table_identity,
};
pub use occasion::{Occasion, Options};
pub use rules::compare::{RULES, Rule, Standing, compare, is_regressed, is_tied};
pub use rules::followed::{Followed, HighestKey};
pub use rules::guard::Guard;
pub use rules::row::{RowChange, RowOrigins};
pub use rules::sort_key::{SortKey, TiePlace, time_key};
pub use rules::states::{Merit, OwnOrder, Report, Reports, States};
pub use rules::tick::SequenceValue;
pub use schema::{Gaps, List, ListParent, OrderedTable, Schema, Sequence, SourceRules, Table};
pub use snapshot::facts::{
    Admission, EventSummary, Facts, GuardedValues, PastAttempt, Payload, RECENT_EVENTS,
};
pub use snapshot::locks::Locks;
pub use snapshot::need::{Need, Question, TableNeed, Undecided};
pub use snapshot::past::{PastEvent, PastValue};
pub use snapshot::{Changes, Snapshot};
pub use stored::entity::EntityState;
pub use stored::entries::{Entries, EntryKey, HomedRow, Unlocked};
pub use stored::json::Undecodable;
pub use stored::origin::Origin;
pub use stored::origins::Origins;
pub use stored::owner::{Owner, TableOwners};
pub use stored::shared::{self, Child, Parents, SharedList, SharedRow};
