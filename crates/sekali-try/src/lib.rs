//! The commands that try a receiver before there is traffic: [`mod@test`], [`storm`], [`send`],
//! [`listen`] and [`providers`]. The commands that set one up are in `sekali_setup`, and those for
//! a running receiver are in the binary.
//!
//! Three modules are shared. [`samples`] reads events and scenarios, and [`traffic`] sends
//! requests. [`trial`] has what `test` and `storm` both need: the orders of delivery, the report,
//! and the masks for values that differ between any two runs.
//!
//! # Which command tests what
//!
//! - `sekali test` applies events with the real admission and worker, in a database sandbox that
//!   commits nothing.
//! - `sekali init` previews the file that it proposes with the same runner, on SQLite.
//! - `sekali storm` runs no worker, and sends requests to an endpoint instead. It still needs a
//!   source: to sign events, to find their ids and times, and to learn which attacks the signature
//!   scheme can detect. If the endpoint is Sekali, `storm` also reads the store, and signs the
//!   `rollback` request with the engine's code.
//! - `sekali check`, which is in the binary, needs no events.
//!   It compares effects with the types and fields in the presets' `payloads`.
//!
//! This crate is an implementation detail of `sekali-server` and **outside of semver**: any release
//! may change any item.

pub mod listen;
pub mod providers;
pub mod samples;
pub mod send;
mod stand_in;
pub mod storm;
mod tenant;
pub mod test;
pub mod traffic;
pub mod trial;
pub mod where_filter;
