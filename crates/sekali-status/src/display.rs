//! Prepares stored data for display, so that the console and the commands show and hide the same
//! things.

pub mod affected_rows;
pub mod body;
pub mod differences;
pub mod format;
pub mod redact;
