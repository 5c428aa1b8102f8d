//! Failed effects: retries, dead letters and redrives.

mod bulk;
mod jitter;
mod poison;
mod resends;
