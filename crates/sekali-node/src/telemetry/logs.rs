//! Sets up logging, and logs deliveries, events and messages.
//! Normal outcomes are logged at `debug`.
//!
//! Every line has a stable `event` field, such as `delivery.accepted`.
//! `tracing` formats it only if the level is enabled.

use std::backtrace::Backtrace;
use std::io::IsTerminal as _;

use anyhow::Context as _;
use sekali_model::observer::{DeliveryAttempt, Received, Settled};
use sekali_model::reason::{Outcome, Status};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use super::floods::{RepeatedErrors, should_log};
use super::stderr::{FlushGuard, LogQueue};
use crate::config::{LogConfig, LogFormat};

/// Parses `log.level`.
pub fn log_filter(config: &LogConfig) -> anyhow::Result<EnvFilter> {
    let level = config.level.as_deref().unwrap_or("info");
    EnvFilter::try_new(level).context("log.level: it is not a valid level or filter")
}

/// Starts writing log lines to standard error.
/// Dropping the returned guard waits a moment for the last lines.
pub fn start_logs(config: &LogConfig) -> anyhow::Result<FlushGuard> {
    let queue = LogQueue::start(config.format).context("could not start the log")?;
    let lines = tracing_subscriber::fmt()
        .with_env_filter(log_filter(config)?)
        .with_ansi(std::io::stderr().is_terminal())
        .log_internal_errors(false)
        .with_writer(queue.clone());

    // If logging is started twice in one process, as in tests, the first subscriber stays.
    let _ = match config.format {
        LogFormat::Human => lines
            .with_target(false)
            .finish()
            .with(RepeatedErrors)
            .try_init(),
        LogFormat::Json => lines
            .json()
            .flatten_event(true)
            .finish()
            .with(RepeatedErrors)
            .try_init(),
    };

    // The default hook would block on standard error.
    std::panic::set_hook(Box::new(
        |panic| tracing::error!(target: "sekali::telemetry::logs", event = "thread.panicked", %panic, backtrace = %Backtrace::capture(), "a thread panicked"),
    ));
    Ok(FlushGuard(queue))
}

/// Logs a delivery, at a level that depends on its outcome.
pub(super) fn log_delivery(received: &Received<'_>) {
    macro_rules! line {
        ($level:ident) => {
            tracing::$level!(
                target: "sekali::telemetry::logs",
                event = format!("delivery.{}", received.outcome.code()),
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
        // Any client can cause these, and a flood must not fill the disk.
        // Metrics and delivery rows record them.
        Outcome::Signature | Outcome::Throttled | Outcome::TooLarge | Outcome::Timeout => {
            line!(debug);
        }
        _ if !should_log(received.source, outcome.code()) => {}
        Outcome::InconsistentDuplicate | Outcome::Replay => line!(warn),
        _ => line!(info),
    }
}

pub(super) fn log_attempt(settled: &Settled<'_>) {
    macro_rules! line {
        ($level:ident) => {
            tracing::$level!(
                target: "sekali::telemetry::logs",
                event = format!("event.{}", settled.status.code()),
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
        Status::DeadLetter if settled.is_replay => {
            if should_log(settled.source, "replay") {
                tracing::warn!(
                    target: "sekali::telemetry::logs",
                    event = "replay.event_failed",
                    source = settled.source,
                    event_id = settled.event_id,
                    error = settled.message,
                    "the replay of a finished event failed, so the event stays as it was"
                );
            }
        }
        Status::DeadLetter | Status::Failed
            if !should_log_status(settled.source, settled.status) => {}
        Status::DeadLetter => line!(error),
        Status::Failed => line!(warn),
        _ if is_odd && should_log(settled.source, "version_conflict") => line!(warn),
        _ => line!(debug),
    }
}

pub(super) fn log_message(attempt: &DeliveryAttempt<'_>) {
    macro_rules! line {
        ($level:ident) => {
            tracing::$level!(
                target: "sekali::telemetry::logs",
                event = format!("message.{}", attempt.status.code()),
                destination = attempt.destination,
                message_id = attempt.message_id,
                source = attempt.source,
                event_id = attempt.event_id,
                entity_id = attempt.entity_id,
                event_type = attempt.event_type,
                attempt = attempt.attempt,
                status = attempt.status.code(),
                reason = attempt.reason.map(|reason| reason.code()),
                error = attempt.message,
                "message {}",
                attempt.status
            )
        };
    }
    match attempt.status {
        Status::DeadLetter | Status::Failed
            if !should_log_status(attempt.destination, attempt.status) => {}
        Status::DeadLetter => line!(error),
        Status::Failed => line!(warn),
        _ => line!(debug),
    }
}

fn should_log_status(about: &str, status: Status) -> bool {
    should_log(about, status.code())
}
