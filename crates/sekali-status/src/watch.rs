//! Background tasks that follow the inbox and the audit trail, and keep summaries of them.
//!
//! History is always summed up here, after the fact, and never during admission. So admission and
//! workers need not count anything, and nodes do not compete for the row of a counter.
//!
//! [`event_types`], [`fields`] and [`traffic`] each implement the trait `Watcher` of `cursor`,
//! which has the loop that they share.

pub mod cursor;
pub mod event_types;
pub mod fields;
pub mod last_hour;
pub mod traffic;
