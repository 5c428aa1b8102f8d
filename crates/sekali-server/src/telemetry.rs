//! Logs, metrics and traces: what the engine reports, turned into lines, numbers and spans.

mod floods;
mod lock;
mod logs;
mod metrics;
mod recent;
mod stderr;
mod traces;
mod types;
mod waiting;

pub(crate) use floods::{end_minute, tell_of_floods};
pub(crate) use logs::{log_filter, start_logs};
pub(crate) use metrics::Metrics;
pub(crate) use recent::{MinuteTally, Tally};
pub(crate) use traces::Traces;
