//! This process's deliveries in the last hour, for the API's overview.
//!
//! Nothing is counted here. The metrics count each delivery, and a minute is the difference between
//! two samples of their totals. The stored traffic cannot give this answer: it sums up all nodes,
//! and lacks the deliveries that could not be stored.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use sekali_model::clock::Clock;
use sekali_model::reason::Outcome;
use serde::Serialize;

use crate::watch::traffic::{HOUR_MS, MINUTE_MS};

/// The number of deliveries since the process started, by source and outcome.
pub type DeliveryTotals = HashMap<(String, Outcome), u64>;

/// Delivery counts for one source, or for all sources.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Tally {
    /// New events.
    pub accepted: u64,
    /// Deliveries of events that were already stored.
    pub duplicates: u64,
    /// Deliveries whose signature was wrong.
    pub forged: u64,
    /// Deliveries that were refused for another reason.
    pub refused: u64,
    /// Deliveries that could not be stored, and that the sender must retry.
    pub unavailable: u64,
}

impl Tally {
    fn add(&mut self, outcome: Outcome, count: u64) {
        *match outcome {
            Outcome::Accepted | Outcome::Processed | Outcome::Ignored => &mut self.accepted,
            Outcome::Duplicate => &mut self.duplicates,
            Outcome::Signature => &mut self.forged,
            Outcome::Unavailable => &mut self.unavailable,
            _ => &mut self.refused,
        } += count;
    }
}

/// One minute over all sources.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MinuteTally {
    /// The start of the minute, in Unix milliseconds.
    pub at: i64,
    /// Its deliveries.
    #[serde(flatten)]
    pub tally: Tally,
}

/// An hour of samples of the delivery totals.
pub struct LastHour {
    totals: Box<dyn Fn() -> DeliveryTotals + Send + Sync>,
    clock: Clock,
    /// The start of each minute and the totals at that time, oldest first.
    samples: Mutex<VecDeque<(i64, DeliveryTotals)>>,
}

impl LastHour {
    /// Takes the first sample. `totals` reads the counters.
    pub fn new(clock: Clock, totals: impl Fn() -> DeliveryTotals + Send + Sync + 'static) -> Self {
        let first = (start_of_minute(clock.now_ms()), totals());
        Self {
            totals: Box::new(totals),
            clock,
            samples: Mutex::new(VecDeque::from([first])),
        }
    }

    /// Takes a sample at the start of each minute, until the future is dropped.
    pub async fn sample_every_minute(&self) {
        loop {
            let left_ms = MINUTE_MS - self.clock.now_ms().rem_euclid(MINUTE_MS);
            tokio::time::sleep(Duration::from_millis(left_ms.unsigned_abs())).await;
            self.sample();
        }
    }

    fn sample(&self) {
        let minute = start_of_minute(self.clock.now_ms());
        let mut samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        // The timer may fire early, and the clock may be set back.
        if samples.back().is_none_or(|(at, _)| *at < minute) {
            samples.retain(|(at, _)| *at > minute - HOUR_MS);
            samples.push_back((minute, (self.totals)()));
        }
    }

    /// Returns the deliveries by source, and by minute.
    /// Sources without deliveries are omitted, but empty minutes are not.
    pub fn tallies(&self) -> (BTreeMap<String, Tally>, Vec<MinuteTally>) {
        let now = start_of_minute(self.clock.now_ms());
        let mut sources = BTreeMap::<String, Tally>::new();
        let mut minutes: Vec<_> = (0..HOUR_MS / MINUTE_MS)
            .rev()
            .map(|age| MinuteTally {
                at: now - age * MINUTE_MS,
                tally: Tally::default(),
            })
            .collect();

        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        let current = (self.totals)();
        let ends = samples.iter().skip(1).map(|(_, totals)| totals);
        for ((at, start), end) in samples.iter().zip(ends.chain([&current])) {
            let Some(minute) = minutes.iter_mut().find(|minute| minute.at == *at) else {
                continue;
            };
            for (key @ (source, outcome), total) in end {
                let count = total - start.get(key).unwrap_or(&0);
                if count > 0 {
                    minute.tally.add(*outcome, count);
                    let of_source = sources.entry(source.clone()).or_default();
                    of_source.add(*outcome, count);
                }
            }
        }
        (sources, minutes)
    }
}

fn start_of_minute(at_ms: i64) -> i64 {
    at_ms - at_ms.rem_euclid(MINUTE_MS)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn keeps_one_hour() {
        let clock = Clock::manual(3_600_000_000);
        let totals = Arc::new(Mutex::new(DeliveryTotals::new()));
        let count = |source: &str, outcome, count| {
            let mut totals = totals.lock().unwrap();
            *totals.entry((source.to_owned(), outcome)).or_default() += count;
        };
        let counters = totals.clone();
        let last_hour = LastHour::new(clock.clone(), move || counters.lock().unwrap().clone());
        let next_minute = || {
            clock.advance(MINUTE_MS);
            last_hour.sample();
        };
        count("shop", Outcome::Accepted, 1);
        count("bank", Outcome::Unavailable, 2);
        (0..59).for_each(|_| next_minute());
        count("shop", Outcome::Accepted, 98);
        count("shop", Outcome::Duplicate, 1);
        last_hour.sample();
        let (sources, minutes) = last_hour.tallies();
        assert_eq!((sources["shop"].accepted, minutes.len()), (99, 60));
        assert_eq!(
            (sources["shop"].duplicates, sources["bank"].unavailable),
            (1, 2)
        );
        assert_eq!(
            (minutes[0].tally.accepted, minutes[59].tally.accepted),
            (1, 98)
        );
        next_minute();
        let (sources, minutes) = last_hour.tallies();
        assert_eq!(sources["shop"].accepted, 98);
        assert!(!sources.contains_key("bank"), "its deliveries are too old");
        assert_eq!(minutes[59].at, clock.now_ms());
        assert_eq!(last_hour.samples.lock().unwrap().len(), 60);
    }
}
