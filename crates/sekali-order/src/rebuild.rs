//! Orders all stored events of a row at once, by the rules that [`decide`](crate::decide()) applies
//! to one event at a time.
//!
//! This is the crate's second entry point. A rebuild cannot simply decide each event again, because
//! it must also order writes whose values are gone: some events are pruned or erased, and the
//! values that statements and handlers wrote were never known.
//!
//! A rebuild takes two steps. [`rank`] sorts the events of each entity. [`fold()`] then goes
//! through all writes of one row, and finds the write that gives each column its value.

mod fold;
mod ranks;

pub use fold::{
    FoldedRow, ProtectedColumns, RowEvent, WriteValues, WriteWithValues, WriteWithoutValues, fold,
};
pub use ranks::{EventRanks, RankedEvent, has_had_its_turn, rank, rank_each};
