//! The `sekali` binary: receives webhooks over HTTP and applies each of them once.
//!
//! `run` starts and stops the server, `http` has the listeners, and `cli` has a module per command. `sekali_engine`
//! processes the deliveries, `sekali_ops` does what operators ask for, and `sekali_console` has the pages and the API.

mod alerts;
mod cli;
mod config;
mod destination;
pub(crate) mod files;
mod http;
mod node;
mod role;
mod run;
mod telemetry;
mod tls;

/// The system allocator took a tenth of the time of a delivery.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    sekali_engine::sources::effect::FilterSandbox::default().enable();
    if cfg!(debug_assertions) {
        speed_up_for_tests();
    }
    cli::main()
}

/// Lets a test see a problem reported without waiting half a minute for it.
fn speed_up_for_tests() {
    if let Some(factor) = config::environment("SEKALI_TEST_SPEED") {
        let factor = factor
            .parse()
            .expect("SEKALI_TEST_SPEED is a positive whole number");
        sekali_model::timings::speed_up(factor);
    }
}
