//! The commands that a developer uses before there is traffic: [`init`], [`mod@test`], [`storm`], [`send`], [`listen`], [`demo`] and [`providers`].
//!
//! They share [`samples`], which reads events and scenarios, [`traffic`], which sends requests, and [`trial`], which has the orders and
//! the report. The commands for a running receiver are in the binary.
//!
//! This crate is an implementation detail of `sekali-server` and **outside of semver**: any release may change any item.

pub mod demo;
pub mod init;
pub mod listen;
pub mod providers;
pub mod samples;
pub mod send;
pub mod storm;
pub mod test;
pub mod traffic;
pub mod trial;
pub mod where_filter;
