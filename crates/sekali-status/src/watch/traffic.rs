//! Traffic over time, across all nodes and restarts.
//!
//! Counting a week of deliveries takes too long for a page, and counting during admission would
//! make all nodes update one row. So a background task sums up the audit trail
//! ([`TrafficRecorder`]), and a reader adds the newest rows itself.

use std::collections::BTreeMap;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction};
use sekali_engine::is_request;

mod record;

pub use record::TrafficRecorder;

/// The span of the small buckets. A series keeps two hours of them.
pub const MINUTE_MS: i64 = 60_000;
/// The span of the large buckets. A series keeps eight days of them.
pub const HOUR_MS: i64 = 60 * MINUTE_MS;

const STEP: &str = "read the traffic";
/// The most rows of a table that a reader sums up itself.
const MAX_TAIL: i64 = 5_000;

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Series {
    /// A source's deliveries of new events.
    New,
    /// A source's deliveries of known events.
    Duplicate,
    /// A source's deliveries that were refused.
    Refused,
    /// Attempts that a destination answered, even if it refused that message.
    Reached,
    /// Attempts at which a destination was unreachable or accepted no messages.
    Unreachable,
    /// The most messages that waited for a destination.
    Backlog,
}

impl Series {
    const ALL: [Self; 6] = [
        Self::New,
        Self::Duplicate,
        Self::Refused,
        Self::Reached,
        Self::Unreachable,
        Self::Backlog,
    ];

    fn code(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Duplicate => "duplicate",
            Self::Refused => "refused",
            Self::Reached => "reached",
            Self::Unreachable => "unreachable",
            Self::Backlog => "backlog",
        }
    }

    fn from_code(code: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|series| series.code() == code)
    }
}

/// The count of one minute or hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Bucket {
    /// How many there were.
    pub count: i64,
    /// The time of the first, in milliseconds UTC.
    pub first_at: i64,
    /// The time of the last.
    pub last_at: i64,
}

impl Bucket {
    /// Creates a bucket.
    pub fn new(count: i64, first_at: i64, last_at: i64) -> Self {
        Self {
            count,
            first_at,
            last_at,
        }
    }
}

/// A series, its source or destination, and the span of its buckets.
type SeriesKey = (Series, String, i64);

/// The recent traffic of all sources and destinations.
#[derive(Clone, Debug, Default)]
pub struct Traffic {
    /// The buckets of each series, by their start.
    series: BTreeMap<SeriesKey, BTreeMap<i64, Bucket>>,
    /// The last id of each audit table that the stored buckets include.
    cursors: BTreeMap<String, i64>,
    /// When each destination first failed after its last answer, if one minute has failures before
    /// and after that answer.
    pub(crate) relapses: BTreeMap<String, i64>,
    /// The database's time, in milliseconds UTC.
    pub now_ms: i64,
    /// Every delivery before this time is counted.
    /// It is before `now_ms` while the recorder catches up.
    pub complete_until: i64,
}

impl Traffic {
    /// Reads the traffic.
    pub async fn read(store: &Store) -> Result<Self> {
        store.read(ReadTraffic).await
    }

    /// Returns the buckets of a series that are not empty, oldest first.
    pub fn buckets(
        &self,
        series: Series,
        subject: &str,
        span_ms: i64,
    ) -> impl DoubleEndedIterator<Item = Bucket> {
        self.series
            .get(&(series, subject.to_owned(), span_ms))
            .into_iter()
            .flat_map(BTreeMap::values)
            .copied()
    }

    /// Returns the time of the oldest count that a series still has.
    pub fn first_at(&self, series: Series, subject: &str) -> Option<i64> {
        Some(self.buckets(series, subject, HOUR_MS).next()?.first_at)
    }

    /// Returns when a series last counted something, however long ago that was.
    pub fn last_at(&self, series: Series, subject: &str) -> Option<i64> {
        Some(self.buckets(series, subject, HOUR_MS).next_back()?.last_at)
    }

    /// Adds a count from within one minute to that minute and its hour.
    pub fn add(&mut self, series: Series, subject: &str, new: Bucket) {
        for span_ms in [MINUTE_MS, HOUR_MS] {
            self.series
                .entry((series, subject.to_owned(), span_ms))
                .or_default()
                .entry(new.first_at / span_ms * span_ms)
                .and_modify(|old| {
                    old.count = if series == Series::Backlog {
                        old.count.max(new.count)
                    } else {
                        old.count + new.count
                    };
                    old.first_at = old.first_at.min(new.first_at);
                    old.last_at = old.last_at.max(new.last_at);
                })
                .or_insert(new);
        }
    }

    /// Finds [`Self::relapses`] in the newest attempts.
    /// A bucket cannot show them, since it has only its first and its last time.
    async fn read_relapses(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        const FIRST: &str = "select min(a.started_at) from webhook_outbox_attempts a \
            where a.id > (select max(id) from webhook_outbox_attempts) - ? and a.started_at > ? \
            and a.reason = 'destination_unavailable' \
            and (select o.destination from webhook_outbox o where o.seq = a.message_seq) = ?";
        for ((series, id, span_ms), minutes) in &self.series {
            if (*series, *span_ms) != (Series::Unreachable, MINUTE_MS) {
                continue;
            }
            let reached = self.last_at(Series::Reached, id).unwrap_or(0);
            let mut minutes = minutes.values();
            if minutes.any(|minute| (minute.first_at..minute.last_at).contains(&reached)) {
                let values = [MAX_TAIL.into(), reached.into(), id.as_str().into()];
                let first = conn.query_value::<Option<i64>>(FIRST, &values).await;
                let first = first.step(STEP)?.flatten();
                self.relapses.extend(first.map(|at| (id.clone(), at)));
            }
        }
        Ok(())
    }

    /// Reads sums and cursors in one statement, so that they match.
    async fn stored(conn: &mut Conn<'_>) -> Result<Self> {
        const STORED: &str = "select series, subject, span_ms, start_at, count, first_at, last_at from webhook_traffic \
            union all select 'cursor', name, 0, 0, last_id, 0, 0 from webhook_cursors";
        let mut traffic = Self::default();
        conn.query(STORED, &[], |row| {
            let subject = row.get("subject")?;
            let bucket = Bucket::new(row.get("count")?, row.get("first_at")?, row.get("last_at")?);
            if let Some(series) = Series::from_code(&row.get::<String>("series")?) {
                traffic
                    .series
                    .entry((series, subject, row.get("span_ms")?))
                    .or_default()
                    .insert(row.get("start_at")?, bucket);
            } else {
                traffic.cursors.insert(subject, bucket.count);
            }
            Ok(())
        })
        .await
        .step(STEP)?;
        Ok(traffic)
    }
}

/// A table of the audit trail.
struct AuditTable {
    name: &'static str,
    /// Selects `series`, `subject` and `at_ms` for a range of ids.
    rows: &'static str,
}

static AUDIT_TABLES: [AuditTable; 2] = [
    AuditTable {
        name: "webhook_deliveries",
        rows: concat!(
            "select case when inbox_seq is null then 'refused' \
            when outcome in ('duplicate', 'in_progress', 'rejected_inconsistent_duplicate', 'rejected_replay') then 'duplicate' \
            else 'new' end as series, source as subject, received_at as at_ms from webhook_deliveries d where id > ? and id <= ? and ",
            is_request!()
        ),
    },
    AuditTable {
        name: "webhook_outbox_attempts",
        rows: "select case when a.reason = 'destination_unavailable' then 'unreachable' else 'reached' end as series, \
            (select o.destination from webhook_outbox o where o.seq = a.message_seq) as subject, a.started_at as at_ms \
            from webhook_outbox_attempts a where a.id > ? and a.id <= ? \
            and (a.status = 'processed' or a.reason in ('destination_unavailable', 'message_refused') or a.http_status is not null)",
    },
];

/// The count of one series and subject in one minute.
type MinuteCount = (Series, String, Bucket);

impl AuditTable {
    /// Returns the id before the first row that is not summed up yet, and the last id.
    async fn unread(&self, conn: &mut Conn<'_>, cursor: i64) -> Result<(i64, i64)> {
        let ends = format!(
            "select (select min(id) from {0}) as first_id, (select max(id) from {0}) as last_id",
            self.name
        );
        let ends = conn
            .query_one(&ends, &[], |row| {
                Ok(row
                    .get::<Option<i64>>("first_id")?
                    .zip(row.get::<Option<i64>>("last_id")?))
            })
            .await;
        let (first, last) = ends.step(STEP)?.flatten().unwrap_or((1, 0));

        // SQLite starts its ids again once a table is empty, so a cursor outside of the table's ids
        // is ignored.
        let after = if (first..=last).contains(&cursor) {
            cursor
        } else {
            first - 1
        };
        Ok((after, last))
    }

    async fn count(&self, conn: &mut Conn<'_>, after: i64, last: i64) -> Result<Vec<MinuteCount>> {
        if after >= last {
            return Ok(Vec::new());
        }
        let sql = format!(
            "select series, subject, count(*) as total, min(at_ms) as first_at, max(at_ms) as last_at from ({}) r \
             group by series, subject, at_ms - at_ms % {MINUTE_MS}",
            self.rows
        );
        let counts = conn
            .query(&sql, &[after.into(), last.into()], |row| {
                let bucket =
                    Bucket::new(row.get("total")?, row.get("first_at")?, row.get("last_at")?);
                Ok(Series::from_code(&row.get::<String>("series")?)
                    .zip(row.get("subject")?)
                    .map(|(series, subject)| (series, subject, bucket)))
            })
            .await
            .step(STEP)?;
        Ok(counts.into_iter().flatten().collect())
    }
}

struct ReadTraffic;

impl Transaction for ReadTraffic {
    type Output = Traffic;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Traffic> {
        let mut traffic = Traffic::stored(conn).await?;
        traffic.now_ms = conn.now_ms().await.step(STEP)?;
        traffic.complete_until = traffic.now_ms;

        let summed_until = traffic
            .series
            .iter()
            .filter(|((series, ..), _)| {
                matches!(series, Series::New | Series::Duplicate | Series::Refused)
            })
            .filter_map(|(_, buckets)| Some(buckets.values().next_back()?.last_at))
            .max();

        // Add the rows that the recorder has not summed up yet.
        // If there are too many, add only the newest, which leaves a gap.
        for table in &AUDIT_TABLES {
            let (after, last) = table
                .unread(conn, traffic.cursors.get(table.name).copied().unwrap_or(0))
                .await?;
            if last - after > MAX_TAIL {
                traffic.complete_until = summed_until.unwrap_or(traffic.now_ms);
            }
            for (series, subject, bucket) in
                table.count(conn, after.max(last - MAX_TAIL), last).await?
            {
                traffic.add(series, &subject, bucket);
            }
        }

        traffic.read_relapses(conn).await?;
        Ok(traffic)
    }
}
