//! Helpers for the fuzz targets: decoding inputs, building sources with secrets that no input
//! contains, and mapping.
//!
//! The targets decide which outcomes are correct.

#![forbid(unsafe_code)]

mod elements;
mod input;
mod reading;
mod source;

pub use elements::{Found, expected};
pub use input::{Documents, Input, NOW_MS, split_at};
pub use reading::read;
pub use source::{Source, WINDOW, is_unproven, secrets};
