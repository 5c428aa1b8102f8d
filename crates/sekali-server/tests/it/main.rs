//! Starts the real binary, sends it webhooks, and inspects its database.
//!
//! The engine's tests (`crates/sekali/tests`) cover rules; these cover wiring, processes and real
//! servers.

#![expect(clippy::unwrap_used, reason = "a failed step of a test may end it")]
#![expect(clippy::print_stdout, reason = "tests print their figures and seeds")]

mod alerts;
mod applications;
mod cli;
mod compression;
mod console;
mod conversions;
mod customers;
mod damage;
mod databases;
mod defaults;
mod delivery;
mod demo;
mod deploys;
mod docs;
mod duplicates;
mod erase;
mod examples;
mod facts;
mod fetch;
mod forwarded;
mod guide;
mod handlers;
mod image;
mod import;
mod incidents;
mod kill;
mod layers;
#[cfg(target_os = "linux")]
mod limits;
mod lists;
mod load;
mod lock;
mod mirror;
mod nodes;
mod observe;
mod onboarding;
mod ordering;
mod outages;
mod payments;
mod plans;
mod providers;
mod proxies;
mod pull;
mod queue;
mod reconcile;
mod reference;
mod released;
mod reload;
mod repairs;
mod requests;
mod research;
mod restore;
mod retention;
mod retries;
mod roles;
mod secrets;
mod setups;
mod shutdown;
mod signatures;
mod snapshots;
mod states;
mod storm;
mod support;
mod switch;
mod synchronous;
mod table_locks;
mod tenants;
mod test_command;
mod traces;
mod undone;
