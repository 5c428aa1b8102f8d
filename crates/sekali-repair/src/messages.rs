//! Redrives and discards messages.

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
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

const CHANGE: &str = concat!(
    "update webhook_outbox set processing_status = ?, status_reason = ?, next_attempt_at = ?, \
    processed_at = ?, stale = case when ? = 1 then 1 else stale end, attempts = 0, lease_until = null, lease_holder = null \
    where seq = ? and coalesce(status_reason, '') <> ? and ",
    can_change!()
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

        // A message whose transform failed has no body.
        // A redrive would send the untransformed payload instead.
        let excluded_reason = match self.act {
            MessageAction::Redrive => Reason::TransformFailed.code(),
            MessageAction::Discard => "-",
        };
        let (status, reason, due_at) = match self.act {
            MessageAction::Redrive => (Status::Received, Reason::Redriven, Some(now_ms)),
            MessageAction::Discard => (Status::Discarded, Reason::DiscardedByOperator, None),
        };
        let done_at = due_at.is_none().then_some(now_ms);

        let mut changed = Vec::new();
        for seq in &self.seqs {
            let (key, is_replaced) = self.read(conn, *seq).await?;
            // If a replay has replaced the message, a redrive would deliver it twice, under two
            // ids.
            if is_replaced && self.act == MessageAction::Redrive {
                continue;
            }

            let is_late =
                self.act == MessageAction::Redrive && is_later_one_sent(conn, key, *seq).await?;
            let values = [
                Value::Text(status.code()),
                Value::Text(reason.code()),
                due_at.into(),
                done_at.into(),
                i64::from(is_late).into(),
                (*seq).into(),
                Value::Text(excluded_reason),
            ];
            if conn.execute(CHANGE, &values).await.step(Self::STEP)? == 1 {
                changed.push((key, *seq));
            }
        }

        // If nothing changed, say why.
        if changed.is_empty()
            && let [seq] = &self.seqs[..]
        {
            const EXISTS: &str = "select seq from webhook_outbox where seq = ?";
            let number = [(*seq).into()];
            let known = conn.query_value::<i64>(EXISTS, &number).await;
            if known.step(Self::STEP)?.is_none() {
                return Err(Error::NotFound {
                    what: "message",
                    name: seq.to_string(),
                });
            }
        }
        if changed.is_empty() && !self.seqs.is_empty() {
            let problem = "only failed messages and dead letters can be redriven or discarded. A \
                           message can only be discarded, and not redriven, if its transform \
                           failed or a replay has replaced it";
            return Err(Error::Conflict {
                problem: problem.into(),
            });
        }

        // Discarded messages no longer block their successors.
        if self.act == MessageAction::Discard {
            let ordered = changed
                .iter()
                .filter_map(|(key, seq)| Some(((*key)?, *seq)));
            wake(conn, &ordered.collect::<Vec<_>>(), now_ms).await?;
        }
        Ok(changed.into_iter().map(|(_, seq)| seq).collect())
    }

    /// Returns a message's order key, and whether a replay has replaced it.
    async fn read(&self, conn: &mut Conn<'_>, seq: i64) -> Result<(Option<i64>, bool)> {
        const MESSAGE: &str = concat!(
            "select order_key, case when ",
            is_replaced!(),
            " then 1 else 0 end as is_replaced from webhook_outbox o where seq = ?"
        );
        let number = [seq.into()];
        let found = conn.query_one(MESSAGE, &number, |row| {
            Ok((row.get("order_key")?, row.get("is_replaced")?))
        });
        Ok(found.await.step(Self::STEP)?.unwrap_or_default())
    }
}

/// Returns whether a later message with the same order key has been sent.
async fn is_later_one_sent(conn: &mut Conn<'_>, key: Option<i64>, seq: i64) -> Result<bool> {
    const LATER: &str = "select 1 from webhook_outbox where order_key = ? and seq > ? and processing_status = 'processed' limit 1";
    let Some(key) = key else { return Ok(false) };
    let later = conn
        .query_value::<i64>(LATER, &[key.into(), seq.into()])
        .await;
    Ok(later.step(ChangeMessages::STEP)?.is_some())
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
