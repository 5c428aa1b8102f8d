//! Orders all stored events of a row at once, by the rules with which [`decide`](crate::decide()) takes them one by one.
//!
//! A rebuild cannot simply decide each event again. Some are pruned, and the values of statements and handlers are unknown.

mod fold;
mod ranks;

pub use fold::{
    FoldedRow, ProtectedColumns, RowEvent, WriteValues, WriteWithValues, WriteWithoutValues, fold,
};
pub use ranks::{EventRanks, RankedEvent, has_had_its_turn, rank};
