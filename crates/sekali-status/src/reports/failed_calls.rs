//! Lists the calls of an application that have failed, including those whose event was finished by
//! a later call.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, NamedRow, Transaction, Value};
use sekali_model::reason::Status;

/// One failed attempt to send an event to a destination or to its source's forward.
#[derive(Clone, Debug)]
pub struct FailedCall {
    /// The destination, or `None` for a forward.
    pub destination: Option<String>,
    /// The id that the sender gave the event.
    pub event_id: String,
    /// The error of this attempt.
    pub error: String,
    /// The status that the message or the forwarded event has now.
    pub status: Option<Status>,
    /// What its last attempt said: an error, or which handlers ran.
    pub last_answer: Option<String>,
}

/// Lists the failed calls for a source's events above a sequence number.
/// The answer `wait` is not a failure.
#[derive(Clone, Debug)]
pub struct ListFailedCalls {
    /// The source.
    pub source: String,
    /// The sequence number of the last event to leave out.
    pub after_event: i64,
}

const OF_MESSAGES: &str = "select o.destination, i.event_id, a.message, o.processing_status, o.error_message \
    from webhook_inbox i join webhook_outbox o on o.inbox_seq = i.seq join webhook_outbox_attempts a on a.message_seq = o.seq \
    where i.source = ? and i.seq > ? and a.status in ('failed', 'dead_letter') and a.reason <> 'waiting_for_row' order by a.id";

const OF_FORWARDS: &str = "select i.event_id, a.message, i.processing_status, i.error_message \
    from webhook_inbox i join webhook_attempts a on a.inbox_seq = i.seq \
    where i.source = ? and i.seq > ? and a.reason in ('handler_failed', 'forward_failed') order by a.id";

impl Transaction for ListFailedCalls {
    type Output = Vec<FailedCall>;
    const STEP: &'static str = "list failed calls";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<FailedCall>> {
        let values = [Value::Text(&self.source), self.after_event.into()];
        let read = |row: &NamedRow<'_>, destination| {
            Ok(FailedCall {
                destination,
                event_id: row.get("event_id")?,
                error: row.get::<Option<String>>("message")?.unwrap_or_default(),
                status: row.get("processing_status")?,
                last_answer: row.get("error_message")?,
            })
        };

        let forwards = conn.query(OF_FORWARDS, &values, |row| read(row, None));
        let mut calls = forwards.await.step(Self::STEP)?;
        let messages = conn.query(OF_MESSAGES, &values, |row| {
            read(row, row.get("destination")?)
        });
        calls.extend(messages.await.step(Self::STEP)?);
        Ok(calls)
    }
}
