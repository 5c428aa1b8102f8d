//! Counts this process's deliveries in the last hour, by minute and source, for the console's overview. The metrics
//! cover longer periods and all processes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};

use schemars::JsonSchema;
use sekali::observer::Received;
use sekali::{Clock, Outcome};
use serde::Serialize;

/// How many minutes are kept.
const MINUTES: usize = 60;
/// The number of latency buckets. The first ends at 64 µs, and each bound doubles the previous one.
const BUCKETS: usize = 24;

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
    #[serde(skip)]
    latencies: [u64; BUCKETS],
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
        let micros = (received.seconds * 1e6) as u64;
        let bucket = (micros >> 6)
            .checked_ilog2()
            .map_or(0, |log| log as usize + 1);
        self.latencies[bucket.min(BUCKETS - 1)] += 1;
    }

    fn add(&mut self, other: &Self) {
        self.accepted += other.accepted;
        self.duplicates += other.duplicates;
        self.forged += other.forged;
        self.refused += other.refused;
        self.unavailable += other.unavailable;
        for (sum, part) in self.latencies.iter_mut().zip(&other.latencies) {
            *sum += part;
        }
    }

    /// Returns how many deliveries there were.
    pub(crate) fn total(&self) -> u64 {
        self.latencies.iter().sum()
    }

    /// Returns an upper bound for a quantile of the response time, in milliseconds.
    pub(crate) fn answered_within_ms(&self, quantile: f64) -> Option<f64> {
        let wanted = (self.total() as f64 * quantile).ceil() as u64;
        let mut so_far = 0;
        let bucket = self.latencies.iter().position(|count| {
            so_far += count;
            so_far >= wanted && so_far > 0
        })?;
        Some((64u64 << bucket) as f64 / 1000.0)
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
    fn keeps_one_hour_and_reports_quantiles() {
        let (recent, clock) = (Recent::default(), Clock::manual(3_600_000_000));
        let count = |outcome, seconds| {
            let received = Received {
                source: "shop",
                event_type: None,
                event_id: None,
                entity_id: None,
                outcome,
                reason: None,
                seconds,
                drift_seconds: None,
                traceparent: None,
                caller: None,
            };
            recent.count(&received, &clock);
        };
        count(Outcome::Accepted, 0.5);
        clock.advance(59 * 60_000);
        (0..98).for_each(|_| count(Outcome::Accepted, 0.001));
        count(Outcome::Duplicate, 0.1);
        let (sources, minutes) = recent.last_hour(clock.now_ms());
        assert_eq!((sources["shop"].total(), minutes.len()), (100, 60));
        assert_eq!(
            (minutes[0].tally.accepted, minutes[59].tally.accepted),
            (1, 98)
        );
        let within = |quantile| sources["shop"].answered_within_ms(quantile).unwrap();
        assert!(within(0.5) < 2.1 && within(0.99) < 140.0 && within(1.0) > 500.0);
        clock.advance(60_000);
        assert_eq!(recent.last_hour(clock.now_ms()).0["shop"].total(), 99);
        assert_eq!(Tally::default().answered_within_ms(0.5), None);
    }
}
