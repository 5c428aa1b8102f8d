//! Retries whichever parts of events have failed: their effects, their handlers or their messages.
//!
//! A part that has succeeded never runs again. That takes a replay.

use std::collections::BTreeSet;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, Transaction};
use sekali_engine::store::attempts::insert_attempts;
use sekali_engine::store::{FindRedrivable, NotedAction, Redrive, operator_attempt};
use sekali_model::reason::{Reason, Status};
use sekali_model::text::shell_word;
use sekali_status::is_replaced;
use serde::{Deserialize, Serialize};

use crate::messages::{ChangeMessages, MessageAction, can_change, note_retries};

/// Retries the failed parts of events.
/// Skips the events that have none, and fails if that leaves nothing.
#[derive(Clone, Debug)]
pub struct RetryEvents {
    /// The events' sequence numbers.
    pub seqs: Vec<i64>,
    /// Who asked for this and why, for each event's history.
    pub note: Option<String>,
}

/// Identifies a retry in the console, so that its outcome can be read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RetryReceipt {
    /// A random id.
    pub id: u32,
    /// The destination whose messages were retried. If absent, events were.
    pub destination: Option<String>,
    /// When queueing began, in milliseconds UTC on the database's clock.
    pub since: i64,
    /// When queueing ended, in milliseconds UTC on the database's clock.
    pub until: i64,
    /// How many were queued.
    pub count: u32,
    /// How many overtaken events were skipped.
    #[serde(default)]
    pub overtaken: usize,
}

impl RetryReceipt {
    /// Creates the receipt for a retry that begins now.
    pub fn new(destination: Option<String>, now_ms: i64) -> Self {
        Self {
            id: fastrand::u32(..),
            destination,
            since: now_ms,
            until: now_ms,
            count: 0,
            overtaken: 0,
        }
    }

    /// Returns the text with which the note of each retried event or message must start.
    pub fn label(&self) -> String {
        format!("retry {:08x}", self.id)
    }

    /// Returns the query for the retry's outcome.
    pub fn outcome(&self) -> NotedAction {
        NotedAction {
            label: self.label(),
            is_of_messages: self.destination.is_some(),
            since_ms: self.since,
            until_ms: self.until,
            count: self.count.into(),
        }
    }
}

/// A message that is not delivered yet.
struct UnsentMessage {
    seq: i64,
    event_seq: i64,
    destination: String,
    can_retry: bool,
    /// False if its transform failed.
    is_built: bool,
    is_replaced: bool,
}

static UNSENT: Select = Select::new(
    concat!(
        "seq, inbox_seq, destination, status_reason, case when ",
        can_change!(),
        " then 1 else 0 end as can_change, case when ",
        is_replaced!(),
        " then 1 else 0 end as is_replaced"
    ),
    "webhook_outbox o",
    "inbox_seq = {0} and processing_status in ('received', 'processing', 'failed', 'dead_letter')",
    &[Kind::Int],
);

async fn unsent(conn: &mut Conn<'_>, seqs: &[i64]) -> Result<Vec<UnsentMessage>> {
    let rows: ValueRows<'_> = seqs.iter().copied().collect();
    let found = conn.select_all(&UNSENT, &rows, |_, row| {
        let is_built = row.get::<Option<Reason>>("status_reason")? != Some(Reason::TransformFailed);
        let is_replaced: bool = row.get("is_replaced")?;
        Ok(UnsentMessage {
            seq: row.get("seq")?,
            event_seq: row.get("inbox_seq")?,
            destination: row.get("destination")?,
            can_retry: is_built && !is_replaced && row.get("can_change")?,
            is_built,
            is_replaced,
        })
    });
    let mut found = found.await.step(RetryEvents::STEP)?;
    found.sort_by_key(|message| message.seq);
    Ok(found)
}

impl Transaction for RetryEvents {
    /// The number of events of which a part will be retried.
    type Output = usize;
    const STEP: &'static str = "retry events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<usize> {
        let redrivable = FindRedrivable(self.seqs.clone()).run(conn).await?;
        let unsent = unsent(conn, &self.seqs).await?;
        let failed = || unsent.iter().filter(|message| message.can_retry);
        if redrivable.is_empty() && failed().next().is_none() {
            return match unsent.first() {
                Some(message) => Err(message.why_not()),
                // This fails, with an error that says why the events cannot be redriven.
                None => self.redrive(conn, &self.seqs).await,
            };
        }

        let count = self.redrive(conn, &redrivable).await?;
        let messages = ChangeMessages {
            seqs: failed().map(|message| message.seq).collect(),
            act: MessageAction::Redrive,
        };
        let changed = messages.change(conn).await?;
        if let Some(note) = &self.note {
            note_retries(conn, &changed, note).await?;
        }

        let only_in_messages: BTreeSet<i64> = failed()
            .filter(|message| changed.contains(&message.seq))
            .map(|message| message.event_seq)
            .filter(|seq| !redrivable.contains(seq))
            .collect();
        self.note_retry(conn, &only_in_messages).await?;
        Ok(count + only_in_messages.len())
    }
}

impl RetryEvents {
    async fn redrive(&self, conn: &mut Conn<'_>, seqs: &[i64]) -> Result<usize> {
        let redrive = Redrive {
            seqs: seqs.to_vec(),
            note: self.note.clone(),
        };
        redrive.run(conn).await
    }

    /// Adds the retry to the history of events that are not queued themselves.
    async fn note_retry(&self, conn: &mut Conn<'_>, seqs: &BTreeSet<i64>) -> Result<()> {
        if seqs.is_empty() {
            return Ok(());
        }
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let note = self.note.as_deref().unwrap_or(Reason::Redriven.sentence());
        let attempt = |seq: &i64| {
            operator_attempt(*seq, now_ms, Status::Processed, Reason::Redriven).with_note(note)
        };
        insert_attempts(conn, &Vec::from_iter(seqs.iter().map(attempt))).await
    }
}

impl UnsentMessage {
    /// Explains why the message cannot be retried.
    fn why_not(&self) -> Error {
        let Self {
            seq,
            event_seq,
            destination,
            ..
        } = self;
        let problem = if self.is_replaced {
            format!(
                "a replay has replaced the failed message of #{event_seq} to {destination}; run `sekali messages discard {seq}`"
            )
        } else if self.is_built {
            format!("the message of #{event_seq} to {destination} is already queued or being sent")
        } else {
            format!(
                "the message of #{event_seq} to {destination} could not be built; correct its effect, send it with \
                 `sekali events replay --to {}` and a filter, and then run `sekali messages discard {seq}`",
                shell_word(destination)
            )
        };
        Error::Conflict { problem }
    }
}

/// Finds the events that [`RetryEvents`] would retry, oldest first.
#[derive(Clone, Debug)]
pub struct FindRetryable(pub Vec<i64>);

impl Transaction for FindRetryable {
    type Output = Vec<i64>;
    const STEP: &'static str = "find the events that can be retried";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        if self.0.is_empty() {
            return Ok(Vec::new());
        }
        let mut seqs = BTreeSet::from_iter(FindRedrivable(self.0.clone()).run(conn).await?);
        let unsent = unsent(conn, &self.0).await?;
        let failed = unsent.iter().filter(|message| message.can_retry);
        seqs.extend(failed.map(|message| message.event_seq));
        Ok(Vec::from_iter(seqs))
    }
}
