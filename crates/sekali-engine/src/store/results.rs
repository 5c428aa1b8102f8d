//! Reads what became of events and of their messages, for a test that has just delivered them.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, from_row};
use sekali_model::reason::{Reason, Status};

/// The state of an event.
#[derive(Clone, Debug)]
pub struct EventState {
    /// The event's sequence number.
    pub seq: i64,
    /// The event's status.
    pub status: Option<Status>,
    /// The reason for that status.
    pub reason: Option<Reason>,
    /// What went wrong, or what else a reader should know.
    pub message: Option<String>,
    /// When the event is next due, in milliseconds UTC.
    pub due_at_ms: Option<i64>,
}

/// Reads the states of all events from `from_seq` on.
pub struct ReadEventResults {
    /// The first event's sequence number.
    pub from_seq: i64,
}

impl Transaction for ReadEventResults {
    type Output = Vec<EventState>;
    const STEP: &'static str = "read the states of events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const ALL: &str = "select seq, processing_status, status_reason, error_message, next_attempt_at \
            from webhook_inbox where seq >= ? order by seq";
        conn.query(ALL, &[self.from_seq.into()], |row| {
            Ok(EventState {
                seq: row.get("seq")?,
                status: row.get("processing_status")?,
                reason: row.get("status_reason")?,
                message: row.get("error_message")?,
                due_at_ms: row.get("next_attempt_at")?,
            })
        })
        .await
        .step(Self::STEP)
    }
}

/// A message in the outbox.
#[derive(Clone, Debug)]
pub struct QueuedMessage {
    /// The sequence number of the message's event.
    pub inbox_seq: i64,
    /// The id of the destination.
    pub destination: String,
    /// The topic that brokers route by.
    pub topic: Option<String>,
    /// The output of the transform. If it is `None`, the message sends the event's body.
    pub body: Option<Vec<u8>>,
    /// Why the transform failed, if it did.
    pub problem: Option<String>,
}

/// Reads the messages of all events from `from_seq` on.
pub struct ReadQueuedMessages {
    /// The first event's sequence number.
    pub from_seq: i64,
}

impl Transaction for ReadQueuedMessages {
    type Output = Vec<QueuedMessage>;
    const STEP: &'static str = "read the messages of events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const ALL: &str = "select inbox_seq, destination, topic, body, error_message, status_reason \
            from webhook_outbox where inbox_seq >= ? order by inbox_seq, seq";
        conn.query(ALL, &[self.from_seq.into()], |row| {
            let mut message = from_row!(row => QueuedMessage {
                inbox_seq, destination, topic, body,
                problem: row.get("error_message")?,
            });

            // Any other error is about sending the message, not about building it.
            let reason: Option<Reason> = row.get("status_reason")?;
            if reason != Some(Reason::TransformFailed) {
                message.problem = None;
            }
            Ok(message)
        })
        .await
        .step(Self::STEP)
    }
}
