//! Stored answers to synchronous deliveries, whose senders wait until the event is applied.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Select, Update, ValueRows};
use sekali_db::{Conn, Kind, NamedRow, Transaction, Value};
use sekali_model::event::{Answered, StoredAnswer};
use sekali_model::reason::{Reason, Status};

use super::timeout::WORKER_TIMEOUT;

/// Gives an accepted delivery its final outcome.
/// The event's `seq` and the arrival time identify the delivery's row.
static DELIVERY: Update = Update::new(
    "webhook_deliveries",
    "outcome = {2}, reason = {3}, http_status = {4}",
    "inbox_seq = {0} and received_at = {1} and outcome = 'accepted'",
    &[Kind::Int, Kind::Int, Kind::Key, Kind::Key, Kind::Int],
)
.by_index("webhook_deliveries_event");

/// The outcome of a synchronous delivery.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeliveryAnswer {
    /// The sequence number of the delivery's event.
    pub(crate) seq: i64,
    /// When the delivery arrived, in milliseconds UTC.
    pub(crate) received_at_ms: i64,
    pub(crate) status: Status,
    pub(crate) reason: Option<Reason>,
    pub(crate) http_status: u16,
}

/// Builds the update that records the outcomes of synchronous deliveries.
pub(super) fn complete(answers: &[DeliveryAnswer]) -> BulkWrite<'static> {
    let mut rows = ValueRows::with_capacity(5, answers.len());
    for answer in answers {
        rows.push([
            answer.seq.into(),
            answer.received_at_ms.into(),
            Value::Text(answer.status.code()),
            answer.reason.map(Reason::code).into(),
            i64::from(answer.http_status).into(),
        ]);
    }
    BulkWrite::update(&DELIVERY, rows)
}

/// Reads the stored answer from the column `response`, in order to send it to the sender.
///
/// A damaged answer is logged and returned as `None`, so the sender gets Sekali's default answer.
pub(super) fn read_answer(row: &NamedRow<'_>, seq: i64) -> Result<Option<StoredAnswer>, DbError> {
    let Some(bytes) = row.get::<Option<Vec<u8>>>("response")? else {
        return Ok(None);
    };

    let answer = StoredAnswer::from_bytes(&bytes);
    if answer.is_none() && is_damaged(&bytes) {
        tracing::error!(
            target: "sekali::store",
            event = "event.answer_damaged",
            seq,
            "a stored answer is damaged, so a duplicate does not get it; restore it from a backup"
        );
    }
    Ok(answer)
}

/// Returns whether the bytes of the column `response` cannot be decoded.
///
/// There are two valid forms: a final answer, and a refusal that was stored before the event's
/// effects ran.
pub(super) fn is_damaged(bytes: &[u8]) -> bool {
    StoredAnswer::from_bytes(bytes).is_none() && StoredAnswer::from_early_bytes(bytes).is_none()
}

static ANSWERS: Select = Select::new(
    "processing_status, status_reason, response",
    "webhook_inbox",
    "seq = {0}",
    &[Kind::Int],
);

/// Reads the status and stored answer of each event.
pub(crate) struct ReadAnswers {
    pub(crate) seqs: Vec<i64>,
}

impl Transaction for ReadAnswers {
    type Output = HashMap<i64, Answered>;
    const STEP: &'static str = "read answers";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let rows: ValueRows<'_> = self.seqs.iter().copied().collect();
        let answers = conn.select_all(&ANSWERS, &rows, |index, row| {
            let answered = Answered {
                status: row
                    .get::<Option<Status>>("processing_status")?
                    .unwrap_or(Status::Processing),
                reason: row.get("status_reason")?,
                answer: read_answer(row, self.seqs[index])?,
            };
            Ok((self.seqs[index], answered))
        });
        Ok(answers.await.step(Self::STEP)?.into_iter().collect())
    }
}

static STORE_ANSWER: Update = Update::new(
    "webhook_inbox",
    "response = {1}",
    "seq = {0} and processing_status in ('received', 'processing', 'failed')",
    &[Kind::Int, Kind::Bytes],
);

/// Stores applications' answers before the events' other effects run.
/// Skips events that have finished meanwhile.
pub(crate) struct StoreAnswers {
    /// Encoded answers, by event `seq`.
    pub(crate) answers: BTreeMap<i64, Vec<u8>>,
}

impl Transaction for StoreAnswers {
    type Output = ();
    const STEP: &'static str = "store the answers of applications";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    fn runs_only_own_statements(&self) -> bool {
        true
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let mut rows = ValueRows::with_capacity(2, self.answers.len());
        for (seq, answer) in &self.answers {
            rows.push([(*seq).into(), Value::Bytes(answer)]);
        }
        conn.change(BulkWrite::update(&STORE_ANSWER, rows))
            .await
            .step(Self::STEP)
            .map(drop)
    }
}
