//! The exit codes that all commands share.

/// The exit code for success.
pub const DONE: u8 = 0;
/// The exit code for a failure that has no more specific code.
pub const FAILED: u8 = 1;
