//! The `sekali` binary: receives webhooks over HTTP and applies each of them once.
//!
//! `cli` parses the command line, and has a module for each command that works on a receiver's
//! database. `sekali_node` is the server, `sekali_setup` has the commands that set a receiver up,
//! and `sekali_try` those that try one.

mod cli;

/// With the system allocator, allocating takes a tenth of the time of a delivery.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    sekali_sources::FilterSandbox::default().enable();
    if cfg!(debug_assertions) {
        adapt_timings_to_tests();
    }
    cli::main()
}

/// Shortens the server's timings by the factor in `SEKALI_TEST_SPEED`, so that a test need not wait
/// half a minute to see a problem. Lengthens its timeouts if `SEKALI_TEST_PATIENT` is set, so that
/// a busy machine does not reach them.
fn adapt_timings_to_tests() {
    if let Some(factor) = sekali_node::config::environment("SEKALI_TEST_SPEED") {
        let factor = factor
            .parse()
            .expect("SEKALI_TEST_SPEED is a positive whole number");
        sekali_model::timings::speed_up(factor);
    }
    if sekali_node::config::environment("SEKALI_TEST_PATIENT").is_some() {
        sekali_model::timings::lengthen_timeouts();
    }
}
