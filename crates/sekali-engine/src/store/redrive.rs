//! Queues stored events again, for a redrive or a replay.
//! Each gets an attempt row, which appears in its history.

use sekali_db::error::{DbError, Error, Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, NamedRow, Transaction, Value};
use sekali_model::error::storable;
use sekali_model::reason::{Reason, Status};
use sekali_model::replayed::StateBeforeReplay;

use super::attempts::{Attempt, insert_attempts};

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

/// Schedules an event with a fresh count of attempts, if its status is unchanged and its payload
/// still exists.
///
/// Parameters: reason, due time, those of `$also`, `seq`, expected status.
macro_rules! requeue {
    ($also:literal) => {
        concat!(
            "update webhook_inbox set processing_status = 'received', status_reason = ?, attempts = 0, \
             next_attempt_at = ?, lease_until = null, lease_holder = null, error_message = null, processed_at = null",
            $also,
            " where seq = ? and processing_status = ? and exists (select 1 from webhook_payloads p where p.seq = webhook_inbox.seq)"
        )
    };
}

const STATE: &str =
    "select processing_status, event_id, attempts, status_reason from webhook_inbox where seq = ?";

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

        let mut requeued = 0;
        let mut first_conflict = None;
        for seq in &self.seqs {
            match self.retry(conn, *seq, now_ms).await {
                Ok(()) => requeued += 1,
                Err(error @ Error::Conflict { .. }) => {
                    first_conflict.get_or_insert(error);
                }
                Err(error) => return Err(error),
            }
        }

        match first_conflict {
            Some(error) if requeued == 0 => Err(error),
            _ => Ok(requeued),
        }
    }
}

impl Redrive {
    /// Queues one event. Fails with [`Error::Conflict`] if the event is not eligible.
    async fn retry(&self, conn: &mut Conn<'_>, seq: i64, now_ms: i64) -> Result<()> {
        let state = read_state(conn, seq).await?;
        let status = state
            .retryable_status()
            .map_err(|problem| Error::Conflict { problem })?;

        let note = self.note.as_deref();
        if !requeue(conn, (seq, status), &Requeue::Retry, note, now_ms).await? {
            let problem = format!("the payload of {} is gone", state.event_id);
            return Err(Error::Conflict { problem });
        }
        Ok(())
    }
}

/// Queues an event, and records that in its history.
/// Returns `false` if the event no longer has this status, or its payload is gone.
pub(super) async fn requeue(
    conn: &mut Conn<'_>,
    (seq, status): (i64, Status),
    how: &Requeue,
    note: Option<&str>,
    now_ms: i64,
) -> Result<bool> {
    let (sql, reason, also) = match how {
        Requeue::Retry => (requeue!(""), Reason::Redriven, Vec::new()),
        Requeue::Replay { effects, before } => {
            let effects = effects.as_ref().map(|names| serde_json::json!(names));
            let before = before.as_ref().map(|state| serde_json::json!(state));
            (
                requeue!(", response = null, chosen_effects = ?, state_before_replay = ?"),
                Reason::Replayed,
                Vec::from([effects, before].map(|json| json.map(|json| json.to_string()))),
            )
        }
    };

    let mut values = vec![Value::Text(reason.code()), now_ms.into()];
    values.extend(also.iter().map(|json| Value::from(json.as_deref())));
    values.extend([seq.into(), Value::Text(status.code())]);
    if conn.execute(sql, &values).await.step(Redrive::STEP)? != 1 {
        return Ok(false);
    }

    let attempt = Attempt {
        message: note.map(storable),
        ..operator_attempt(seq, now_ms, Status::Received, reason)
    };
    insert_attempts(conn, &[attempt]).await?;
    Ok(true)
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
        let placeholders = vec!["?"; values.len()].join(", ");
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
    let values = [seq.into()];
    conn.query_one(STATE, &values, stored_state)
        .await
        .step("read an event's status")?
        .ok_or_else(|| Error::NotFound {
            what: "event",
            name: format!("number {seq}"),
        })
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
