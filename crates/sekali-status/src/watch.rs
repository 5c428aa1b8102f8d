//! Background tasks that follow the inbox and the audit trail, so that admission and workers need not count anything.
//!
//! [`event_types`], [`fields`] and [`traffic`] each implement the `Watcher` of `cursor`, which has their loop.

mod cursor;
pub mod event_types;
pub mod fields;
pub mod last_hour;
pub mod traffic;
