//! The order, without a database: events go in, and each column ends with the id of the event that
//! gave it its value.
//!
//! `cases` has a test for each rule of the guarantees, under its name, and `second_writer` for rows
//! and names that others change. `properties` has seeded stories, and `SEKALI_SEEDS` sets their
//! number. `handlers` has both for `latest` handlers that follow states.

#![expect(clippy::unwrap_used, reason = "a failed step of a test may end it")]

mod cases;
mod events;
mod handlers;
mod properties;
mod second_writer;
mod world;
