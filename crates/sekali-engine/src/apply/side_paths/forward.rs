//! Forwards events to their source's application, before the apply transaction begins.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::HeaderMap;
use sekali_db::Transaction as _;
use sekali_model::error::{Failure, chain};
use sekali_model::event::{ClaimedEvent, StoredAnswer};
use sekali_model::reason::Reason;

use crate::apply::prepare::MatchedEvent;
use crate::apply::worker::Worker;
use crate::sources::app::AppAnswer;
use crate::sources::forward::{Forward, Forwarder, forward_failed, judge};
use crate::store::{Leases, StoreAnswers};

pub(in crate::apply) mod groups;
mod handlers;
mod order;

/// The answer for the sender, and which handlers ran.
type ForwardResult = (StoredAnswer, Option<AppAnswer>);

/// The maximum number of concurrent forwards per claim.
const MAX_CONCURRENT_FORWARDS: u32 = 8;

impl Worker {
    /// Forwards events and returns those that got a final answer.
    ///
    /// If the calls take much longer than recent ones, no more are started. The remaining events wait for a later
    /// claim.
    pub(in crate::apply) async fn forward_all(
        &self,
        events: Vec<MatchedEvent>,
        leases: &Mutex<Leases>,
    ) -> Vec<MatchedEvent> {
        let (began, scheduler) = (Instant::now(), &self.claims.scheduler);
        let sources: Vec<Arc<str>> = events
            .iter()
            .map(|prepared| prepared.source.id.clone())
            .collect();
        let has_time = |_: &MatchedEvent| ready(began.elapsed() < scheduler.claim_time_limit());
        let calls = stream::iter(events)
            .take_while(has_time)
            .map(|prepared| self.forward(prepared));
        let results: Vec<_> = calls
            .buffered(MAX_CONCURRENT_FORWARDS as usize)
            .collect()
            .await;
        let sources = sources[..results.len()].iter().map(|id| &**id);
        scheduler.record_forward_cost(sources.clone(), began.elapsed());
        scheduler.charge_time(sources, began.elapsed());
        let mut answered = Vec::with_capacity(results.len());
        for result in results {
            match result {
                Ok(prepared) => answered.push(prepared),
                Err((event, failure)) => {
                    self.fail(&event, leases, &failure, began.elapsed()).await;
                }
            }
        }
        answered
    }

    /// Stores each new answer to an event that has effects, so that the application is not called again if they fail or wait.
    pub(in crate::apply) async fn store_answers(&self, events: &[MatchedEvent]) {
        let answers: BTreeMap<_, _> = events
            .iter()
            .filter(|prepared| !prepared.plans.is_empty())
            .filter(|MatchedEvent { event, .. }| {
                event.stored_answer.is_none() && event.early_refusal.is_none()
            })
            .filter_map(|prepared| {
                let answer = prepared.answer.as_ref()?;
                let bytes = if answer.is_success() {
                    answer.to_bytes()
                } else {
                    answer.to_early_bytes()
                };
                Some((prepared.event.seq, bytes))
            })
            .collect();
        if !answers.is_empty()
            && let Err(error) = self.claims.store.write(StoreAnswers { answers }).await
        {
            self.claims.store_failed(StoreAnswers::STEP, &error);
        }
    }

    async fn forward(
        &self,
        mut prepared: MatchedEvent,
    ) -> Result<MatchedEvent, (ClaimedEvent, Failure)> {
        if prepared.event.has_damaged_answer {
            let failure = damaged_answer(prepared.event.seq);
            return Err((prepared.event, failure));
        }
        let source = prepared.source.clone();
        match &prepared.event.stored_answer {
            Some(answer) if answer.is_success() => {
                prepared.answer = Some(answer.clone());
                return Ok(prepared);
            }
            // A refused event was redriven. Its effects committed with the refusal, so only the application is left.
            Some(_) => prepared.plans.clear(),
            None if prepared.event.early_refusal.is_some() => {
                prepared.answer.clone_from(&prepared.event.early_refusal);
                return Ok(prepared);
            }
            None => {}
        }
        let (Some(forward), Some(payload)) = (&source.forward, prepared.payload.clone()) else {
            return Ok(prepared);
        };
        let (event, began) = (Arc::new(prepared.clone()), Instant::now());
        let groups = self.forward_groups.get(&source.id);
        let _call = groups.map(|groups| groups.calls.enter(1));
        let forwarder = self
            .forwarder
            .clone()
            .map(|forwarder| forward.headers.added_to(forwarder));
        let result = match (forwarder, forward.app()) {
            (Some(forwarder), Some(app)) => self.call_handlers(event, app, &*forwarder).await,
            (Some(forwarder), None) => self.call_plain(event, forward, payload, &*forwarder).await,
            (None, _) => Err(forward_failed(
                "forwarding is not enabled in this process".to_owned(),
            )),
        };
        match result {
            Ok((answer, handled)) => {
                prepared.answer = Some(answer);
                prepared.handled = handled;
                prepared.took = began.elapsed();
                Ok(prepared)
            }
            Err(failure) => {
                // Jitter keeps the retries from arriving together.
                let add_jitter = |wait: Duration| wait.mul_f64(1.0 + fastrand::f64() / 10.0);
                let failure = Failure {
                    retry_after: failure.retry_after.map(add_jitter),
                    ..failure
                };
                Err((prepared.event, failure))
            }
        }
    }

    async fn call_plain(
        &self,
        prepared: Arc<MatchedEvent>,
        forward: &Forward,
        (headers, body): (HeaderMap, Bytes),
        forwarder: &dyn Forwarder,
    ) -> Result<ForwardResult, Failure> {
        let event = &prepared.event;
        let is_stale = event.position.is_placed()
            && !event.entity_id.is_empty()
            && match self.order_forward(&prepared).await {
                Ok(order) => order.is_late,
                // The event could not be committed after the call.
                Err(error) if error.is_undecodable_order() => {
                    return Err(forward_failed(chain(&error)));
                }
                // The mark is a hint, so a failed read does not hold up the event.
                Err(_) => false,
            };
        let answer = match forward.call(event, (&headers, body), is_stale, self.clock.now_ms()) {
            Ok(call) => forwarder.call(call).await,
            Err(problem) => Err(problem),
        };
        Ok((
            judge(answer, &forward.final_answers, self.clock.now_ms())?,
            None,
        ))
    }
}

/// Only the stored answer says whether the application has accepted an event, and whether its effects have run.
fn damaged_answer(seq: i64) -> Failure {
    Failure {
        reason: Reason::PayloadDamaged,
        message: format!(
            "the stored answer is damaged; restore it from a backup. To call the application and run the effects again, run \
             `update webhook_inbox set response = null where seq = {seq}` and redrive"
        ),
        is_permanent: true,
        retry_after: None,
    }
}
