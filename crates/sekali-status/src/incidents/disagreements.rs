//! Records the periods in which two nodes had different settings that decide where events go.
//!
//! Nodes share their work. So a staging node on production's database takes some live events, and
//! stopping it does not bring them back. The period is therefore stored, and outlasts both nodes.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value};
use sekali_model::timings;
use sekali_sources::{Source, Sources};
use serde::{Deserialize, Serialize};

use crate::nodes::{NodeReport, SettingName, SharedSetting};
use crate::watch::event_types::{Dismissal, Dismissals, ReadDismissed, is_dismissed};

/// How many of the newest attempts are searched for the events that a node may have taken.
const MAX_ATTEMPTS: i64 = 200_000;

/// A period in which two nodes disagreed about one setting. The serialized names are stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Disagreement {
    pub(crate) setting: SettingName,
    /// Each value with the name of a node that had it, sorted by value.
    pub(crate) sides: [(String, String); 2],
    /// When it began, in milliseconds UTC.
    pub(crate) since: i64,
    /// When it ended. `None` while it lasts.
    pub(crate) until: Option<i64>,
    /// When the oldest event arrived that was sent in that time. It may have waited in a backlog.
    pub(crate) events_since: i64,
}

impl Disagreement {
    /// Returns the stored cause of its dismissal. It names no node, since a restart may rename one.
    fn cause(&self) -> String {
        let [(one, _), (other, _)] = &self.sides;
        format!("{} is {one} or {other}", self.setting)
    }

    /// Returns its dismissal. A difference that still lasts may be meant, so that holds for good.
    pub(crate) fn dismissal(&self) -> Dismissal {
        Dismissal::Found {
            cause: self.cause(),
            count: 0,
            at: self.until.unwrap_or(i64::MAX),
        }
    }

    pub(crate) fn is_dismissed(&self, dismissed: &Dismissals) -> bool {
        is_dismissed(dismissed, &self.cause(), 0, Some(self.since))
    }

    fn is_same_period(&self, other: &Self) -> bool {
        let ends_before =
            |one: &Self, next: &Self| one.until.is_some_and(|until| until < next.since);
        self.cause() == other.cause() && !ends_before(self, other) && !ends_before(other, self)
    }

    fn concerns(&self, source: &Source) -> bool {
        match &self.setting {
            SettingName::Environment(id) | SettingName::Forward(id) => **id == *source.id,
            SettingName::Destination(id) => {
                let mut effects = source.effects.iter();
                effects.any(|effect| effect.destination() == Some(id))
            }
        }
    }
}

/// Compares the nodes' reports, and records what has begun or ended. Returns whether a difference
/// is still too young to count, so that the caller has to look again.
pub async fn watch_nodes(store: &Store, sources: &Sources) -> Result<bool> {
    if store.is_alone() {
        return Ok(false);
    }
    let nodes = store.read(ReadLifetimes).await?;
    let now_ms = nodes.iter().map(|node| node.seen_at).max().unwrap_or(0);

    // During a rolling deploy, nodes differ for a moment.
    let (lasting, young): (Vec<_>, Vec<_>) =
        differences(&nodes, now_ms).into_iter().partition(|found| {
            found.until.unwrap_or(now_ms) - found.since > timings::DISAGREE_AFTER.ms()
        });
    let is_pending = young.iter().any(|found| found.until.is_none());

    let mut incidents = super::read(store).await?;
    if lasting.is_empty() && incidents.values().all(|own| own.disagreements.is_empty()) {
        return Ok(is_pending);
    }

    let mut all_dismissed = store.read(ReadDismissed).await?;
    for source in sources.iter() {
        let dismissed = all_dismissed.remove(&*source.id).unwrap_or_default();
        let stored = incidents
            .remove(&*source.id)
            .unwrap_or_default()
            .disagreements;
        let mut found = lasting.clone();
        found.retain(|found| found.concerns(source) && !found.is_dismissed(&dismissed));
        if merge(&stored, &found, &dismissed, now_ms) == stored {
            continue;
        }

        for found in &mut found {
            if let SettingName::Destination(destination) = &found.setting {
                let oldest = FindOldestSent {
                    source: source.id.to_string(),
                    destination: destination.clone(),
                    since_ms: found.since,
                };
                found.events_since = found
                    .since
                    .min(store.read(oldest).await?.unwrap_or(i64::MAX));
            }
        }
        super::update(store, &source.id, move |own| {
            own.disagreements = merge(&own.disagreements, &found, &dismissed, now_ms);
        })
        .await?;
    }
    Ok(is_pending)
}

/// Lists each period in which two of these nodes ran with different values of a setting.
fn differences(nodes: &[Lifetime], now_ms: i64) -> Vec<Disagreement> {
    let mut found = Vec::new();
    for (index, one) in nodes.iter().enumerate() {
        for other in &nodes[..index] {
            let until = [one.ended_at(now_ms), other.ended_at(now_ms)]
                .into_iter()
                .flatten()
                .min();
            for own in &one.report.shared_settings {
                let differs =
                    |theirs: &&SharedSetting| theirs.name == own.name && theirs.value != own.value;
                let Some(theirs) = other.report.shared_settings.iter().find(differs) else {
                    continue;
                };

                let mut sides = [(own, one), (theirs, other)]
                    .map(|(setting, node)| (setting.value.clone(), node.report.name.clone()));
                sides.sort();
                let since = own.since.max(theirs.since);
                found.push(Disagreement {
                    setting: own.name.clone(),
                    sides,
                    since,
                    until,
                    events_since: since,
                });
            }
        }
    }
    found
}

/// Adds the periods that the reports show now to the stored ones, and forgets the dismissed ones.
fn merge(
    stored: &[Disagreement],
    found: &[Disagreement],
    dismissed: &Dismissals,
    now_ms: i64,
) -> Vec<Disagreement> {
    let mut periods = stored.to_vec();
    periods.retain(|period| !period.is_dismissed(dismissed));
    for new in found {
        match periods.iter_mut().find(|period| period.is_same_period(new)) {
            Some(period) => {
                period.since = period.since.min(new.since);
                period.events_since = period.events_since.min(new.events_since);
                period.until = period
                    .until
                    .zip(new.until)
                    .map(|(one, other)| one.max(other));
            }
            None => periods.push(new.clone()),
        }
    }

    // A reload replaces a node's report, and so does its successor. So the end may be unknown.
    for period in &mut periods {
        let goes_on = |new: &Disagreement| new.until.is_none() && new.cause() == period.cause();
        if period.until.is_none() && !found.iter().any(goes_on) {
            period.until = Some(now_ms);
        }
    }
    periods
}

/// A node's report, and for how long it held.
struct Lifetime {
    report: NodeReport,
    seen_at: i64,
    stopped_at: Option<i64>,
}

impl Lifetime {
    /// Returns by when the node has ended, unless it still runs.
    fn ended_at(&self, now_ms: i64) -> Option<i64> {
        let gone_at = self.seen_at + timings::GONE_AFTER.ms();
        self.stopped_at.or((gone_at <= now_ms).then_some(gone_at))
    }
}

/// Reads the nodes with one statement, since every round of every node does so.
struct ReadLifetimes;

impl Transaction for ReadLifetimes {
    type Output = Vec<Lifetime>;
    const STEP: &'static str = "compare the nodes";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const NODES: &str = "select report, seen_at, stopped_at from webhook_nodes order by id";
        let nodes = conn.query(NODES, &[], |row| {
            Ok(Lifetime {
                report: serde_json::from_str(&row.get::<String>("report")?).unwrap_or_default(),
                seen_at: row.get("seen_at")?,
                stopped_at: row.get("stopped_at")?,
            })
        });
        nodes.await.step(Self::STEP)
    }
}

/// Finds when the oldest event arrived that was sent to a destination after a time.
struct FindOldestSent {
    source: String,
    destination: String,
    since_ms: i64,
}

impl Transaction for FindOldestSent {
    type Output = Option<i64>;
    const STEP: &'static str = ReadLifetimes::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<i64>> {
        const OLDEST: &str = "select min(i.received_at) from webhook_outbox_attempts a \
            join webhook_outbox o on o.seq = a.message_seq join webhook_inbox i on i.seq = o.inbox_seq \
            where a.id > (select max(id) from webhook_outbox_attempts) - ? and a.started_at >= ? \
            and o.destination = ? and i.source = ?";
        let values = [
            MAX_ATTEMPTS.into(),
            self.since_ms.into(),
            Value::Text(&self.destination),
            Value::Text(&self.source),
        ];
        let oldest = conn.query_value::<Option<i64>>(OLDEST, &values).await;
        Ok(oldest.step(Self::STEP)?.flatten())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn period(since: i64, until: Option<i64>) -> Disagreement {
        Disagreement {
            setting: SettingName::Destination("app".to_owned()),
            sides: ["a", "b"].map(|value| (value.to_owned(), format!("node-{since}"))),
            since,
            until,
            events_since: since,
        }
    }

    #[test]
    fn a_period_grows_until_no_pair_of_nodes_shows_it() {
        let merged = |stored: &[Disagreement], found: &[Disagreement]| {
            let periods = merge(stored, found, &Dismissals::new(), 90);
            Vec::from_iter(periods.iter().map(|period| (period.since, period.until)))
        };
        let (open, over) = (period(10, None), period(10, Some(20)));
        assert_eq!(merged(&[], &[over.clone(), period(15, None)]), [(10, None)]);
        assert_eq!(merged(&[open], &[]), [(10, Some(90))]);
        assert_eq!(
            merged(&[over], &[period(30, None)]),
            [(10, Some(20)), (30, None)]
        );
    }

    #[test]
    fn only_the_dismissal_of_a_lasting_difference_covers_later_ones() {
        let later = period(30, None);
        assert!(later.is_dismissed(&[period(10, None).dismissal()].into()));
        assert!(!later.is_dismissed(&[period(10, Some(20)).dismissal()].into()));
    }
}
