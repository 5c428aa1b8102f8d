//! The engine's hooks for metrics, logs and traces.

use std::sync::Arc;

use crate::handled::HandlerResults;
use crate::order::TieRule;
use crate::reason::{Outcome, Reason, Status};

/// One delivery that was answered.
#[derive(Clone, Copy, Debug)]
pub struct Received<'a> {
    /// The source's stable id.
    pub source: &'a str,
    /// The event's type, if it was identified.
    pub event_type: Option<&'a str>,
    /// The event's id, if it was identified.
    pub event_id: Option<&'a str>,
    /// The entity's id, if it was identified.
    pub entity_id: Option<&'a str>,
    /// The delivery's outcome.
    pub outcome: Outcome,
    /// The reason for the outcome.
    pub reason: Option<Reason>,
    /// From its arrival to its answer, in seconds.
    pub seconds: f64,
    /// How far its signed time is behind the receiver's, in seconds.
    pub drift_seconds: Option<f64>,
    /// The trace context that is stored with its events. Set only once per request.
    pub traceparent: Option<&'a str>,
    /// The trace context that the request came with.
    pub caller: Option<&'a str>,
}

/// A finished attempt to apply an event.
#[derive(Clone, Copy, Debug)]
pub struct Settled<'a> {
    /// The source's stable id.
    pub source: &'a str,
    /// The event's id.
    pub event_id: &'a str,
    /// The event's type.
    pub event_type: &'a str,
    /// The entity's id.
    pub entity_id: &'a str,
    /// Which attempt it was.
    pub attempt: i64,
    /// The event's new status.
    pub status: Status,
    /// The reason for the status.
    pub reason: Option<Reason>,
    /// What went wrong.
    pub message: Option<&'a str>,
    /// Whether the attempt replayed a finished event, which keeps its state if that fails.
    pub is_replay: bool,
    /// From when it happened to when it was processed, in seconds.
    pub since_occurred_seconds: Option<f64>,
    /// Whether another event has the same version and different content.
    pub has_version_conflict: bool,
    /// Whether the event has a lower version but a later time than its entity.
    pub is_version_regressed: bool,
    /// The tie-breaker, if the entity's last event had the same version, time and rank.
    pub tie: Option<TieRule>,
    /// How long the event was due before a worker claimed it, in seconds.
    pub waited_seconds: f64,
    /// How long the attempt took, in seconds.
    pub seconds: f64,
    /// The trace context of the event.
    pub traceparent: Option<&'a str>,
}

/// A finished attempt to deliver a message.
#[derive(Clone, Copy, Debug)]
pub struct DeliveryAttempt<'a> {
    /// The destination's stable id.
    pub destination: &'a str,
    /// The message's id.
    pub message_id: &'a str,
    /// The source of its event.
    pub source: &'a str,
    /// The event's id.
    pub event_id: &'a str,
    /// The event's type.
    pub event_type: &'a str,
    /// The entity's id.
    pub entity_id: &'a str,
    /// Which attempt it was.
    pub attempt: i64,
    /// The message's new status.
    pub status: Status,
    /// The reason for the status.
    pub reason: Option<Reason>,
    /// What went wrong.
    pub message: Option<&'a str>,
    /// How long the attempt took, in seconds.
    pub seconds: f64,
    /// From when the event was received to now, in seconds.
    pub since_received_seconds: f64,
    /// The trace context of the event.
    pub traceparent: Option<&'a str>,
}

/// Receives the engine's activity, for metrics and logs. Methods must be fast and must not block.
pub trait Observer: Send + Sync {
    /// Returns the trace context for a request's events, or `None` to keep the caller's.
    fn trace(&self, _caller: Option<&str>) -> Option<String> {
        None
    }
    /// A delivery was answered.
    fn received(&self, _received: Received<'_>) {}
    /// A request had an unknown source or a method that is not allowed.
    /// The argument is `source` or `method`.
    fn unknown(&self, _what: &'static str) {}
    /// A request to an unknown path had the valid signature of a source.
    fn strayed(&self, _source: &str, _path: &str) {}
    /// A worker claimed an event that had been due for this many seconds.
    fn claimed(&self, _source: &str, _waited_seconds: f64) {}
    /// An attempt to apply an event ended.
    fn settled(&self, _settled: Settled<'_>) {}
    /// An attempt to deliver a message ended.
    fn handed_on(&self, _handed_on: DeliveryAttempt<'_>) {}
    /// A request to an application's handlers ended.
    fn handled(&self, _handled: HandlerResults<'_>) {}
    /// An admission transaction committed this many deliveries.
    fn admitted_batch(&self, _len: usize) {}
    /// An apply transaction committed this many events.
    fn applied_batch(&self, _len: usize) {}
    /// An apply transaction with this many events was rolled back. They will run again.
    fn rolled_back(&self, _len: usize) {}
    /// A store operation failed.
    fn store_failed(&self, _step: &'static str) {}
    /// An admission transaction failed. Its deliveries are answered 503.
    fn admission_failed(&self, _error: &dyn std::error::Error) {}
}

/// Passes every call to both observers.
impl<A: Observer, B: Observer> Observer for (Arc<A>, Arc<B>) {
    fn trace(&self, caller: Option<&str>) -> Option<String> {
        self.0.trace(caller).or_else(|| self.1.trace(caller))
    }

    fn received(&self, received: Received<'_>) {
        self.0.received(received);
        self.1.received(received);
    }

    fn unknown(&self, what: &'static str) {
        self.0.unknown(what);
        self.1.unknown(what);
    }

    fn strayed(&self, source: &str, path: &str) {
        self.0.strayed(source, path);
        self.1.strayed(source, path);
    }

    fn claimed(&self, source: &str, waited_seconds: f64) {
        self.0.claimed(source, waited_seconds);
        self.1.claimed(source, waited_seconds);
    }

    fn settled(&self, settled: Settled<'_>) {
        self.0.settled(settled);
        self.1.settled(settled);
    }

    fn handed_on(&self, handed_on: DeliveryAttempt<'_>) {
        self.0.handed_on(handed_on);
        self.1.handed_on(handed_on);
    }

    fn handled(&self, handled: HandlerResults<'_>) {
        self.0.handled(handled);
        self.1.handled(handled);
    }

    fn admitted_batch(&self, len: usize) {
        self.0.admitted_batch(len);
        self.1.admitted_batch(len);
    }

    fn applied_batch(&self, len: usize) {
        self.0.applied_batch(len);
        self.1.applied_batch(len);
    }

    fn rolled_back(&self, len: usize) {
        self.0.rolled_back(len);
        self.1.rolled_back(len);
    }

    fn store_failed(&self, step: &'static str) {
        self.0.store_failed(step);
        self.1.store_failed(step);
    }

    fn admission_failed(&self, error: &dyn std::error::Error) {
        self.0.admission_failed(error);
        self.1.admission_failed(error);
    }
}

/// An observer that ignores everything.
#[derive(Clone, Copy, Debug, Default)]
pub struct Silent;

impl Observer for Silent {}
