//! Orders all stored events of a row at once, by the rules with which [`decide`](crate::decide()) takes them one by one.
//!
//! A rebuild cannot simply decide each event again. Some are pruned, and the values of statements and handlers are unknown.

mod fold;
mod ranks;

pub use fold::{Computed, Folded, Guarded, Kept, RowEvent, Values, fold};
pub use ranks::{RankedEvent, Ranks, has_had_its_turn, rank};
