//! Answers that a route of the user finds by itself, kept for whoever sends the same again.

use std::future::Future;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::{Applier, Held, WaitingRequest, claimed, taken};
use crate::apply::Worker;
use crate::apply::fail::Failed;
use crate::apply::prepare::{Prepared, prepare};
use crate::model::error::{Error, Failure, Result};
use crate::model::event::StoredAnswer;
use crate::queue::claims::held;
use crate::store::Leases;

/// How long it rests before it tries again to keep an answer.
const KEEP_AGAIN: Duration = Duration::from_millis(500);

impl Applier {
    /// Keeps the answer that a request finds by itself, or notes that there is none. The event is held until then.
    pub(crate) async fn answer(
        &self,
        source: &str,
        held: Held,
        work: impl Future<Output = Result<StoredAnswer, Failure>> + Send,
    ) -> Result<()> {
        let line = self.lines.get(source).ok_or(Error::Closed)?;
        let (answer, _) = oneshot::channel();
        let waiting = WaitingRequest {
            source: source.into(),
            held,
            since: Instant::now(),
            is_waited: Arc::new(AtomicBool::new(true)),
            answer,
            room: None,
        };
        let taken = Mutex::new(taken([&waiting]));
        let found = tokio::select! {
            found = work => found,
            () = line.worker.claims.renew(&taken) => return Err(Error::Closed),
        };
        line.worker.keep(&waiting, &taken, found).await
    }
}

impl Worker {
    /// Settles an event that the request answered by itself; again where the store fails, since the work is done. Once the lease
    /// may have run out, somebody else has it.
    async fn keep(
        &self,
        waiting: &WaitingRequest,
        taken: &Mutex<Leases>,
        found: Result<StoredAnswer, Failure>,
    ) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < self.claims.limits.lease && !held(taken).is_empty() {
            let event = claimed(waiting);
            let prepared = match (prepare(&self.sources, event, true), found.clone()) {
                (Ok(prepared), Ok(answer)) => Ok(Prepared {
                    answer: Some(answer),
                    ..prepared
                }),
                (Ok(prepared), Err(failure)) => Err((prepared.event, failure)),
                (Err(refused), _) => Err(*refused),
            };
            match prepared {
                Ok(prepared) => self.apply(&[prepared].into(), taken).await,
                Err((event, failure)) => {
                    let failed = Failed {
                        failure: &failure,
                        took: Duration::ZERO,
                    };
                    self.fail(&event, taken, failed).await;
                }
            }
            if !held(taken).take_answered().is_empty() {
                return Ok(());
            }
            tokio::time::sleep(KEEP_AGAIN).await;
        }
        Err(Error::Busy { queue: "database" })
    }
}
