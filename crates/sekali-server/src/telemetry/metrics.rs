//! Numbers, in the text format of OpenMetrics.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use sekali::lock::Lock;
use sekali::store::Depth;
use sekali::{Clock, Outcome, Sources};

use super::lock::LockNumbers;
use super::recent::{MinuteTally, Recent, Tally};
use super::types::TypeLabels;
use super::waiting::QueueGauges;

mod told;

/// The buckets of the timestamp drift, in seconds.
const DRIFT: [f64; 14] = [
    -300.0, -60.0, -10.0, -1.0, 0.0, 1.0, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0, 3600.0,
];

pub(super) type Labels<const N: usize> = [(&'static str, Arc<str>); N];

/// The labels of a number, as name and value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct LabelSet<const N: usize>(pub(super) Labels<N>);

impl<const N: usize> EncodeLabelSet for LabelSet<N> {
    fn encode(
        &self,
        encoder: &mut prometheus_client::encoding::LabelSetEncoder<'_>,
    ) -> std::fmt::Result {
        use prometheus_client::encoding::EncodeLabel as _;
        for (name, value) in &self.0 {
            (*name, &**value).encode(encoder.encode_label())?;
        }
        Ok(())
    }
}

type Counters<const N: usize> = Family<LabelSet<N>, Counter>;
type Histograms = Family<LabelSet<1>, Histogram, fn() -> Histogram>;

/// All numbers of a process.
pub(crate) struct Metrics {
    registry: Registry,
    deliveries: Counters<2>,
    received: Counters<2>,
    settled: Counters<4>,
    retries: Counters<1>,
    conflicts: Counters<1>,
    regressions: Counters<1>,
    ties: Counters<2>,
    store_errors: Counters<1>,
    unknown: Counters<1>,
    occurred_to_processed: Histograms,
    received_to_answered: Histograms,
    drift: Histograms,
    /// A lower drift counts as this one.
    least_drift: f64,
    batch_len: Histogram,
    applied_len: Histogram,
    rolled_back: Counter,
    due_to_claimed: Histograms,
    inbox: QueueGauges,
    stalled: Family<LabelSet<1>, Gauge>,
    messages: Counters<3>,
    sending: Histograms,
    received_to_sent: Histograms,
    outbox: QueueGauges,
    /// The destinations that were heard of.
    destinations: Mutex<HashSet<Arc<str>>>,
    types: TypeLabels,
    recent: Recent,
    /// When the next secret of a source ends, where one does.
    secret_ends: Family<LabelSet<1>, Gauge>,
    hot: RwLock<HashMap<Box<str>, Arc<Hot>>>,
}

/// The numbers of one source that every delivery touches.
struct Hot {
    outcomes: Mutex<HashMap<Outcome, Counter>>,
    answered: Histogram,
    drift: Histogram,
    claimed: Histogram,
}

impl Metrics {
    /// Creates all numbers at zero.
    pub(crate) fn new(negative_buckets: bool, lock: Option<&Lock>) -> Self {
        let seconds: fn() -> Histogram = || Histogram::new(exponential_buckets(0.0005, 2.0, 16));
        let long: fn() -> Histogram = || {
            Histogram::new([
                0.1, 0.5, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 3600.0, 21600.0, 86400.0,
            ])
        };
        let signed: fn() -> Histogram = || Histogram::new(DRIFT);
        let unsigned: fn() -> Histogram =
            || Histogram::new(DRIFT.into_iter().filter(|bound| *bound >= 0.0));
        let (drift, least_drift) = if negative_buckets {
            (signed, f64::MIN)
        } else {
            (unsigned, 0.0)
        };
        let mut metrics = Self {
            registry: Registry::with_prefix("sekali"),
            deliveries: Family::default(),
            received: Family::default(),
            settled: Family::default(),
            retries: Family::default(),
            conflicts: Family::default(),
            regressions: Family::default(),
            ties: Family::default(),
            store_errors: Family::default(),
            unknown: Family::default(),
            occurred_to_processed: Family::new_with_constructor(long),
            received_to_answered: Family::new_with_constructor(seconds),
            drift: Family::new_with_constructor(drift),
            least_drift,
            batch_len: Histogram::new(exponential_buckets(1.0, 2.0, 9)),
            applied_len: Histogram::new(exponential_buckets(1.0, 2.0, 7)),
            rolled_back: Counter::default(),
            due_to_claimed: Family::new_with_constructor(long),
            inbox: QueueGauges::default(),
            stalled: Family::default(),
            messages: Family::default(),
            sending: Family::new_with_constructor(seconds),
            received_to_sent: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(0.005, 3.0, 15))
            }),
            outbox: QueueGauges::default(),
            destinations: Mutex::default(),
            types: TypeLabels::default(),
            recent: Recent::default(),
            secret_ends: Family::default(),
            hot: RwLock::default(),
        };
        if let Some(lock) = lock {
            let numbers = LockNumbers(lock.clone());
            metrics.registry.register_collector(Box::new(numbers));
        }
        metrics.register_counts();
        metrics.register_measures();
        metrics
    }

    fn register_counts(&mut self) {
        let registry = &mut self.registry;
        registry.register(
            "deliveries",
            "Deliveries by outcome",
            self.deliveries.clone(),
        );
        registry.register(
            "events_received",
            "New events by type",
            self.received.clone(),
        );
        registry.register(
            "events",
            "Ended attempts by the event's type, status and reason",
            self.settled.clone(),
        );
        registry.register(
            "messages",
            "Ended attempts to send a message by destination, status and reason",
            self.messages.clone(),
        );
        registry.register(
            "worker_retries",
            "Attempts that failed and will be repeated",
            self.retries.clone(),
        );
        registry.register(
            "version_conflicts",
            "Events that claim a taken version with other content",
            self.conflicts.clone(),
        );
        registry.register(
            "version_regressions",
            "Events with a lower version and a later time",
            self.regressions.clone(),
        );
        registry.register(
            "ties",
            "Events with the version, time and rank of the entity's last event, by what decided their order",
            self.ties.clone(),
        );
        registry.register(
            "store_errors",
            "Failures of the store by what was being done",
            self.store_errors.clone(),
        );
        registry.register(
            "events_rolled_back",
            "Events that were applied together with one that failed, and were applied again",
            self.rolled_back.clone(),
        );
        registry.register(
            "unknown_requests",
            "Requests to no source or with a wrong method",
            self.unknown.clone(),
        );
    }

    fn register_measures(&mut self) {
        let registry = &mut self.registry;
        registry.register(
            "occurred_to_processed_seconds",
            "From when it happened to when it was applied",
            self.occurred_to_processed.clone(),
        );
        registry.register(
            "received_to_answered_seconds",
            "From a delivery's arrival to its answer",
            self.received_to_answered.clone(),
        );
        registry.register(
            "timestamp_drift_seconds",
            "How far signed times are behind the receiver's",
            self.drift.clone(),
        );
        registry.register(
            "admission_batch_len",
            "Deliveries of one admission transaction",
            self.batch_len.clone(),
        );
        registry.register(
            "apply_batch_len",
            "Events of one apply transaction",
            self.applied_len.clone(),
        );
        registry.register(
            "due_to_claimed_seconds",
            "For how long events were due before a worker took them",
            self.due_to_claimed.clone(),
        );
        registry.register(
            "message_seconds",
            "How long attempts to send messages took",
            self.sending.clone(),
        );
        registry.register(
            "received_to_sent_seconds",
            "From the arrival of an event to when its message was taken",
            self.received_to_sent.clone(),
        );
        let inbox = [
            "Events that wait or are being applied",
            "Events in the dead letter",
        ];
        self.inbox.register(registry, "inbox", inbox);
        registry.register(
            "inbox_stalled",
            "1 if events of the source are due and none is being applied",
            self.stalled.clone(),
        );
        let outbox = [
            "Messages that are not sent yet",
            "Messages in the dead letter",
        ];
        self.outbox.register(registry, "outbox", outbox);
        registry.register(
            "secret_ends_timestamp_seconds",
            "When the next secret of a source ends, in seconds since 1970",
            self.secret_ends.clone(),
        );
    }

    /// Renders all numbers in the text format of OpenMetrics; each of the sources has its depth, also where that is 0.
    pub(crate) fn render(&self, sources: &Sources, depth: &Depth, now_ms: i64) -> String {
        let configured = sources.iter().map(|source| &*source.id);
        for id in configured.chain(depth.sources.keys().map(String::as_str)) {
            self.inbox
                .set(("source", id), depth.sources.get(id), now_ms);
        }
        // One whose messages are all sent is told no more, and has to go back to 0.
        let known = depth.destinations.keys().map(String::as_str);
        let mut destinations = self
            .destinations
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        destinations.extend(known.map(Arc::from));
        for id in destinations.iter() {
            let depth = depth.destinations.get(&**id);
            self.outbox.set(("destination", id), depth, now_ms);
        }
        let mut text = String::new();
        // Writing into a string cannot fail.
        let _ = prometheus_client::encoding::text::encode(&mut text, &self.registry);
        text
    }

    /// Records which sources are stalled, and forgets sources that are no longer configured.
    pub(crate) fn set_stalls(&self, sources: &Sources, is_stalled: impl Fn(&str) -> bool) {
        self.stalled.clear();
        for source in sources.iter() {
            self.stalled
                .get_or_create(&LabelSet([("source", source.id.clone())]))
                .set(is_stalled(&source.id).into());
        }
    }

    /// Tells when the next secret of each source ends, and forgets what was told before.
    pub(crate) fn know_ends<'s>(&self, ends: impl Iterator<Item = (&'s str, jiff::Timestamp)>) {
        self.secret_ends.clear();
        for (source, at) in ends {
            let label = LabelSet([("source", source.into())]);
            self.secret_ends.get_or_create(&label).set(at.as_second());
        }
    }

    /// Has destinations shown from the start, also while nothing waits for them.
    pub(crate) fn know(&self, destinations: impl Iterator<Item = Arc<str>>) {
        let mut known = self
            .destinations
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        known.extend(destinations);
    }

    /// Returns what came within the last hour, by source and by minute.
    pub(crate) fn last_hour(&self) -> (BTreeMap<String, Tally>, Vec<MinuteTally>) {
        self.recent.last_hour(Clock::System.now_ms())
    }

    fn hot(&self, source: &str) -> Arc<Hot> {
        if let Some(hot) = self
            .hot
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(source)
        {
            return hot.clone();
        }
        let label = LabelSet([("source", Arc::from(source))]);
        let hot = Arc::new(Hot {
            outcomes: Mutex::default(),
            answered: self.received_to_answered.get_or_create(&label).clone(),
            drift: self.drift.get_or_create(&label).clone(),
            claimed: self.due_to_claimed.get_or_create(&label).clone(),
        });
        self.hot
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(source.into(), hot.clone());
        hot
    }
}
