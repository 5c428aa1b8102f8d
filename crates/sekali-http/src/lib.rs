//! HTTP in both directions: [`receive`] takes webhooks in front of the engine, and [`client`] makes Sekali's own requests.
//! [`applications`] calls users' applications with it.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may change any item.
//! Programs depend on `sekali`.

pub mod applications;
pub mod client;
pub mod receive;
