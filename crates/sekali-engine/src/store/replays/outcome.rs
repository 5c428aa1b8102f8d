//! What a retry or a replay has done to the events or messages that it queued.
//!
//! The action writes an attempt row, its *note*, for each of them. The first attempt after that
//! note which is not retried decides the outcome. Attempt rows never change, so the outcome does
//! not either, whatever happens to the event later.
//!
//! Example: a retry fails, and a second retry succeeds. The first has still failed.
//!
//! An event has several parts: its own run, the messages that this run wrote, and the failed
//! messages that the action retried. The part that most needs attention decides.

use std::collections::HashMap;
use std::fmt;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, NamedRow, Transaction, Value};
use sekali_model::reason::{Reason, Status};
use sekali_sources::app::read_summary;
use serde::{Deserialize, Serialize};

use crate::store::attempts::{RecordedDecision, decode_decisions};

const STEP: &str = "read the outcome of a retry or replay";
/// The most attempts that one statement scans for notes.
const SCAN_LEN: i64 = 20_000;
/// The most events or messages whose attempts one statement reads.
const BATCH_LEN: usize = 1_000;
/// How far attempts may be out of time order. The second value allows for a node with a wrong
/// clock, and is tried only if the first does not find all notes.
const SLACKS_MS: [i64; 2] = [2_000, 3_600_000];
/// How many of the failed events an outcome names.
const MAX_NAMED: usize = 20;

/// What became of the events or messages of a retry or replay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BulkOutcome {
    /// How many changed a row, ran a handler or were delivered.
    pub changed: i64,
    /// How many ran and changed nothing, for example because they were late.
    pub unchanged: i64,
    /// How many failed.
    pub failed: i64,
    /// How many never ran, because an operator cancelled the replay, or discarded or erased them.
    pub cancelled: i64,
    /// How many have no stored history any more.
    pub unknown: i64,
    /// The numbers of the first events that failed.
    pub failed_events: Vec<i64>,
    /// How many have failed so far, and are being retried.
    #[serde(skip)]
    pub retrying: i64,
    /// How many are queued or in flight.
    #[serde(skip)]
    pub pending: i64,
}

impl BulkOutcome {
    /// Returns whether nothing that was queued can still change the outcome.
    pub fn is_final(&self) -> bool {
        self.pending == 0 && self.retrying == 0
    }

    /// Returns how many have ended.
    pub fn ended(&self) -> i64 {
        self.changed + self.unchanged + self.failed + self.cancelled + self.unknown
    }

    fn add(&mut self, state: PartState, event_seq: i64) {
        let count = match state {
            PartState::Unknown => &mut self.unknown,
            PartState::Unchanged => &mut self.unchanged,
            PartState::Changed => &mut self.changed,
            PartState::Cancelled => &mut self.cancelled,
            PartState::Failed => &mut self.failed,
            PartState::Retrying => &mut self.retrying,
            PartState::Pending => &mut self.pending,
        };
        *count += 1;
        if state == PartState::Failed && self.failed_events.len() < MAX_NAMED {
            self.failed_events.push(event_seq);
        }
    }
}

impl fmt::Display for BulkOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            changed,
            unchanged,
            failed,
            ..
        } = self;
        write!(
            f,
            "{changed} changed, {unchanged} unchanged, {failed} failed"
        )?;
        for (count, label) in [
            (self.retrying, "failed so far and being retried"),
            (self.cancelled, "cancelled"),
            (self.unknown, "no longer stored"),
        ] {
            if count > 0 {
                write!(f, ", {count} {label}")?;
            }
        }
        Ok(())
    }
}

/// What became of one part of an event, from the least to the most important.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PartState {
    Unknown,
    Unchanged,
    Changed,
    Cancelled,
    Failed,
    Retrying,
    Pending,
}

/// Reads the outcome of one action by its notes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReadOutcome {
    /// The text with which each of the action's notes starts.
    pub label: String,
    /// Whether the action has queued messages by themselves, and not events.
    pub is_of_messages: bool,
    /// When it wrote its first note, in milliseconds UTC on the database's clock.
    pub since_ms: i64,
    /// When it wrote its last note.
    pub until_ms: i64,
    /// How many events or messages it has queued.
    pub count: i64,
}

impl Transaction for ReadOutcome {
    type Output = BulkOutcome;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<BulkOutcome> {
        let mut notes = Vec::new();
        for slack_ms in SLACKS_MS {
            if (notes.len() as i64) < self.count {
                notes = self.find_notes(conn, slack_ms).await?;
            }
        }

        let mut outcome = BulkOutcome {
            unknown: (self.count - notes.len() as i64).max(0),
            ..BulkOutcome::default()
        };
        for notes in notes.chunks(BATCH_LEN) {
            if self.is_of_messages {
                self.add_messages(conn, notes, &mut outcome).await?;
            } else {
                self.add_events(conn, notes, &mut outcome).await?;
            }
        }
        Ok(outcome)
    }
}

/// The note of one event or message.
struct ActionNote {
    id: i64,
    /// The sequence number of the event or message.
    seq: i64,
    at_ms: i64,
    /// Whether the action has queued the event itself, and not only its messages.
    has_queued: bool,
}

/// One attempt to apply an event or to send a message, or an operator's note among them.
struct AttemptFacts {
    id: i64,
    is_note: bool,
    ended_at_ms: i64,
    status: Option<Status>,
    reason: Option<Reason>,
    message: Option<String>,
    /// `None` for a message.
    decisions: Option<String>,
}

/// A message with its attempts, oldest first.
struct MessageFacts {
    seq: i64,
    event_seq: i64,
    created_at_ms: i64,
    status: Option<Status>,
    attempts: Vec<AttemptFacts>,
}

static EVENT_ATTEMPTS: Select = Select::new(
    "id, attempt, started_at, duration_us, status, reason, message, decisions",
    "webhook_attempts",
    "inbox_seq = {0}",
    &[Kind::Int],
);
static SEND_ATTEMPTS: Select = Select::new(
    "id, attempt, started_at, duration_us, status, reason, message",
    "webhook_outbox_attempts",
    "message_seq = {0}",
    &[Kind::Int],
);
static EVENT_STATUS: Select = Select::new(
    "processing_status",
    "webhook_inbox",
    "seq = {0}",
    &[Kind::Int],
);
const MESSAGE_COLUMNS: &str = "seq, inbox_seq, created_at, processing_status";
static MESSAGES_OF_EVENT: Select = Select::new(
    MESSAGE_COLUMNS,
    "webhook_outbox",
    "inbox_seq = {0}",
    &[Kind::Int],
);
static MESSAGE: Select = Select::new(MESSAGE_COLUMNS, "webhook_outbox", "seq = {0}", &[Kind::Int]);

impl ReadOutcome {
    /// Scans the attempts from the time of the action, and stops as soon as all notes are found.
    async fn find_notes(&self, conn: &mut Conn<'_>, slack_ms: i64) -> Result<Vec<ActionNote>> {
        let (table, seq) = if self.is_of_messages {
            ("webhook_outbox_attempts", "message_seq")
        } else {
            ("webhook_attempts", "inbox_seq")
        };
        let sql = format!(
            "select id, {seq} as seq, started_at, status from {table} \
             where attempt = 0 and message like ? and id >= ? and id < ? order by id"
        );
        let pattern = format!("{}%", self.label);

        let mut from = first_id_since(conn, table, self.since_ms.saturating_sub(slack_ms)).await?;
        let end = first_id_since(conn, table, self.until_ms.saturating_add(slack_ms)).await?;
        let mut notes = Vec::new();
        while from < end && (notes.len() as i64) < self.count {
            let below = end.min(from + SCAN_LEN);
            let values = [Value::Text(&pattern), from.into(), below.into()];
            let found = conn.query(&sql, &values, |row| {
                Ok(ActionNote {
                    id: row.get("id")?,
                    seq: row.get("seq")?,
                    at_ms: row.get("started_at")?,
                    has_queued: row.get::<Option<Status>>("status")? == Some(Status::Received),
                })
            });
            notes.extend(found.await.step(STEP)?);
            from = below;
        }
        Ok(notes)
    }

    async fn add_events(
        &self,
        conn: &mut Conn<'_>,
        notes: &[ActionNote],
        outcome: &mut BulkOutcome,
    ) -> Result<()> {
        // A worker may finish an event between these reads. The statuses come first, so that a
        // final status always comes with its attempt, and an attempt with its messages.
        let seqs = Vec::from_iter(notes.iter().map(|note| note.seq));
        let keys: ValueRows<'_> = seqs.iter().copied().collect();
        let statuses = conn.select_all(&EVENT_STATUS, &keys, |index, row| {
            Ok((index, row.get::<Option<Status>>("processing_status")?))
        });
        let statuses = HashMap::<_, _>::from_iter(statuses.await.step(STEP)?);
        let attempts = read_attempts(conn, &EVENT_ATTEMPTS, &seqs, true).await?;
        let mut messages: HashMap<i64, Vec<MessageFacts>> = HashMap::new();
        for message in read_messages(conn, &MESSAGES_OF_EVENT, &seqs).await? {
            messages.entry(message.event_seq).or_default().push(message);
        }

        for (index, note) in notes.iter().enumerate() {
            let status = statuses.get(&index).copied().flatten();
            let messages = messages.get(&note.seq).map_or(&[][..], Vec::as_slice);
            let state = self.event_state(note, status, &attempts[index], messages);
            outcome.add(state, note.seq);
        }
        Ok(())
    }

    async fn add_messages(
        &self,
        conn: &mut Conn<'_>,
        notes: &[ActionNote],
        outcome: &mut BulkOutcome,
    ) -> Result<()> {
        let seqs = Vec::from_iter(notes.iter().map(|note| note.seq));
        let messages = read_messages(conn, &MESSAGE, &seqs).await?;
        outcome.unknown += (notes.len() - messages.len()) as i64;
        for message in &messages {
            let state = self.retried_state(message).unwrap_or(PartState::Unknown);
            outcome.add(state, message.event_seq);
        }
        Ok(())
    }

    /// Decides what became of one event. `status` is its present status.
    fn event_state(
        &self,
        note: &ActionNote,
        status: Option<Status>,
        attempts: &[AttemptFacts],
        messages: &[MessageFacts],
    ) -> PartState {
        let later = &attempts[attempts.partition_point(|attempt| attempt.id <= note.id)..];
        let run = later.iter().find(|attempt| attempt.is_final());
        let run = run.filter(|_| note.has_queued);

        // A replay to a destination writes its messages together with the note.
        let written_until_ms = run.map_or(note.at_ms, |run| run.ended_at_ms);
        let is_new = |message: &&MessageFacts| {
            (note.at_ms..=written_until_ms).contains(&message.created_at_ms)
        };
        let new_messages = Vec::from_iter(messages.iter().filter(is_new));

        let mut states = Vec::new();
        states.extend(messages.iter().filter_map(|sent| self.retried_state(sent)));
        states.extend(
            new_messages
                .iter()
                .map(|message| message_state(message.status, &message.attempts)),
        );
        if note.has_queued {
            states.push(match run {
                Some(run) => run.event_state(note.seq, new_messages.len()),
                None => unfinished_state(status),
            });
        }
        states.into_iter().max().unwrap_or(PartState::Unknown)
    }

    /// Returns what became of a message, if this action has retried it.
    fn retried_state(&self, message: &MessageFacts) -> Option<PartState> {
        let note = message.attempts.iter().position(|attempt| {
            let text = attempt.message.as_deref().unwrap_or_default();
            attempt.is_note && text.starts_with(&self.label)
        })?;
        Some(message_state(message.status, &message.attempts[note..]))
    }
}

impl AttemptFacts {
    /// Returns whether nothing tries the event or message again by itself after this attempt.
    fn is_final(&self) -> bool {
        !self.is_note && self.status.is_some_and(|status| !status.is_pending())
    }

    /// Judges an event's final attempt, apart from the `message_count` messages that it wrote.
    fn event_state(&self, seq: i64, message_count: usize) -> PartState {
        if self.status == Some(Status::DeadLetter) || self.reason == Some(Reason::MessageRefused) {
            return PartState::Failed;
        }

        let json = self.decisions.as_deref().unwrap_or("[]");
        let decisions = decode_decisions::<RecordedDecision>(seq, json);
        let run_count = decisions.iter().filter(|effect| effect.has_run()).count();

        // A forward has no decision. An event without any effect that ran is `processed` only
        // because of its forward, unless it has one of these reasons.
        let has_no_forward = matches!(
            self.reason,
            Some(
                Reason::Unchanged
                    | Reason::AlreadyApplied
                    | Reason::VersionConflict
                    | Reason::VersionRegressed
                    | Reason::GapTimedOut
            )
        );
        let summary = self.message.as_deref().and_then(read_summary);
        let was_forwarded = match summary {
            Some((why_no_handler_ran, _)) => why_no_handler_ran.is_none(),
            None => self.status == Some(Status::Processed) && run_count == 0 && !has_no_forward,
        };

        if run_count > message_count || was_forwarded {
            PartState::Changed
        } else {
            PartState::Unchanged
        }
    }
}

/// Judges a message by the first final one among these attempts.
fn message_state(status: Option<Status>, attempts: &[AttemptFacts]) -> PartState {
    let Some(send) = attempts.iter().find(|attempt| attempt.is_final()) else {
        return unfinished_state(status);
    };
    match (send.status, send.reason) {
        // These reasons say that no handler of the application ran.
        (
            Some(Status::Processed),
            Some(Reason::NoEffect | Reason::Unchanged | Reason::OlderTime),
        ) => PartState::Unchanged,
        (Some(Status::Processed), _) => PartState::Changed,
        _ => PartState::Failed,
    }
}

/// Judges an event or a message that has had no final attempt, by its present status.
fn unfinished_state(status: Option<Status>) -> PartState {
    match status {
        Some(Status::Received | Status::Processing) => PartState::Pending,
        Some(Status::Failed) => PartState::Retrying,
        // A message whose transform failed is a dead letter from the start.
        Some(Status::DeadLetter) => PartState::Failed,
        Some(Status::Discarded | Status::Erased) => PartState::Cancelled,
        Some(_) | None => PartState::Unknown,
    }
}

/// Reads the attempts of each of these events or messages, oldest first.
async fn read_attempts(
    conn: &mut Conn<'_>,
    select: &'static Select,
    seqs: &[i64],
    has_decisions: bool,
) -> Result<Vec<Vec<AttemptFacts>>> {
    let decode = |row: &NamedRow<'_>| -> Result<AttemptFacts, DbError> {
        let duration_ms = row.get::<i64>("duration_us")? / 1000;
        Ok(AttemptFacts {
            id: row.get("id")?,
            is_note: row.get::<i64>("attempt")? == 0,
            ended_at_ms: row.get::<i64>("started_at")? + duration_ms,
            status: row.get("status")?,
            reason: row.get("reason")?,
            message: row.get("message")?,
            decisions: if has_decisions {
                row.get("decisions")?
            } else {
                None
            },
        })
    };

    let mut all = Vec::from_iter(seqs.iter().map(|_| Vec::new()));
    if seqs.is_empty() {
        return Ok(all);
    }
    let keys: ValueRows<'_> = seqs.iter().copied().collect();
    let rows = conn.select_all(select, &keys, |index, row| Ok((index, decode(row)?)));
    let mut rows = rows.await.step(STEP)?;
    rows.sort_unstable_by_key(|(_, attempt)| attempt.id);
    for (index, attempt) in rows {
        all[index].push(attempt);
    }
    Ok(all)
}

/// Reads the messages that `select` finds by these sequence numbers.
async fn read_messages(
    conn: &mut Conn<'_>,
    select: &'static Select,
    seqs: &[i64],
) -> Result<Vec<MessageFacts>> {
    let keys: ValueRows<'_> = seqs.iter().copied().collect();
    let messages = conn.select_all(select, &keys, |_, row| {
        Ok(MessageFacts {
            seq: row.get("seq")?,
            event_seq: row.get("inbox_seq")?,
            created_at_ms: row.get("created_at")?,
            status: row.get("processing_status")?,
            attempts: Vec::new(),
        })
    });
    let mut messages = messages.await.step(STEP)?;

    let seqs = Vec::from_iter(messages.iter().map(|message| message.seq));
    let attempts = read_attempts(conn, &SEND_ATTEMPTS, &seqs, false).await?;
    for (message, attempts) in messages.iter_mut().zip(attempts) {
        message.attempts = attempts;
    }
    Ok(messages)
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
