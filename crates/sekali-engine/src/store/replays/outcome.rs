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
use sekali_db::{Conn, Kind, NamedRow, Transaction};
use sekali_model::reason::{Reason, Status};
use sekali_sources::app::read_summary;
use serde::{Deserialize, Serialize};

use crate::store::attempts::{RecordedDecision, decode_decisions};

pub(super) const STEP: &str = "read the outcome of a retry or replay";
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

    pub(super) fn add(&mut self, state: PartState, event_seq: i64) {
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
pub(super) enum PartState {
    Unknown,
    Unchanged,
    Changed,
    Cancelled,
    Failed,
    Retrying,
    Pending,
}

/// One retry or replay, as far as its notes can be found by it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NotedAction {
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

/// The note of one event or message.
#[derive(Clone)]
pub(super) struct ActionNote {
    pub(super) id: i64,
    /// The sequence number of the event or message.
    pub(super) seq: i64,
    pub(super) at_ms: i64,
    /// Whether the action has queued the event itself, and not only its messages.
    pub(super) has_queued: bool,
}

/// Reads what has become of the events or messages of some notes so far.
pub(super) struct ReadStates {
    pub(super) action: NotedAction,
    pub(super) notes: Vec<ActionNote>,
}

impl Transaction for ReadStates {
    /// For each note, its state and the `seq` of its event.
    type Output = Vec<(PartState, i64)>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        if self.action.is_of_messages {
            self.action.message_states(conn, &self.notes).await
        } else {
            self.action.event_states(conn, &self.notes).await
        }
    }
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

impl NotedAction {
    async fn event_states(
        &self,
        conn: &mut Conn<'_>,
        notes: &[ActionNote],
    ) -> Result<Vec<(PartState, i64)>> {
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

        let state = |(index, note): (usize, &ActionNote)| {
            let status = statuses.get(&index).copied().flatten();
            let messages = messages.get(&note.seq).map_or(&[][..], Vec::as_slice);
            (
                self.event_state(note, status, &attempts[index], messages),
                note.seq,
            )
        };
        Ok(notes.iter().enumerate().map(state).collect())
    }

    async fn message_states(
        &self,
        conn: &mut Conn<'_>,
        notes: &[ActionNote],
    ) -> Result<Vec<(PartState, i64)>> {
        let seqs = Vec::from_iter(notes.iter().map(|note| note.seq));
        let messages = read_messages(conn, &MESSAGE, &seqs).await?;
        let messages =
            HashMap::<_, _>::from_iter(messages.iter().map(|message| (message.seq, message)));

        let state = |note: &ActionNote| {
            let message = messages.get(&note.seq)?;
            Some((self.retried_state(message)?, message.event_seq))
        };
        let states = notes.iter().map(state);
        Ok(states
            .map(|state| state.unwrap_or((PartState::Unknown, 0)))
            .collect())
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

    let keys: ValueRows<'_> = seqs.iter().copied().collect();
    let mut all = conn.select_each(select, &keys, decode).await.step(STEP)?;
    for attempts in &mut all {
        attempts.sort_unstable_by_key(|attempt| attempt.id);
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
