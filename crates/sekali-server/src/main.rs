//! The `sekali` binary: receives webhooks over HTTP and applies each of them once.
//!
//! `run` starts and stops the server, `http` has the listeners, `admin` has the console and the API, and `cli` has a
//! module per command. The `sekali` crate processes the deliveries.

mod actions;
mod actor;
mod admin;
mod alerts;
mod body;
mod bulk;
mod cli;
mod config;
mod decision;
mod destination;
mod format;
mod health;
mod hidden;
mod http;
mod last_hour;
mod role;
mod run;
mod telemetry;
mod tokens;
mod unsafe_text;

/// The system allocator took a tenth of the time of a delivery.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    sekali::effect::FilterSandbox::default().enable();
    cli::main()
}
