//! Failed effects: retries, dead letters and redrives.

mod jitter;
mod poison;
mod resends;
