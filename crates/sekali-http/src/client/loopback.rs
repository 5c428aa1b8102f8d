//! Keeps the tests away from real providers. Only builds with debug assertions have it.
//!
//! A preset knows its provider's URL, so a test that forgets its mock would call that provider. The
//! tests set a variable for each process that they start. Such a process ends before it looks up a
//! name or connects to an address other than loopback, which no test can overlook.

use std::net::IpAddr;

const VARIABLE: &str = "SEKALI_TEST_LOOPBACK_ONLY";

/// Ends the process if it belongs to a test, and `host` is not on loopback.
#[expect(
    clippy::disallowed_methods,
    clippy::print_stderr,
    reason = "the variable is no setting, and the log would be lost"
)]
pub(super) fn require_in_tests(host: &str) {
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    if !is_loopback && std::env::var_os(VARIABLE).is_some() {
        eprintln!("error: a test may only call loopback, and this one has called {host}");
        std::process::abort();
    }
}
