//! The migrations of each database, oldest first, and `SCHEMA_VERSION`, which is their number.
//!
//! `build.rs` lists them. To add one, put a file with the next number into each folder of `migrations/`. A released file
//! never changes.

include!(concat!(env!("OUT_DIR"), "/migrations.rs"));
