//! Counts the inbox, and stores each source's statistics in the row of `webhook_fields` that has no
//! event type.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value, from_row};
use sekali_engine::detail_columns;
use sekali_engine::store::details;
use sekali_model::clock::millis;
use sekali_model::reason::Status;
use sekali_sources::{Source, Sources};
use serde::de::DeserializeOwned;

use super::marks::may_run;
use super::shifted::{MAX_SHIFTED, find_shifted};
use super::{Dismissals, EventTypeStats};
use crate::findings::notices::notices_of;
use crate::reports::results::RESULTS_LEN;
use crate::reports::{ResultKind, events_by_seq};
use crate::watch::cursor::{WatchBatch, Watcher, follow};
use crate::watch::traffic::{MINUTE_MS, TrafficRecorder};

const STEP: &str = "count events by their types";
/// The name of the cursor in `webhook_cursors`.
const CURSOR: &str = "webhook_inbox";
/// The most events that one transaction counts. A reader counts as many of the newest.
const BATCH_LEN: i64 = 5_000;
/// The stored statistics of a busy receiver always lag behind.
/// If they lag by this much, they count as incomplete.
const MAX_LAG_MS: i64 = 5 * MINUTE_MS;
/// With more unfinished events than this, a source is assumed to have done something.
const MAX_UNFINISHED: usize = 1_000;
/// How many of a source's newest events are checked again each time, since a replay may have run
/// them.
const RECHECKED_LEN: usize = 100;

/// The statistics of all sources.
#[derive(Debug, Default)]
pub struct AllEventTypeStats {
    pub(crate) by_source: BTreeMap<String, EventTypeStats>,
    pub(crate) dismissed: BTreeMap<String, Dismissals>,
    /// False if many events are not counted yet.
    pub(crate) is_complete: bool,
    /// The last `seq` that the stored statistics include.
    cursor: i64,
}

/// An event to count.
struct EventToCount {
    seq: i64,
    source: String,
    event_type: String,
    received_at: i64,
    /// The event's own time, in nanoseconds UTC.
    occurred_at: Option<i64>,
    /// Whether `reconcile` has filled it in.
    is_filled: bool,
    scope: String,
    /// Its id, if it was fetched.
    fetched_id: Option<String>,
    status: Option<Status>,
    has_detail: bool,
    /// Whether the event is left out of the counts. An imported key or object never arrived as a
    /// webhook, and a notice is counted through the event that is fetched for it.
    is_imported: bool,
}

/// Parses a stored value. An unreadable one counts as empty, and starts afresh.
fn parse<T: DeserializeOwned + Default>(json: Option<String>) -> T {
    json.and_then(|json| serde_json::from_str(&json).ok())
        .unwrap_or_default()
}

impl AllEventTypeStats {
    /// Reads the statistics.
    ///
    /// Only the sources in `to_check` are checked for shifted and marked events, and for whether
    /// any event has done something.
    pub(crate) async fn read(store: &Store, to_check: Vec<Arc<Source>>) -> Result<Self> {
        store.read(ReadStats { to_check }).await
    }

    /// Reads the statistics and their cursor in one statement, so that they match.
    async fn stored(conn: &mut Conn<'_>) -> Result<Self> {
        const STORED: &str = "select c.cursor_seq, f.source, f.account, f.dismissed \
            from (select max(last_id) as cursor_seq from webhook_cursors where name = ?) c \
            left join webhook_fields f on f.event_type = ''";
        let mut stored = Self::default();
        conn.query(STORED, &[CURSOR.into()], |row| {
            stored.cursor = row.get::<Option<i64>>("cursor_seq")?.unwrap_or(0);
            if let Some(source) = row.get::<Option<String>>("source")? {
                stored
                    .by_source
                    .insert(source.clone(), parse(row.get("account")?));
                stored
                    .dismissed
                    .insert(source, parse(row.get("dismissed")?));
            }
            Ok(())
        })
        .await
        .step(STEP)?;
        Ok(stored)
    }

    /// Adds events to the counts. Then checks each source in `to_check` for shifted and marked
    /// events, and updates `has_acted`.
    async fn count(
        &mut self,
        conn: &mut Conn<'_>,
        events: &[EventToCount],
        to_check: &[Arc<Source>],
    ) -> Result<()> {
        for event in events {
            // A notice is not counted, but may be marked. So its source needs statistics too.
            let stats = self.by_source.entry(event.source.clone()).or_default();
            if event.is_imported {
                continue;
            }

            let own_ms = event
                .occurred_at
                .map_or(i64::MAX, |at_ns| at_ns / 1_000_000);
            let webhook_at = if event.is_filled {
                None
            } else {
                Some(own_ms.min(event.received_at))
            };
            stats.add(&event.event_type, event.seq, event.received_at, webhook_at);
            // An unmatched event has certainly done nothing.
            // Leaving it out saves reading the results of a busy source that nothing matches.
            if !stats.has_acted && event.status != Some(Status::IgnoredUnmatched) {
                stats.unfinished.push(event.seq);
            }
        }

        let follows_gap = events
            .first()
            .is_some_and(|first| first.seq > self.cursor + 1);
        for (source, stats) in &mut self.by_source {
            stats.trim();
            let Some(built) = to_check.iter().find(|built| *built.id == **source) else {
                // Nothing checks the events of a source that is no longer configured, so keep its
                // list from growing.
                stats.unfinished.truncate(MAX_UNFINISHED + 1);
                continue;
            };

            let of_source: Vec<_> = events
                .iter()
                .filter(|event| event.source == *source)
                .collect();
            if let Some((first, last)) = of_source.first().zip(of_source.last()) {
                let shifted = &mut stats.shifted;
                shifted.extend(find_shifted(conn, built, first.seq..=last.seq).await?);
                shifted.drain(..shifted.len().saturating_sub(MAX_SHIFTED));
            }

            let candidates = of_source
                .iter()
                .filter(|event| event.has_detail || may_run(event.status));
            stats.suspects.extend(candidates.map(|event| event.seq));
            let dismissed = self.dismissed.get(source).cloned().unwrap_or_default();
            stats.find_marked(conn, &dismissed).await?;

            // Comparing a type with the patterns is slow, so its events are noted together.
            let mut unmatched = BTreeMap::new();
            for event in of_source.iter().filter(|event| {
                event.status == Some(Status::IgnoredUnmatched) && !event.is_imported
            }) {
                unmatched
                    .entry(&event.event_type)
                    .or_insert((event.received_at, 0))
                    .1 = event.seq;
            }
            for (event_type, (since, last_seq)) in unmatched {
                stats.note_unmatched(built, event_type, last_seq, since);
            }
            stats.find_corrected(conn, built, &dismissed).await?;

            if !stats.has_acted {
                stats.has_acted = (follows_gap
                    && acted_before_pruning(conn, source, self.cursor).await?)
                    || has_any_acted(conn, stats).await?;
            }
        }
        Ok(())
    }
}

/// Returns whether events were pruned before they were counted, and some event had updated an
/// entity by then. Entities are never pruned, so they still show that the source has done
/// something.
async fn acted_before_pruning(conn: &mut Conn<'_>, source: &str, cursor: i64) -> Result<bool> {
    const MOVED: &str = "select count(*) from (select last_event_id, updated_at from webhook_entities where source = ? limit 1000) e \
        where last_event_id is not null \
        and updated_at < (select received_at from webhook_inbox where seq > ? order by seq limit 1) \
        and (select min(seq) from webhook_inbox) > ?";
    let values = [Value::Text(source), cursor.into(), cursor.into()];
    let moved: Option<i64> = conn.query_value(MOVED, &values).await.step(STEP)?;
    Ok(moved.is_some_and(|entities| entities > 0))
}

/// Returns whether an unfinished or a recent event has done something.
/// If none has, keeps the events that still may.
async fn has_any_acted(conn: &mut Conn<'_>, stats: &mut EventTypeStats) -> Result<bool> {
    let mut seqs = BTreeSet::from_iter(std::mem::take(&mut stats.unfinished));
    seqs.extend(stats.newest(RECHECKED_LEN).iter().map(|(seq, _)| *seq));
    let mut unfinished = Vec::new();
    for seqs in Vec::from_iter(seqs).chunks(RESULTS_LEN) {
        for event in events_by_seq(conn, seqs).await? {
            match event.result.kind {
                // An event is late only if another one was applied.
                ResultKind::Done | ResultKind::Late => return Ok(true),
                ResultKind::NothingToDo | ResultKind::Dismissed => {}
                ResultKind::Waiting | ResultKind::Retrying | ResultKind::Failed => {
                    unfinished.push(event.seq);
                }
            }
        }
        if unfinished.len() > MAX_UNFINISHED {
            return Ok(true);
        }
    }
    stats.unfinished = unfinished;
    Ok(false)
}

async fn events_after(conn: &mut Conn<'_>, after: i64) -> Result<Vec<EventToCount>> {
    const AFTER: &str = concat!(
        "select seq, source, event_type, received_at, occurred_at, ",
        detail_columns!(),
        ", case when origin = 'reconciled' then 1 else 0 end as is_filled, scope, \
        case when origin = 'api' and allowed_effects is null then event_id end as fetched_id, \
        case when length(payload_hash) > 0 and (allowed_effects is null or origin = 'reconciled') then 0 else 1 end as is_imported \
        from webhook_inbox where seq > ? order by seq limit ?"
    );
    let mut events = conn
        .query(AFTER, &[after.into(), BATCH_LEN.into()], |row| {
            Ok(from_row!(row => EventToCount {
                seq, source, event_type, received_at, occurred_at, is_filled, scope, fetched_id,
                status: row.get("processing_status")?,
                has_detail: details::of_event(row)?.is_some(),
                is_imported,
            }))
        })
        .await
        .step(STEP)?;

    // A thin event was filled in if its notice was.
    let mut keys = Vec::new();
    let mut flags = Vec::new();
    for event in &mut events {
        if let Some(id) = &event.fetched_id {
            keys.push([&*event.source, &event.scope, id]);
            flags.push(&mut event.is_filled);
        }
    }
    for (is_filled, notice) in flags.into_iter().zip(notices_of(conn, &keys).await?) {
        *is_filled = notice.is_some_and(|notice| notice.is_filled);
    }
    Ok(events)
}

struct ReadStats {
    to_check: Vec<Arc<Source>>,
}

impl Transaction for ReadStats {
    type Output = AllEventTypeStats;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<AllEventTypeStats> {
        const BEFORE_NEWEST: &str =
            "select seq from webhook_inbox where seq > ? order by seq desc limit 1 offset ?";
        let mut all_stats = AllEventTypeStats::stored(conn).await?;
        let values = [all_stats.cursor.into(), BATCH_LEN.into()];
        let skipped: Option<i64> = conn.query_value(BEFORE_NEWEST, &values).await.step(STEP)?;
        let events = events_after(conn, skipped.unwrap_or(all_stats.cursor)).await?;
        let counted = all_stats
            .by_source
            .values()
            .flat_map(EventTypeStats::counts);
        let counted_until = counted.map(|(_, count)| count.last_at).max().unwrap_or(0);
        all_stats.is_complete = skipped.is_none()
            || events
                .first()
                .is_some_and(|next| next.received_at - counted_until < MAX_LAG_MS);
        all_stats.count(conn, &events, &self.to_check).await?;
        Ok(all_stats)
    }
}

/// Returns the types of which a source has received a webhook, each with the time of the first, in
/// milliseconds UTC.
///
/// The counts outlive pruning. There is no time if the first event was counted without one, which
/// may also have been filled in.
pub async fn first_webhooks(store: &Store, source: &str) -> Result<BTreeMap<String, Option<i64>>> {
    let mut all_stats = AllEventTypeStats::read(store, Vec::new()).await?;
    let stats = all_stats.by_source.remove(source).unwrap_or_default();
    let arrived = stats
        .types
        .into_iter()
        .filter(|(_, count)| count.has_webhook());
    Ok(arrived
        .map(|(event_type, count)| (event_type, count.first_webhook_at))
        .collect())
}

/// Counts the events since the last call, except those of the last few seconds.
pub async fn count_event_types(store: &Store, sources: &Sources) -> Result<()> {
    follow(store, &mut TypeWatcher(sources.clone())).await
}

struct TypeWatcher(Sources);

impl Watcher for TypeWatcher {
    /// Each source whose statistics have changed, with the statistics as JSON.
    type Changes = Vec<(String, String)>;
    const STEP: &'static str = STEP;

    async fn observe(&mut self, store: &Store) -> Result<Option<WatchBatch<Self>>> {
        store.read(ReadEventsToCount(self.0.clone())).await
    }

    async fn save(conn: &mut Conn<'_>, changed: &Self::Changes) -> Result<()> {
        write(conn, &STATS, changed).await
    }
}

struct ReadEventsToCount(Sources);

impl Transaction for ReadEventsToCount {
    type Output = Option<WatchBatch<TypeWatcher>>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut all_stats = AllEventTypeStats::stored(conn).await?;
        let events = events_after(conn, all_stats.cursor).await?;
        if events.is_empty() {
            return Ok(None);
        }

        // Count only events that have settled, because an event with a lower `seq` than a recent
        // one may not have committed yet. A time far in the future comes from a wrong clock, and
        // counts as settled too.
        let now_ms = conn.now_ms().await.step(STEP)?;
        let is_settled = |event: &&EventToCount| {
            (now_ms - event.received_at).abs() >= millis(TrafficRecorder::SETTLE_TIME)
        };
        let settled = &events[..events.iter().take_while(is_settled).count()];
        let Some(last) = settled.last() else {
            return Ok(None);
        };

        let before = all_stats.by_source.clone();
        let ids: BTreeSet<_> = settled.iter().map(|event| &event.source).collect();
        let sources: Vec<_> = ids
            .into_iter()
            .filter_map(|id| self.0.get(id).cloned())
            .collect();
        all_stats.count(conn, settled, &sources).await?;

        let changed = all_stats
            .by_source
            .into_iter()
            .filter(|(source, stats)| before.get(source) != Some(stats))
            .map(|(source, stats)| (source, serde_json::json!(stats).to_string()));
        Ok(Some(WatchBatch {
            cursor: CURSOR,
            from: all_stats.cursor,
            to: last.seq,
            has_more: settled.len() as i64 == BATCH_LEN,
            changes: changed.collect(),
        }))
    }
}

/// Declares the statement that writes one column of a source's row.
macro_rules! write_column {
    ($column:literal) => {
        Insert::new(
            "webhook_fields",
            &[
                ("source", Kind::Key),
                ("event_type", Kind::Key),
                ("states", Kind::Text),
                ("vanished", Kind::Int),
                ($column, Kind::Text),
            ],
            OnConflict::Update {
                key: "source, event_type",
                columns: &[$column],
            },
        )
    };
}

static STATS: Insert = write_column!("account");
static DISMISSED: Insert = write_column!("dismissed");

/// Writes one column of the rows of these sources.
async fn write(
    conn: &mut Conn<'_>,
    column: &'static Insert,
    values: &[(String, String)],
) -> Result<()> {
    let mut rows = ValueRows::with_capacity(5, values.len());
    for (source, json) in values {
        rows.push([
            Value::Text(source),
            "".into(),
            "{}".into(),
            Value::Int(0),
            Value::Text(json),
        ]);
    }
    conn.change(BulkWrite::insert(column, rows))
        .await
        .step(STEP)
        .map(drop)
}

/// Reads what operators have dismissed, by source.
pub struct ReadDismissed;

impl Transaction for ReadDismissed {
    type Output = BTreeMap<String, Dismissals>;
    const STEP: &'static str = "read the dismissed problems";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        Ok(AllEventTypeStats::stored(conn).await?.dismissed)
    }
}

/// Dismisses these causes of a source's problems, in addition to those that were dismissed before.
pub struct DismissCauses {
    /// The id of the source.
    pub source: String,
    /// What is accepted from now on.
    pub causes: Dismissals,
}

impl Transaction for DismissCauses {
    type Output = ();
    const STEP: &'static str = "dismiss a problem";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let mut stored = AllEventTypeStats::stored(conn).await?;
        let before = stored.dismissed.remove(&self.source).unwrap_or_default();
        let causes = serde_json::json!(&before | &self.causes).to_string();
        write(conn, &DISMISSED, &[(self.source.clone(), causes)]).await
    }
}
