//! What operators do and ask, through the commands and the console. No delivery passes through here.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may change any item.
//! Programs depend on `sekali`.

pub mod access;
pub mod corrections;
pub mod fields;
pub mod idempotency;
pub mod import;
pub mod messages;
pub mod prune;
pub mod rebuild;
#[cfg(feature = "axum")]
pub mod reconcile;
pub mod reports;
pub mod traffic;
