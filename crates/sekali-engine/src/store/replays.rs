//! Replays: jobs that apply or deliver stored events again.
//!
//! A replay's whole state is one row. The node that replays a batch advances the cursor in the same
//! transaction, provided that no other node has. So any number of nodes can take part, a crash
//! repeats nothing, and pausing is a single update.
//!
//! Operators start replays through `sekali_repair`, but workers run them.
//! That is why this module and the event filter are in the engine.

use sekali_db::error::{DbError, Error, Result, StepContext as _};
use sekali_db::{Conn, NamedRow, Store, Transaction, Value, from_row};
use sekali_model::error::storable;
use sekali_model::reason::{Reason, ReplayStatus, Status};
use serde::Serialize;

use super::attempts::{Attempt, insert_attempts};
use super::outbox::{self, NewMessage, write_messages};
use super::redrive::operator_attempt;
use super::scan::EventFilter;

mod choice;
mod counter;
mod history;
mod outcome;

pub use choice::{ChooseReplayed, EffectRun, EventChoice, Omission, ReplayNamed, ReplayScope};
pub use counter::OutcomeCounter;
pub use outcome::{BulkOutcome, NotedAction};

/// A replay and its progress.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplayRow {
    /// The replay's id.
    pub id: String,
    /// Who started the replay.
    pub started_by: String,
    /// The operator's reason.
    pub reason: String,
    /// Selects the events to replay.
    pub filter: EventFilter,
    /// A jq filter that their bodies must match.
    pub payload_filter: Option<String>,
    /// The destination to deliver them to. If absent, the events are applied again.
    pub destination: Option<String>,
    /// Whether finished events are applied again, too.
    pub force: bool,
    /// The names of the only effects that run. If absent, all do.
    pub effects: Option<Vec<String>>,
    /// Whether the operator has confirmed that effects run a second time.
    #[serde(skip)]
    pub may_repeat: bool,
    /// Maximum number of events per second.
    pub per_second: i64,
    /// The replay's status.
    pub status: ReplayStatus,
    /// The sequence number at which the replay continues.
    pub next_seq: i64,
    /// The sequence number at which the replay ends (exclusive).
    pub end_seq: i64,
    /// The number of events that matched the filter at the start.
    pub total: i64,
    /// The number of events that were queued.
    pub replayed: i64,
    /// The number of matching events that were left out, for example because they are dismissed or
    /// their payload is gone.
    pub passed_over: i64,
    /// When it began, in milliseconds UTC.
    pub started_at: i64,
    /// When the next batch is due, in milliseconds UTC.
    pub due_at: i64,
    /// When it queued its last event or was cancelled, in milliseconds UTC.
    pub ended_at: Option<i64>,
    /// What became of its events. Null until the last of them has ended, and then never changed.
    pub outcome: Option<BulkOutcome>,
}

impl OutcomeCounter {
    /// Returns what has become of a replay's events so far.
    pub async fn of_replay(&mut self, store: &Store, replay: &ReplayRow) -> Result<BulkOutcome> {
        if let Some(stored) = &replay.outcome {
            return Ok(stored.clone());
        }

        let action = NotedAction {
            label: replay.label(),
            is_of_messages: false,
            since_ms: replay.started_at,
            until_ms: replay.ended_at.unwrap_or(replay.due_at),
            count: replay.replayed,
        };
        let mut outcome = self.of_action(store, &action).await?;
        if replay.status == ReplayStatus::Cancelled {
            outcome.cancelled += (replay.total - replay.replayed - replay.passed_over).max(0);
        }
        Ok(outcome)
    }
}

impl ReplayRow {
    /// Reads a row that was selected with every column.
    pub fn read(row: &NamedRow<'_>) -> Result<Self, DbError> {
        Ok(from_row!(row => Self {
            id, started_by, reason,
            filter: serde_json::from_str(&row.get::<String>("filter")?).unwrap_or_else(|_| unreadable_filter()),
            payload_filter, destination,
            force: row.get("forced")?,
            effects: row
                .get::<Option<String>>("effects")?
                .map(|json| serde_json::from_str(&json).unwrap_or_default()),
            outcome: row
                .get::<Option<String>>("outcome")?
                .and_then(|json| serde_json::from_str(&json).ok()),
            may_repeat, total, per_second,
            status: ReplayStatus::from_code(&row.get::<String>("status")?)
                .unwrap_or(ReplayStatus::Paused),
            next_seq, end_seq, replayed, passed_over, started_at, due_at, ended_at,
        }))
    }

    /// Returns whether the stored filter could not be parsed.
    pub(crate) fn has_unreadable_filter(&self) -> bool {
        self.filter == unreadable_filter()
    }

    /// Returns what the replay runs.
    pub fn scope(&self) -> ReplayScope {
        if let Some(to) = &self.destination {
            ReplayScope::Destination(to.clone())
        } else if let Some(names) = &self.effects {
            ReplayScope::Effects(names.clone())
        } else if self.force {
            ReplayScope::AllEffects
        } else {
            ReplayScope::unforced(&self.filter)
        }
    }

    /// Returns the start of the notes by which the replay's outcome is found.
    fn label(&self) -> String {
        format!("replay {} by ", self.id)
    }

    /// Returns the note for each replayed event's history: who started the replay and why.
    pub(crate) fn note(&self) -> String {
        let (label, name) = (self.label(), &self.started_by);
        storable(&format!("{label}{name}: {}", self.reason))
    }
}

/// Lists the replays that queue no more events, and whose outcome is not stored yet.
pub(crate) struct ListEndingReplays;

impl Transaction for ListEndingReplays {
    type Output = Vec<ReplayRow>;
    const STEP: &'static str = ListReplays::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<ReplayRow>> {
        let sql = format!("{SELECT_REPLAYS} where ended_at is not null and outcome is null");
        conn.query(&sql, &[], ReplayRow::read)
            .await
            .step(Self::STEP)
    }
}

/// Stores a replay's final outcome, so that it outlives the attempts from which it was read.
pub(crate) struct StoreOutcome {
    pub(crate) id: String,
    pub(crate) outcome: BulkOutcome,
}

impl Transaction for StoreOutcome {
    type Output = ();
    const STEP: &'static str = "store the outcome of a replay";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const STORE: &str =
            "update webhook_replays set outcome = ? where id = ? and outcome is null";
        let json = serde_json::json!(self.outcome).to_string();
        conn.execute(STORE, &[Value::Text(&json), Value::Text(&self.id)])
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

/// Lists replays, the newest first.
#[derive(Clone, Copy, Debug)]
pub struct ListReplays {
    /// Only replays with this status.
    pub status: Option<ReplayStatus>,
    /// Maximum number of results.
    pub limit: i64,
}

/// Selects the columns of a [`ReplayRow`].
pub const SELECT_REPLAYS: &str = "select id, started_by, reason, filter, payload_filter, destination, forced, per_second, status, \
    next_seq, end_seq, replayed, passed_over, started_at, due_at, ended_at, effects, may_repeat, total, outcome from webhook_replays";

impl Transaction for ListReplays {
    type Output = Vec<ReplayRow>;
    const STEP: &'static str = "list replays";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<ReplayRow>> {
        let mut condition = "";
        let mut values = Vec::new();
        if let Some(status) = self.status {
            condition = " where status = ?";
            values.push(Value::Text(status.code()));
        }
        values.push(self.limit.into());

        let sql = format!("{SELECT_REPLAYS}{condition} order by started_at desc, id limit ?");
        conn.query(&sql, &values, ReplayRow::read)
            .await
            .step(Self::STEP)
    }
}

/// Returns the substitute for a stored filter that cannot be parsed, such as one from a newer
/// version. It matches no event.
fn unreadable_filter() -> EventFilter {
    EventFilter {
        since_ms: Some(1),
        until_ms: Some(0),
        ..EventFilter::default()
    }
}

/// Pauses, resumes or cancels a replay.
#[derive(Clone, Debug)]
pub struct ChangeReplay {
    /// The replay's id.
    pub id: String,
    /// The new status.
    pub to: ReplayStatus,
}

const CHANGE: &str =
    "update webhook_replays set status = ?, due_at = ?, ended_at = ? where id = ? and status = ?";
const STATUS: &str = "select status from webhook_replays where id = ?";

impl Transaction for ChangeReplay {
    type Output = ();
    const STEP: &'static str = "change a replay";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        conn.wake_nodes().await?;
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let id = Value::Text(&self.id);
        let current = conn
            .query_value::<String>(STATUS, &[id])
            .await
            .step(Self::STEP)?
            .ok_or_else(|| Error::NotFound {
                what: "replay",
                name: self.id.clone(),
            })?;
        let conflict = || Error::Conflict {
            problem: format!("the replay {} is {current}", self.id),
        };

        let is_running = current == ReplayStatus::Running.code();
        let is_paused = current == ReplayStatus::Paused.code();
        let is_possible = match self.to {
            ReplayStatus::Running => is_paused,
            ReplayStatus::Paused => is_running,
            _ => is_running || is_paused,
        };
        if !is_possible {
            return Err(conflict());
        }

        // The update expects the status that was just read, so it changes nothing if the replay has
        // ended meanwhile.
        let ended_at_ms = if self.to == ReplayStatus::Cancelled {
            Some(now_ms)
        } else {
            None
        };
        let values = [
            Value::Text(self.to.code()),
            now_ms.into(),
            ended_at_ms.into(),
            id,
            Value::Text(&current),
        ];
        let changed = conn.execute(CHANGE, &values).await.step(Self::STEP)?;
        if changed != 1 {
            return Err(conflict());
        }
        Ok(())
    }
}

/// The progress that one batch makes in a replay.
#[derive(Clone, Debug)]
pub(crate) struct ReplayProgress {
    pub(crate) id: String,
    /// The replay's `next_seq` before the batch.
    pub(crate) from: i64,
    /// The replay's `next_seq` after the batch.
    pub(crate) to: i64,
    /// Whether this is the last batch.
    pub(crate) is_end: bool,
    /// The pause before the next batch.
    pub(crate) pause_ms: i64,
}

const ADVANCE: &str = "update webhook_replays set next_seq = ?, due_at = ?, status = ?, ended_at = ? \
    where id = ? and next_seq = ? and status = 'running' and due_at <= ?";

/// Advances a replay's cursor. Returns `false` if another node did so first, or the replay is not
/// running or not due. The caller must then skip the batch.
///
/// Example: two nodes read a batch that starts at 100. The first moves the cursor to 150.
/// The update of the second expects 100 and changes nothing, so the batch is replayed once.
pub(crate) async fn advance_replay(
    conn: &mut Conn<'_>,
    progress: &ReplayProgress,
    now_ms: i64,
) -> Result<bool> {
    let status = if progress.is_end {
        ReplayStatus::Done
    } else {
        ReplayStatus::Running
    };
    let ended_at_ms = if progress.is_end { Some(now_ms) } else { None };

    let values = [
        progress.to.into(),
        now_ms.saturating_add(progress.pause_ms).into(),
        Value::Text(status.code()),
        ended_at_ms.into(),
        Value::Text(&progress.id),
        progress.from.into(),
        now_ms.into(),
    ];
    let changed = conn
        .execute(ADVANCE, &values)
        .await
        .step("advance a replay")?;
    Ok(changed == 1)
}

const COUNT: &str = "update webhook_replays set replayed = replayed + ?, passed_over = passed_over + ? where id = ?";

/// Adds a batch's results to the replay's counters.
pub(crate) async fn count_replayed(
    conn: &mut Conn<'_>,
    id: &str,
    replayed: usize,
    passed_over: usize,
) -> Result<()> {
    let values = [
        i64::try_from(replayed).unwrap_or(i64::MAX).into(),
        i64::try_from(passed_over).unwrap_or(i64::MAX).into(),
        Value::Text(id),
    ];
    conn.execute(COUNT, &values)
        .await
        .step("count replayed events")
        .map(drop)
}

/// Inserts and queues messages, and records the replay in each event's history.
pub(crate) async fn deliver_again(
    conn: &mut Conn<'_>,
    messages: &[NewMessage<'_>],
    statuses: &[(i64, Status)],
    note: &str,
    now_ms: i64,
) -> Result<()> {
    let written = write_messages(conn, messages, now_ms).await?;
    conn.change_all(&[outbox::queue(&written.chunks)])
        .await
        .step("queue messages")?;

    let attempts: Vec<Attempt> = statuses
        .iter()
        .map(|(seq, status)| Attempt {
            message: Some(note.to_owned()),
            ..operator_attempt(*seq, now_ms, *status, Reason::Replayed)
        })
        .collect();
    insert_attempts(conn, &attempts).await
}
