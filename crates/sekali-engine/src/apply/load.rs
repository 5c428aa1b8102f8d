//! The first step: locks and reads what the order needs, and keeps it in one transaction's [snapshot](sekali_order::Snapshot).
//!
//! | module    | job                                                               |
//! | --------- | ----------------------------------------------------------------- |
//! | `plans`   | names the rows and lists that an event may write                  |
//! | `owners`  | finds the entity or the list that owns a row                      |
//! | `locks`   | locks entities, rows and lists, for a whole batch if it can       |
//! | `facts`   | reads from Sekali's tables what a decision has found missing      |
//! | `tables`  | does the same for the user's tables                               |
//! | `guards`  | locks rows there, and reads the values that may stop a write      |
//! | `lookups` | runs lookups, which writes need too                               |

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
