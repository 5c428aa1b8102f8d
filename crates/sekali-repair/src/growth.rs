//! Estimates the size at which Sekali's tables settle, once pruning deletes as much as arrives.
//!
//! Each retention period governs a group of tables.
//! A group settles at its bytes for one event, times the events a day, times its days.
//!
//! Example: 1,000 events arrive a day. A key takes 800 bytes for 400 days, and a body with its
//! audit trail 1,700 bytes for 90 days. The tables settle at 320 MB + 153 MB. Tables that are never
//! pruned, such as that of entities, are added with today's size.
//!
//! Counting the events could take minutes, so all numbers of events come from a sample of the
//! inbox.

use std::collections::{BTreeMap, HashMap};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, ReadTableSizes, TableSizes, Transaction};

use crate::prune::Retention;

const DAY_MS: i64 = 86_400_000;
/// The rate is the average over this many days, so that it includes a monthly billing run.
const RATE_DAYS: i64 = 30;
/// The rate that is assumed until events have arrived for a day.
const ASSUMED_EVENTS_A_DAY: f64 = 1000.0;
/// With fewer events than this, a table's size says more about its empty pages than about an event.
const MIN_MEASURED_EVENTS: f64 = 1000.0;
/// The most events that are read. If the inbox has 400 days, the rate is then within about a tenth.
const SAMPLE_LEN: i64 = 5000;

/// Tables that share a retention period.
struct TableGroup {
    tables: &'static [&'static str],
    period_ms: fn(&Retention) -> Option<i64>,
    /// Whether a key from `import-keys` has a row here.
    has_imported_keys: bool,
    /// The bytes of an event with a body of 1 KB on PostgreSQL.
    /// They are assumed if there are too few events to measure.
    typical_bytes: f64,
}

const GROUPS: [TableGroup; 4] = [
    TableGroup {
        tables: &["webhook_inbox", "webhook_positions", "webhook_row_keys"],
        period_ms: |retention| retention.keys_ms,
        has_imported_keys: true,
        typical_bytes: 760.0,
    },
    TableGroup {
        tables: &["webhook_payloads", "webhook_variants", "webhook_addresses"],
        period_ms: |retention| retention.payloads_ms,
        has_imported_keys: false,
        typical_bytes: 1200.0,
    },
    TableGroup {
        tables: &[
            "webhook_deliveries",
            "webhook_attempts",
            "webhook_outbox_attempts",
        ],
        period_ms: |retention| retention.audit_ms,
        has_imported_keys: false,
        typical_bytes: 420.0,
    },
    TableGroup {
        tables: &["webhook_outbox"],
        period_ms: Retention::messages_ms,
        has_imported_keys: false,
        typical_bytes: 0.0,
    },
];

/// The size of Sekali's tables, today and later.
#[derive(Clone, Debug, PartialEq)]
pub struct GrowthEstimate {
    /// Today's sizes.
    pub sizes: TableSizes,
    /// The rate that the estimate is for.
    pub events_a_day: f64,
    /// Over how many days that rate was measured. `None` if it is assumed.
    pub measured_days: Option<i64>,
    /// Whether the bytes of an event are those of a typical one, because the tables could not show
    /// them.
    pub is_size_assumed: bool,
    /// The bytes at which the tables settle, apart from what is kept forever.
    pub settled_bytes: f64,
    /// The bytes that are added each year, because a retention is "forever".
    pub bytes_a_year: f64,
}

/// Reads the sizes of the tables and a sample of the events, and estimates the growth.
#[derive(Clone, Debug)]
pub struct EstimateGrowth {
    /// The ids of the configured sources.
    pub sources: Vec<String>,
    /// The default retention.
    pub retention: Retention,
    /// Retention overrides, by source id.
    pub of_sources: HashMap<String, Retention>,
}

impl Transaction for EstimateGrowth {
    type Output = GrowthEstimate;
    const STEP: &'static str = "estimate the growth of Sekali's tables";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<GrowthEstimate> {
        let sizes = ReadTableSizes.run(conn).await?;
        Ok(self.estimate(sizes, &EventSample::read(conn).await?))
    }
}

impl EstimateGrowth {
    fn estimate(&self, sizes: TableSizes, sample: &EventSample) -> GrowthEstimate {
        let (rates, measured_days) = sample.rates(&self.sources);
        let mut remaining_tables = match &sizes {
            TableSizes::Tables(tables) => tables.clone(),
            TableSizes::WholeFile(_) => BTreeMap::new(),
        };
        let mut estimate = GrowthEstimate {
            sizes,
            events_a_day: rates.values().fold(0.0, |sum, rate| sum + rate),
            measured_days,
            is_size_assumed: false,
            settled_bytes: 0.0,
            bytes_a_year: 0.0,
        };

        for group in GROUPS {
            let period_ms = |source: &str| {
                (group.period_ms)(self.of_sources.get(source).unwrap_or(&self.retention))
            };
            let tables = group.tables.iter();
            let bytes = tables
                .filter_map(|table| remaining_tables.remove(*table))
                .sum::<i64>() as f64;

            // Pruning does not shrink a table.
            // So one that has seen a whole period is as large as its busiest period made it.
            let is_over = |source: &&str| {
                period_ms(source).is_some_and(|period_ms| period_ms <= sample.age_ms())
            };
            if bytes > 0.0 && rates.keys().all(is_over) {
                estimate.settled_bytes += bytes;
                continue;
            }

            let events_with_rows = sample.count(|event| {
                let is_kept =
                    period_ms(&event.source).is_none_or(|period_ms| event.age_ms < period_ms);
                is_kept && (group.has_imported_keys || !event.is_imported_key)
            });
            let bytes_per_event = if bytes > 0.0 && events_with_rows >= MIN_MEASURED_EVENTS {
                bytes / events_with_rows
            } else {
                estimate.is_size_assumed |= group.typical_bytes > 0.0;
                group.typical_bytes
            };

            let mut settled_bytes = 0.0;
            for (source, events_a_day) in &rates {
                match period_ms(source) {
                    Some(period_ms) => {
                        settled_bytes += bytes_per_event * events_a_day * days(period_ms)
                    }
                    None => estimate.bytes_a_year += bytes_per_event * events_a_day * 365.0,
                }
            }
            estimate.settled_bytes += settled_bytes.max(bytes);
        }

        estimate.settled_bytes += remaining_tables.values().sum::<i64>() as f64;
        if let TableSizes::WholeFile(bytes) = estimate.sizes {
            estimate.settled_bytes = estimate.settled_bytes.max(bytes as f64);
        }
        estimate
    }
}

/// Events that are spread evenly over the inbox.
struct EventSample {
    events: Vec<SampledEvent>,
    /// How many events each of them stands for.
    weight: i64,
}

struct SampledEvent {
    source: String,
    age_ms: i64,
    /// Whether it is only a key from `import-keys`, without a body.
    is_imported_key: bool,
    /// Whether it is an object that `import` has read.
    is_imported_object: bool,
}

impl SampledEvent {
    /// Returns whether it counts for the rate.
    /// Imports come once, often with more rows than a year of webhooks.
    fn is_traffic(&self) -> bool {
        !self.is_imported_key && !self.is_imported_object
    }
}

static SAMPLE: Select = Select::new(
    "source, received_at, case when length(payload_hash) > 0 then 0 else 1 end as is_imported_key, \
     case when origin = 'api' and allowed_effects is not null then 1 else 0 end as is_imported_object",
    "webhook_inbox",
    "seq = {0}",
    &[Kind::Int],
);

impl EventSample {
    /// Cuts the sequence numbers into equal ranges, and reads a random one of each.
    /// A number without an event counts for nothing.
    async fn read(conn: &mut Conn<'_>) -> Result<Self> {
        const STEP: &str = EstimateGrowth::STEP;
        const ENDS: &str = "select coalesce((select min(seq) from webhook_inbox), 0) as first_seq, \
            coalesce((select max(seq) from webhook_inbox), 0) as last_seq";
        let now_ms = conn.now_ms().await.step(STEP)?;
        let ends = conn.query_one(ENDS, &[], |row| {
            Ok((row.get("first_seq")?, row.get("last_seq")?))
        });
        let (first_seq, last_seq): (i64, i64) = ends.await.step(STEP)?.unwrap_or_default();

        // The seed is fixed, so that two runs agree.
        let mut random = fastrand::Rng::with_seed(0);
        let weight = (last_seq - first_seq) / SAMPLE_LEN + 1;
        let starts = (0..SAMPLE_LEN).map(|range| first_seq + range * weight);
        let seqs: ValueRows<'_> = starts
            .take_while(|start| *start <= last_seq)
            .map(|start| start + random.i64(0..weight))
            .collect();

        let events = conn.select_all(&SAMPLE, &seqs, |_, row| {
            Ok(SampledEvent {
                source: row.get("source")?,
                age_ms: now_ms.saturating_sub(row.get("received_at")?),
                is_imported_key: row.get("is_imported_key")?,
                is_imported_object: row.get("is_imported_object")?,
            })
        });
        let events = events.await.step(STEP)?;
        Ok(Self { events, weight })
    }

    /// Estimates how many events of the inbox match.
    fn count(&self, matches: impl Fn(&SampledEvent) -> bool) -> f64 {
        self.events.iter().filter(|event| matches(event)).count() as f64 * self.weight as f64
    }

    fn traffic(&self) -> impl Iterator<Item = &SampledEvent> {
        self.events.iter().filter(|event| event.is_traffic())
    }

    /// Returns for how long events have been arriving.
    ///
    /// The oldest 2 % are left out, since a few test events often come weeks before the first real
    /// one.
    fn age_ms(&self) -> i64 {
        let mut ages = Vec::from_iter(self.traffic().map(|event| event.age_ms));
        ages.sort_unstable();
        ages.into_iter()
            .nth_back(self.traffic().count() / 50)
            .unwrap_or(0)
    }

    /// Returns the events a day of each source, and over how many days they were measured.
    ///
    /// Within the first day, `sources` share an assumed rate.
    fn rates<'a>(&'a self, sources: &'a [String]) -> (BTreeMap<&'a str, f64>, Option<i64>) {
        let period_ms = self.age_ms().min(RATE_DAYS * DAY_MS);
        if period_ms < DAY_MS {
            let share = ASSUMED_EVENTS_A_DAY / sources.len() as f64;
            return (sources.iter().map(|id| (&**id, share)).collect(), None);
        }

        let mut rates = BTreeMap::new();
        for event in self.traffic().filter(|event| event.age_ms <= period_ms) {
            *rates.entry(&*event.source).or_default() += self.weight as f64 / days(period_ms);
        }
        (rates, Some((period_ms + DAY_MS / 2) / DAY_MS))
    }
}

fn days(ms: i64) -> f64 {
    ms as f64 / DAY_MS as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the events a day and the settled MB.
    /// Each event of the sample stands for 100, and is given by its age in days.
    fn estimate(payload_days: i64, table_mb: [i64; 2], ages: &[(f64, bool)]) -> (f64, f64) {
        let events = ages.iter().map(|(age, is_imported_key)| SampledEvent {
            source: "shop".to_owned(),
            age_ms: (age * DAY_MS as f64) as i64,
            is_imported_key: *is_imported_key,
            is_imported_object: false,
        });
        let sample = EventSample {
            events: events.collect(),
            weight: 100,
        };
        let [keys, bodies] = table_mb.map(|mb| mb * 1_000_000);
        let tables = [
            ("webhook_inbox", keys),
            ("webhook_payloads", bodies),
            ("webhook_deliveries", 1),
            ("webhook_outbox", 1),
        ];
        let sizes = TableSizes::Tables(tables.map(|(name, bytes)| (name.to_owned(), bytes)).into());

        let retention = Retention {
            payloads_ms: Some(payload_days * DAY_MS),
            audit_ms: Some(DAY_MS),
            keys_ms: Some(400 * DAY_MS),
        };
        let found = EstimateGrowth {
            sources: vec!["shop".to_owned()],
            retention,
            of_sources: HashMap::new(),
        }
        .estimate(sizes, &sample);
        (
            found.events_a_day.round(),
            (found.settled_bytes / 1e6).round(),
        )
    }

    /// 500 events a day for ten days.
    fn steady() -> Vec<(f64, bool)> {
        Vec::from_iter((1..=50).map(|number| (f64::from(number) / 5.0, false)))
    }

    #[test]
    fn imported_keys_are_no_traffic() {
        assert_eq!(estimate(90, [5, 10], &steady()), (500.0, 200.0 + 90.0));
        let with_keys = [steady(), vec![(9.0, true); 1000]].concat();
        assert_eq!(estimate(90, [105, 10], &with_keys), (500.0, 200.0 + 90.0));
    }

    #[test]
    fn an_early_test_event_does_not_lower_the_rate() {
        let with_test = [steady(), vec![(100.0, false)]].concat();
        let (events_a_day, _) = estimate(90, [5, 10], &with_test);
        assert_eq!(events_a_day, 500.0);
    }

    #[test]
    fn a_table_that_has_seen_its_whole_period_has_settled() {
        assert_eq!(estimate(2, [5, 120], &steady()), (500.0, 200.0 + 120.0));
    }

    #[test]
    fn a_receiver_without_recent_events_stays_as_it_is() {
        assert_eq!(estimate(90, [5, 10], &[(40.0, false)]), (0.0, 15.0));
    }
}
