//! Stalls: sources whose events are due while none is applied.
//!
//! Stalls are detected from the database alone, so `doctor` and all nodes agree. Workers store
//! their error in the `error_message` of the source's oldest due event, and the next attempt at
//! that event overwrites it.
//!
//! A source with [held](super::held) events counts as stalled too, although its other events are
//! still applied.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction};
use sekali_model::error::storable;
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::Detail;
use sekali_model::timings;
use serde::Serialize;

use super::chunks::parse_seqs;
use super::timeout::WORKER_TIMEOUT;

/// How the `error_message` begins of an event that cannot be applied for an outside reason, such as
/// a lock or a failing database. It is no fact about the event, and ends with its next attempt.
const STALLED: &str = "stalled: ";

/// Returns the `error_message` for such a cause.
pub(crate) fn stall_message(cause: &str) -> String {
    format!("{STALLED}{cause}")
}

/// A source whose events are due while none is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Stall {
    /// The source's stable id.
    pub source: String,
    /// How many of its events are due.
    pub events: i64,
    /// The database error that stops the workers, if a worker could record one.
    pub error: Option<String>,
    /// Whether the events wait because an effect no longer fits its table.
    pub waits_for_table: bool,
    /// Whether they wait for another session's lock. `error` then names it.
    pub waits_for_lock: bool,
    /// Whether they are notices that wait for the provider's API.
    pub waits_for_provider: bool,
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            source,
            events,
            error,
            waits_for_table,
            waits_for_lock,
            waits_for_provider,
        } = self;

        let are = if *events == 1 {
            "event is"
        } else {
            "events are"
        };
        let cause = error
            .as_deref()
            .unwrap_or("check that a worker runs, and read its log");
        let state = if *waits_for_table || *waits_for_lock || *waits_for_provider {
            "stored and waiting"
        } else {
            "due and none is being applied"
        };

        write!(f, "source {source}: {events} {are} {state}: {cause}")
    }
}

/// Lists the sources that are stalled.
pub async fn read_stalls(store: &Store) -> Result<Vec<Stall>> {
    let is_idle = is_idle(store).await;
    let due = store.read(ReadDue).await?;
    Ok(due.iter().filter_map(|due| due.stall(is_idle)).collect())
}

/// Returns whether no attempt has ended lately, on any node.
pub(crate) async fn is_idle(store: &Store) -> bool {
    // A failed read counts as idle, because the attempts table may itself be the cause of the
    // stall.
    store.read(ReadIdle).await.unwrap_or(true)
}

/// The events of one source that are due or leased.
#[derive(Debug)]
pub(crate) struct DueEvents {
    pub(crate) source: String,
    /// The `seq` of the oldest event.
    pub(crate) oldest_seq: i64,
    /// Why the oldest event is not applied, if a worker has recorded that.
    pub(crate) error: Option<String>,
    count: i64,
    /// The longest time for which one of the events has been due.
    /// For held events, this is counted from their arrival.
    due_for_ms: i64,
    /// Whether these are only the source's held events.
    pub(crate) is_held: bool,
    /// Whether the oldest held event waits for a lock.
    waits_for_lock: bool,
    /// Whether the oldest event is a notice that waits for the provider.
    waits_for_provider: bool,
}

impl DueEvents {
    /// Records why the oldest event is not applied.
    fn set_cause(&mut self, (cause, detail): (String, Option<Detail>)) {
        self.error = Some(cause);
        self.waits_for_lock = detail == Some(Detail::WaitingForLock);
        self.waits_for_provider = detail == Some(Detail::WaitingForProvider);
    }

    /// Returns the stall, if any. A backlog that workers are processing is not a stall, however old
    /// it is.
    pub(crate) fn stall(&self, is_idle: bool) -> Option<Stall> {
        let is_stalled =
            self.error.is_some() || (is_idle && self.due_for_ms >= timings::STALLED_AFTER.ms());
        if !is_stalled {
            return None;
        }

        Some(Stall {
            waits_for_provider: self.waits_for_provider,
            source: self.source.clone(),
            events: self.count,
            error: self.error.clone(),
            waits_for_table: self.is_held && !self.waits_for_lock && !self.waits_for_provider,
            waits_for_lock: self.waits_for_lock,
        })
    }
}

/// Reads the due events of every source that has any.
pub(crate) struct ReadDue;

/// Counts each source's events in chunks, and reads the source's oldest chunk.
/// `{int}` is replaced by the dialect's integer type.
const QUEUED: &str = "select p.source, q.due, p.received_at, p.seqs \
    from (select min(id) as id, cast(sum(events) as {int}) as due from webhook_parcels group by source) q \
    join webhook_parcels p on p.id = q.id";

/// Counts each source's scheduled events that are due or leased. Parameters: [`NEVER_MS`], now.
const SCHEDULED: &str = "select source, count(*) as due, min(next_attempt_at) as first_due_at, min(seq) as oldest_seq \
    from webhook_inbox \
    where next_attempt_at < ? and seq > 0 and processing_status in ('received', 'failed', 'processing') \
    and (next_attempt_at <= ? or processing_status = 'processing') group by source";

/// Counts each source's held events. Parameter: [`NEVER_MS`].
///
/// An event that waits for a row's lock is tried often.
/// It is `processing` during each try, and must still be counted then.
const HELD: &str = "select source, count(*) as held, min(seq) as oldest_seq, min(received_at) as since from webhook_inbox \
    where next_attempt_at < ? and seq > 0 and status_reason = 'effect_failed' \
    and (processing_status = 'received' or (processing_status = 'processing' and status_detail = 'waiting_for_lock')) group by source";

const ERROR: &str = "select error_message, status_detail from webhook_inbox where seq = ?";

impl Transaction for ReadDue {
    type Output = Vec<DueEvents>;
    const STEP: &'static str = "read which events are due";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<DueEvents>> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let mut sources = read_due(conn, now_ms).await?;

        for due in sources.values_mut() {
            match read_cause(conn, due.oldest_seq).await? {
                // An event that was held keeps its message until its next attempt, although the
                // lock may be gone.
                Some((_, Some(Detail::WaitingForLock))) | None => {}
                Some(cause) => due.set_cause(cause),
            }
        }

        // If a source has held events with a known cause, they are reported in place of its due
        // events.
        for mut held in read_held(conn, now_ms).await? {
            let Some(cause) = read_cause(conn, held.oldest_seq).await? else {
                continue;
            };
            held.set_cause(cause);

            // A short lock is not a stall, because it is part of many migrations.
            let is_short_lock = held.waits_for_lock && held.due_for_ms < timings::STUCK_AFTER.ms();
            if !is_short_lock {
                sources.insert(held.source.clone(), held);
            }
        }
        Ok(sources.into_values().collect())
    }
}

/// One source's due events in one part of the queue: either in chunks or scheduled.
struct DueCount {
    source: String,
    events: i64,
    first_due_at_ms: i64,
    oldest_seq: i64,
}

/// Sums up each source's events that are due or leased, both in chunks and scheduled.
/// The cause is not read.
async fn read_due(conn: &mut Conn<'_>, now_ms: i64) -> Result<BTreeMap<String, DueEvents>> {
    let in_chunks = conn
        .query(&QUEUED.replace("{int}", conn.integer()), &[], |row| {
            let seqs = parse_seqs(&row.get::<String>("seqs")?);
            Ok(DueCount {
                source: row.get("source")?,
                events: row.get("due")?,
                first_due_at_ms: row.get("received_at")?,
                oldest_seq: seqs.into_iter().min().unwrap_or(i64::MAX),
            })
        })
        .await
        .step(ReadDue::STEP)?;
    let scheduled = conn
        .query(SCHEDULED, &[NEVER_MS.into(), now_ms.into()], |row| {
            Ok(DueCount {
                source: row.get("source")?,
                events: row.get("due")?,
                first_due_at_ms: row.get("first_due_at")?,
                oldest_seq: row.get("oldest_seq")?,
            })
        })
        .await
        .step(ReadDue::STEP)?;

    let mut sources = BTreeMap::new();
    for part in in_chunks.into_iter().chain(scheduled) {
        let due = sources.entry(part.source.clone()).or_insert(DueEvents {
            source: part.source,
            oldest_seq: part.oldest_seq,
            error: None,
            count: 0,
            due_for_ms: 0,
            is_held: false,
            waits_for_lock: false,
            waits_for_provider: false,
        });
        due.count += part.events;
        due.oldest_seq = due.oldest_seq.min(part.oldest_seq);
        due.due_for_ms = due
            .due_for_ms
            .max(now_ms.saturating_sub(part.first_due_at_ms));
    }
    Ok(sources)
}

/// Sums up each source's held events. The cause is not read.
async fn read_held(conn: &mut Conn<'_>, now_ms: i64) -> Result<Vec<DueEvents>> {
    let values = [NEVER_MS.into()];
    let held = conn.query(HELD, &values, |row| {
        Ok(DueEvents {
            source: row.get("source")?,
            oldest_seq: row.get("oldest_seq")?,
            error: None,
            count: row.get("held")?,
            due_for_ms: now_ms.saturating_sub(row.get("since")?),
            is_held: true,
            waits_for_lock: false,
            waits_for_provider: false,
        })
    });
    held.await.step(ReadDue::STEP)
}

/// Reads why an event is stalled, if it is.
async fn read_cause(conn: &mut Conn<'_>, seq: i64) -> Result<Option<(String, Option<Detail>)>> {
    let values = [seq.into()];
    let cause = conn.query_one(ERROR, &values, |row| {
        let message: Option<String> = row.get("error_message")?;
        let cause = message.and_then(|message| Some(message.strip_prefix(STALLED)?.to_owned()));
        let detail = row.get("status_detail")?;
        Ok(cause.map(|cause| (cause, detail)))
    });
    Ok(cause.await.step(ReadDue::STEP)?.flatten())
}

/// Reads whether no attempt has ended within [`timings::STALLED_AFTER`].
struct ReadIdle;

impl Transaction for ReadIdle {
    type Output = bool;
    const STEP: &'static str = "read the last attempt";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const LAST: &str =
            "select started_at, duration_us from webhook_attempts order by id desc limit 1";
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let ended_at_ms = conn
            .query_one(LAST, &[], |row| {
                Ok(row.get::<i64>("started_at")? + row.get::<i64>("duration_us")? / 1000)
            })
            .await
            .step(Self::STEP)?;
        Ok(ended_at_ms.is_none_or(|at_ms| now_ms - at_ms >= timings::STALLED_AFTER.ms()))
    }
}

/// Records why an event cannot be applied. Changes nothing if the event was applied meanwhile.
pub(crate) struct RecordStall {
    pub(crate) seq: i64,
    pub(crate) error: String,
}

impl Transaction for RecordStall {
    type Output = ();
    const STEP: &'static str = "record why events are not applied";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const RECORD: &str = "update webhook_inbox set error_message = ?, status_detail = null \
            where seq = ? and processing_status in ('received', 'failed', 'processing')";
        let message = storable(&stall_message(&self.error));
        conn.execute(RECORD, &[message.as_str().into(), self.seq.into()])
            .await
            .step(Self::STEP)
            .map(drop)
    }
}
