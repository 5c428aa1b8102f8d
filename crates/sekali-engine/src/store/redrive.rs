//! Queues stored events again, for a redrive or a replay.
//! Each gets an attempt row, which appears in its history.

use sekali_db::error::{DbError, Error, Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, NamedRow, Transaction, Value};
use sekali_model::error::storable;
use sekali_model::reason::{Detail, Reason, Status};

use super::attempts::{Attempt, insert_attempts};
use super::details;
use super::scan::EventFilter;
use crate::detail_columns;

/// Retries events now: dead letters, events that wait for a retry, and events that an application
/// refused.
#[derive(Clone, Debug)]
pub struct Redrive {
    /// The events' sequence numbers.
    pub seqs: Vec<i64>,
    /// Whether to also replay finished events. Ordering and guards still apply.
    pub force: bool,
    /// Who requested this and why. Shown in each event's history.
    pub note: Option<String>,
}

/// Schedules an event with a fresh count of attempts, if its status is unchanged and its payload
/// still exists.
///
/// A replay clears the stored answer, so that the application is called again. A redrive keeps it.
///
/// Parameters: reason, due time, whether this is a replay, `seq`, expected status.
const REQUEUE: &str = "update webhook_inbox set processing_status = 'received', status_reason = ?, attempts = 0, \
    next_attempt_at = ?, lease_until = null, lease_holder = null, error_message = null, processed_at = null, \
    response = case when ? = 0 then response end \
    where seq = ? and processing_status = ? and exists (select 1 from webhook_payloads p where p.seq = webhook_inbox.seq)";

const STATE: &str =
    "select processing_status, event_id, attempts, status_reason from webhook_inbox where seq = ?";

/// An event's state before an operator action.
pub struct StoredState {
    /// The event's status, or `None` if a later release wrote one that this release does not know.
    pub status: Option<Status>,
    /// The sender's id of the event.
    pub event_id: String,
    attempts: i64,
    reason: Option<Reason>,
}

impl Transaction for Redrive {
    /// The number of requeued events. Ineligible events are skipped.
    /// It is an error if all are ineligible.
    type Output = usize;
    const STEP: &'static str = "redrive events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<usize> {
        self.requeue_all(conn, None).await
    }
}

impl Redrive {
    /// Queues the eligible events. With `only_from`, an event that has another status is not
    /// eligible.
    async fn requeue_all(&self, conn: &mut Conn<'_>, only_from: Option<Status>) -> Result<usize> {
        conn.wake_nodes().await?;
        let now_ms = conn.now_ms().await.step(Self::STEP)?;

        let mut requeued = 0;
        let mut first_conflict = None;
        for seq in &self.seqs {
            match self.requeue(conn, *seq, only_from, now_ms).await {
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

    /// Queues one event and records that in its history.
    /// Fails with [`Error::Conflict`] if the event is not eligible.
    async fn requeue(
        &self,
        conn: &mut Conn<'_>,
        seq: i64,
        only_from: Option<Status>,
        now_ms: i64,
    ) -> Result<()> {
        let state = read_state(conn, seq).await?;
        let status = self.check_eligible(&state)?;
        if only_from.is_some_and(|expected| expected != status) {
            let problem = format!("{} has run in the meantime", state.event_id);
            return Err(Error::Conflict { problem });
        }

        let reason = if self.force {
            Reason::Replayed
        } else {
            Reason::Redriven
        };
        let values = [
            Value::Text(reason.code()),
            now_ms.into(),
            i64::from(self.force).into(),
            seq.into(),
            Value::Text(status.code()),
        ];
        if conn.execute(REQUEUE, &values).await.step(Self::STEP)? != 1 {
            let problem = format!("the payload of {} is gone", state.event_id);
            return Err(Error::Conflict { problem });
        }

        let attempt = Attempt {
            message: self.note.as_deref().map(storable),
            ..operator_attempt(seq, now_ms, Status::Received, reason)
        };
        insert_attempts(conn, &[attempt]).await
    }

    /// Returns the event's current status if it can be redriven, or an error that says why not.
    fn check_eligible(&self, state: &StoredState) -> Result<Status> {
        let id = &state.event_id;
        let why = state.reason.map_or("", Reason::sentence);

        let problem = match state.status {
            // Only an operator's discard has that reason.
            // Any other discarded event is a reconciled one that gave way to its webhook.
            Some(Status::Discarded) if state.reason != Some(Reason::DiscardedByOperator) => {
                format!("{id} was replaced by its webhook")
            }
            Some(Status::Discarded) if state.attempts == 0 => {
                format!(
                    "{id} was unusable when it arrived and has been discarded, so it can never be applied"
                )
            }
            // The event became a dead letter at admission, so its fields must be read from the body
            // again first.
            Some(Status::DeadLetter) if state.attempts == 0 => {
                format!(
                    "{id} was unusable when it arrived: {why} Correct the source, then redrive it by its id or with --unusable"
                )
            }
            Some(status @ (Status::DeadLetter | Status::Failed)) => return Ok(status),
            Some(Status::Processed) if state.reason == Some(Reason::MessageRefused) => {
                return Ok(Status::Processed);
            }
            Some(Status::Received | Status::Processing) => {
                format!("{id} is already queued or being processed")
            }
            Some(Status::Erased) => format!("the payload of {id} was erased"),
            Some(status) if self.force => return Ok(status),
            _ => format!("{id} is finished; applying it again needs a replay with --force"),
        };
        Err(Error::Conflict { problem })
    }
}

/// Finds the events that a [`Redrive`] would queue, oldest first.
#[derive(Clone, Debug)]
pub struct FindRedrivable(Redrive);

impl FindRedrivable {
    /// Creates the query. The arguments are those of [`Redrive`].
    pub fn new(seqs: &[i64], force: bool) -> Self {
        Self(Redrive {
            seqs: seqs.to_vec(),
            force,
            note: None,
        })
    }
}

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
        let Self(redrive) = self;
        if redrive.seqs.is_empty() {
            return Ok(Vec::new());
        }

        let rows: ValueRows<'_> = redrive.seqs.iter().copied().collect();
        let found = conn.select_all(&WITH_PAYLOAD, &rows, |index, row| {
            let is_eligible = redrive.check_eligible(&stored_state(row)?).is_ok();
            Ok(if is_eligible {
                Some(redrive.seqs[index])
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

/// Chooses the events that a replay applies again, among those that match its filter.
///
/// | the replay                                | chooses                                                     |
/// | ----------------------------------------- | ----------------------------------------------------------- |
/// | is forced                                 | all                                                         |
/// | asks for the status `ignored_unmatched`   | the live events that were ignored by a source set to `test` |
/// | is any other                              | all that are not overtaken, of which only failed ones run   |
///
/// Example: a source has no effects for a week, while an old handler still credits the payments.
/// Then it gets its effects, and by mistake `environment = "test"`. The events of both times are
/// `ignored_unmatched`, but only the later ones are unpaid.
#[derive(Clone, Debug)]
pub struct ChooseReplayed {
    seqs: Vec<i64>,
    force: bool,
    is_for_ignored: bool,
}

impl ChooseReplayed {
    /// Creates the query for some of the events that match a replay's filter.
    pub fn new(seqs: &[i64], filter: &EventFilter, force: bool) -> Self {
        Self {
            seqs: seqs.to_vec(),
            force,
            is_for_ignored: filter.status == Some(Status::IgnoredUnmatched),
        }
    }

    /// Chooses the events and queues them, with a note for their history.
    /// Returns how many were queued.
    pub(crate) async fn queue(&self, conn: &mut Conn<'_>, note: &str) -> Result<usize> {
        let redrive = Redrive {
            note: Some(note.to_owned()),
            ..self.run(conn).await?
        };

        // An ignored event is finished, so it has to be forced.
        // But the operator has not asked to apply anything twice.
        //
        // Example: the command is run twice, and two nodes choose the same payment. The first
        // queues it, and a worker credits it before the second gets to it. The second must then
        // leave it alone.
        let only_from = if self.is_for_ignored && !self.force {
            Some(Status::IgnoredUnmatched)
        } else {
            None
        };
        redrive.requeue_all(conn, only_from).await
    }
}

static DETAILS: Select = Select::new(
    detail_columns!(),
    "webhook_inbox",
    "seq = {0}",
    &[Kind::Int],
);

impl Transaction for ChooseReplayed {
    /// The redrive of the chosen events, without a note.
    type Output = Redrive;
    const STEP: &'static str = "choose the events to replay";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Redrive> {
        let mut seqs = self.seqs.clone();
        let redrive = |seqs, force| Redrive {
            seqs,
            force,
            note: None,
        };
        if self.force || seqs.is_empty() {
            return Ok(redrive(seqs, self.force));
        }
        if !self.is_for_ignored {
            return Ok(redrive(WithoutOvertaken(seqs).run(conn).await?, false));
        }

        let rows: ValueRows<'_> = self.seqs.iter().copied().collect();
        let found = conn.select_all(&DETAILS, &rows, |index, row| {
            Ok((self.seqs[index], details::of_event(row)?))
        });
        seqs.clear();
        for (seq, detail) in found.await.step(Self::STEP)? {
            if detail == Some(Detail::LiveIgnored) {
                seqs.push(seq);
            }
        }
        seqs.sort_unstable();
        Ok(redrive(seqs, true))
    }
}

fn stored_state(row: &NamedRow<'_>) -> Result<StoredState, DbError> {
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
