//! The part of an event's work that another application does, before any transaction is opened.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};

use super::Worker;
use super::fail::Failed;
use super::prepare::Prepared;
use crate::db::Transaction as _;
use crate::model::error::Failure;
use crate::model::event::ClaimedEvent;
use crate::sources::forward::judge;
use crate::store::{KeepAnswers, Leases};

/// How many applications are waited for at once.
pub(super) const CALLS_AT_ONCE: u32 = 8;

impl Worker {
    /// Has applications do their part, and returns the events that were answered. Where they take much longer than they lately
    /// did, no further call is begun, and what is left of the events waits for its turn.
    pub(super) async fn forward_all(
        &self,
        events: Vec<Prepared>,
        taken: &Mutex<Leases>,
    ) -> Vec<Prepared> {
        let (began, shares) = (Instant::now(), &self.claims.scheduler);
        let sources: Vec<Arc<str>> = events.iter().map(|of| of.source.id.clone()).collect();
        let is_time = |_: &Prepared| ready(began.elapsed() < shares.longest());
        let calls = stream::iter(events)
            .take_while(is_time)
            .map(|prepared| self.forward(prepared));
        let called: Vec<_> = calls.buffered(CALLS_AT_ONCE as usize).collect().await;
        let sources = sources[..called.len()].iter().map(|id| &**id);
        shares.took(sources.clone(), began.elapsed());
        shares.was_at(sources, began.elapsed());
        let mut answered = Vec::with_capacity(called.len());
        for called in called {
            match called {
                Ok(prepared) => answered.push(prepared),
                Err((event, failure)) => {
                    let (failure, took) = (&failure, began.elapsed());
                    self.fail(&event, taken, Failed { failure, took }).await;
                }
            }
        }
        self.keep_successes(&answered).await;
        answered
    }

    /// Stores each new 2xx of an event that has effects. Whatever becomes of those, the application is not asked again.
    async fn keep_successes(&self, events: &[Prepared]) {
        let answers: BTreeMap<_, _> = events
            .iter()
            .filter(|prepared| !prepared.plans.is_empty() && prepared.event.stored_answer.is_none())
            .filter_map(|prepared| {
                let answer = prepared
                    .answer
                    .as_ref()
                    .filter(|answer| answer.is_success())?;
                Some((prepared.event.seq, answer.to_bytes()))
            })
            .collect();
        if !answers.is_empty()
            && let Err(error) = self.claims.store.write(KeepAnswers { answers }).await
        {
            self.claims.store_failed(KeepAnswers::STEP, &error);
        }
    }

    async fn forward(&self, mut prepared: Prepared) -> Result<Prepared, (ClaimedEvent, Failure)> {
        let source = prepared.source.clone();
        match &prepared.event.stored_answer {
            Some(answer) if answer.is_success() => {
                prepared.answer = Some(answer.clone());
                return Ok(prepared);
            }
            // A refused event was redriven. Its effects committed with the refusal, so only the application is left.
            Some(_) => prepared.plans.clear(),
            None => {}
        }
        let (Some(forward), Some((headers, body))) = (&source.forward, &prepared.payload) else {
            return Ok(prepared);
        };
        let (now_ms, began) = (self.clock.now_ms(), Instant::now());
        let answer = match (
            forward.call(&prepared.event, (headers, body.clone()), now_ms),
            &self.forwarder,
        ) {
            (Ok(call), Some(forwarder)) => forwarder.call(call).await,
            (Ok(_), None) => Err("this process forwards nothing".to_owned()),
            (Err(problem), _) => Err(problem),
        };
        match judge(answer, &forward.final_answers, self.clock.now_ms()) {
            Ok(answer) => {
                prepared.answer = Some(answer);
                prepared.took = began.elapsed();
                Ok(prepared)
            }
            Err(failure) => {
                // Not all of them at the same moment.
                let spread = |wait: Duration| wait.mul_f64(1.0 + fastrand::f64() / 10.0);
                let failure = Failure {
                    retry_after: failure.retry_after.map(spread),
                    ..failure
                };
                Err((prepared.event, failure))
            }
        }
    }
}
