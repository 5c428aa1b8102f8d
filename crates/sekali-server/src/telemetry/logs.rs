//! Log lines: what is normal is for `debug`, what somebody should look at is louder.

use std::backtrace::Backtrace;
use std::io::IsTerminal as _;

use anyhow::Context as _;
use sekali::observer::{DeliveryAttempt, Received, Settled};
use sekali::{Outcome, Status};
use tracing_subscriber::EnvFilter;

use super::floods::is_written;
use super::stderr::{Flush, LogQueue};
use crate::config::{LogConfig, LogFormat};

/// Reads which lines are written.
pub(crate) fn log_filter(config: &LogConfig) -> anyhow::Result<EnvFilter> {
    let level = config.level.as_deref().unwrap_or("info");
    EnvFilter::try_new(level).with_context(|| format!("log.level: {level} cannot be used"))
}

/// Starts writing log lines to standard error. Dropping the result waits a moment for the last ones.
pub(crate) fn start_logs(config: &LogConfig) -> anyhow::Result<Flush> {
    let queue = LogQueue::start(config.format).context("could not start the log")?;
    let lines = tracing_subscriber::fmt()
        .with_env_filter(log_filter(config)?)
        .with_ansi(std::io::stderr().is_terminal())
        .log_internal_errors(false)
        .with_writer(queue.clone());
    // A second start in one process (a test) keeps the first.
    let _ = match config.format {
        LogFormat::Human => lines.with_target(false).try_init(),
        LogFormat::Json => lines.json().flatten_event(true).try_init(),
    };
    // The usual hook would wait for standard error.
    std::panic::set_hook(Box::new(
        |panic| tracing::error!(%panic, backtrace = %Backtrace::capture(), "a thread panicked"),
    ));
    Ok(Flush(queue))
}

/// Writes a line about a delivery; what is normal is for `debug`, what somebody should look at is louder.
pub(super) fn log_delivery(received: &Received<'_>) {
    macro_rules! line {
        ($level:ident) => {
            tracing::$level!(
                source = received.source,
                event_id = received.event_id,
                entity_id = received.entity_id,
                event_type = received.event_type,
                outcome = received.outcome.code(),
                reason = received.reason.map(|reason| reason.code()),
                "delivery {}",
                received.outcome
            )
        };
    }
    let outcome = received.outcome;
    match outcome {
        Outcome::Accepted | Outcome::Duplicate => line!(debug),
        // Anybody can cause these; a flood of them must not fill the disk. The metrics and the delivery rows have them.
        Outcome::Signature | Outcome::Throttled | Outcome::TooLarge | Outcome::Timeout => {
            line!(debug);
        }
        _ if !is_written(received.source, outcome.code()) => {}
        Outcome::InconsistentDuplicate | Outcome::Replay => line!(warn),
        _ => line!(info),
    }
}

pub(super) fn log_attempt(settled: &Settled<'_>) {
    macro_rules! line {
        ($level:ident) => {
            tracing::$level!(
                source = settled.source,
                event_id = settled.event_id,
                entity_id = settled.entity_id,
                event_type = settled.event_type,
                attempt = settled.attempt,
                status = settled.status.code(),
                reason = settled.reason.map(|reason| reason.code()),
                error = settled.message,
                "event {}",
                settled.status
            )
        };
    }
    let is_odd = settled.has_version_conflict || settled.is_version_regressed;
    match settled.status {
        Status::DeadLetter | Status::Failed if !written(settled.source, settled.status) => {}
        Status::DeadLetter => line!(error),
        Status::Failed => line!(warn),
        _ if is_odd && is_written(settled.source, "version_conflict") => line!(warn),
        _ => line!(debug),
    }
}

pub(super) fn log_message(handed_on: &DeliveryAttempt<'_>) {
    macro_rules! line {
        ($level:ident) => {
            tracing::$level!(
                destination = handed_on.destination,
                message_id = handed_on.message_id,
                source = handed_on.source,
                event_id = handed_on.event_id,
                entity_id = handed_on.entity_id,
                event_type = handed_on.event_type,
                attempt = handed_on.attempt,
                status = handed_on.status.code(),
                reason = handed_on.reason.map(|reason| reason.code()),
                error = handed_on.message,
                "message {}",
                handed_on.status
            )
        };
    }
    match handed_on.status {
        Status::DeadLetter | Status::Failed
            if !written(handed_on.destination, handed_on.status) => {}
        Status::DeadLetter => line!(error),
        Status::Failed => line!(warn),
        _ => line!(debug),
    }
}

fn written(about: &str, status: Status) -> bool {
    is_written(about, status.code())
}
