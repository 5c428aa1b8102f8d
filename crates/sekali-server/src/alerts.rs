//! Alerts: what a person should hear of, told as events of a source of the process's own.
//!
//! A condition, such as events of a source in the dead letter, is an entity. That it began, goes on or ended is its next
//! version, whose number is part of the event's id: so however many nodes see it, it is told once, and none of them has to
//! remember anything. From there an alert goes the way of every event: it is stored, applied by whatever effects
//! `[[alerts.effect]]` has, handed on until somebody took it, and can be looked up.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use sekali::engine::AlertEmitter;
use sekali::store::{
    AlertCondition, Latest, PausedDestinations, QueueDepth, ReadAlertConditions, ReadClock,
    ReadDepth, ReadLatest,
};
use sekali::{Outcome, Store, chain};
use serde::{Deserialize, Serialize};

use crate::config::{ALERTS, AlertsConfig, Config};

/// What people hear of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum AlertKind {
    EventDeadLetter,
    EventBacklog,
    InconsistentDuplicate,
    MessageDeadLetter,
    MessageBacklog,
    DestinationUnavailable,
    SecretEnding,
    SecretEnded,
}

impl AlertKind {
    /// Says it in a sentence.
    fn sentence(self, subject: &str, count: i64) -> String {
        let (things, stand, wait) = match count {
            1 => ("", "stands", "waits"),
            _ => ("s", "stand", "wait"),
        };
        match self {
            Self::EventDeadLetter => {
                format!("{count} event{things} of source {subject} {stand} in the dead letter")
            }
            Self::EventBacklog => {
                format!("{count} event{things} of source {subject} {wait}, the oldest for too long")
            }
            Self::InconsistentDuplicate => format!(
                "source {subject} sent other content under {count} known id{things}, and nobody decided about it yet"
            ),
            Self::MessageDeadLetter => format!(
                "{count} message{things} for destination {subject} {stand} in the dead letter"
            ),
            Self::MessageBacklog => format!(
                "{count} message{things} for destination {subject} {wait}, the oldest for too long"
            ),
            Self::DestinationUnavailable => format!(
                "destination {subject} cannot be reached, and {count} message{things} {wait} for it"
            ),
            Self::SecretEnding => format!("a secret of source {subject} ends soon"),
            Self::SecretEnded => {
                format!("every secret of source {subject} has ended, and what it sends is refused")
            }
        }
    }
}

/// Whether a condition holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum AlertState {
    /// It holds since now.
    Raised,
    /// It still holds, and there is something new about it.
    Continued,
    /// It holds no more.
    Resolved,
}

/// What an alert says about its condition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct About {
    kind: AlertKind,
    /// The source or destination that has it.
    subject: String,
    /// How often this condition was told of before, and once more.
    number: i64,
    state: AlertState,
    /// How many events or messages it is about.
    count: i64,
    /// When the last of them came to it; for a backlog since when the oldest waits, for a secret its end.
    at: Timestamp,
}

/// An alert as it is stored and handed on. Chat rooms show `text`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Alert {
    id: String,
    #[serde(rename = "type")]
    event_type: String,
    timestamp: Timestamp,
    text: String,
    data: About,
}

/// Something that comes and goes is told of after so long at the earliest.
const RESTS: Duration = Duration::from_secs(300);

/// Conditions that hold, by what they are and who has them: how much there is, and the time that belongs to it.
type ActiveConditions = BTreeMap<(AlertKind, String), AlertCondition>;

/// Alerts that were told last, by what they are about.
type SentAlerts = BTreeMap<(AlertKind, String), (i64, Option<Alert>)>;

/// Looks for what people should hear of, and tells it, until it is dropped.
pub(crate) async fn watch(
    store: Store,
    emitter: AlertEmitter,
    config: Config,
    settings: AlertsConfig,
) {
    loop {
        tokio::time::sleep(settings.every.into()).await;
        if let Err(error) = look(&store, &emitter, &config, &settings).await {
            let error = chain(&error);
            tracing::warn!(error, "could not look for what people should hear of");
        }
    }
}

async fn look(
    store: &Store,
    emitter: &AlertEmitter,
    config: &Config,
    settings: &AlertsConfig,
) -> sekali::Result<()> {
    let now_ms = store.read(ReadClock).await?;
    let source = ALERTS.to_owned();
    let told = told(store.read(ReadLatest { source }).await?);
    let found = find(store, config, settings, now_ms, &told).await?;
    let again_ms = ms(settings.again.into());
    for alert in due(&found, &told, now_ms, again_ms) {
        // Numbers, words and texts have a JSON form.
        let body = Bytes::from(serde_json::to_vec(&alert).unwrap_or_default());
        // Another node may have been there first.
        if emitter.emit(&body).await?.outcome == Outcome::Accepted {
            tracing::info!(alert = alert.id, text = alert.text, "told people");
        }
    }
    Ok(())
}

/// Finds which conditions hold.
async fn find(
    store: &Store,
    config: &Config,
    settings: &AlertsConfig,
    now_ms: i64,
    told: &SentAlerts,
) -> sekali::Result<ActiveConditions> {
    let (concerns, depth) = (
        store.read(ReadAlertConditions).await?,
        store.read(ReadDepth).await?,
    );
    let paused = store.read(PausedDestinations).await?;
    let is_left_alone = |id: &String| paused.iter().any(|row| row.id == *id);
    let counted = [
        (AlertKind::DestinationUnavailable, concerns.unreachable),
        (AlertKind::InconsistentDuplicate, concerns.variants),
    ];
    let mut found = ActiveConditions::new();
    for (kind, subjects) in counted {
        found.extend(subjects.into_iter().map(|(id, of)| ((kind, id), of)));
    }
    let waiting = [
        (
            AlertKind::EventBacklog,
            AlertKind::EventDeadLetter,
            depth.sources,
        ),
        (
            AlertKind::MessageBacklog,
            AlertKind::MessageDeadLetter,
            depth.destinations,
        ),
    ];
    for (kind, dead, lines) in waiting {
        for (id, line) in lines {
            found.extend(dead_letters(&line).map(|of| ((dead, id.clone()), of)));
            let key = (kind, id);
            let longest = ms(settings.backlog.into());
            // It has ended once it is clearly below, so that one at the limit is not told of all the time.
            let longest = if is_on(told, &key) {
                longest / 2
            } else {
                longest
            };
            found.extend(backlog(&line, now_ms - longest).map(|waits| (key, waits)));
        }
    }
    found.retain(|(kind, id), _| *kind != AlertKind::MessageBacklog || !is_left_alone(id));
    for source in &config.source {
        let ends: Vec<_> = source
            .secrets
            .iter()
            .map(|secret| secret.until)
            .map(|end| end.map(Timestamp::as_millisecond))
            .collect();
        let ending = secrets(&ends, now_ms, ms(settings.secret_ends.into()));
        found.extend(ending.map(|(kind, of)| ((kind, source.id.clone()), of)));
    }
    Ok(found)
}

fn backlog(line: &QueueDepth, since: i64) -> Option<AlertCondition> {
    let oldest = line.oldest_received_at.filter(|oldest| *oldest < since)?;
    Some(AlertCondition {
        count: line.pending,
        latest_at: oldest,
    })
}

fn dead_letters(line: &QueueDepth) -> Option<AlertCondition> {
    (line.dead_letters > 0).then(|| AlertCondition {
        count: line.dead_letters,
        latest_at: line.last_dead_at.unwrap_or_default(),
    })
}

/// Says whether one of a source's secrets ends within some time, or all have ended; each comes with its end, if it has any.
fn secrets(
    ends: &[Option<i64>],
    now_ms: i64,
    within_ms: i64,
) -> Option<(AlertKind, AlertCondition)> {
    let soon = now_ms.saturating_add(within_ms);
    let next = ends.iter().flatten().filter(|end| **end > now_ms).min();
    let has_ended = |end: &Option<i64>| end.is_some_and(|end| end <= now_ms);
    let (kind, latest_at) = match next {
        Some(next) if *next < soon => (AlertKind::SecretEnding, *next),
        None if ends.iter().all(has_ended) => (
            AlertKind::SecretEnded,
            ends.iter().flatten().max().copied()?,
        ),
        _ => return None,
    };
    Some((
        kind,
        AlertCondition {
            count: 1,
            latest_at,
        },
    ))
}

/// Reads which alerts were told last; of one whose body is gone only its number is known.
fn told(latest: BTreeMap<(String, String), Latest>) -> SentAlerts {
    let read = |((kind, subject), latest): ((String, String), Latest)| {
        let kind = serde_json::from_value(kind.into()).ok()?;
        let alert = latest
            .body
            .and_then(|body| serde_json::from_slice(&body).ok());
        Some(((kind, subject), (latest.version?, alert)))
    };
    latest.into_iter().filter_map(read).collect()
}

/// Tells whether the last word about a condition was that it holds.
fn is_on(told: &SentAlerts, key: &(AlertKind, String)) -> bool {
    let alert = told.get(key).and_then(|(_, alert)| alert.as_ref());
    alert.is_some_and(|alert| alert.data.state != AlertState::Resolved)
}

/// Says what is to be told now.
fn due(found: &ActiveConditions, told: &SentAlerts, now_ms: i64, again_ms: i64) -> Vec<Alert> {
    let mut alerts = Vec::new();
    // What is over comes first: that a secret ends soon is, once it has ended.
    let is_over = |key: &&(AlertKind, String)| is_on(told, key) && !found.contains_key(key);
    for key in told.keys().filter(is_over) {
        let nothing = AlertCondition {
            count: 0,
            latest_at: now_ms,
        };
        alerts.push(alert(key, (AlertState::Resolved, nothing), told, now_ms));
    }
    for (key, concern) in found {
        let last = told.get(key).and_then(|(_, alert)| alert.as_ref());
        let rests = |last: &Alert, rests_ms: i64| {
            now_ms < last.timestamp.as_millisecond().saturating_add(rests_ms)
        };
        let state = match last {
            Some(last) if is_on(told, key) => {
                if !is_more(key.0, concern, &last.data) || rests(last, again_ms) {
                    continue;
                }
                AlertState::Continued
            }
            Some(last) if rests(last, ms(RESTS).min(again_ms)) => continue,
            _ => AlertState::Raised,
        };
        alerts.push(alert(key, (state, *concern), told, now_ms));
    }
    alerts
}

/// Tells whether there is more of something than when it was told of last.
fn is_more(kind: AlertKind, now: &AlertCondition, then: &About) -> bool {
    // The time of a backlog is that of its oldest, which moves on where there is less of it.
    let is_backlog = matches!(kind, AlertKind::EventBacklog | AlertKind::MessageBacklog);
    now.count > then.count || (!is_backlog && time(now.latest_at) > then.at)
}

fn alert(
    key: &(AlertKind, String),
    (state, concern): (AlertState, AlertCondition),
    told: &SentAlerts,
    now_ms: i64,
) -> Alert {
    let (kind, subject) = (key.0, key.1.clone());
    let number = told.get(key).map_or(1, |(number, _)| number + 1);
    let word = |value: serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    // Both are plain words.
    let name = word(serde_json::json!(kind));
    let becomes = word(serde_json::json!(state));
    let text = match (state, told.get(key)) {
        (AlertState::Resolved, Some((_, Some(last)))) => format!("over: {}", last.text),
        _ => kind.sentence(&subject, concern.count),
    };
    Alert {
        id: format!("{name}:{subject}:{number}"),
        event_type: format!("{name}.{becomes}"),
        timestamp: time(now_ms),
        text,
        data: About {
            kind,
            subject,
            number,
            state,
            count: concern.count,
            at: time(concern.latest_at),
        },
    }
}

fn time(at_ms: i64) -> Timestamp {
    Timestamp::from_millisecond(at_ms).unwrap_or_default()
}

fn ms(span: Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn found(count: i64, latest_at: i64) -> ActiveConditions {
        let key = (AlertKind::EventDeadLetter, "orders".to_owned());
        ActiveConditions::from([(key, AlertCondition { count, latest_at })])
    }

    /// Tells what is due, as an inbox would keep it.
    fn tell(told: &mut SentAlerts, found: &ActiveConditions, now_ms: i64) -> Vec<String> {
        let alerts = due(found, told, now_ms, HOUR);
        let types = alerts
            .iter()
            .map(|alert| alert.event_type.clone())
            .collect();
        for alert in alerts {
            let key = (alert.data.kind, alert.data.subject.clone());
            let number = told.get(&key).map_or(1, |(number, _)| number + 1);
            assert_eq!(alert.id, format!("event_dead_letter:orders:{number}"));
            told.insert(key, (number, Some(alert)));
        }
        types
    }

    #[test]
    fn a_condition_is_told_when_it_begins_gets_worse_and_ends() {
        let mut told = SentAlerts::new();
        assert_eq!(
            tell(&mut told, &found(1, 5), 10),
            ["event_dead_letter.raised"]
        );
        assert_eq!(
            tell(&mut told, &found(1, 5), HOUR * 9),
            [""; 0],
            "nothing is new"
        );
        let worse = found(7, 20);
        assert_eq!(
            tell(&mut told, &worse, 30),
            [""; 0],
            "people heard of it just now"
        );
        assert_eq!(
            tell(&mut told, &worse, HOUR * 2),
            ["event_dead_letter.continued"]
        );
        assert_eq!(tell(&mut told, &worse, HOUR * 4), [""; 0]);
        let over = "event_dead_letter.resolved";
        assert_eq!(tell(&mut told, &ActiveConditions::new(), HOUR * 4), [over]);
        assert_eq!(tell(&mut told, &ActiveConditions::new(), HOUR * 4), [""; 0]);
        assert_eq!(
            tell(&mut told, &found(1, HOUR), HOUR * 5),
            ["event_dead_letter.raised"]
        );
    }

    #[test]
    fn what_comes_and_goes_is_not_told_all_the_time() {
        let mut told = SentAlerts::new();
        let mut types = Vec::new();
        for second in 0..300 {
            let now = match second % 2 {
                0 => found(1, second),
                _ => ActiveConditions::new(),
            };
            types.extend(tell(&mut told, &now, second * 1000));
        }
        let once = ["event_dead_letter.raised", "event_dead_letter.resolved"];
        assert_eq!(types, once);
    }

    #[test]
    fn a_secret_without_another_one_is_told_of_until_there_is() {
        let kind = |ends: &[Option<i64>], now| secrets(ends, now, HOUR).map(|(kind, _)| kind);
        assert_eq!(kind(&[None], 5), None);
        assert_eq!(kind(&[Some(HOUR * 2)], 5), None);
        assert_eq!(
            kind(&[Some(HOUR * 2)], HOUR + 1),
            Some(AlertKind::SecretEnding)
        );
        assert_eq!(
            kind(&[Some(HOUR * 2)], HOUR * 3),
            Some(AlertKind::SecretEnded)
        );
        assert_eq!(kind(&[Some(HOUR * 2), None], HOUR * 3), None);
        assert_eq!(kind(&[], 5), None, "it is not signed");
    }

    #[test]
    fn the_last_word_about_a_secret_is_that_it_has_ended() {
        let ends = |kind| {
            let concern = AlertCondition {
                count: 1,
                latest_at: 5,
            };
            ActiveConditions::from([((kind, "orders".to_owned()), concern)])
        };
        let mut told = SentAlerts::new();
        for alert in due(&ends(AlertKind::SecretEnding), &told, 0, HOUR) {
            told.insert(
                (AlertKind::SecretEnding, "orders".to_owned()),
                (1, Some(alert)),
            );
        }
        let types: Vec<_> = due(&ends(AlertKind::SecretEnded), &told, HOUR, HOUR)
            .into_iter()
            .map(|alert| alert.event_type)
            .collect();
        assert_eq!(types, ["secret_ending.resolved", "secret_ended.raised"]);
    }

    #[test]
    fn one_whose_words_are_gone_is_told_anew_under_the_next_number() {
        let key = (AlertKind::EventDeadLetter, "orders".to_owned());
        let mut told = SentAlerts::from([(key, (7, None))]);
        assert_eq!(tell(&mut told, &ActiveConditions::new(), 10), [""; 0]);
        assert_eq!(
            tell(&mut told, &found(1, 5), 10),
            ["event_dead_letter.raised"]
        );
    }
}
