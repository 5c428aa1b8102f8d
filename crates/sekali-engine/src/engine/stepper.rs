//! Runs admission and a worker one step at a time, so that a test or an import decides the order of everything.
//!
//! It starts no task and never waits for time to pass. The caller moves the clock, and asks for the work that is then due.

use std::sync::Arc;
use std::time::Instant;

use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_model::event::{ClaimedEvent, Delivery, InitialState, Receipt};

use super::{DeliverySetup, EngineOptions, StopSignal, worker};
use crate::apply::Worker;
use crate::queue::wake::WakeSignal;
use crate::store::{AdmissionResult, Admit, Grants, Leases};

/// An engine without tasks. Messages stay in the outbox.
pub struct Stepper {
    worker: Arc<Worker>,
    _running: StopSignal,
}

impl Stepper {
    /// Creates an engine that remembers nothing. Unlike [`Engine::start`](super::Engine::start), it checks nothing.
    pub fn new(store: &Store, options: &EngineOptions) -> Self {
        let (wake, (running, stopped)) = (WakeSignal::new(), StopSignal::new());
        let delivery = DeliverySetup::new(options, &wake);
        Self {
            worker: Arc::new(worker(store, options, &wake, &delivery, stopped)),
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
        let (claims, deliveries) = (&self.worker.claims, Arc::<[Delivery]>::from(deliveries));
        let reserved = claims.reserve_for_caller(&deliveries);
        let admit = Admit {
            deliveries: deliveries.clone(),
            lease: reserved.as_ref().map(|(worker, _)| worker.lease.clone()),
        };
        let AdmissionResult {
            receipts, leased, ..
        } = claims.store.write(admit).await?;
        if let Some(((worker, job), chunk)) = reserved.zip(leased) {
            let new = deliveries.iter().zip(&receipts);
            let events =
                new.filter_map(|(delivery, receipt)| ClaimedEvent::accepted(delivery, receipt));
            worker.hand_over(chunk, events.collect());
            let job = job.await.map_err(|_| Error::Closed)?;
            self.worker.clone().work(job, Arc::default()).await;
            self.check_store()?;
            if !claims.wake.take() {
                return Ok(receipts);
            }
        }
        self.apply_due().await?;
        Ok(receipts)
    }

    /// Lets it use what the database role may.
    #[must_use]
    pub fn with_grants(mut self, grants: Grants) -> Self {
        Arc::make_mut(&mut self.worker).grants = grants;
        self
    }

    /// Admits due events of one source, and tries each of them once. It takes no other work, so it can run beside servers.
    pub async fn apply_only(&self, deliveries: Arc<[Delivery]>) -> Result<Vec<Receipt>> {
        let claims = &self.worker.claims;
        let lease = claims.new_lease();
        let mut leases = Leases {
            token: lease.token.clone(),
            ..Leases::default()
        };
        leases.deadline.holds(Instant::now(), claims.limits.lease);
        let admit = Admit {
            deliveries: deliveries.clone(),
            lease: Some(lease),
        };
        let AdmissionResult {
            receipts, leased, ..
        } = claims.store.write(admit).await?;
        if let Some(chunk) = leased {
            let new = deliveries.iter().zip(&receipts);
            let events = Vec::from_iter(
                new.filter_map(|(delivery, receipt)| ClaimedEvent::accepted(delivery, receipt)),
            );
            leases
                .chunks
                .push((chunk, events.iter().map(|event| event.seq).collect()));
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
        self.worker.claims.wake.take();
        Ok(())
    }

    /// Fails if the store has. A running worker would log that and try again.
    fn check_store(&self) -> Result<()> {
        let problem = self.worker.claims.take_store_error();
        problem.map_or(Ok(()), |problem| Err(Error::Unreachable { problem }))
    }
}
