//! Stores the answer of a user's route, so that a repeated request gets the same one.

use std::future::Future;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use sekali_db::error::{Error, Result};
use sekali_model::error::Failure;
use sekali_model::event::StoredAnswer;
use tokio::sync::oneshot;

use super::{Applier, LeasedEvent, WaitingRequest, claimed_event, leases_of};
use crate::apply::prepare::{MatchedEvent, prepare};
use crate::apply::worker::Worker;
use crate::queue::claims::lock_leases;
use crate::store::Leases;

/// The pause between attempts to store an answer.
const STORE_RETRY_DELAY: Duration = Duration::from_millis(500);

impl Applier {
    /// Runs `work` while renewing the event's lease, then stores its answer or its failure.
    pub async fn answer(
        &self,
        source: &str,
        leased: LeasedEvent,
        work: impl Future<Output = Result<StoredAnswer, Failure>> + Send,
    ) -> Result<()> {
        let requests = self.queues.get(source).ok_or(Error::Closed)?;
        let (answer, _) = oneshot::channel();
        let waiting = WaitingRequest {
            source: source.into(),
            leased,
            queued_at: Instant::now(),
            is_caller_waiting: Arc::new(AtomicBool::new(true)),
            answer,
            byte_budget: None,
        };

        let leases = Mutex::new(leases_of([&waiting]));
        let result = tokio::select! {
            result = work => result,
            () = requests.worker.claims.renew(&leases) => return Err(Error::Closed),
        };
        requests
            .worker
            .store_result(&waiting, &leases, result)
            .await
    }
}

impl Worker {
    /// Stores the result of a route. The work is already done, so store failures are retried until
    /// the lease may have expired.
    async fn store_result(
        &self,
        waiting: &WaitingRequest,
        leases: &Mutex<Leases>,
        result: Result<StoredAnswer, Failure>,
    ) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < self.claims.limits.lease && !lock_leases(leases).is_empty() {
            let event = claimed_event(waiting);
            let matched = match (prepare(&self.sources, event, true), result.clone()) {
                (Ok(matched), Ok(answer)) => Ok(MatchedEvent {
                    answer: Some(answer),
                    ..matched
                }),
                (Ok(matched), Err(failure)) => Err((matched.event, failure)),
                (Err(refused), _) => Err(*refused),
            };

            match matched {
                Ok(matched) => self.apply(&[matched].into(), leases).await,
                Err((event, failure)) => {
                    self.fail(&event, leases, &failure, Duration::ZERO).await;
                }
            }

            // The request gets a result only once that result is stored.
            let is_stored = !lock_leases(leases).take_answered().is_empty();
            if is_stored {
                return Ok(());
            }
            tokio::time::sleep(STORE_RETRY_DELAY).await;
        }
        Err(Error::Busy { queue: "database" })
    }
}
