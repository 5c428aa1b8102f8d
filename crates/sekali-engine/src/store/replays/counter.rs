//! Counts the [outcome](super::outcome) of a retry or replay while it runs.
//!
//! An event that has ended stays as it is, so it is counted once and then forgotten. A poll reads
//! only the new notes and those of unfinished events, however long the action has run.

use std::collections::VecDeque;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value};
use sekali_model::reason::Status;

use super::outcome::{ActionNote, BulkOutcome, NotedAction, PartState, ReadStates, STEP};

/// The most attempts that one statement scans for notes.
const SCAN_LEN: i64 = 20_000;
/// The most events or messages whose attempts one statement reads.
const BATCH_LEN: usize = 1_000;
/// How far attempts may be out of time order.
const SLACK_MS: i64 = 2_000;
/// The same for a node with a wrong clock. It is used only if notes are missing otherwise.
const WIDE_SLACK_MS: i64 = 3_600_000;

/// What is known about one action so far.
#[derive(Default)]
pub struct OutcomeCounter {
    ended: BulkOutcome,
    /// The notes of the others, oldest first, each with its last known state.
    open: VecDeque<(ActionNote, PartState)>,
    /// How many notes were found.
    found: i64,
    /// The id after the last note. An action's transactions run one after another, so its further
    /// notes have higher ids.
    next_id: Option<i64>,
    has_wide_slack: bool,
}

impl OutcomeCounter {
    /// Returns what has become of an action's events or messages so far.
    /// Each call must be about the same action.
    pub async fn of_action(&mut self, store: &Store, action: &NotedAction) -> Result<BulkOutcome> {
        self.find_notes(store, action).await?;
        if self.found < action.count && !self.has_wide_slack {
            *self = Self {
                has_wide_slack: true,
                ..Self::default()
            };
            self.find_notes(store, action).await?;
        }
        self.read_states(store, action).await?;

        let mut outcome = self.ended.clone();
        outcome.unknown += (action.count - self.found).max(0);
        for (note, state) in &self.open {
            outcome.add(*state, note.seq);
        }
        Ok(outcome)
    }

    /// Scans the attempts after the last note, until all notes are found or the action's time ends.
    async fn find_notes(&mut self, store: &Store, action: &NotedAction) -> Result<()> {
        let slack_ms = if self.has_wide_slack {
            WIDE_SLACK_MS
        } else {
            SLACK_MS
        };
        let mut find = FindNotes {
            action: action.clone(),
            slack_ms,
            from: self.next_id,
        };
        while self.found < action.count {
            let (notes, next) = store.read(find.clone()).await?;
            self.found += notes.len() as i64;
            self.next_id = notes.last().map(|note| note.id + 1).or(self.next_id);
            self.open
                .extend(notes.into_iter().map(|note| (note, PartState::Pending)));

            if next.is_none() {
                break;
            }
            find.from = next;
        }
        Ok(())
    }

    /// Reads the states of the open notes again, and counts those that have ended.
    ///
    /// Workers take the oldest events first. So it stops after a batch in which all are still
    /// queued, and a long backlog is not read at every poll.
    async fn read_states(&mut self, store: &Store, action: &NotedAction) -> Result<()> {
        let mut start = 0;
        while start < self.open.len() {
            let batch = start..self.open.len().min(start + BATCH_LEN);
            let read = ReadStates {
                action: action.clone(),
                notes: self
                    .open
                    .range(batch.clone())
                    .map(|(note, _)| note.clone())
                    .collect(),
            };
            let states = store.read(read).await?;
            if states.iter().all(|(state, _)| *state == PartState::Pending) {
                self.open
                    .range_mut(batch)
                    .for_each(|(_, state)| *state = PartState::Pending);
                break;
            }

            let notes = Vec::from_iter(self.open.drain(batch));
            for ((note, _), (state, event_seq)) in notes.into_iter().zip(states) {
                if matches!(state, PartState::Pending | PartState::Retrying) {
                    self.open.insert(start, (note, state));
                    start += 1;
                } else {
                    self.ended.add(state, event_seq);
                }
            }
        }
        Ok(())
    }
}

/// Scans some attempts for the notes of an action.
#[derive(Clone)]
struct FindNotes {
    action: NotedAction,
    slack_ms: i64,
    /// The first id to scan. `None` starts at the action's time.
    from: Option<i64>,
}

impl Transaction for FindNotes {
    /// The notes, and the id at which to go on, unless later attempts are too late or do not exist.
    type Output = (Vec<ActionNote>, Option<i64>);
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let action = &self.action;
        let (table, seq) = if action.is_of_messages {
            ("webhook_outbox_attempts", "message_seq")
        } else {
            ("webhook_attempts", "inbox_seq")
        };
        let from = match self.from {
            Some(from) => from,
            None => {
                first_id_since(conn, table, action.since_ms.saturating_sub(self.slack_ms)).await?
            }
        };

        let sql = format!(
            "select id, {seq} as seq, started_at, status from {table} \
             where attempt = 0 and message like ? and id >= ? and id < ? order by id"
        );
        let pattern = format!("{}%", action.label);
        let values = [Value::Text(&pattern), from.into(), (from + SCAN_LEN).into()];
        let notes = conn.query(&sql, &values, |row| {
            Ok(ActionNote {
                id: row.get("id")?,
                seq: row.get("seq")?,
                at_ms: row.get("started_at")?,
                has_queued: row.get::<Option<Status>>("status")? == Some(Status::Received),
            })
        });
        let notes = notes.await.step(STEP)?;

        let until_ms = action.until_ms.saturating_add(self.slack_ms);
        let next = first_from(conn, table, from + SCAN_LEN).await?;
        let next = next.filter(|(_, ended_at_ms)| *ended_at_ms < until_ms);
        Ok((notes, next.map(|(id, _)| id)))
    }
}

/// Finds the first attempt that ended at or after a time.
/// It bisects the ids, because times have no index.
async fn first_id_since(conn: &mut Conn<'_>, table: &str, at_ms: i64) -> Result<i64> {
    let last = format!("select max(id) from {table}");
    let last = conn.query_value::<Option<i64>>(&last, &[]).await;

    let (mut low, mut high) = (0, last.step(STEP)?.flatten().unwrap_or(0) + 1);
    while low < high {
        let middle = low + (high - low) / 2;
        match first_from(conn, table, middle).await? {
            Some((id, ended_at_ms)) if ended_at_ms < at_ms => low = id + 1,
            _ => high = middle,
        }
    }
    Ok(low)
}

/// Returns the first attempt at or above an id: its own id, and when it ended.
async fn first_from(conn: &mut Conn<'_>, table: &str, id: i64) -> Result<Option<(i64, i64)>> {
    let sql = format!(
        "select id, started_at, duration_us from {table} where id >= ? order by id limit 1"
    );
    let values = [Value::Int(id)];
    let found = conn.query_one(&sql, &values, |row| {
        let ended_at_ms = row.get::<i64>("started_at")? + row.get::<i64>("duration_us")? / 1000;
        Ok((row.get("id")?, ended_at_ms))
    });
    found.await.step(STEP)
}
