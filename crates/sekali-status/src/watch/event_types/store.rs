//! Counts the inbox, and stores each source's account in the row of `webhook_fields` that has no event type.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _, if_granted};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value, from_row};
use sekali_engine::sources::source::{Source, Sources};
use sekali_model::clock::millis;
use sekali_model::reason::{Detail, Status};
use serde::de::DeserializeOwned;

use super::mismatches::may_run;
use super::shifted::{MAX_SHIFTED, find_shifted};
use super::{Dismissals, EventTypeStats};
use crate::reports::results::RESULTS_LEN;
use crate::reports::{ResultKind, events_by_seq};
use crate::watch::cursor::{WatchBatch, Watcher, follow};
use crate::watch::traffic::{MINUTE_MS, TrafficRecorder};

const STEP: &str = "count events by their types";
/// The name of the cursor in `webhook_cursors`.
const CURSOR: &str = "webhook_inbox";
/// The most events that one transaction counts. A reader counts as many of the newest.
const BATCH_LEN: i64 = 5_000;
/// The stored accounts of a busy receiver are always behind, but not by this much.
const MAX_LAG_MS: i64 = 5 * MINUTE_MS;
/// With more unfinished events than this, a source gets the benefit of the doubt.
const MAX_UNFINISHED: usize = 1_000;
/// How many of a source's newest events are judged again each time, since a replay may have run them.
const REJUDGED_LEN: usize = 100;

/// The accounts of all sources.
#[derive(Debug, Default)]
pub struct AllEventTypeStats {
    pub(crate) by_source: BTreeMap<String, EventTypeStats>,
    pub(crate) dismissed: BTreeMap<String, Dismissals>,
    /// False if many events are not counted yet.
    pub(crate) is_complete: bool,
    /// The last `seq` that the stored accounts include.
    cursor: i64,
}

/// An event to count.
struct EventToCount {
    seq: i64,
    source: String,
    event_type: String,
    received_at: i64,
    status: Option<Status>,
    has_detail: bool,
    /// An imported key or object never came here, and a notice is counted by the event that it gives.
    is_imported: bool,
}

/// An unreadable value starts again.
fn parse<T: DeserializeOwned + Default>(json: Option<String>) -> T {
    json.and_then(|json| serde_json::from_str(&json).ok())
        .unwrap_or_default()
}

impl AllEventTypeStats {
    /// Reads the accounts. If the database role may not read the stored ones, they have only the newest events.
    ///
    /// Only the sources in `judged` are asked whether their newest events have done something.
    pub(crate) async fn read(store: &Store, judged: Vec<Arc<Source>>) -> Result<Self> {
        let read = |with_stored| {
            store.read(ReadAccounts {
                with_stored,
                judged: judged.clone(),
            })
        };
        match if_granted(read(true).await)? {
            Some(accounts) => Ok(accounts),
            None => read(false).await,
        }
    }

    /// Reads accounts and cursor in one statement, so that they match.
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

    /// Adds events, and finds out whether each source in `judged` has still never done anything.
    async fn count(
        &mut self,
        conn: &mut Conn<'_>,
        events: &[EventToCount],
        judged: &[Arc<Source>],
    ) -> Result<()> {
        for event in events.iter().filter(|event| !event.is_imported) {
            let account = self.by_source.entry(event.source.clone()).or_default();
            account.add(&event.event_type, event.seq, event.received_at);
            // This spares reading the results of a busy source that nothing matches.
            if !account.has_acted && event.status != Some(Status::IgnoredUnmatched) {
                account.unfinished.push(event.seq);
            }
        }
        let follows_gap = events
            .first()
            .is_some_and(|first| first.seq > self.cursor + 1);
        for (source, account) in &mut self.by_source {
            account.trim();
            let Some(built) = judged.iter().find(|built| *built.id == **source) else {
                // Nothing judges the events of a source that is no longer configured.
                account.unfinished.truncate(MAX_UNFINISHED + 1);
                continue;
            };
            let own: Vec<_> = events
                .iter()
                .filter(|event| event.source == *source)
                .collect();
            if let Some((first, last)) = own.first().zip(own.last()) {
                let shifted = &mut account.shifted;
                shifted.extend(find_shifted(conn, built, first.seq..=last.seq).await?);
                shifted.drain(..shifted.len().saturating_sub(MAX_SHIFTED));
            }
            let suspects = own
                .iter()
                .filter(|event| event.has_detail || may_run(event.status));
            account.suspects.extend(suspects.map(|event| event.seq));
            account
                .judge_suspects(conn, self.dismissed.get(source))
                .await?;
            if !account.has_acted {
                account.has_acted = (follows_gap
                    && acted_before_pruning(conn, source, self.cursor).await?)
                    || judge_unfinished(conn, account).await?;
            }
        }
        Ok(())
    }
}

/// Returns whether events were pruned before they were counted, and the source has moved an entity. Entities are never pruned.
async fn acted_before_pruning(conn: &mut Conn<'_>, source: &str, cursor: i64) -> Result<bool> {
    const MOVED: &str = "select count(*) from (select last_event_id, updated_at from webhook_entities where source = ? limit 1000) e \
        where last_event_id is not null \
        and updated_at < (select received_at from webhook_inbox where seq > ? order by seq limit 1) \
        and (select min(seq) from webhook_inbox) > ?";
    let values = [Value::Text(source), cursor.into(), cursor.into()];
    let moved: Option<i64> = conn.query_value(MOVED, &values).await.step(STEP)?;
    Ok(moved.is_some_and(|entities| entities > 0))
}

/// Returns whether an unfinished or a recent event has done something. Otherwise keeps those that still may.
async fn judge_unfinished(conn: &mut Conn<'_>, account: &mut EventTypeStats) -> Result<bool> {
    let mut seqs = BTreeSet::from_iter(std::mem::take(&mut account.unfinished));
    seqs.extend(account.newest(REJUDGED_LEN).iter().map(|(seq, _)| *seq));
    let mut unfinished = Vec::new();
    for seqs in Vec::from_iter(seqs).chunks(RESULTS_LEN) {
        for event in events_by_seq(conn, seqs).await? {
            match event.result.kind {
                // An event is late only if another one was applied.
                ResultKind::Done | ResultKind::Late => return Ok(true),
                ResultKind::NothingToDo => {}
                ResultKind::Waiting | ResultKind::Retrying | ResultKind::Failed => {
                    unfinished.push(event.seq);
                }
            }
        }
        if unfinished.len() > MAX_UNFINISHED {
            return Ok(true);
        }
    }
    account.unfinished = unfinished;
    Ok(false)
}

async fn events_after(conn: &mut Conn<'_>, after: i64) -> Result<Vec<EventToCount>> {
    const AFTER: &str = "select seq, source, event_type, received_at, processing_status, status_detail, \
        case when length(payload_hash) > 0 and (allowed_effects is null or origin = 'reconciled') then 0 else 1 end as is_imported \
        from webhook_inbox where seq > ? order by seq limit ?";
    conn.query(AFTER, &[after.into(), BATCH_LEN.into()], |row| {
        Ok(from_row!(row => EventToCount {
            seq, source, event_type, received_at,
            status: row.get("processing_status")?,
            has_detail: row.get::<Option<Detail>>("status_detail")?.is_some(),
            is_imported,
        }))
    })
    .await
    .step(STEP)
}

struct ReadAccounts {
    with_stored: bool,
    judged: Vec<Arc<Source>>,
}

impl Transaction for ReadAccounts {
    type Output = AllEventTypeStats;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<AllEventTypeStats> {
        const BEFORE_NEWEST: &str =
            "select seq from webhook_inbox where seq > ? order by seq desc limit 1 offset ?";
        let mut accounts = if self.with_stored {
            AllEventTypeStats::stored(conn).await?
        } else {
            AllEventTypeStats::default()
        };
        let values = [accounts.cursor.into(), BATCH_LEN.into()];
        let skipped: Option<i64> = conn.query_value(BEFORE_NEWEST, &values).await.step(STEP)?;
        let events = events_after(conn, skipped.unwrap_or(accounts.cursor)).await?;
        let counted = accounts.by_source.values().flat_map(EventTypeStats::counts);
        let counted_until = counted.map(|(_, count)| count.last_at).max().unwrap_or(0);
        accounts.is_complete = skipped.is_none()
            || events
                .first()
                .is_some_and(|next| next.received_at - counted_until < MAX_LAG_MS);
        accounts.count(conn, &events, &self.judged).await?;
        Ok(accounts)
    }
}

/// Counts the events since the last call, except those of the last few seconds.
pub async fn count_event_types(store: &Store, sources: &Sources) -> Result<()> {
    follow(store, &mut TypeWatcher(sources.clone())).await
}

struct TypeWatcher(Sources);

impl Watcher for TypeWatcher {
    /// Each source whose account has changed, with that account as JSON.
    type Changes = Vec<(String, String)>;
    const STEP: &'static str = STEP;

    async fn observe(&mut self, store: &Store) -> Result<Option<WatchBatch<Self>>> {
        store.read(ReadEventsToCount(self.0.clone())).await
    }

    async fn save(conn: &mut Conn<'_>, changed: &Self::Changes) -> Result<()> {
        write(conn, &ACCOUNT, changed).await
    }
}

struct ReadEventsToCount(Sources);

impl Transaction for ReadEventsToCount {
    type Output = Option<WatchBatch<TypeWatcher>>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut accounts = AllEventTypeStats::stored(conn).await?;
        let events = events_after(conn, accounts.cursor).await?;
        if events.is_empty() {
            return Ok(None);
        }
        // An event with a lower `seq` than a young one may not have committed yet. A time far ahead is a wrong clock.
        let now_ms = conn.now_ms().await.step(STEP)?;
        let is_settled = |event: &&EventToCount| {
            (now_ms - event.received_at).abs() >= millis(TrafficRecorder::SETTLE_TIME)
        };
        let settled = &events[..events.iter().take_while(is_settled).count()];
        let Some(last) = settled.last() else {
            return Ok(None);
        };
        let before = accounts.by_source.clone();
        let ids: BTreeSet<_> = settled.iter().map(|event| &event.source).collect();
        let sources: Vec<_> = ids
            .into_iter()
            .filter_map(|id| self.0.get(id).cloned())
            .collect();
        accounts.count(conn, settled, &sources).await?;
        let changed = accounts
            .by_source
            .into_iter()
            .filter(|(source, account)| before.get(source) != Some(account))
            .map(|(source, account)| (source, serde_json::json!(account).to_string()));
        Ok(Some(WatchBatch {
            cursor: CURSOR,
            from: accounts.cursor,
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

static ACCOUNT: Insert = write_column!("account");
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

/// Reads what operators have accepted, by source.
pub struct ReadDismissed;

impl Transaction for ReadDismissed {
    type Output = BTreeMap<String, Dismissals>;
    const STEP: &'static str = "read the dismissed problems";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        Ok(AllEventTypeStats::stored(conn).await?.dismissed)
    }
}

/// Accepts these causes of a source's problems, and the ones that were dismissed before.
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
