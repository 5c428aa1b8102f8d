//! The types and rules that all stages share. Nothing here talks to a database or a network.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may
//! change any item. Programs depend on `sekali`.

pub mod answers;
pub mod backoff;
pub mod clock;
pub mod document;
pub mod edition;
pub mod erased;
pub mod error;
pub mod event;
pub mod facts;
pub mod fingerprint;
pub mod handled;
pub mod headers;
pub mod in_flight;
pub mod limits;
pub mod machine;
pub mod observer;
pub mod order;
pub mod pattern;
pub mod placed;
pub mod private;
pub mod reason;
pub mod replayed;
pub mod request_error;
pub mod retry;
pub mod retry_after;
pub mod supervisor;
pub mod tenants;
pub mod text;
pub mod timings;
pub mod warning;
