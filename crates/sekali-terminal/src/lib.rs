//! What every command prints and returns: lines, tables and JSON in [`output`], and its
//! [`exit_code`].
//!
//! This crate is an implementation detail of `sekali-server` and **outside of semver**: any release
//! may change any item.

pub mod exit_code;
pub mod output;
