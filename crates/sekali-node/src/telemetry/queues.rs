//! Queue depth gauges, by source or destination.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use sekali_status::reports::QueueDepth;

use super::labels::LabelSet;

/// The gauges of the inbox or the outbox.
#[derive(Default)]
pub(super) struct QueueGauges {
    pending: Family<LabelSet<1>, Gauge>,
    oldest_age: Family<LabelSet<1>, Gauge<f64, AtomicU64>>,
    dead_letters: Family<LabelSet<1>, Gauge>,
}

impl QueueGauges {
    /// Registers the gauges under the prefix `queue`.
    /// `item` is "event" or "message", for the help texts.
    pub(super) fn register(&self, registry: &mut Registry, queue: &str, item: &str) {
        registry.register(
            format!("{queue}_pending"),
            format!("Pending {item}s, including those in progress"),
            self.pending.clone(),
        );
        registry.register(
            format!("{queue}_oldest_age_seconds"),
            format!("Age of the oldest pending {item}"),
            self.oldest_age.clone(),
        );
        registry.register(
            format!("{queue}_dead_letters"),
            format!("Dead letters: {item}s that are no longer retried"),
            self.dead_letters.clone(),
        );
    }

    /// Sets the gauges of one source or destination. `None` means that its queue is empty.
    pub(super) fn set(
        &self,
        label: &'static str,
        id: &str,
        depth: Option<&QueueDepth>,
        now_ms: i64,
    ) {
        let label = LabelSet([(label, id.into())]);
        let empty = QueueDepth::default();
        let depth = depth.unwrap_or(&empty);
        self.pending.get_or_create(&label).set(depth.pending);
        let dead_letters = self.dead_letters.get_or_create(&label);
        dead_letters.set(depth.dead_letters);
        let since = depth.oldest_received_at.unwrap_or(now_ms);
        let age_ms = now_ms.saturating_sub(since).max(0);
        let oldest_age = self.oldest_age.get_or_create(&label);
        oldest_age.set(age_ms as f64 / 1000.0);
    }
}
