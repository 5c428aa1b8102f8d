//! What every command prints and returns: lines, tables and JSON in [`output`], and its [`exit_code`].
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may change any item.
//! Programs depend on `sekali`.

pub mod exit_code;
pub mod output;
