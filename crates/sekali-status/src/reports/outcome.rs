//! The outcome of a retry or replay.
//!
//! A bulk action writes an attempt row (a "note") with the action's id for each event or message
//! that it queues. The outcome is the current status of those events or messages, so it needs no
//! table of its own. Reading it scans the attempts that were made while the action ran.

use std::fmt;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use serde::{Deserialize, Serialize};

use super::{ResultKind, events_by_seq};
use crate::reports::replays::ShowReplay;

const STEP: &str = "read the outcome of a bulk action";
/// The most attempts that one statement scans.
const SCAN_LEN: i64 = 20_000;
/// How far attempts may be out of time order. The second value allows for a node with a wrong
/// clock, and is tried only if the first does not find all notes.
const SLACKS_MS: [i64; 2] = [2_000, 3_600_000];
/// Ranks a status: 4 is pending, 3 failed, 2 succeeded and 1 ignored.
/// An event with several messages gets their highest rank.
const RANK: &str = "case when processing_status in ('received', 'processing') then 4 \
    when processing_status in ('failed', 'dead_letter') or status_reason = 'message_refused' then 3 \
    when processing_status = 'processed' and coalesce(status_reason, '') <> 'unchanged' then 2 else 1 end";

/// The current state of the events or messages that a bulk action has queued.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BulkOutcome {
    /// How many were applied or delivered.
    pub succeeded: i64,
    /// How many failed, including those that will be retried.
    pub failed: i64,
    /// How many are queued or in flight.
    pub pending: i64,
    /// How many ended without an effect, such as outdated events, events that changed no row, and
    /// discarded messages.
    pub ignored: i64,
    /// How many have no stored history any more.
    pub unknown: i64,
    #[serde(skip)]
    is_delivery: bool,
    #[serde(skip)]
    is_all_queued: bool,
}

impl BulkOutcome {
    /// Returns whether the action has queued everything, and nothing is pending.
    pub fn is_finished(&self) -> bool {
        self.is_all_queued && self.pending == 0
    }

    /// Returns how many are no longer pending.
    pub fn settled(&self) -> i64 {
        self.succeeded + self.failed + self.ignored + self.unknown
    }
}

impl fmt::Display for BulkOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_delivery {
            "delivered"
        } else {
            "applied"
        };
        write!(f, "{} {verb}, {} failed", self.succeeded, self.failed)?;
        for (count, label) in [
            (self.ignored, "without effect"),
            (self.unknown, "no longer stored"),
        ] {
            if count > 0 {
                write!(f, ", {count} {label}")?;
            }
        }
        Ok(())
    }
}

/// Reads the outcome of a replay.
#[derive(Clone, Debug)]
pub struct ReadReplayOutcome(ShowReplay);

impl ReadReplayOutcome {
    /// Selects the replay with this id.
    pub fn new(id: &str) -> Self {
        Self(ShowReplay::new(id))
    }
}

impl Transaction for ReadReplayOutcome {
    type Output = BulkOutcome;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<BulkOutcome> {
        let replay = self.0.run(conn).await?;
        let notes = ActionAttempts {
            subject: replay
                .destination
                .as_deref()
                .map_or(OutcomeRows::Events, OutcomeRows::NewMessages),
            pattern: format!("replay {} by %", replay.id),
            since: replay.started_at,
            until: replay.ended_at.unwrap_or(replay.due_at),
            count: replay.replayed,
        };
        Ok(BulkOutcome {
            is_all_queued: replay.ended_at.is_some(),
            ..notes.outcome(conn).await?
        })
    }
}

/// Identifies a bulk retry. As a transaction, it reads the retry's outcome.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RetryReceipt {
    /// A random id.
    pub id: u32,
    /// The destination whose messages were retried. If absent, events were.
    pub destination: Option<String>,
    /// When queueing began, in milliseconds UTC on the database's clock.
    pub since: i64,
    /// When queueing ended, in milliseconds UTC on the database's clock.
    pub until: i64,
    /// How many were queued.
    pub count: u32,
    /// How many overtaken events were skipped.
    #[serde(default)]
    pub overtaken: usize,
    /// Whether an event counts by its result, which includes its handlers and messages, instead of
    /// by its status.
    #[serde(skip)]
    pub is_by_result: bool,
}

impl RetryReceipt {
    /// Creates the receipt for a retry that begins now.
    pub fn new(destination: Option<String>, now_ms: i64) -> Self {
        Self {
            id: fastrand::u32(..),
            destination,
            since: now_ms,
            until: now_ms,
            count: 0,
            overtaken: 0,
            is_by_result: false,
        }
    }

    /// Returns the text with which the note of each retried event or message must start.
    pub fn label(&self) -> String {
        format!("retry {:08x}", self.id)
    }
}

impl Transaction for RetryReceipt {
    type Output = BulkOutcome;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<BulkOutcome> {
        let notes = ActionAttempts {
            subject: if self.destination.is_some() {
                OutcomeRows::Messages
            } else if self.is_by_result {
                OutcomeRows::Results
            } else {
                OutcomeRows::Events
            },
            pattern: format!("{}%", self.label()),
            since: self.since,
            until: self.until,
            count: self.count.into(),
        };
        Ok(BulkOutcome {
            is_all_queued: true,
            ..notes.outcome(conn).await?
        })
    }
}

/// The rows whose status decides an outcome.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OutcomeRows<'s> {
    Events,
    /// Events together with their messages.
    Results,
    Messages,
    /// The messages for this destination that were written together with an event's note.
    NewMessages(&'s str),
}

/// The attempt rows that one action wrote.
struct ActionAttempts<'n> {
    subject: OutcomeRows<'n>,
    pattern: String,
    since: i64,
    until: i64,
    count: i64,
}

impl ActionAttempts<'_> {
    async fn outcome(&self, conn: &mut Conn<'_>) -> Result<BulkOutcome> {
        let mut ranks = [0; 5];
        for slack in SLACKS_MS {
            if ranks.iter().sum::<i64>() < self.count {
                ranks = self.count_ranks(conn, slack).await?;
            }
        }
        let [_, ignored, succeeded, failed, pending] = ranks;
        Ok(BulkOutcome {
            succeeded,
            failed,
            pending,
            ignored,
            unknown: (self.count - ignored - succeeded - failed - pending).max(0),
            is_delivery: !matches!(self.subject, OutcomeRows::Events | OutcomeRows::Results),
            is_all_queued: false,
        })
    }

    /// Counts the action's events or messages by their [`RANK`].
    /// Index 0 counts the notes whose rows are gone.
    async fn count_ranks(&self, conn: &mut Conn<'_>, slack_ms: i64) -> Result<[i64; 5]> {
        let (table, rows, mut values) = match self.subject {
            OutcomeRows::Events | OutcomeRows::Results => (
                "webhook_attempts",
                "webhook_inbox i where i.seq = a.inbox_seq",
                Vec::new(),
            ),
            OutcomeRows::Messages => (
                "webhook_outbox_attempts",
                "webhook_outbox o where o.seq = a.message_seq",
                Vec::new(),
            ),
            OutcomeRows::NewMessages(to) => (
                "webhook_attempts",
                "webhook_outbox o where o.inbox_seq = a.inbox_seq and o.created_at = a.started_at \
                 and coalesce(o.destination, '') = ?",
                vec![Value::Text(to)],
            ),
        };
        let is_note = match self.subject {
            OutcomeRows::Messages => "a.kind is not null",
            OutcomeRows::Events | OutcomeRows::Results | OutcomeRows::NewMessages(_) => {
                "a.attempt = 0"
            }
        };
        values.push(Value::Text(&self.pattern));

        let column = match self.subject {
            OutcomeRows::Results => "a.inbox_seq".to_owned(),
            _ => format!("(select max({RANK}) from {rows})"),
        };
        let sql = format!(
            "select {column} from {table} a \
             where {is_note} and a.message like ? and a.id >= ? and a.id < ?"
        );

        // Scan only the attempts from the time of the action, in slices, and stop as soon as all of
        // its notes are found.
        let mut from = first_id_since(conn, table, self.since.saturating_sub(slack_ms)).await?;
        let end = first_id_since(conn, table, self.until.saturating_add(slack_ms)).await?;
        let mut ranks = [0; 5];
        while from < end && ranks.iter().sum::<i64>() < self.count {
            let below = end.min(from + SCAN_LEN);
            let mut values = values.clone();
            values.extend([Value::Int(from), Value::Int(below)]);
            let mut found: Vec<Option<i64>> = conn.query_column(&sql, &values).await.step(STEP)?;
            if self.subject == OutcomeRows::Results {
                found = rank_results(conn, &found).await?;
            }
            for rank in found {
                ranks[rank.unwrap_or(0) as usize] += 1;
            }
            from = below;
        }
        Ok(ranks)
    }
}

/// Ranks events by their results, as [`RANK`] does by a status.
async fn rank_results(conn: &mut Conn<'_>, seqs: &[Option<i64>]) -> Result<Vec<Option<i64>>> {
    let seqs: Vec<i64> = seqs.iter().flatten().copied().collect();
    let events = events_by_seq(conn, &seqs).await?;
    let ranks = events.iter().map(|event| match event.result.kind {
        ResultKind::Waiting => 4,
        ResultKind::Retrying | ResultKind::Failed => 3,
        ResultKind::Done => 2,
        ResultKind::NothingToDo | ResultKind::Late => 1,
    });
    Ok(ranks.map(Some).collect())
}

/// Finds the first attempt that ended at or after a time.
/// It bisects the ids, because times have no index.
async fn first_id_since(conn: &mut Conn<'_>, table: &str, at_ms: i64) -> Result<i64> {
    let last = format!("select max(id) from {table}");
    let last = conn
        .query_value::<Option<i64>>(&last, &[])
        .await
        .step(STEP)?;
    let probe = format!(
        "select id, started_at, duration_us from {table} where id >= ? order by id limit 1"
    );
    let (mut low, mut high) = (0, last.flatten().unwrap_or(0) + 1);
    while low < high {
        let middle = low + (high - low) / 2;
        let found = conn
            .query_one(&probe, &[Value::Int(middle)], |row| {
                Ok((
                    row.get::<i64>("id")?,
                    row.get::<i64>("started_at")? + row.get::<i64>("duration_us")? / 1000,
                ))
            })
            .await;
        match found.step(STEP)? {
            Some((id, ended_at)) if ended_at < at_ms => low = id + 1,
            _ => high = middle,
        }
    }
    Ok(low)
}
