//! Sends the alert about an outage of the database without the queue, which is in that database.
//!
//! This is best effort. Only HTTP destinations get the alert, each node sends its own, and a node
//! that stops forgets it.
//!
//! Once the database is back, [`Alerts::check`] stores the alert.
//! The usual path then sends its resolution, with retries.
//!
//! Example: the disk is full from 10:00:00 to 10:05:00. At 10:00:30 the node posts
//! `store_unavailable.raised` to the chat. After 10:05:00 it stores that alert without sending it
//! again, and then queues `store_unavailable.resolved`.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::error::{Error, Result};
use sekali_model::clock::Clock;
use sekali_model::error::chain;
use sekali_model::timings;
use sekali_sources::outbox::Message;
use sekali_status::health::{ALERTS, HealthProblem, ProblemKind, store_failure};

use super::{Alert, AlertState, Alerts, ConditionKey, SentAlerts, alert, is_active, time};

// What was sent directly is known only in memory. So a node that stops during the outage may never
// resolve its alert, and one that reloads its configuration then may send the alert again.

/// How often the node's report is checked for an outage.
const TICK: Duration = Duration::from_secs(1);

/// What the check of all conditions and the direct alert know of each other.
#[derive(Default)]
pub(super) struct DirectAlertState(Mutex<SharedState>);

#[derive(Default)]
struct SharedState {
    /// The number of the latest stored alert about an outage, as of the last check that could read
    /// it.
    last_number: i64,
    unstored: Option<UnstoredAlert>,
    /// Whether a direct alert is on its way, so that it is not known yet who has accepted it.
    is_sending: bool,
    /// When the check last put an alert about an outage into the queue, in milliseconds UTC.
    queued_at_ms: Option<i64>,
}

/// An alert that a destination has accepted, and that the database does not have yet.
struct UnstoredAlert {
    outage: HealthProblem,
    /// Whether its effects have nothing left to do. Otherwise all of them run once it is stored.
    is_complete: bool,
}

/// The progress of the alert about one outage.
struct OutageProgress {
    /// When the outage began, in milliseconds UTC.
    since_ms: i64,
    /// The ids of the messages that were accepted.
    accepted: BTreeSet<String>,
    /// When to try the other messages. `None` if there are none.
    retry_at: Option<Instant>,
}

fn outage_key() -> ConditionKey {
    (ProblemKind::StoreUnavailable, ALERTS.to_owned())
}

impl DirectAlertState {
    fn lock(&self) -> MutexGuard<'_, SharedState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the check may queue an alert about an outage, and if so, ends the direct
    /// one.
    ///
    /// The database may come back while the direct alert is on its way, or after a check has
    /// passed [`Self::to_store`]. Only one of the two may then report the outage.
    pub(super) fn leave_to_queue(&self) -> bool {
        let mut state = self.lock();
        let may_queue = !state.is_sending && state.unstored.is_none();
        if may_queue {
            state.queued_at_ms = Some(Clock::System.now_ms());
        }
        may_queue
    }

    /// Undoes [`Self::leave_to_queue`], because the alert could not be stored.
    pub(super) fn take_back(&self) {
        self.lock().queued_at_ms = None;
    }

    /// Returns whether the outage that began at this time is still for the direct alert to report.
    fn begin_sending(&self, since_ms: i64) -> bool {
        let mut state = self.lock();
        state.is_sending = state.queued_at_ms < Some(since_ms);
        state.is_sending
    }

    /// Returns the alert that has to be stored so that a resolution follows the direct one, and
    /// whether its effects are complete.
    ///
    /// There is none if a stored alert already covers the outage.
    /// Another node may have stored that.
    pub(super) fn to_store(&self, sent: &SentAlerts, now_ms: i64) -> Option<(Alert, bool)> {
        let key = outage_key();
        let (number, last) = match sent.get(&key) {
            Some((number, last)) => (*number, last.as_ref()),
            None => (0, None),
        };
        let mut state = self.lock();
        state.last_number = number;

        state.unstored.take_if(|unstored| {
            let is_newer = last.is_some_and(|last| last.timestamp >= time(unstored.outage.at));
            is_newer || is_active(sent, &key)
        });
        let unstored = state.unstored.as_ref()?;
        let raised = alert(&key, AlertState::Raised, &unstored.outage, sent, now_ms);
        Some((raised, unstored.is_complete))
    }
}

impl Alerts {
    /// Sends an alert for each outage of the database that lasts long enough, until the future is
    /// dropped.
    pub(super) async fn watch_outages(&self, state: &DirectAlertState) {
        let report = self.node.report();
        let mut current: Option<OutageProgress> = None;
        loop {
            tokio::time::sleep(TICK).await;
            let Some(outage) = store_failure([&*report.borrow()].into_iter()) else {
                continue;
            };
            if Clock::System.now_ms() - outage.at < timings::ALERT_DIRECTLY_AFTER.ms() {
                continue;
            }

            current.take_if(|progress| progress.since_ms != outage.at);
            let progress = current.get_or_insert_with(|| OutageProgress {
                since_ms: outage.at,
                accepted: BTreeSet::new(),
                retry_at: Some(Instant::now()),
            });
            let is_due = progress.retry_at.is_some_and(|at| at <= Instant::now());
            if !is_due || !state.begin_sending(outage.at) {
                continue;
            }

            progress.retry_at = None;
            if let Err(error) = self.send_directly(outage, progress, state).await {
                log_failure(None, &chain(&error));
            }
            state.lock().is_sending = false;
        }
    }

    /// Sends the messages of the alert that no destination has accepted yet.
    async fn send_directly(
        &self,
        outage: HealthProblem,
        progress: &mut OutageProgress,
        state: &DirectAlertState,
    ) -> Result<()> {
        // The number may be out of date, so the id also has the outage's start.
        // A receiver that drops known ids then keeps this one.
        let known = SentAlerts::from([(outage_key(), (state.lock().last_number, None))]);
        let now_ms = Clock::System.now_ms();
        let mut raised = alert(&outage_key(), AlertState::Raised, &outage, &known, now_ms);
        raised.id = format!("{}:{}", raised.id, outage.at);

        let (emitter, body) = (self.emitter.clone(), raised.body());
        let planning = tokio::task::spawn_blocking(move || emitter.plan_messages(&body));
        let plan = planning.await.map_err(|_| Error::Closed)??;

        for (to, message) in &plan.messages {
            if progress.accepted.contains(&message.id) {
                continue;
            }
            match self.post(to, message).await {
                Some(Ok(())) => {
                    progress.accepted.insert(message.id.clone());
                    tracing::info!(
                        target: "sekali::alerts",
                        event = "alert.sent",
                        alert = raised.id,
                        text = raised.text,
                        destination = &**to,
                        "alert sent without the queue"
                    );
                }
                Some(Err(error)) => {
                    progress.retry_at = Some(Instant::now() + timings::ALERT_DIRECTLY_AFTER.get());
                    log_failure(Some(to), &error);
                }
                None => {}
            }
        }

        if !progress.accepted.is_empty() {
            let is_complete =
                !plan.has_other_work && progress.accepted.len() == plan.messages.len();
            state.lock().unstored = Some(UnstoredAlert {
                outage,
                is_complete,
            });
        }
        Ok(())
    }

    /// Sends one message. Returns `None` if its destination is not HTTP.
    async fn post(&self, to: &str, message: &Message) -> Option<Result<(), String>> {
        let mut destinations = self.http_destinations.iter();
        let destination = destinations.find(|destination| *destination.id == *to)?;
        let mut message = message.clone();
        if let Some(edit) = &destination.edit {
            message.body = edit(message.body);
        }

        let answer = destination.outlet.as_ref()?.send(&message).await;
        Some(
            answer
                .failure
                .map_or(Ok(()), |failure| Err(failure.message)),
        )
    }
}

fn log_failure(destination: Option<&str>, error: &str) {
    tracing::warn!(
        target: "sekali::alerts",
        event = "alert.send_failed",
        destination,
        error,
        "could not send the alert about the database's outage"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_reported_directly_or_by_the_queue_but_not_by_both() {
        let state = DirectAlertState::default();
        assert!(state.begin_sending(1));
        assert!(!state.leave_to_queue());

        // No destination has accepted it.
        state.lock().is_sending = false;
        assert!(state.leave_to_queue());
        assert!(!state.begin_sending(1));
        state.take_back();
        assert!(state.begin_sending(1));

        state.lock().is_sending = false;
        assert!(state.leave_to_queue());
        assert!(state.begin_sending(i64::MAX), "a later outage is its own");
    }
}
