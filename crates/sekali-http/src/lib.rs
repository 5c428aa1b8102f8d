//! HTTP in both directions: [`receive`] accepts webhooks and passes them to the engine, and
//! [`client`] makes Sekali's own requests. [`applications`] uses that client to call users'
//! applications.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may
//! change any item. Programs depend on `sekali`.

pub mod applications;
pub mod client;
pub mod receive;
