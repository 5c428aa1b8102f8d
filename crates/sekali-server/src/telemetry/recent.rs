//! Counts this process's deliveries in the last hour, by minute and source, for the API's overview. The metrics
//! cover longer periods and all processes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};

use schemars::JsonSchema;
use sekali::observer::Received;
use sekali::{Clock, Outcome};
use serde::Serialize;

/// How many minutes are kept.
const MINUTES: usize = 60;

/// The last hour.
#[derive(Default)]
pub(crate) struct Recent(Mutex<VecDeque<Minute>>);

/// The deliveries of one minute.
#[derive(Clone, Default)]
struct Minute {
    /// In minutes since 1970.
    at: i64,
    sources: BTreeMap<String, Tally>,
}

/// Delivery counts for one source, or for all sources.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub(crate) struct Tally {
    /// New events.
    pub(crate) accepted: u64,
    /// Deliveries of events that were already stored.
    pub(crate) duplicates: u64,
    /// Deliveries whose signature was wrong.
    pub(crate) forged: u64,
    /// Deliveries that were refused for another reason.
    pub(crate) refused: u64,
    /// Deliveries that could not be stored, and that the sender must retry.
    pub(crate) unavailable: u64,
}

/// One minute over all sources.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct MinuteTally {
    /// The start of the minute, in Unix milliseconds.
    pub(crate) at: i64,
    #[serde(flatten)]
    pub(crate) tally: Tally,
}

impl Tally {
    fn count(&mut self, received: &Received<'_>) {
        *match received.outcome {
            Outcome::Accepted | Outcome::Processed | Outcome::Ignored => &mut self.accepted,
            Outcome::Duplicate => &mut self.duplicates,
            Outcome::Signature => &mut self.forged,
            Outcome::Unavailable => &mut self.unavailable,
            _ => &mut self.refused,
        } += 1;
    }

    fn add(&mut self, other: &Self) {
        self.accepted += other.accepted;
        self.duplicates += other.duplicates;
        self.forged += other.forged;
        self.refused += other.refused;
        self.unavailable += other.unavailable;
    }
}

impl Recent {
    /// Counts a delivery.
    pub(crate) fn count(&self, received: &Received<'_>, clock: &Clock) {
        let at = clock.now_ms().div_euclid(60_000);
        let mut minutes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if minutes.back().is_none_or(|last| last.at < at) {
            if minutes.len() == MINUTES {
                minutes.pop_front();
            }
            let sources = BTreeMap::new();
            minutes.push_back(Minute { at, sources });
        }
        let Some(minute) = minutes.back_mut() else {
            return;
        };
        match minute.sources.get_mut(received.source) {
            Some(tally) => tally.count(received),
            None => minute
                .sources
                .entry(received.source.to_owned())
                .or_default()
                .count(received),
        }
    }

    /// Returns the last hour's deliveries by source and by minute, including empty minutes.
    pub(crate) fn last_hour(&self, now_ms: i64) -> (BTreeMap<String, Tally>, Vec<MinuteTally>) {
        let now = now_ms.div_euclid(60_000);
        let first = now - MINUTES as i64 + 1;
        let (mut sources, mut all) = (
            BTreeMap::<String, Tally>::new(),
            vec![Tally::default(); MINUTES],
        );
        let minutes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for minute in minutes
            .iter()
            .filter(|minute| (first..=now).contains(&minute.at))
        {
            for (source, tally) in &minute.sources {
                sources.entry(source.clone()).or_default().add(tally);
                all[(minute.at - first) as usize].add(tally);
            }
        }
        let minute = |(index, tally)| MinuteTally {
            at: (first + index as i64) * 60_000,
            tally,
        };
        (sources, all.into_iter().enumerate().map(minute).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_one_hour() {
        let (recent, clock) = (Recent::default(), Clock::manual(3_600_000_000));
        let count = |outcome| {
            let received = Received {
                source: "shop",
                event_type: None,
                event_id: None,
                entity_id: None,
                outcome,
                reason: None,
                seconds: 0.0,
                drift_seconds: None,
                traceparent: None,
                caller: None,
            };
            recent.count(&received, &clock);
        };
        count(Outcome::Accepted);
        clock.advance(59 * 60_000);
        (0..98).for_each(|_| count(Outcome::Accepted));
        count(Outcome::Duplicate);
        let (sources, minutes) = recent.last_hour(clock.now_ms());
        assert_eq!((sources["shop"].accepted, minutes.len()), (99, 60));
        assert_eq!(
            (minutes[0].tally.accepted, minutes[59].tally.accepted),
            (1, 98)
        );
        clock.advance(60_000);
        assert_eq!(recent.last_hour(clock.now_ms()).0["shop"].accepted, 98);
    }
}
