//! Checks alert conditions, and emits alerts as events of the built-in source `sekali`.
//!
//! Each condition, such as one source having dead letters, is an entity. Each alert says that the
//! condition began, continues or ended, and is the entity's next version. The version is part of
//! the event id. So if several nodes see the same condition, their alerts are duplicates and only
//! one is stored, and no node has to keep any state.
//!
//! An alert is then handled like any event: it is stored, applied by the effects in
//! `[[alerts.effect]]`, and delivered with retries. The one alert that cannot wait for the database
//! is in [`direct`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use jiff::Timestamp;
use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::engine::AlertEmitter;
use sekali_model::clock::{Clock, millis};
use sekali_model::error::chain;
use sekali_model::reason::Outcome;
use sekali_model::timings;
use sekali_sources::outbox::Destination;
use sekali_status::health::{ALERTS, Health, HealthProblem, HealthSettings, ProblemKind};
use sekali_status::idle::{IdleWatch, MAX_REST};
use sekali_status::reports::{AwaitsRetry, Latest, ReadLatest};
use serde::{Deserialize, Serialize};

use crate::config::AlertsConfig;
use crate::node::LocalNode;

mod direct;

use direct::DirectAlertState;

/// The change in a condition that an alert reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum AlertState {
    /// The condition became active.
    Raised,
    /// The condition is still active, and has grown.
    Continued,
    /// The condition has ended.
    Resolved,
}

/// The `data` member of an alert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AlertData {
    kind: ProblemKind,
    /// The affected source or destination.
    subject: String,
    /// The alert's sequence number for this condition, from 1.
    number: i64,
    state: AlertState,
    /// The number of affected events or messages.
    count: i64,
    /// When the latest of them was affected. For a backlog, when the oldest arrived.
    /// For a secret, when it expires.
    at: Timestamp,
}

/// An alert as it is stored and delivered. Chat services display `text`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Alert {
    id: String,
    #[serde(rename = "type")]
    event_type: String,
    timestamp: Timestamp,
    text: String,
    /// The cause and the next step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
    /// See [`entity_type`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    entity: Option<String>,
    data: AlertData,
}

impl Alert {
    fn body(&self) -> Bytes {
        // Serializing an alert cannot fail.
        Bytes::from(serde_json::to_vec(self).unwrap_or_default())
    }
}

/// The minimum time before a resolved condition is raised again, unless `alerts.again` is shorter.
const RAISE_COOLDOWN: Duration = Duration::from_secs(300);

/// The kind and the subject of a condition.
type ConditionKey = (ProblemKind, String);

/// The active conditions, by kind and subject.
type ActiveConditions = BTreeMap<ConditionKey, HealthProblem>;

/// The number and content of the latest alert, by kind and subject.
type SentAlerts = BTreeMap<ConditionKey, (i64, Option<Alert>)>;

/// The pause after a check is at least this many times as long as the check took, up to
/// `alerts.every`. Counting a long queue is expensive.
const PAUSE_FACTOR: u32 = 10;

/// What a check has found out about the next [`MAX_REST`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outlook {
    /// No alert will be due, unless the database changes.
    MayRest,
    /// An alert is due now or soon, or work is pending.
    KeepChecking,
}

/// The task that emits alerts.
#[derive(Clone)]
pub(crate) struct Alerts {
    pub(crate) store: Store,
    pub(crate) node: Arc<LocalNode>,
    pub(crate) emitter: AlertEmitter,
    pub(crate) health: HealthSettings,
    pub(crate) settings: AlertsConfig,
    /// The destinations that can get an alert while the database is down.
    pub(crate) http_destinations: Vec<Destination>,
}

impl Alerts {
    /// Emits alerts until the future is dropped.
    pub(crate) async fn watch(self) {
        // A check may hang while the database is down, so the two run side by side.
        let direct = DirectAlertState::default();
        tokio::join!(self.keep_checking(&direct), self.watch_outages(&direct));
    }

    async fn keep_checking(&self, direct: &DirectAlertState) {
        let every = self.settings.every.0;
        let mut checked_at = Instant::now();
        let mut took = Duration::ZERO;
        let mut idle = IdleWatch::default();
        loop {
            tokio::time::sleep(
                timings::ALERT_INTERVAL
                    .get()
                    .max(took * PAUSE_FACTOR)
                    .min(every),
            )
            .await;

            // An active node checks after every pause, so that it alerts quickly.
            // An idle node checks only at `alerts.every`, and only if something may have changed.
            let is_active = self.node.is_active();
            if checked_at.elapsed() < every && !is_active {
                continue;
            }
            checked_at = Instant::now();
            if idle.can_skip_round(&self.store).await && !is_active {
                continue;
            }

            let checked = self.check(direct).await;
            idle.end_round(matches!(checked, Ok(Outlook::MayRest)));
            took = match checked {
                Ok(_) => checked_at.elapsed(),
                Err(error) => {
                    tracing::warn!(
                        target: "sekali::alerts",
                        event = "alert.check_failed",
                        error = chain(&error),
                        "could not check alert conditions"
                    );
                    Duration::ZERO
                }
            };
        }
    }

    /// Emits the alerts that are due.
    async fn check(&self, direct: &DirectAlertState) -> Result<Outlook> {
        let source = ALERTS.to_owned();
        let sent = parse_sent(self.store.read(ReadLatest { source }).await?);

        // An alert that was sent directly is stored first. The next check can then resolve it.
        if let Some((alert, is_complete)) = direct.to_store(&sent, Clock::System.now_ms()) {
            if is_complete {
                self.emitter.record_sent(&alert.body()).await?;
            } else {
                self.emitter.emit(&alert.body()).await?;
            }
            return Ok(Outlook::KeepChecking);
        }

        let is_alerted = |kind, subject: &str| is_active(&sent, &(kind, subject.to_owned()));
        let (health, forecast) =
            Health::read_with_forecast(&self.store, &self.health, &is_alerted, MAX_REST).await?;

        // An outage may have ended before any node could store an alert about it.
        // It counts as active for this one check.
        let unreported = health
            .facts
            .ended_outages()
            .filter(|outage| is_unreported(outage, &sent));
        let active = by_condition(unreported.chain(health.problems.iter().cloned()));

        let (now_ms, again_ms) = (health.facts.traffic.now_ms, millis(self.settings.again));
        let due_now = due(&active, &sent, now_ms, again_ms);
        let due_later = due(
            &by_condition(forecast),
            &sent,
            now_ms + millis(MAX_REST),
            again_ms,
        );
        // Pending work can stall or keep failing without a trace in the database, which the
        // forecast would miss.
        let may_rest =
            due_now.is_empty() && due_later.is_empty() && !health.facts.depth.has_pending();

        for alert in due_now {
            if self.is_premature(&alert.data, &health).await? {
                continue;
            }

            let raises_outage = alert.data.kind == ProblemKind::StoreUnavailable
                && alert.data.state == AlertState::Raised;
            if raises_outage && !direct.leave_to_queue() {
                continue;
            }
            let emitted = self.emitter.emit(&alert.body()).await;
            if raises_outage && emitted.is_err() {
                direct.take_back();
            }

            // If another node has emitted the same alert first, this one is a duplicate and is not
            // logged.
            if emitted?.outcome == Outcome::Accepted {
                tracing::info!(
                    target: "sekali::alerts",
                    event = "alert.sent",
                    alert = alert.id,
                    text = alert.text,
                    "alert sent"
                );
            }
        }
        Ok(if may_rest {
            Outlook::MayRest
        } else {
            Outlook::KeepChecking
        })
    }

    /// Returns whether an alert would report failures as resolved although their retry has not
    /// succeeded yet.
    ///
    /// That happens after a redrive: the events or messages no longer count as failing, but still
    /// wait for their next attempt.
    async fn is_premature(&self, alert: &AlertData, health: &Health) -> Result<bool> {
        let id = alert.subject.clone();
        let is_paused = health.facts.is_paused(&id);
        let question = match (alert.state, alert.kind) {
            (AlertState::Resolved, ProblemKind::EventFailing) => AwaitsRetry::Events(id),
            (AlertState::Resolved, ProblemKind::MessageFailing) if !is_paused => {
                AwaitsRetry::Messages(id)
            }
            _ => return Ok(false),
        };
        self.store.read(question).await
    }
}

fn by_condition(problems: impl IntoIterator<Item = HealthProblem>) -> ActiveConditions {
    let with_key = |problem: HealthProblem| ((problem.kind, problem.subject.clone()), problem);
    problems.into_iter().map(with_key).collect()
}

/// Returns whether an outage that has ended still needs an alert, because it is newer than the last
/// alert of its kind.
fn is_unreported(outage: &HealthProblem, sent: &SentAlerts) -> bool {
    match sent.get(&(outage.kind, outage.subject.clone())) {
        Some((_, Some(last))) => {
            last.data.state == AlertState::Resolved && last.timestamp < time(outage.at)
        }
        Some((_, None)) | None => true,
    }
}

/// Returns the entity type of a kind's alerts, if it is not the kind's name.
///
/// Open alerts are stored under these types, and would never be resolved under another.
fn entity_type(kind: ProblemKind) -> Option<&'static str> {
    match kind {
        ProblemKind::Stalled => Some("source_stalled"),
        ProblemKind::WrongSignatures => Some("source_wrong_signatures"),
        _ => None,
    }
}

/// Parses the latest alerts. If an alert's body was pruned, only its number is known.
fn parse_sent(latest: BTreeMap<(String, String), Latest>) -> SentAlerts {
    let read = |((kind, subject), latest): ((String, String), Latest)| {
        let renamed = [ProblemKind::Stalled, ProblemKind::WrongSignatures];
        let renamed = renamed
            .into_iter()
            .find(|other| entity_type(*other) == Some(&kind));
        let kind = renamed.or_else(|| serde_json::from_value(kind.into()).ok())?;
        let alert = latest
            .body
            .and_then(|body| serde_json::from_slice(&body).ok());
        Some(((kind, subject), (latest.version?, alert)))
    };
    latest.into_iter().filter_map(read).collect()
}

/// Returns whether the latest alert reported the condition as active.
fn is_active(sent: &SentAlerts, key: &ConditionKey) -> bool {
    let alert = sent.get(key).and_then(|(_, alert)| alert.as_ref());
    alert.is_some_and(|alert| alert.data.state != AlertState::Resolved)
}

/// Returns the alerts to emit now.
fn due(active: &ActiveConditions, sent: &SentAlerts, now_ms: i64, again_ms: i64) -> Vec<Alert> {
    let mut alerts = Vec::new();
    // Resolutions go first. When a secret expires, "the warning is resolved" must come before "the
    // secret has expired".
    let is_resolved = |key: &&ConditionKey| is_active(sent, key) && !active.contains_key(key);
    for key in sent.keys().filter(is_resolved) {
        let nothing = HealthProblem::new(key.0, &key.1, 0, now_ms, String::new());
        alerts.push(alert(key, AlertState::Resolved, &nothing, sent, now_ms));
    }

    for (key, condition) in active {
        let last = sent.get(key).and_then(|(_, alert)| alert.as_ref());
        let is_too_soon = |last: &Alert, cooldown_ms: i64| {
            now_ms < last.timestamp.as_millisecond().saturating_add(cooldown_ms)
        };
        let state = match last {
            Some(last) if is_active(sent, key) => {
                if !has_grown(key.0, condition, &last.data) || is_too_soon(last, again_ms) {
                    continue;
                }
                AlertState::Continued
            }
            Some(last) if is_too_soon(last, millis(RAISE_COOLDOWN).min(again_ms)) => continue,
            _ => AlertState::Raised,
        };
        alerts.push(alert(key, state, condition, sent, now_ms));
    }
    alerts
}

/// Returns whether a condition has grown since its latest alert.
fn has_grown(kind: ProblemKind, current: &HealthProblem, alerted: &AlertData) -> bool {
    current.count > alerted.count || (!kind.spec().time_advances && time(current.at) > alerted.at)
}

/// Builds the next alert for a condition.
fn alert(
    key: &ConditionKey,
    state: AlertState,
    condition: &HealthProblem,
    sent: &SentAlerts,
    now_ms: i64,
) -> Alert {
    let kind = key.0;
    let subject = key.1.clone();
    let number = sent.get(key).map_or(1, |(number, _)| number + 1);

    // Both enums serialize as strings.
    let as_text = |value: serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let name = as_text(serde_json::json!(kind));
    let state_name = as_text(serde_json::json!(state));

    let text = match (state, sent.get(key)) {
        (AlertState::Resolved, Some((_, Some(last)))) => format!("resolved: {}", last.text),
        _ => condition.text.clone(),
    };

    Alert {
        id: format!("{name}:{subject}:{number}"),
        event_type: format!("{name}.{state_name}"),
        timestamp: time(now_ms),
        text,
        detail: condition.detail.clone(),
        entity: entity_type(kind).map(str::to_owned),
        data: AlertData {
            kind,
            subject,
            number,
            state,
            count: condition.count,
            at: time(condition.at),
        },
    }
}

fn time(at_ms: i64) -> Timestamp {
    Timestamp::from_millisecond(at_ms).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn active(count: i64, latest_at: i64) -> ActiveConditions {
        let key = (ProblemKind::EventDeadLetter, "orders".to_owned());
        let problem = HealthProblem::new(key.0, &key.1, count, latest_at, String::new());
        ActiveConditions::from([(key, problem)])
    }

    /// Records the due alerts as the inbox would, and returns their types.
    fn emit(sent: &mut SentAlerts, active: &ActiveConditions, now_ms: i64) -> Vec<String> {
        let alerts = due(active, sent, now_ms, HOUR);
        let types = alerts
            .iter()
            .map(|alert| alert.event_type.clone())
            .collect();
        for alert in alerts {
            let key = (alert.data.kind, alert.data.subject.clone());
            let number = sent.get(&key).map_or(1, |(number, _)| number + 1);
            assert_eq!(alert.id, format!("event_dead_letter:orders:{number}"));
            sent.insert(key, (number, Some(alert)));
        }
        types
    }

    #[test]
    fn a_condition_alerts_when_it_begins_grows_and_ends() {
        let mut sent = SentAlerts::new();
        assert_eq!(
            emit(&mut sent, &active(1, 5), 10),
            ["event_dead_letter.raised"]
        );
        assert_eq!(
            emit(&mut sent, &active(1, 5), HOUR * 9),
            [""; 0],
            "nothing is new"
        );
        let worse = active(7, 20);
        assert_eq!(
            emit(&mut sent, &worse, 30),
            [""; 0],
            "too soon for a reminder"
        );
        assert_eq!(
            emit(&mut sent, &worse, HOUR * 2),
            ["event_dead_letter.continued"]
        );
        assert_eq!(emit(&mut sent, &worse, HOUR * 4), [""; 0]);
        let over = "event_dead_letter.resolved";
        assert_eq!(emit(&mut sent, &ActiveConditions::new(), HOUR * 4), [over]);
        assert_eq!(emit(&mut sent, &ActiveConditions::new(), HOUR * 4), [""; 0]);
        assert_eq!(
            emit(&mut sent, &active(1, HOUR), HOUR * 5),
            ["event_dead_letter.raised"]
        );
    }

    #[test]
    fn a_flapping_condition_alerts_once() {
        let mut sent = SentAlerts::new();
        let mut types = Vec::new();
        for second in 0..300 {
            let now = match second % 2 {
                0 => active(1, second),
                _ => ActiveConditions::new(),
            };
            types.extend(emit(&mut sent, &now, second * 1000));
        }
        let once = ["event_dead_letter.raised", "event_dead_letter.resolved"];
        assert_eq!(types, once);
    }

    #[test]
    fn the_last_alert_for_an_expired_secret_reports_the_expiry() {
        let ends = |kind| {
            let condition = HealthProblem::new(kind, "orders", 1, 5, String::new());
            ActiveConditions::from([((kind, "orders".to_owned()), condition)])
        };
        let mut sent = SentAlerts::new();
        for alert in due(&ends(ProblemKind::SecretEnding), &sent, 0, HOUR) {
            sent.insert(
                (ProblemKind::SecretEnding, "orders".to_owned()),
                (1, Some(alert)),
            );
        }
        let types: Vec<_> = due(&ends(ProblemKind::SecretEnded), &sent, HOUR, HOUR)
            .into_iter()
            .map(|alert| alert.event_type)
            .collect();
        assert_eq!(types, ["secret_ending.resolved", "secret_ended.raised"]);
    }

    #[test]
    fn a_pruned_alert_is_raised_again_with_the_next_number() {
        let key = (ProblemKind::EventDeadLetter, "orders".to_owned());
        let mut sent = SentAlerts::from([(key, (7, None))]);
        assert_eq!(emit(&mut sent, &ActiveConditions::new(), 10), [""; 0]);
        assert_eq!(
            emit(&mut sent, &active(1, 5), 10),
            ["event_dead_letter.raised"]
        );
    }
}
