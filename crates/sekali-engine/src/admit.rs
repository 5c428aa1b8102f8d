//! Turns a verified delivery into events, and stores each of them once.
//!
//! - [`identify`] reads a request's events, each with its id, type, entity, version and time.
//!   It does no I/O.
//! - [`admission`] collects the events of concurrent requests, and commits them together. The
//!   statements that decide between a new event, a duplicate, a variant and a replay are in
//!   `store::inbox`.
//! - [`readmit`] identifies an unusable event again, after an operator has corrected the
//!   configuration.
//! - [`tenant_secrets`] reads the secrets with which the requests of a source with `secrets_query`
//!   are verified.

pub mod admission;
pub mod identify;
pub mod readmit;
pub mod tenant_secrets;
