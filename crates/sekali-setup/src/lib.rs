//! The commands that set a receiver up. [`init`] writes the user's config file, tables and
//! handlers. [`demo`] sets up a receiver of its own, with a mirror, and sends it traffic.
//!
//! Both use `sekali_try`: `init` to preview the file that it proposes, and `demo` to send requests.
//!
//! The files that the commands copy are beside `src`: the applications of `init --app` in
//! `templates`, the files of `--docker` and `--systemd` in `deploy`, and the demo's data in `demo`.
//!
//! This crate is an implementation detail of `sekali-server` and **outside of semver**: any release
//! may change any item.

pub mod demo;
pub mod init;
