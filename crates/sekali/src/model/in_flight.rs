//! How many events are in batches that are not done yet: the next batch is filled until it is as large itself.

use std::sync::Arc;

use tokio::sync::watch;

/// Counts events that are under way; clones share it.
#[derive(Clone, Default)]
pub(crate) struct InFlight(Arc<watch::Sender<usize>>);

/// Events that are under way until this is dropped, however they end.
pub(crate) struct InFlightGuard {
    events: usize,
    in_flight: InFlight,
}

impl InFlight {
    /// Counts the events of a batch.
    pub(crate) fn enter(&self, events: usize) -> InFlightGuard {
        self.0.send_modify(|all| *all += events);
        let in_flight = self.clone();
        InFlightGuard { events, in_flight }
    }

    /// Tells how many there are, and when that changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<usize> {
        self.0.subscribe()
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.in_flight.0.send_modify(|all| *all -= self.events);
    }
}
