//! Runs the real binary: starts it, sends it what senders send, and looks into its database.

#![expect(clippy::unwrap_used, reason = "a failed step of a test may end it")]
#![expect(
    clippy::print_stdout,
    reason = "figures and seeds of a run stand in its output"
)]

mod alerts;
mod applications;
mod calm;
mod cases;
mod cases_fleet;
mod cases_late;
mod cases_queue;
mod cases_sync;
mod cli;
mod console;
mod conversions;
mod coverage;
mod databases;
mod examples;
mod first_contact;
mod floors;
mod forwarded;
mod graceful;
mod guide;
mod handing;
mod kill;
mod limits;
mod lists;
mod lock;
mod mixed;
mod nodes;
mod observe;
mod payments;
mod plans;
mod providers;
mod proxies;
mod pulled;
mod released;
mod reload;
mod research;
mod restored;
mod rivals;
mod roles;
mod support;
mod traces;
mod trouble;
mod waiting;
