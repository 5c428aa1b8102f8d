//! The first step of applying: locks and reads what the order needs, and keeps it in one
//! transaction's [snapshot](sekali_order::Snapshot).
//!
//! [`SnapshotLoader::lock_batch`] first locks what a whole batch is likely to need, with a fixed
//! number of statements. If a decision then finds a fact missing, the loader reads that too. So a
//! decision never depends on how well the first step guessed.
//!
//! | module    | job                                                                        |
//! | --------- | -------------------------------------------------------------------------- |
//! | `plans`   | names the rows and lists that an event may write                           |
//! | `owners`  | finds the entity or the list that owns a row                               |
//! | `locks`   | locks entities, rows and lists, for a whole batch if it can                |
//! | `facts`   | reads from Sekali's tables what a decision has found missing               |
//! | `tables`  | reads from the user's tables what a decision has found missing             |
//! | `guards`  | locks the user's rows, and reads the values that may stop a write          |
//! | `lookups` | runs lookups, for decisions and for writes                                 |

mod facts;
mod guards;
mod loader;
mod locks;
pub(crate) mod lookups;
mod owners;
mod plans;
mod tables;

pub(crate) use guards::readable_ahead;
pub use loader::{OwnerCache, SnapshotLoader};
pub(crate) use plans::EventWithValues;
pub(crate) use tables::resolved_key;
