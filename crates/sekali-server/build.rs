//! Links the development build at a fixed address on Linux.
//!
//! Unoptimized, the binary has 400,000 pointers that the loader would otherwise adjust in every
//! start. That causes about half of a short command's page faults, and the tests run thousands.
//! Optimized builds stay position-independent.

#[expect(
    clippy::disallowed_methods,
    reason = "Cargo describes the build this way"
)]
fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_set_to = |name: &str, value: &str| std::env::var(name).is_ok_and(|set| set == value);
    let is_development = is_set_to("PROFILE", "debug");
    let has_glibc =
        is_set_to("CARGO_CFG_TARGET_OS", "linux") && is_set_to("CARGO_CFG_TARGET_ENV", "gnu");
    if is_development && has_glibc {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
