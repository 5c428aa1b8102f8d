//! Redrives and discards messages.

use std::collections::BTreeSet;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, Select, Update, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value, from_row};
use sekali_engine::store::outbox::wake;
use sekali_model::error::storable;
use sekali_model::reason::{Reason, Status};
use sekali_status::is_replaced;

/// An operator action on failed messages or dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageAction {
    /// Sends them again and resets their attempt count.
    Redrive,
    /// Drops them unsent, which unblocks later messages.
    Discard,
}

/// Redrives or discards messages. Skips those that are queued, in flight or finished.
#[derive(Clone, Debug)]
pub struct ChangeMessages {
    /// The messages' sequence numbers.
    pub seqs: Vec<i64>,
    /// The action to take.
    pub act: MessageAction,
}

/// Whether an operator may redrive or discard a row of `webhook_outbox`.
macro_rules! can_change {
    () => {
        "(processing_status in ('dead_letter', 'failed') or processing_status = 'received' and status_reason = 'waiting_for_row')"
    };
}
pub(crate) use can_change;

/// A message that an operator may change.
struct FailedMessage {
    seq: i64,
    order_key: Option<i64>,
    status_reason: Option<Reason>,
    is_replaced: bool,
    /// Whether a later message with the same order key has been sent.
    is_late: bool,
}

impl FailedMessage {
    /// Returns whether it is safe to send the message again.
    ///
    /// If its transform failed, it has no body, and the untransformed payload would be sent.
    /// If a replay has replaced it, it would be delivered twice, under two ids.
    fn can_redrive(&self) -> bool {
        self.status_reason != Some(Reason::TransformFailed) && !self.is_replaced
    }
}

/// `is_late` reads a key's later messages until it finds a sent one. That is slow only if one
/// entity has many thousands of unsent messages.
static LOCK_FAILED: Select = Select::new(
    concat!(
        "seq, order_key, status_reason, case when ",
        is_replaced!(),
        " then 1 else 0 end as is_replaced, case when order_key is not null and exists ( \
         select 1 from webhook_outbox l where l.order_key = o.order_key and l.seq > o.seq \
         and l.processing_status = 'processed') then 1 else 0 end as is_late"
    ),
    "webhook_outbox o",
    concat!("seq = {0} and ", can_change!()),
    &[Kind::Int],
)
.locking();

static CHANGE: Update = Update::new(
    "webhook_outbox",
    "processing_status = {1}, status_reason = {2}, next_attempt_at = {3}, processed_at = {4}, \
     stale = coalesce({5}, stale), attempts = 0, lease_until = null, lease_holder = null",
    "seq = {0}",
    &[
        Kind::Int,
        Kind::Key,
        Kind::Key,
        Kind::Int,
        Kind::Int,
        Kind::Int,
    ],
);

impl Transaction for ChangeMessages {
    /// How many were changed.
    type Output = usize;
    const STEP: &'static str = "change messages";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<usize> {
        Ok(self.change(conn).await?.len())
    }
}

impl ChangeMessages {
    /// Changes the messages, and returns the sequence numbers of those that were changed.
    pub(crate) async fn change(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        conn.wake_nodes().await?;
        let now_ms = conn.now_ms().await.step(Self::STEP)?;

        let is_redrive = self.act == MessageAction::Redrive;
        let mut messages = self.lock_failed(conn).await?;
        messages.retain(|message| !is_redrive || message.can_redrive());
        if messages.is_empty() && !self.seqs.is_empty() {
            return Err(self.why_unchanged(conn).await?);
        }

        let (status, reason, due_at) = match self.act {
            MessageAction::Redrive => (Status::Received, Reason::Redriven, Some(now_ms)),
            MessageAction::Discard => (Status::Discarded, Reason::DiscardedByOperator, None),
        };
        let done_at = due_at.is_none().then_some(now_ms);
        let mut rows = ValueRows::with_capacity(6, messages.len());
        for message in &messages {
            rows.push([
                Value::Int(message.seq),
                Value::Text(status.code()),
                Value::Text(reason.code()),
                due_at.into(),
                done_at.into(),
                (is_redrive && message.is_late).then_some(1_i64).into(),
            ]);
        }
        let changed = conn.change(BulkWrite::update(&CHANGE, rows)).await;
        changed.step(Self::STEP)?;

        // Discarded messages no longer block their successors.
        if !is_redrive {
            let ordered = messages
                .iter()
                .filter_map(|message| Some((message.order_key?, message.seq)));
            wake(conn, &Vec::from_iter(ordered), now_ms).await?;
        }
        Ok(messages.iter().map(|message| message.seq).collect())
    }

    /// Locks those of the messages that an operator may change, oldest first.
    async fn lock_failed(&self, conn: &mut Conn<'_>) -> Result<Vec<FailedMessage>> {
        let seqs = ValueRows::from_iter(BTreeSet::from_iter(self.seqs.iter().copied()));
        let found = conn.select_each(&LOCK_FAILED, &seqs, |row| {
            Ok(from_row!(row => FailedMessage { seq, order_key, status_reason, is_replaced, is_late }))
        });
        let found = found.await.step(Self::STEP)?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Returns the error for an action that can change none of its messages.
    async fn why_unchanged(&self, conn: &mut Conn<'_>) -> Result<Error> {
        if let [seq] = &self.seqs[..] {
            const EXISTS: &str = "select seq from webhook_outbox where seq = ?";
            let number = [(*seq).into()];
            let known = conn.query_value::<i64>(EXISTS, &number).await;
            if known.step(Self::STEP)?.is_none() {
                return Ok(Error::NotFound {
                    what: "message",
                    name: seq.to_string(),
                });
            }
        }
        let problem = "only failed messages and dead letters can be redriven or discarded. A \
                       message can only be discarded, and not redriven, if its transform failed \
                       or a replay has replaced it";
        Ok(Error::Conflict {
            problem: problem.into(),
        })
    }
}

/// Redrives messages, and records a note among the attempts of each.
/// The outcome of a bulk retry is found by these notes.
#[derive(Clone, Debug)]
pub struct RetryMessages {
    redrive: ChangeMessages,
    note: String,
}

impl RetryMessages {
    /// Selects the messages with these sequence numbers.
    pub fn new(seqs: Vec<i64>, note: &str) -> Self {
        Self {
            redrive: ChangeMessages {
                seqs,
                act: MessageAction::Redrive,
            },
            note: note.to_owned(),
        }
    }
}

/// The note's text is stored in `message`, because an erasure clears that column.
static RETRY_NOTES: Insert = Insert::new(
    "webhook_outbox_attempts",
    &[
        ("message_seq", Kind::Int),
        ("kind", Kind::Key),
        ("attempt", Kind::Int),
        ("started_at", Kind::Int),
        ("duration_us", Kind::Int),
        ("status", Kind::Key),
        ("reason", Kind::Key),
        ("message", Kind::Text),
    ],
    OnConflict::Fail,
);

impl Transaction for RetryMessages {
    /// How many were queued.
    type Output = usize;
    const STEP: &'static str = "retry messages";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<usize> {
        let seqs = self.redrive.change(conn).await?;
        note_retries(conn, &seqs, &self.note).await?;
        Ok(seqs.len())
    }
}

/// Records a note among the attempts of each of these messages.
pub(crate) async fn note_retries(conn: &mut Conn<'_>, seqs: &[i64], note: &str) -> Result<()> {
    const STEP: &str = RetryMessages::STEP;
    let now_ms = conn.now_ms().await.step(STEP)?;
    let note = storable(note);
    let mut rows = ValueRows::with_capacity(8, seqs.len());
    for seq in seqs {
        rows.push([
            Value::Int(*seq),
            Value::Text("retry_note"),
            Value::Int(0),
            now_ms.into(),
            Value::Int(0),
            Value::Text(Status::Received.code()),
            Value::Text(Reason::Redriven.code()),
            Value::Text(&note),
        ]);
    }
    conn.change(BulkWrite::insert(&RETRY_NOTES, rows))
        .await
        .step(STEP)
        .map(drop)
}
