//! Background tasks that follow the inbox and the audit trail, so that admission and workers need not count anything.

pub mod event_types;
pub mod fields;
pub mod last_hour;
pub mod traffic;
