//! Counts the events in unfinished batches. The next batch is filled up to that size.

use std::sync::Arc;

use tokio::sync::watch;

/// A counter of events in flight. Clones share the count.
#[derive(Clone, Default)]
pub struct InFlight(Arc<watch::Sender<usize>>);

/// Counts a batch as in flight until it is dropped.
pub struct InFlightGuard {
    events: usize,
    in_flight: InFlight,
}

impl InFlight {
    /// Counts the events of a batch.
    pub fn enter(&self, events: usize) -> InFlightGuard {
        self.0.send_modify(|all| *all += events);
        let in_flight = self.clone();
        InFlightGuard { events, in_flight }
    }

    /// Returns a receiver that watches the count.
    pub fn subscribe(&self) -> watch::Receiver<usize> {
        self.0.subscribe()
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.in_flight.0.send_modify(|all| *all -= self.events);
    }
}
