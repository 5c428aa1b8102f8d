//! The queries and changes of the console, the commands and the alerts. No webhook passes through here.

pub(super) mod access;
pub(super) mod admin;
pub(super) mod alert_conditions;
pub(super) mod database_warnings;
pub(super) mod depth;
pub(super) mod destination;
pub(super) mod history;
pub(super) mod idempotency;
pub(super) mod latency;
pub(super) mod messages;
pub(super) mod missing;
pub(super) mod outcome;
pub(super) mod signatures;
