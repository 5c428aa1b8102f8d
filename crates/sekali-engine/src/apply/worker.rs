//! The state of a worker. The modules that use it add its methods.

use std::collections::HashSet;
use std::sync::Arc;

use sekali_model::clock::Clock;
use sekali_model::event::ClaimedEvent;
use sekali_model::observer::Settled;
use sekali_model::reason::Status;
use sekali_sources::Sources;
use sekali_sources::forward::Forwarder;
use tokio::sync::watch;

use super::awaited::WaitingEvents;
use super::load::OwnerCache;
use super::schema_checks::SchemaChecks;
use super::side_paths::fetcher::Fetchers;
use super::side_paths::forward::groups::AllForwardGroups;
use crate::queue::claims::{QueueConsumer, RelayHandover};
use crate::queue::wake::WakeSignal;
use crate::store::mirror::MirrorWriter;

pub(super) mod fail;
pub(super) mod filtering;
mod rounds;
mod schedule;
mod waits;
pub(super) mod watchdog;

/// The state that all workers of a process share.
#[derive(Clone)]
pub(crate) struct Worker {
    /// Claims, renews and releases events. It also has the store, the scheduler and the limits.
    pub(crate) claims: QueueConsumer,
    pub(crate) sources: Sources,
    pub(crate) owners: OwnerCache,
    /// Knows whether each effect matches its table, and so which events must be held.
    pub(crate) schema_checks: Arc<SchemaChecks>,
    /// The events that wait for a row, to wake them when a worker writes it.
    pub(crate) waiters: Arc<WaitingEvents>,
    pub(crate) clock: Clock,
    /// Sends events to applications.
    pub(crate) forwarder: Option<Arc<dyn Forwarder>>,
    /// Reads the objects of notices.
    pub(crate) fetchers: Fetchers,
    /// Writes the mirror of each source that has one.
    pub(crate) mirrors: Arc<[MirrorWriter]>,
    /// Tells this process's readers of customers and of mirrors that they have work.
    pub(crate) reads_due: watch::Sender<()>,
    /// The destinations that receive each entity's messages in order.
    pub(crate) in_order: Arc<HashSet<Arc<str>>>,
    /// Notified when there are new messages to deliver.
    pub(crate) delivery_wakes: Arc<[WakeSignal]>,
    /// Set if this process has a relay.
    pub(crate) relay: Option<RelayHandover>,
    /// The transactions that the forwards of each source share.
    pub(crate) forward_groups: AllForwardGroups,
}

/// Starts the report of an attempt for the observer. The caller fills in the result.
pub(super) fn settled(event: &ClaimedEvent) -> Settled<'_> {
    Settled {
        source: &event.source,
        event_id: &event.position.event_id,
        event_type: &event.event_type,
        entity_id: &event.entity_id,
        attempt: event.attempt,
        status: Status::Processing,
        reason: None,
        message: None,
        is_replay: event.before_replay.is_some(),
        since_occurred_seconds: None,
        has_version_conflict: false,
        is_version_regressed: false,
        tie: None,
        waited_seconds: event.waited_ms as f64 / 1000.0,
        seconds: 0.0,
        traceparent: event.traceparent.as_deref(),
    }
}
