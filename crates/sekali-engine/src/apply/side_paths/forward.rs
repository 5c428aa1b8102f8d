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
use sekali_sources::app::{AppAnswer, FORWARD};
use sekali_sources::forward::{Forward, Forwarder, forward_failed, judge};

use crate::apply::prepare::MatchedEvent;
use crate::apply::worker::Worker;
use crate::store::{Leases, StoreAnswers};

pub(in crate::apply) mod groups;
mod handlers;
mod order;

/// The answer for the sender, and which handlers ran.
type ForwardResult = (StoredAnswer, Option<AppAnswer>);

/// The maximum number of concurrent forwards per claim.
const MAX_CONCURRENT_FORWARDS: u32 = 8;

impl Worker {
    /// Forwards events, and returns those that got a final answer.
    /// For each of the others that was tried, it records the failure.
    ///
    /// If the calls take much longer than recent ones, no more are started.
    /// The remaining events wait for a later claim.
    pub(in crate::apply) async fn forward_all(
        &self,
        events: Vec<MatchedEvent>,
        leases: &Mutex<Leases>,
    ) -> Vec<MatchedEvent> {
        let began = Instant::now();
        let scheduler = &self.claims.scheduler;
        let sources: Vec<Arc<str>> = events
            .iter()
            .map(|matched| matched.source.id.clone())
            .collect();

        let has_time = |_: &MatchedEvent| ready(began.elapsed() < scheduler.claim_time_limit());
        let calls = stream::iter(events)
            .take_while(has_time)
            .map(|matched| self.forward(matched));
        let results: Vec<_> = calls
            .buffered(MAX_CONCURRENT_FORWARDS as usize)
            .collect()
            .await;

        // Only the events whose calls were started count toward their source's cost.
        let sources = sources[..results.len()].iter().map(|id| &**id);
        scheduler.record_forward_cost(sources.clone(), began.elapsed());
        scheduler.charge_time(sources, began.elapsed());

        let mut answered = Vec::with_capacity(results.len());
        for result in results {
            match result {
                Ok(matched) => answered.push(matched),
                Err((event, failure)) => {
                    self.fail(&event, leases, &failure, began.elapsed()).await;
                }
            }
        }
        answered
    }

    /// Stores each new answer to an event that has effects, so that the application is not called
    /// again if they fail or wait.
    ///
    /// Example: the application accepts an event, and then the event's upsert fails.
    /// The retry runs only the upsert.
    pub(in crate::apply) async fn store_answers(&self, events: &[MatchedEvent]) {
        let answers: BTreeMap<_, _> = events
            .iter()
            .filter(|matched| !matched.plans.is_empty())
            .filter(|MatchedEvent { event, .. }| {
                event.stored_answer.is_none() && event.early_refusal.is_none()
            })
            .filter_map(|matched| {
                let answer = matched.answer.as_ref()?;
                // A refusal is marked as early, because an unmarked one means that the effects have
                // committed with it.
                let bytes = if answer.is_success() {
                    answer.to_bytes()
                } else {
                    answer.to_early_bytes()
                };
                Some((matched.event.seq, bytes))
            })
            .collect();

        if !answers.is_empty()
            && let Err(error) = self.claims.store.write(StoreAnswers { answers }).await
        {
            self.claims.store_failed(StoreAnswers::STEP, &error);
        }
    }

    /// Gets the application's answer to one event, and returns the event with it.
    /// A stored answer usually saves the call.
    #[expect(clippy::result_large_err, reason = "both results hold the event")]
    async fn forward(
        &self,
        mut matched: MatchedEvent,
    ) -> Result<MatchedEvent, (ClaimedEvent, Failure)> {
        if matched.event.has_damaged_answer {
            let failure = damaged_answer(matched.event.seq);
            return Err((matched.event, failure));
        }

        let source = matched.source.clone();
        match &matched.event.stored_answer {
            // The application has accepted the event in an earlier attempt.
            Some(answer) if answer.is_success() => {
                matched.answer = Some(answer.clone());
                return Ok(matched);
            }
            // A refused event was redriven. Its effects committed with the refusal, so only the
            // application is left.
            Some(_) => matched.plans.clear(),
            // The application has refused the event in an earlier attempt, whose effects did not
            // commit.
            None if matched.event.early_refusal.is_some() => {
                matched.answer.clone_from(&matched.event.early_refusal);
                return Ok(matched);
            }
            None => {}
        }

        if !matched.event.is_chosen(FORWARD) {
            return Ok(matched);
        }
        let (Some(forward), Some(payload)) = (&source.forward, matched.payload.clone()) else {
            return Ok(matched);
        };
        let event = Arc::new(matched.clone());
        let began = Instant::now();
        let groups = self.forward_groups.get(&source.id);
        let _call_in_flight = groups.map(|groups| groups.calls.enter(1));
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
                matched.answer = Some(answer);
                matched.handled = handled;
                matched.took = began.elapsed();
                Ok(matched)
            }
            Err(failure) => {
                // Jitter keeps the retries from arriving together.
                let add_jitter = |wait: Duration| wait.mul_f64(1.0 + fastrand::f64() / 10.0);
                let failure = Failure {
                    retry_after: failure.retry_after.map(add_jitter),
                    ..failure
                };
                Err((matched.event, failure))
            }
        }
    }

    /// Forwards an event to an application that does not use handlers, and tells it whether the
    /// event is stale.
    async fn call_plain(
        &self,
        matched: Arc<MatchedEvent>,
        forward: &Forward,
        (headers, body): (HeaderMap, Bytes),
        forwarder: &dyn Forwarder,
    ) -> Result<ForwardResult, Failure> {
        // An event can be stale only if it has an entity, and a version or a time.
        let event = &matched.event;
        let can_be_stale = event.position.is_placed() && !event.entity_id.is_empty();
        let is_stale = if can_be_stale {
            match self.order_forward(&matched).await {
                Ok(order) => order.is_late,
                // With a stored order that cannot be decoded, the commit after the call would fail
                // too. So the call is not made.
                Err(error) if error.is_undecodable_order() => {
                    return Err(forward_failed(chain(&error)));
                }
                // The flag is only a hint, so a failed read does not hold up the event.
                Err(_) => false,
            }
        } else {
            false
        };

        let answer = match forward.call(event, (&headers, body), is_stale, self.clock.now_ms()) {
            Ok(call) => forwarder.call(call).await,
            Err(problem) => Err(problem),
        };
        let final_answer = judge(answer, &forward.final_answers, self.clock.now_ms())?;
        Ok((final_answer, None))
    }
}

/// Returns the failure for an event whose stored answer is damaged.
///
/// It is permanent, because only the stored answer says whether the application has accepted the
/// event, and whether its effects have run.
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
