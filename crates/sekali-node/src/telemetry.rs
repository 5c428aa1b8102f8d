//! Turns the engine's reports into logs, metrics and traces.

mod floods;
mod labels;
mod lock;
mod logs;
mod metrics;
mod missing;
mod queues;
mod stderr;
mod traces;

pub(crate) use floods::{report_suppressed, report_suppressed_periodically};
pub use logs::{log_filter, start_logs};
pub(crate) use metrics::Metrics;
pub(crate) use traces::Traces;
