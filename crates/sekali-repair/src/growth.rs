//! Estimates the size at which Sekali's tables settle, once pruning deletes as much as arrives.
//!
//! Each retention period governs a group of tables. A group settles at its bytes for one event, times the events a day, times its days.
//!
//! Example: 1,000 events arrive a day. A key takes 800 bytes for 400 days, and a body with its audit trail 1,700 bytes for 90 days.
//! The tables settle at 320 MB + 153 MB. Tables that are never pruned, such as that of entities, are added with today's size.

use std::collections::{BTreeMap, HashMap};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, ReadTableSizes, TableSizes, Transaction};
use sekali_engine::store::scan::times::first_since;

use crate::prune::Retention;

const DAY_MS: i64 = 86_400_000;
/// The rate is the average over this many days, so that it includes a monthly billing run.
const RATE_DAYS: i64 = 30;
/// The rate that is assumed until events have arrived for a day.
const ASSUMED_EVENTS_A_DAY: f64 = 1000.0;
/// With fewer events than this, a table's size says more about its empty pages than about an event.
const MIN_MEASURED_EVENTS: f64 = 1000.0;

/// Tables that share a retention period.
struct TableGroup {
    tables: &'static [&'static str],
    period_ms: fn(&Retention) -> Option<i64>,
    /// The bytes of an event with a body of 1 KB on PostgreSQL. They are assumed if there are too few events to measure.
    typical_bytes: f64,
}

const GROUPS: [TableGroup; 4] = [
    TableGroup {
        tables: &["webhook_inbox", "webhook_positions", "webhook_row_keys"],
        period_ms: |retention| retention.keys_ms,
        typical_bytes: 800.0,
    },
    TableGroup {
        tables: &["webhook_payloads", "webhook_variants"],
        period_ms: |retention| retention.payloads_ms,
        typical_bytes: 1200.0,
    },
    TableGroup {
        tables: &["webhook_deliveries", "webhook_attempts"],
        period_ms: |retention| retention.audit_ms,
        typical_bytes: 500.0,
    },
    TableGroup {
        tables: &["webhook_outbox", "webhook_outbox_attempts"],
        period_ms: Retention::messages_ms,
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
    /// Whether the bytes of an event are those of a typical one, because the keys or bodies could not be measured.
    pub is_size_assumed: bool,
    /// The bytes at which the tables settle, apart from what is kept forever.
    pub settled_bytes: f64,
    /// The bytes that are added each year, and kept forever.
    pub bytes_a_year: f64,
}

/// Reads the sizes of the tables and the rate of events, and estimates their growth. It reads about 1,000 rows of the inbox.
#[derive(Clone, Debug)]
pub struct EstimateGrowth {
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
        let mut counter = EventCounter::read(conn).await?;
        let shares = self.retention_shares(&counter.newest_by_source);
        let measured_rate = counter.events_a_day(conn).await?;

        let mut unpruned = match &sizes {
            TableSizes::Tables(tables) => tables.clone(),
            TableSizes::WholeFile(_) => BTreeMap::new(),
        };
        let mut estimate = GrowthEstimate {
            sizes,
            events_a_day: measured_rate.map_or(ASSUMED_EVENTS_A_DAY, |(rate, _)| rate),
            measured_days: measured_rate.map(|(_, days)| days),
            is_size_assumed: false,
            settled_bytes: 0.0,
            bytes_a_year: 0.0,
        };

        for group in GROUPS {
            // Divide the group's size by the number of events whose rows it still has.
            let tables = group.tables.iter();
            let bytes: i64 = tables.filter_map(|table| unpruned.remove(*table)).sum();
            let mut events = 0.0;
            for (retention, share) in &shares {
                events += share
                    * counter
                        .events_within(conn, (group.period_ms)(retention))
                        .await?;
            }
            let bytes_per_event = if bytes > 0 && events >= MIN_MEASURED_EVENTS {
                bytes as f64 / events
            } else {
                estimate.is_size_assumed |= group.typical_bytes > 0.0;
                group.typical_bytes
            };

            for (retention, share) in &shares {
                let bytes_a_day = share * estimate.events_a_day * bytes_per_event;
                match (group.period_ms)(retention) {
                    Some(period_ms) => estimate.settled_bytes += bytes_a_day * days(period_ms),
                    None => estimate.bytes_a_year += bytes_a_day * 365.0,
                }
            }
        }

        estimate.settled_bytes += unpruned.values().sum::<i64>() as f64;
        Ok(estimate)
    }
}

impl EstimateGrowth {
    /// Returns the retention of each source, with that source's share of the events.
    fn retention_shares(&self, events_by_source: &[(String, i64)]) -> Vec<(Retention, f64)> {
        let all_events: i64 = events_by_source.iter().map(|(_, events)| events).sum();
        if all_events == 0 {
            return vec![(self.retention, 1.0)];
        }

        let with_share = |(source, events): &(String, i64)| {
            let retention = self.of_sources.get(source).unwrap_or(&self.retention);
            (*retention, *events as f64 / all_events as f64)
        };
        events_by_source.iter().map(with_share).collect()
    }
}

/// Estimates how many events arrived in a period from their sequence numbers, since counting them could take minutes.
struct EventCounter {
    now_ms: i64,
    /// The `seq` and the arrival time of the oldest event.
    oldest: Option<(i64, i64)>,
    last_seq: i64,
    /// How many of the newest events each source has.
    newest_by_source: Vec<(String, i64)>,
    /// The share of sequence numbers that the newest events use. A duplicate may use up a number too.
    used_share: f64,
    /// The results of [`Self::events_within`], each of which takes a binary search.
    known: HashMap<i64, f64>,
}

impl EventCounter {
    async fn read(conn: &mut Conn<'_>) -> Result<Self> {
        const STEP: &str = EstimateGrowth::STEP;
        const OLDEST: &str = "select seq, received_at from webhook_inbox order by seq limit 1";
        const NEWEST: &str = "select source, count(*) as events, min(seq) as first_seq, max(seq) as last_seq \
            from (select source, seq from webhook_inbox order by seq desc limit 1000) newest group by source";

        let oldest = conn.query_one(OLDEST, &[], |row| {
            Ok((row.get("seq")?, row.get("received_at")?))
        });
        let oldest = oldest.await.step(STEP)?;

        let (mut first_seq, mut last_seq) = (i64::MAX, 0);
        let newest = conn.query(NEWEST, &[], |row| {
            first_seq = first_seq.min(row.get("first_seq")?);
            last_seq = last_seq.max(row.get("last_seq")?);
            Ok((row.get("source")?, row.get("events")?))
        });
        let newest_by_source: Vec<(String, i64)> = newest.await.step(STEP)?;
        let events: i64 = newest_by_source.iter().map(|(_, events)| events).sum();

        Ok(Self {
            now_ms: conn.now_ms().await.step(STEP)?,
            oldest,
            last_seq,
            newest_by_source,
            used_share: events as f64 / (last_seq - first_seq + 1).max(1) as f64,
            known: HashMap::new(),
        })
    }

    /// Returns the recent number of events a day, and over how many days it was measured. That takes at least one day.
    async fn events_a_day(&mut self, conn: &mut Conn<'_>) -> Result<Option<(f64, i64)>> {
        let age_ms = self.oldest.map_or(0, |(_, at_ms)| self.now_ms - at_ms);
        if age_ms < DAY_MS {
            return Ok(None);
        }

        let period_ms = age_ms.min(RATE_DAYS * DAY_MS);
        let events = self.events_within(conn, Some(period_ms)).await?;
        Ok(Some((events / days(period_ms), period_ms / DAY_MS)))
    }

    /// Returns how many of the stored events arrived within the last `period_ms`. `None` counts all of them.
    async fn events_within(&mut self, conn: &mut Conn<'_>, period_ms: Option<i64>) -> Result<f64> {
        let since_ms = period_ms.map_or(0, |period_ms| self.now_ms.saturating_sub(period_ms));
        if let Some(events) = self.known.get(&since_ms) {
            return Ok(*events);
        }

        let first_seq = match self.oldest {
            None => return Ok(0.0),
            Some((seq, at_ms)) if at_ms >= since_ms => seq,
            Some(_) => first_since(conn, since_ms).await?,
        };
        let events = (self.last_seq + 1 - first_seq).max(0) as f64 * self.used_share;
        self.known.insert(since_ms, events);
        Ok(events)
    }
}

fn days(ms: i64) -> f64 {
    ms as f64 / DAY_MS as f64
}
