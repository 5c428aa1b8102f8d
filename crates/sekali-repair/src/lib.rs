//! What operators change: they retry, replay and dismiss events, rebuild tables, erase people, and
//! prune what is old.
//!
//! [`actions`] has the changes that both the commands and the console offer, each with its entry in
//! the audit log.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may
//! change any item. Programs depend on `sekali`.

pub mod actions;
pub mod bulk;
pub mod corrections;
pub mod erasure;
pub mod growth;
pub mod handler_replay;
pub mod import_keys;
pub mod messages;
pub mod pauses;
pub mod prune;
pub mod rebuild;
pub mod refusals;
pub mod replays;
pub mod retry;
