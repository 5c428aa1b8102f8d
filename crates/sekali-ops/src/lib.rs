//! What operators do and ask, through the commands and the console. No delivery passes through here.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may change any item.
//! Programs depend on `sekali`.

pub mod access;
pub mod actions;
pub mod actor;
pub mod bulk;
#[cfg(feature = "axum")]
mod compat;
pub mod corrections;
pub mod customers;
pub mod display;
#[cfg(feature = "axum")]
pub mod endpoint;
pub mod erasure;
pub mod event_types;
#[cfg(feature = "axum")]
pub mod fetch;
pub mod fields;
pub mod findings;
pub mod handler_replay;
pub mod handlers;
pub mod health;
pub mod idempotency;
#[cfg(feature = "axum")]
pub mod import;
pub mod import_keys;
pub mod last_hour;
mod matching;
pub mod messages;
pub mod nodes;
pub mod outages;
pub mod pauses;
#[cfg(feature = "axum")]
pub mod provider;
pub mod prune;
pub mod rebuild;
#[cfg(feature = "axum")]
pub mod reconcile;
pub mod refusals;
pub mod replays;
pub mod reports;
pub mod retry;
pub mod test_delivery;
pub mod tokens;
pub mod traffic;
