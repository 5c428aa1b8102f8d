//! The counter that invalidates every cached description of a user's table.
//!
//! [`TableWatch`](crate::TableWatch) raises it.

use std::sync::atomic::{AtomicU64, Ordering};

/// A counter that rises whenever a table has changed.
/// Every effect has its own caches, and this one number invalidates them all.
pub(crate) static EPOCH: AtomicU64 = AtomicU64::new(0);

/// Returns the current epoch. A cache stores it before reading a table's types, which are valid
/// while the epoch stays the same.
pub(crate) fn epoch() -> u64 {
    EPOCH.load(Ordering::Acquire)
}
