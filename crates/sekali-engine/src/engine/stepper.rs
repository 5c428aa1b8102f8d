//! Runs admission and a worker one step at a time, so that a test or an import decides the order of
//! everything.
//!
//! It starts no task and never waits for time to pass.
//! The caller moves the clock, and asks for the work that is then due.

use std::sync::Arc;
use std::time::Instant;

use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_model::event::{ClaimedEvent, Delivery, InitialState, Receipt};

use super::{DeliverySetup, EngineOptions, StopSignal, new_worker};
use crate::apply::Worker;
use crate::queue::wake::WakeSignal;
use crate::store::{AdmissionResult, Admit, Leases};

/// An engine without tasks. Messages stay in the outbox.
pub struct Stepper {
    worker: Arc<Worker>,
    /// Kept only because dropping it would signal the worker to stop.
    _running: StopSignal,
}

impl Stepper {
    /// Creates a stepper with empty caches.
    /// Unlike [`Engine::start`](super::Engine::start), it does not check the configuration.
    pub fn new(store: &Store, options: &EngineOptions) -> Self {
        let wake = WakeSignal::new();
        let (running, stopped) = StopSignal::new();
        let delivery = DeliverySetup::new(options, &wake);
        Self {
            worker: Arc::new(new_worker(store, options, &wake, &delivery, stopped)),
            _running: running,
        }
    }

    /// Admits the events of one request, and applies them and the events that they wake.
    pub async fn deliver(&self, mut deliveries: Vec<Delivery>) -> Result<Vec<Receipt>> {
        for delivery in &mut deliveries {
            // No request waits for the answer, so the worker applies the event.
            if let InitialState::Leased(_) = delivery.event.initial_state {
                delivery.event.initial_state = InitialState::Due;
            }
        }

        // If possible, the events are handed over in memory, as a running engine does at a light
        // load.
        let claims = &self.worker.claims;
        let deliveries = Arc::<[Delivery]>::from(deliveries);
        let reserved = claims.reserve_for_caller(&deliveries);
        let admit = Admit {
            deliveries: deliveries.clone(),
            lease: reserved
                .as_ref()
                .map(|(reservation, _)| reservation.lease.clone()),
        };
        let AdmissionResult {
            receipts, leased, ..
        } = claims.store.write(admit).await?;

        // If no chunk was leased, `zip` drops the reservation, which frees its slot for the claims
        // below.
        if let Some(((reservation, job_receiver), chunk_id)) = reserved.zip(leased) {
            reservation.hand_over(chunk_id, accepted_events(&deliveries, &receipts));
            let job = job_receiver.await.map_err(|_| Error::Closed)?;
            self.worker.clone().work(job, Arc::default()).await;
            self.check_store()?;

            let may_have_more_work = claims.wake.take_pending();
            if !may_have_more_work {
                return Ok(receipts);
            }
        }

        self.apply_due().await?;
        Ok(receipts)
    }

    /// Admits due events of one source, and tries each of them once.
    /// It takes no other work, so it can run beside servers.
    pub async fn apply_only(&self, deliveries: Arc<[Delivery]>) -> Result<Vec<Receipt>> {
        let claims = &self.worker.claims;
        let lease = claims.new_lease();
        let mut leases = Leases {
            token: lease.token.clone(),
            ..Leases::default()
        };
        leases
            .deadline
            .record_renewal(Instant::now(), claims.limits.lease);

        let admit = Admit {
            deliveries: deliveries.clone(),
            lease: Some(lease),
        };
        let AdmissionResult {
            receipts, leased, ..
        } = claims.store.write(admit).await?;

        if let Some(chunk_id) = leased {
            let events = accepted_events(&deliveries, &receipts);
            leases
                .chunks
                .push((chunk_id, events.iter().map(|event| event.seq).collect()));
            self.worker.apply_own(events, leases).await;
            self.check_store()?;
        }
        Ok(receipts)
    }

    /// Applies events until none is due.
    pub async fn apply_due(&self) -> Result<()> {
        while let Some(job) = self.worker.claims.next_due().await? {
            self.worker.clone().work(job, Arc::default()).await;
            self.check_store()?;
        }
        self.worker.claims.wake.take_pending();
        Ok(())
    }

    /// Returns an error if the store has failed since the last call.
    /// A running worker would only log that and try again.
    fn check_store(&self) -> Result<()> {
        match self.worker.claims.take_store_error() {
            Some(problem) => Err(Error::Unreachable { problem }),
            None => Ok(()),
        }
    }
}

/// Returns the events of the deliveries that admission has accepted as new.
fn accepted_events(deliveries: &[Delivery], receipts: &[Receipt]) -> Vec<ClaimedEvent> {
    deliveries
        .iter()
        .zip(receipts)
        .filter_map(|(delivery, receipt)| ClaimedEvent::accepted(delivery, receipt))
        .collect()
}
