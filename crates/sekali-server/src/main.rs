//! The `sekali` binary: receives webhooks over HTTP and applies each of them once.
//!
//! `run` starts and stops the server, `http` is the way of a delivery, `admin` is for people, `cli` has a module per
//! command. What a delivery means is not decided here but in the crate `sekali`.

mod admin;
mod alerts;
mod body;
mod cli;
mod config;
mod decision;
mod destination;
mod hidden;
mod http;
mod redrive;
mod role;
mod run;
mod telemetry;
mod unsafe_text;

/// A tenth of the time of a delivery went into the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    sekali::effect::FilterSandbox::default().enable();
    cli::main()
}
