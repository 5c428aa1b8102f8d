//! Answers operators' questions: the verdict of `sekali status`, and the lists and pages about
//! events. No delivery passes through here.
//!
//! - [`health`] finds the problems. [`watch`], [`nodes`], [`outages`], [`handlers`], [`incidents`],
//!   [`findings`] and [`ordered_names`] collect its evidence.
//! - [`idle`] tells a node when it need not look for problems, because nothing has changed.
//! - [`reports`] and [`customers`] read what is stored, and [`display`] prepares it for people.
//!
//! Nothing here changes an event, a message or a user's table. That is the job of `sekali_repair`.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may
//! change any item. Programs depend on `sekali`.
//!
//! # Layers
//!
//! A module uses only modules on lower lines. A test compares the imports with this list.
//!
//! ```text
//! test_delivery
//! health
//! customers handlers idle incidents
//! display nodes watch
//! findings ordered_names outages reports
//! json_column
//! ```

pub mod customers;
pub mod display;
pub mod findings;
pub mod handlers;
pub mod health;
pub mod idle;
pub mod incidents;
mod json_column;
pub mod nodes;
pub mod ordered_names;
pub mod outages;
pub mod reports;
pub mod test_delivery;
pub mod watch;
