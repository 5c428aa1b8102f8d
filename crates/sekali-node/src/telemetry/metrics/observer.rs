//! Counts and logs the engine's reports.

use std::sync::{Arc, PoisonError};

use sekali_model::observer::{DeliveryAttempt, Observer, Received, Settled};
use sekali_model::reason::{Outcome, Status};

use super::{LabelSet, Metrics};
use crate::telemetry::logs::{log_attempt, log_delivery, log_message};

impl Observer for Metrics {
    fn unknown(&self, what: &'static str) {
        let labels = LabelSet([("kind", what.into())]);
        self.unknown.get_or_create(&labels).inc();
    }

    fn received(&self, received: Received<'_>) {
        let hot = self.hot(received.source);
        let outcome = received.outcome;
        let count = || {
            let labels = [
                ("source", Arc::from(received.source)),
                ("outcome", Arc::from(outcome.code())),
            ];
            self.deliveries.get_or_create(&LabelSet(labels)).clone()
        };
        hot.outcomes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(outcome)
            .or_insert_with(count)
            .inc();

        hot.answered.observe(received.seconds);
        if let Some(drift) = received.drift_seconds {
            hot.drift.observe(drift.max(self.min_drift));
        }

        if let (Outcome::Accepted, Some(event_type)) = (outcome, received.event_type) {
            let source: Arc<str> = received.source.into();
            let event_type = self.types.name(&source, event_type);
            self.received
                .get_or_create(&LabelSet([("source", source), ("type", event_type)]))
                .inc();
        }

        log_delivery(&received);
    }

    fn claimed(&self, source: &str, waited_seconds: f64) {
        self.hot(source).claimed.observe(waited_seconds);
    }

    fn settled(&self, settled: Settled<'_>) {
        let source: Arc<str> = settled.source.into();
        let labels = [
            ("source", source.clone()),
            ("type", self.types.name(&source, settled.event_type)),
            ("status", settled.status.code().into()),
            (
                "reason",
                settled.reason.map_or("", |reason| reason.code()).into(),
            ),
        ];
        self.settled.get_or_create(&LabelSet(labels)).inc();

        let of_source = LabelSet([("source", source)]);
        if settled.status == Status::Failed {
            self.retries.get_or_create(&of_source).inc();
        }
        if settled.has_version_conflict {
            self.conflicts.get_or_create(&of_source).inc();
        }
        if settled.is_version_regressed {
            self.regressions.get_or_create(&of_source).inc();
        }
        if let Some(rule) = settled.tie {
            let labels = [
                ("source", settled.source.into()),
                ("rule", rule.code().into()),
            ];
            self.ties.get_or_create(&LabelSet(labels)).inc();
        }

        if let (Status::Processed, Some(seconds)) = (settled.status, settled.since_occurred_seconds)
        {
            self.occurred_to_processed
                .get_or_create(&of_source)
                .observe(seconds);
        }

        log_attempt(&settled);
    }

    fn handed_on(&self, attempt: DeliveryAttempt<'_>) {
        let destination: Arc<str> = attempt.destination.into();
        let labels = [
            ("destination", destination.clone()),
            ("status", attempt.status.code().into()),
            (
                "reason",
                attempt.reason.map_or("", |reason| reason.code()).into(),
            ),
        ];
        self.messages.get_or_create(&LabelSet(labels)).inc();

        let destination = LabelSet([("destination", destination)]);
        let sending = self.sending.get_or_create(&destination);
        sending.observe(attempt.seconds);
        drop(sending);
        if attempt.status == Status::Processed {
            self.received_to_sent
                .get_or_create(&destination)
                .observe(attempt.since_received_seconds);
        }

        log_message(&attempt);
    }

    fn admitted_batch(&self, len: usize) {
        self.batch_len.observe(len as f64);
    }

    fn applied_batch(&self, len: usize) {
        self.applied_len.observe(len as f64);
    }

    fn rolled_back(&self, len: usize) {
        self.rolled_back
            .inc_by(u64::try_from(len).unwrap_or(u64::MAX));
    }

    fn store_failed(&self, step: &'static str) {
        self.store_errors
            .get_or_create(&LabelSet([("step", step.into())]))
            .inc();
    }
}
