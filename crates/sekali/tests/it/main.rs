//! Engine tests: signed bodies go in through verification and admission, and tables come out.
//!
//! These tests hold the engine's rules on every store, while the server's tests hold the wiring.
//! `SEKALI_TEST_STORE` selects the store.

#![expect(clippy::unwrap_used, reason = "a failed step of a test may end it")]

mod admission;
mod awaited;
mod columns;
mod console;
mod duplicates;
mod faults;
mod fixtures;
mod foreign_keys;
mod groups;
mod handlers;
mod hard_streams;
mod keys;
mod leases;
mod lists;
mod model;
mod mutations;
mod named_rows;
mod operators;
mod order;
mod outbox;
mod own_store;
mod panics;
mod partial;
mod payments;
mod permutations;
mod presets;
mod providers;
mod pull;
mod rebuild;
mod replays;
mod request_logs;
mod rows;
mod shopify_events;
mod table_names;

mod effect_settings;
mod facts;
mod fairness;
mod preset_ties;
mod reports;
mod sqlite;
mod stalls;
mod statements;
mod support;
mod ties;
mod unusable;
mod version_gaps;
mod waking;
mod worlds;
