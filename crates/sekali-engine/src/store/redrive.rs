//! Queues stored events again, for a redrive or a replay.
//! Each gets an attempt row, which appears in its history.

use sekali_db::error::{DbError, Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Select, Update, ValueRows, placeholders};
use sekali_db::{Conn, Kind, NamedRow, Transaction, Value};
use sekali_model::error::storable;
use sekali_model::reason::{Reason, Status};
use sekali_model::replayed::StateBeforeReplay;

use super::attempts::{self, Attempt};

/// Retries events now: dead letters, events that wait for a retry, and events that an application
/// refused.
#[derive(Clone, Debug)]
pub struct Redrive {
    /// The events' sequence numbers.
    pub seqs: Vec<i64>,
    /// Who requested this and why. Shown in each event's history.
    pub note: Option<String>,
}

/// How an event is queued again.
#[derive(Clone, Debug)]
pub(super) enum Requeue {
    /// What has failed is retried. The event keeps its stored answer and its chosen effects.
    Retry,
    /// The event is applied again. Its stored answer is cleared, so that a forward calls the
    /// application again.
    Replay {
        /// The only effects to run, if the operator chose some.
        effects: Option<Vec<String>>,
        /// The state to return to if the replay fails. Without one, a failure is an ordinary one.
        before: Option<Box<StateBeforeReplay>>,
    },
}

static STATE: Select = Select::new(
    "processing_status, event_id, attempts, status_reason",
    "webhook_inbox",
    "seq = {0}",
    &[Kind::Int],
);

/// An event's state before an operator action.
#[derive(Clone, Debug)]
pub struct StoredState {
    /// The event's status, or `None` if a later release wrote one that this release does not know.
    pub status: Option<Status>,
    /// The sender's id of the event.
    pub event_id: String,
    pub(super) attempts: i64,
    pub(super) reason: Option<Reason>,
}

impl Transaction for Redrive {
    /// The number of requeued events. Ineligible events are skipped.
    /// It is an error if all are ineligible.
    type Output = usize;
    const STEP: &'static str = "redrive events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<usize> {
        conn.wake_nodes().await?;
        let now_ms = conn.now_ms().await.step(Self::STEP)?;

        let rows: ValueRows<'_> = self.seqs.iter().copied().collect();
        let states = conn.select_each(&STATE, &rows, stored_state).await;

        let mut events = Vec::new();
        let mut first_problem = None;
        for (seq, mut state) in self.seqs.iter().zip(states.step(Self::STEP)?) {
            let state = state.pop().ok_or_else(|| not_found(*seq))?;
            let problem = match state.retryable_status() {
                Ok(status) => {
                    events.push(RequeuedEvent {
                        seq: *seq,
                        status,
                        how: Requeue::Retry,
                    });
                    format!("the payload of {} is gone", state.event_id)
                }
                Err(problem) => problem,
            };
            first_problem.get_or_insert(problem);
        }

        let requeued = requeue(conn, events, self.note.as_deref(), now_ms).await?;
        match first_problem {
            Some(problem) if requeued == 0 => Err(Error::Conflict { problem }),
            _ => Ok(requeued),
        }
    }
}

/// An event to queue again.
pub(super) struct RequeuedEvent {
    pub(super) seq: i64,
    /// The status by which it was chosen.
    pub(super) status: Status,
    pub(super) how: Requeue,
}

/// Schedules an event with a fresh count of attempts.
///
/// Parameters: `seq`, reason, due time, and those of `$also`.
macro_rules! requeue {
    ($also:literal, $kinds:expr) => {
        Update::new(
            "webhook_inbox",
            concat!(
                "processing_status = 'received', status_reason = {1}, attempts = 0, next_attempt_at = {2}, \
                 lease_until = null, lease_holder = null, error_message = null, processed_at = null",
                $also
            ),
            "seq = {0}",
            $kinds,
        )
    };
}
static RETRY: Update = requeue!("", &[Kind::Int, Kind::Key, Kind::Int]);
static REPLAY: Update = requeue!(
    ", response = null, chosen_effects = {3}, state_before_replay = {4}",
    &[Kind::Int, Kind::Key, Kind::Int, Kind::Text, Kind::Text]
);

/// Queues events, and records that in their histories. Returns how many it queued.
/// It leaves out an event that no longer has its status, or whose payload is gone.
pub(super) async fn requeue(
    conn: &mut Conn<'_>,
    mut events: Vec<RequeuedEvent>,
    note: Option<&str>,
    now_ms: i64,
) -> Result<usize> {
    static LOCK: Select = Select::new(
        "processing_status, (select count(*) from webhook_payloads p where p.seq = webhook_inbox.seq) as has_payload",
        "webhook_inbox",
        "seq = {0}",
        &[Kind::Int],
    )
    .locking();
    events.sort_by_key(|event| event.seq);
    events.dedup_by_key(|event| event.seq);
    let seqs: ValueRows<'_> = events.iter().map(|event| event.seq).collect();
    let locked = conn.select_all(&LOCK, &seqs, |index, row| {
        let event = &events[index];
        let is_unchanged = row.get::<Option<Status>>("processing_status")? == Some(event.status);
        Ok((is_unchanged && row.get("has_payload")?).then_some(event))
    });
    let events = Vec::from_iter(locked.await.step(Redrive::STEP)?.into_iter().flatten());

    let saved = Vec::from_iter(events.iter().map(|event| event.how.saved_json()));
    let mut retried = ValueRows::with_capacity(3, 0);
    let mut replayed = ValueRows::with_capacity(5, 0);
    let mut attempts = Vec::with_capacity(events.len());
    for (event, saved) in events.iter().zip(&saved) {
        let reason = event.how.reason();
        let values = [event.seq.into(), Value::Text(reason.code()), now_ms.into()];
        match event.how {
            Requeue::Retry => retried.push(values),
            Requeue::Replay { .. } => {
                replayed.push_both(values, saved.each_ref().map(|json| json.as_deref().into()))
            }
        }
        attempts.push(Attempt {
            message: note.map(storable),
            ..operator_attempt(event.seq, now_ms, Status::Received, reason)
        });
    }

    let changes = [
        BulkWrite::update(&RETRY, retried),
        BulkWrite::update(&REPLAY, replayed),
        attempts::record(&attempts),
    ];
    conn.change_all(&changes).await.step(Redrive::STEP)?;
    Ok(events.len())
}

impl Requeue {
    fn reason(&self) -> Reason {
        match self {
            Self::Retry => Reason::Redriven,
            Self::Replay { .. } => Reason::Replayed,
        }
    }

    /// Returns the JSON of a replay's chosen effects, and that of the state before it.
    fn saved_json(&self) -> [Option<String>; 2] {
        let Self::Replay { effects, before } = self else {
            return [None, None];
        };
        let effects = effects.as_ref().map(|names| serde_json::json!(names));
        let before = before.as_ref().map(|state| serde_json::json!(state));
        [effects, before].map(|json| json.map(|json| json.to_string()))
    }
}

impl StoredState {
    /// Returns the event's status if it can run again, or else a sentence that says why not.
    pub(super) fn replayable_status(&self) -> Result<Status, String> {
        let id = &self.event_id;
        let why = self.reason.map_or("", Reason::sentence);

        Err(match self.status {
            // Only an operator's discard has that reason.
            // Any other discarded event is a reconciled one that gave way to its webhook.
            Some(Status::Discarded) if self.reason != Some(Reason::DiscardedByOperator) => {
                format!("{id} was replaced by its webhook")
            }
            Some(Status::Discarded) if self.attempts == 0 => {
                format!(
                    "{id} was unusable when it arrived and has been discarded, so it can never be applied"
                )
            }
            // The event became a dead letter at admission, so its fields must be read from the body
            // again first.
            Some(Status::DeadLetter) if self.attempts == 0 => {
                format!(
                    "{id} was unusable when it arrived: {why} Correct the source, then redrive it by its id or with --unusable"
                )
            }
            Some(Status::Received | Status::Processing) | None => {
                format!("{id} is already queued or being processed")
            }
            Some(Status::Erased) => format!("the payload of {id} was erased"),
            Some(status) => return Ok(status),
        })
    }

    /// Like [`Self::replayable_status`], but also refuses an event that is finished.
    pub(super) fn retryable_status(&self) -> Result<Status, String> {
        match self.replayable_status()? {
            status @ (Status::DeadLetter | Status::Failed) => Ok(status),
            Status::Processed if self.reason == Some(Reason::MessageRefused) => {
                Ok(Status::Processed)
            }
            _ => Err(format!(
                "{} is finished, so it has nothing to retry; applying it again needs a replay with --effect or --force",
                self.event_id
            )),
        }
    }
}

/// Finds those of these events that a [`Redrive`] would queue, oldest first.
#[derive(Clone, Debug)]
pub struct FindRedrivable(pub Vec<i64>);

/// Reads an event's state. The join leaves out events whose payload is gone.
static WITH_PAYLOAD: Select = Select::new(
    "i.processing_status, i.event_id, i.attempts, i.status_reason",
    "webhook_inbox i join webhook_payloads p on p.seq = i.seq",
    "i.seq = {0}",
    &[Kind::Int],
);

impl Transaction for FindRedrivable {
    type Output = Vec<i64>;
    const STEP: &'static str = "find the events that can be redriven";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        if self.0.is_empty() {
            return Ok(Vec::new());
        }

        let rows: ValueRows<'_> = self.0.iter().copied().collect();
        let found = conn.select_all(&WITH_PAYLOAD, &rows, |index, row| {
            let is_eligible = stored_state(row)?.retryable_status().is_ok();
            Ok(if is_eligible {
                Some(self.0[index])
            } else {
                None
            })
        });
        let mut seqs: Vec<i64> = found
            .await
            .step(Self::STEP)?
            .into_iter()
            .flatten()
            .collect();
        seqs.sort_unstable();
        Ok(seqs)
    }
}

/// The SQL condition that a row of `webhook_inbox` is a dead letter because a later event of its
/// entity was applied while it waited for a row. It is never null.
///
/// Only a migration sets `overtaken_at`, since such an event is ignored as late today. Any later
/// attempt changes `processed_at`, and so ends the mark.
pub const IS_OVERTAKEN: &str =
    "(processing_status = 'dead_letter' and coalesce(overtaken_at = processed_at, false))";

/// Returns these events without the [overtaken](IS_OVERTAKEN) ones, which would overwrite a later
/// event's values.
///
/// Every action that selects events by a filter leaves them out, except a forced replay.
#[derive(Clone, Debug)]
pub struct WithoutOvertaken(pub Vec<i64>);

impl Transaction for WithoutOvertaken {
    type Output = Vec<i64>;
    const STEP: &'static str = "find overtaken events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        let mut seqs = self.0.clone();
        if seqs.is_empty() {
            return Ok(seqs);
        }

        let values: Vec<Value<'_>> = seqs.iter().copied().map(Value::Int).collect();
        let placeholders = placeholders(values.len());
        let sql = format!(
            "select seq from webhook_inbox where seq in ({placeholders}) and {IS_OVERTAKEN}"
        );
        let overtaken: Vec<i64> = conn.query_column(&sql, &values).await.step(Self::STEP)?;
        seqs.retain(|seq| !overtaken.contains(seq));
        Ok(seqs)
    }
}

pub(super) fn stored_state(row: &NamedRow<'_>) -> Result<StoredState, DbError> {
    Ok(StoredState {
        status: row.get("processing_status")?,
        event_id: row.get("event_id")?,
        attempts: row.get("attempts")?,
        reason: row.get("status_reason")?,
    })
}

/// Reads the state of an event. Fails if there is no such event.
pub async fn read_state(conn: &mut Conn<'_>, seq: i64) -> Result<StoredState> {
    let rows = ValueRows::from_iter([seq]);
    let found = conn.select_all(&STATE, &rows, |_, row| stored_state(row));
    let mut found = found.await.step("read an event's status")?;
    found.pop().ok_or_else(|| not_found(seq))
}

fn not_found(seq: i64) -> Error {
    Error::NotFound {
        what: "event",
        name: format!("number {seq}"),
    }
}

/// Creates the attempt row that records an operator action.
pub fn operator_attempt(seq: i64, now_ms: i64, status: Status, reason: Reason) -> Attempt {
    let message = Some(reason.sentence().to_owned());
    let decisions = "[]".to_owned();
    Attempt {
        seq,
        attempt: 0,
        started_at_ms: now_ms,
        duration_us: 0,
        status,
        reason: Some(reason),
        message,
        decisions,
    }
}
