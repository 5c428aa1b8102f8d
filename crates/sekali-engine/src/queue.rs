//! Decides which worker takes which event or message, and when.
//! `design/scheduler.md` lists the rules.

pub(crate) mod claims;
pub(crate) mod congestion;
pub(crate) mod group;
#[cfg(feature = "redis-lock")]
pub mod lock;
pub(crate) mod poller;
pub(crate) mod wake;

pub use poller::time_to_notice;
