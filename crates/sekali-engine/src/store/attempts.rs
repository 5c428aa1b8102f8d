//! Attempt rows: one for every try at applying an event, with the decision of each effect.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, Select, ValueRows};
use sekali_db::{Conn, Kind, Value};
use sekali_model::reason::{Reason, Status};
use sekali_order::PastAttempt;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// One try at applying an event.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The event's sequence number.
    pub(crate) seq: i64,
    /// The attempt number, starting at 1. Operator actions have 0.
    pub(crate) attempt: i64,
    /// When the attempt started, in milliseconds UTC.
    pub(crate) started_at_ms: i64,
    /// How long the attempt took, in microseconds.
    pub(crate) duration_us: i64,
    /// The event's status after the attempt.
    pub(crate) status: Status,
    /// The reason for that status.
    pub(crate) reason: Option<Reason>,
    /// A human-readable explanation.
    pub message: Option<String>,
    /// The decision of each effect, as a JSON array.
    pub(crate) decisions: String,
}

static ATTEMPTS: Insert = Insert::new(
    "webhook_attempts",
    &[
        ("inbox_seq", Kind::Int),
        ("attempt", Kind::Int),
        ("started_at", Kind::Int),
        ("duration_us", Kind::Int),
        ("status", Kind::Key),
        ("reason", Kind::Key),
        ("message", Kind::Text),
        ("decisions", Kind::Text),
    ],
    OnConflict::Fail,
);

impl Attempt {
    /// Replaces the attempt's explanation with an operator's note.
    #[must_use]
    pub fn with_note(self, note: &str) -> Self {
        Self {
            message: Some(sekali_model::error::storable(note)),
            ..self
        }
    }

    /// Sets how long it took.
    #[must_use]
    pub fn lasting(self, duration_us: i64) -> Self {
        Self {
            duration_us,
            ..self
        }
    }
}

/// Records attempts in their events' histories.
pub async fn insert_attempts(conn: &mut Conn<'_>, attempts: &[Attempt]) -> Result<()> {
    conn.change_all(&[record(attempts)])
        .await
        .step("record attempts")
        .map(drop)
}

/// Builds the insert for attempt rows.
pub(super) fn record(attempts: &[Attempt]) -> BulkWrite<'_> {
    let mut rows = ValueRows::with_capacity(8, attempts.len());
    for attempt in attempts {
        rows.push([
            attempt.seq.into(),
            attempt.attempt.into(),
            attempt.started_at_ms.into(),
            attempt.duration_us.into(),
            Value::Text(attempt.status.code()),
            attempt.reason.map(Reason::code).into(),
            attempt.message.as_deref().into(),
            Value::Text(&attempt.decisions),
        ]);
    }
    BulkWrite::insert(&ATTEMPTS, rows)
}

/// What an attempt has recorded about one effect.
#[derive(Deserialize)]
pub(super) struct RecordedDecision {
    pub(super) effect: String,
    decision: String,
    /// The columns that a late event wrote.
    pub(super) columns: Option<Vec<String>>,
    #[serde(default)]
    stale: bool,
}

impl RecordedDecision {
    /// Returns whether the effect wrote a row, queued a message or ran a handler.
    pub(super) fn has_run(&self) -> bool {
        self.decision == "applied"
    }
}

/// Decodes the column `decisions`, which says what each effect did in an attempt.
///
/// A damaged record is logged and counts as empty.
/// Failing would not help, because no command can restore the record.
pub(super) fn decode_decisions<T: DeserializeOwned>(seq: i64, json: &str) -> Vec<T> {
    serde_json::from_str(json).unwrap_or_else(|_| {
        tracing::error!(
            target: "sekali::store",
            event = "event.attempt_damaged",
            seq,
            "the record of an attempt is damaged, so a replay or rebuild may misjudge this event; check its rows"
        );
        Vec::new()
    })
}

/// Reads an event's attempts and replays, oldest first.
pub async fn read_attempts(conn: &mut Conn<'_>, seq: i64) -> Result<Vec<PastAttempt>> {
    let mut found = read_attempts_of_each(conn, &[seq]).await?;
    Ok(found.pop().unwrap_or_default())
}

/// Reads the attempts and replays of each event, oldest first.
pub(crate) async fn read_attempts_of_each(
    conn: &mut Conn<'_>,
    seqs: &[i64],
) -> Result<Vec<Vec<PastAttempt>>> {
    // Rows with `attempt = 0` record an operator's actions. Of those, only replays are read.
    static ALL: Select = Select::new(
        "inbox_seq, decisions, attempt, status, started_at, reason, id",
        "webhook_attempts",
        "inbox_seq = {0} and (attempt > 0 or reason = 'replayed')",
        &[Kind::Int],
    );

    let seqs: ValueRows<'_> = seqs.iter().copied().collect();
    let attempts = conn.select_each(&ALL, &seqs, |row| {
        let decisions: Vec<RecordedDecision> =
            decode_decisions(row.get("inbox_seq")?, &row.get::<String>("decisions")?);
        let is_replay = row.get::<i64>("attempt")? == 0;
        let status = row.get("status")?;
        let has_run = !is_replay && status == Some(Status::Processed);
        let attempt = PastAttempt {
            started_at_ms: row.get("started_at")?,
            was_newest: has_run && decisions.iter().all(|decision| !decision.stale),
            is_replay,
            status,
            reason: row.get("reason")?,
        };
        Ok((row.get::<i64>("id")?, attempt))
    });

    let oldest_first = |mut attempts: Vec<(i64, PastAttempt)>| {
        attempts.sort_by_key(|(id, _)| *id);
        attempts.into_iter().map(|(_, attempt)| attempt).collect()
    };
    let attempts = attempts.await.step("read the attempts of events")?;
    Ok(attempts.into_iter().map(oldest_first).collect())
}
