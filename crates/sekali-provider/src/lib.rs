//! Asks a provider's API: [`reconcile`] reads its log, [`import`] its objects, [`fetch`] the object of a notice, and [`endpoint`] the
//! webhook's settings.
//!
//! [`api`] makes all requests, from descriptions that are data. No provider has code of its own.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may change any item.
//! Programs depend on `sekali`.

pub mod api;
mod compat;
pub mod endpoint;
pub mod fetch;
pub mod import;
pub mod reconcile;
