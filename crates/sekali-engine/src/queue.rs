//! Decides which worker takes which event or message, and when. `docs/scheduler.md` lists the rules.

pub(crate) mod claims;
pub(crate) mod congestion;
#[cfg(feature = "redis-lock")]
pub(crate) mod group;
pub mod lock;
pub(crate) mod poller;
pub(crate) mod wake;
