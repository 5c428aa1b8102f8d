//! How much waits in a queue, by source or by destination.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use sekali::store::QueueDepth;

use super::metrics::LabelSet;

/// The numbers of one queue.
#[derive(Default)]
pub(super) struct QueueGauges {
    pending: Family<LabelSet<1>, Gauge>,
    oldest_age: Family<LabelSet<1>, Gauge<f64, AtomicU64>>,
    dead_letters: Family<LabelSet<1>, Gauge>,
}

impl QueueGauges {
    /// Registers the numbers of a queue, which has a name and things in it.
    pub(super) fn register(&self, registry: &mut Registry, queue: &str, [waits, dead]: [&str; 2]) {
        registry.register(format!("{queue}_pending"), waits, self.pending.clone());
        registry.register(
            format!("{queue}_oldest_age_seconds"),
            "Age of the oldest of them",
            self.oldest_age.clone(),
        );
        registry.register(
            format!("{queue}_dead_letters"),
            dead,
            self.dead_letters.clone(),
        );
    }

    /// Notes how much waits in one line; nothing where it is not told.
    pub(super) fn set(&self, label: (&'static str, &str), depth: Option<&QueueDepth>, now_ms: i64) {
        let (none, label) = (QueueDepth::default(), LabelSet([(label.0, label.1.into())]));
        let depth = depth.unwrap_or(&none);
        self.pending.get_or_create(&label).set(depth.pending);
        let dead_letters = self.dead_letters.get_or_create(&label);
        dead_letters.set(depth.dead_letters);
        let since = depth.oldest_received_at.unwrap_or(now_ms);
        let age_ms = now_ms.saturating_sub(since).max(0);
        let oldest_age = self.oldest_age.get_or_create(&label);
        oldest_age.set(age_ms as f64 / 1000.0);
    }
}
