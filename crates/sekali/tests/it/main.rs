//! Engine tests: signed bodies go in through verification and admission, and tables come out.
//!
//! These tests hold the engine's rules on every store, while the server's tests hold the wiring.
//! `SEKALI_TEST_STORE` selects the store.

#![expect(clippy::unwrap_used, reason = "a failed step of a test may end it")]

mod admission;
mod columns;
mod evidence;
mod faults;
mod fixtures;
mod groups;
mod handlers;
mod hard_streams;
mod leases;
mod lending;
mod lists;
mod model;
mod mutations;
mod names;
mod operators;
mod order;
mod outbox;
mod panics;
mod parents;
mod partial;
mod payments;
mod people;
mod permutations;
mod presets;
mod providers;
mod rebuild;
mod replays;
mod rings;

mod sqlite;
mod stalls;
mod statements;
mod support;
mod ticks;
mod ties;
mod turns;
mod usable;
mod waiting;
mod waking;
mod watched;
