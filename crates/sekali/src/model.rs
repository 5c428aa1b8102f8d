//! The types and rules that all stages share. Nothing here talks to a database or a network.

pub(crate) mod answers;
pub mod clock;
pub mod error;
pub mod event;
pub(crate) mod fingerprint;
pub mod headers;
pub(crate) mod in_flight;
pub mod limits;
pub mod machine;
pub mod observer;
pub mod order;
pub(crate) mod pattern;
pub(crate) mod predecessor;
pub mod private;
pub mod reason;
pub mod retry;
pub(crate) mod supervisor;
pub(crate) mod warning;
