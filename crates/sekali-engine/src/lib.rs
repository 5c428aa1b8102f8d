//! The path of a webhook through the database: [`admit`] stores it once, [`queue`] hands it to a
//! worker, [`apply`] runs its effects, and [`deliver`] sends it onward. `sekali_http` puts HTTP in
//! front, and [`engine`] starts and stops all of it.
//!
//! [`store`] holds the statements about Sekali's tables. What users configure is in
//! `sekali_sources`. What only operators need is in `sekali_status`, `sekali_repair` and
//! `sekali_provider`.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may
//! change any item. Programs depend on `sekali`.
//!
//! # Layers
//!
//! A module uses only modules on lower lines. A test compares the imports with this list.
//! The files of `apply` have no import cycle either.
//!
//! ```text
//! engine
//! apply deliver
//! admit
//! queue
//! store
//! ```

pub mod admit;
pub mod apply;
pub mod deliver;
pub mod engine;
pub mod queue;
pub mod store;
