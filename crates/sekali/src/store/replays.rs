//! Replays: which events are applied or handed on anew, who wanted that and why, and how far it has come.
//!
//! The row of a replay is its whole state. Whoever does the next events moves its place in the same transaction, on the
//! condition that nobody else has. So any number of nodes may try, a crash repeats nothing, and to pause is to change a row.

use serde::Serialize;

use super::attempts::{Attempt, insert_attempts};
use super::outbox::{self, NewMessage, write_messages};
use super::reports::admin::by_operator;
use super::reports::history::{EventFilter, FindSpan};
use crate::db::{Conn, Row, Transaction, Value};
use crate::model::error::{DbError, Error, Result, StepContext as _, storable};
use crate::model::reason::{Reason, ReplayStatus, Status};

/// What is replayed, and how.
#[derive(Clone, Debug)]
pub struct StartReplay {
    /// Which events.
    pub filter: EventFilter,
    /// A filter of jq that has to hold for their bodies.
    pub payload_filter: Option<String>,
    /// Where they are handed on to anew; without one they are applied again.
    pub destination: Option<String>,
    /// Whether events that are finished are applied again, too.
    pub force: bool,
    /// How many a second at most.
    pub per_second: i64,
    /// Who wants it.
    pub started_by: String,
    /// Why.
    pub reason: String,
}

/// A replay and how far it has come.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplayRow {
    /// What it is called.
    pub id: String,
    /// Who wanted it.
    pub started_by: String,
    /// Why.
    pub reason: String,
    /// Which events.
    pub filter: EventFilter,
    /// What has to hold for their bodies.
    pub payload_filter: Option<String>,
    /// Where they are handed on to; without one they are applied again.
    pub destination: Option<String>,
    /// Whether finished events are applied again, too.
    pub force: bool,
    /// How many a second at most.
    pub per_second: i64,
    /// Where it stands.
    pub status: ReplayStatus,
    /// The next event that is looked at.
    pub next_seq: i64,
    /// The first event that is not meant any more.
    pub end_seq: i64,
    /// How many events were applied or handed on.
    pub replayed: i64,
    /// How many match and could not be: their payload is gone, or they are on their way by themselves.
    pub passed_over: i64,
    /// When it began, in milliseconds UTC.
    pub started_at: i64,
    /// When it may go on, in milliseconds UTC.
    pub due_at: i64,
    /// When it ended, in milliseconds UTC.
    pub ended_at: Option<i64>,
}

impl ReplayRow {
    /// Says who wants it and why, for the story of each event.
    pub(crate) fn note(&self) -> String {
        let Self {
            id,
            started_by,
            reason,
            ..
        } = self;
        storable(&format!("replay {id} by {started_by}: {reason}"))
    }
}

const START: &str = "insert into webhook_replays (id, started_by, reason, filter, payload_filter, destination, forced, \
    per_second, status, next_seq, end_seq, started_at, due_at) values (?, ?, ?, ?, ?, ?, ?, ?, 'running', ?, ?, ?, ?)";

impl Transaction for StartReplay {
    /// What it is called.
    type Output = String;
    const STEP: &'static str = "start a replay";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<String> {
        conn.wake_nodes().await?;
        let now = conn.now_ms().await.step(Self::STEP)?;
        let filter = self.filter.clone();
        let (begin, end) = FindSpan { filter }.run(conn).await?;
        let id = format!("{:08x}", fastrand::u32(..));
        // Texts and numbers have a JSON form.
        let filter = serde_json::to_string(&self.filter).unwrap_or_default();
        let values = [
            Value::Text(&id),
            Value::Text(&self.started_by),
            Value::Text(&self.reason),
            Value::Text(&filter),
            self.payload_filter.as_deref().into(),
            self.destination.as_deref().into(),
            i64::from(self.force).into(),
            self.per_second.into(),
            begin.into(),
            end.into(),
            now.into(),
            now.into(),
        ];
        conn.execute(START, &values).await.step(Self::STEP)?;
        Ok(id)
    }
}

/// Lists replays, the newest first.
#[derive(Clone, Copy, Debug)]
pub struct ListReplays {
    /// Only those that stand there.
    pub status: Option<ReplayStatus>,
    /// How many at most.
    pub limit: i64,
}

const REPLAYS: &str = "select id, started_by, reason, filter, payload_filter, destination, forced, per_second, status, \
    next_seq, end_seq, replayed, passed_over, started_at, due_at, ended_at from webhook_replays";

impl Transaction for ListReplays {
    type Output = Vec<ReplayRow>;
    const STEP: &'static str = "list replays";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<ReplayRow>> {
        let (which, mut values) = match self.status {
            Some(status) => (" where status = ?", vec![Value::Text(status.code())]),
            None => ("", Vec::new()),
        };
        values.push(self.limit.into());
        let sql = format!("{REPLAYS}{which} order by started_at desc, id limit ?");
        conn.fetch(&sql, &values, replay).await.step(Self::STEP)
    }
}

fn replay(row: &Row<'_>) -> Result<ReplayRow, DbError> {
    Ok(ReplayRow {
        id: row.text(0)?,
        started_by: row.text(1)?,
        reason: row.text(2)?,
        filter: serde_json::from_str(&row.text(3)?).unwrap_or_default(),
        payload_filter: row.opt_text(4)?,
        destination: row.opt_text(5)?,
        force: row.int(6)? != 0,
        per_second: row.int(7)?,
        status: ReplayStatus::from_code(&row.text(8)?).unwrap_or(ReplayStatus::Paused),
        next_seq: row.int(9)?,
        end_seq: row.int(10)?,
        replayed: row.int(11)?,
        passed_over: row.int(12)?,
        started_at: row.int(13)?,
        due_at: row.int(14)?,
        ended_at: row.opt_int(15)?,
    })
}

/// Pauses, resumes or cancels a replay.
#[derive(Clone, Debug)]
pub struct ChangeReplay {
    /// What it is called.
    pub id: String,
    /// Where it shall stand.
    pub to: ReplayStatus,
}

const CHANGE: &str =
    "update webhook_replays set status = ?, due_at = ?, ended_at = ? where id = ? and status = ?";
const STANDS: &str = "select status from webhook_replays where id = ?";

impl Transaction for ChangeReplay {
    type Output = ();
    const STEP: &'static str = "change a replay";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        conn.wake_nodes().await?;
        let now = conn.now_ms().await.step(Self::STEP)?;
        let (id, to) = (Value::Text(&self.id), self.to);
        let stands = conn
            .fetch_one(STANDS, &[id], |row| row.text(0))
            .await
            .step(Self::STEP)?
            .ok_or_else(|| Error::NotFound {
                what: "replay",
                name: self.id.clone(),
            })?;
        let is_possible = match to {
            ReplayStatus::Running => stands == ReplayStatus::Paused.code(),
            ReplayStatus::Paused => stands == ReplayStatus::Running.code(),
            _ => [ReplayStatus::Running, ReplayStatus::Paused]
                .map(ReplayStatus::code)
                .contains(&&*stands),
        };
        let ended_at = (to == ReplayStatus::Cancelled).then_some(now);
        let values = [
            Value::Text(to.code()),
            now.into(),
            ended_at.into(),
            id,
            Value::Text(&stands),
        ];
        let changed = if is_possible {
            conn.execute(CHANGE, &values).await.step(Self::STEP)?
        } else {
            0
        };
        match changed {
            1 => Ok(()),
            _ => Err(Error::Conflict {
                problem: format!("the replay {} is {stands}", self.id),
            }),
        }
    }
}

/// How far a step takes a replay.
#[derive(Clone, Debug)]
pub(crate) struct Moved {
    pub(crate) id: String,
    pub(crate) from: i64,
    pub(crate) to: i64,
    pub(crate) is_end: bool,
    /// How long it rests afterwards.
    pub(crate) rest_ms: i64,
}

const MOVE: &str = "update webhook_replays set next_seq = ?, due_at = ?, status = ?, ended_at = ? \
    where id = ? and next_seq = ? and status = 'running' and due_at <= ?";

/// Moves the place of a replay; tells whether it was still there, so that what is between may be done.
pub(crate) async fn move_replay(conn: &mut Conn<'_>, moved: &Moved, now_ms: i64) -> Result<bool> {
    let status = if moved.is_end {
        ReplayStatus::Done
    } else {
        ReplayStatus::Running
    };
    let values = [
        moved.to.into(),
        now_ms.saturating_add(moved.rest_ms).into(),
        Value::Text(status.code()),
        moved.is_end.then_some(now_ms).into(),
        Value::Text(&moved.id),
        moved.from.into(),
        now_ms.into(),
    ];
    let done = conn.execute(MOVE, &values).await;
    Ok(done.step("move a replay")? == 1)
}

const COUNT: &str = "update webhook_replays set replayed = replayed + ?, passed_over = passed_over + ? where id = ?";

/// Counts what was done between two places of a replay.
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
        .step("count what was replayed")
        .map(drop)
}

/// Writes messages and queues them, and notes with each event that it was handed on anew.
pub(crate) async fn deliver_again(
    conn: &mut Conn<'_>,
    messages: &[NewMessage<'_>],
    stand: &[(i64, Status)],
    note: &str,
    now_ms: i64,
) -> Result<()> {
    let written = write_messages(conn, messages, now_ms).await?;
    conn.change_all(&[outbox::queue(&written)])
        .await
        .step("queue messages")?;
    let attempts: Vec<Attempt> = stand
        .iter()
        .map(|(seq, status)| Attempt {
            message: Some(note.to_owned()),
            ..by_operator(*seq, now_ms, *status, Reason::Replayed)
        })
        .collect();
    insert_attempts(conn, &attempts).await
}
