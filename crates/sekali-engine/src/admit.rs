//! Turns a verified delivery into events, and stores each of them once.

pub mod admission;
pub mod identify;
pub mod readmit;
