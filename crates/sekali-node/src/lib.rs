//! One `sekali serve` process, and the file that configures it.
//!
//! [`config`] reads the file. [`run`] starts and stops what it describes: the listeners in `http`,
//! the publishers in [`destination`], `alerts` and [`telemetry`]. `node` writes the process's
//! report to the database, where `sekali status` and `sekali reload` read it.
//!
//! This crate is an implementation detail of `sekali-server` and **outside of semver**: any release
//! may change any item.
//!
//! # Layers
//!
//! A module uses only modules on lower lines. A test compares the imports with this list.
//!
//! ```text
//! run
//! alerts
//! http node
//! role telemetry
//! config
//! destination tls
//! files steps
//! ```

mod alerts;
pub mod config;
pub mod destination;
pub mod files;
mod http;
mod node;
pub mod role;
pub mod run;
mod steps;
pub mod telemetry;
mod tls;
