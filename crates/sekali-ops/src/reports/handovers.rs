//! What became of events after they were applied: the message that says most about each.

use std::collections::HashMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Rows, Select};
use sekali_db::{Conn, Kind, Transaction};
use sekali_model::reason::{Reason, Status};

/// The state of an event's message.
#[derive(Clone, Debug)]
pub struct Handover {
    /// The message's destination.
    pub destination: String,
    /// Whether that is an application's handlers.
    pub is_for_handlers: bool,
    /// The message's status.
    pub status: Status,
    /// The reason for that status.
    pub reason: Option<Reason>,
    /// The last error, or which handlers ran.
    pub text: Option<String>,
}

impl Handover {
    /// Ranks the messages of one event. The one that most needs attention is the highest.
    fn weight(&self) -> u8 {
        match (self.status, self.reason) {
            (Status::DeadLetter, _) => 6,
            (Status::Failed, _) => 5,
            (Status::Received | Status::Processing, _) => 4,
            (Status::Processed, None) => 3,
            (Status::Processed, Some(Reason::NoEffect)) => 0,
            (Status::Processed, _) => 2,
            _ => 1,
        }
    }
}

/// Reads one message of each event: a dead letter, or else one for an application's handlers.
#[derive(Clone, Debug)]
pub struct ReadHandovers {
    /// The events' numbers in the inbox.
    pub seqs: Vec<i64>,
}

/// A message that only revises a tie is of no interest once it is delivered.
static OF_EVENTS: Select = Select::new(
    "inbox_seq, destination, case when sort_key is null then 0 else 1 end as is_for_handlers, processing_status, status_reason, error_message",
    "webhook_outbox",
    "inbox_seq = {0} and (processing_status = 'dead_letter' \
     or sort_key is not null and (latest_only is null or processing_status <> 'processed'))",
    &[Kind::Int, Kind::Int],
)
.reading("seq", 1, "webhook_outbox_event");

/// As many as an event's page lists.
const MAX_MESSAGES: i64 = 100;

impl Transaction for ReadHandovers {
    type Output = HashMap<i64, Handover>;
    const STEP: &'static str = "read the messages of events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut rows = Rows::with_capacity(2, self.seqs.len());
        for seq in &self.seqs {
            rows.push([(*seq).into(), MAX_MESSAGES.into()]);
        }
        let found = conn.select_all(&OF_EVENTS, &rows, |_, row| {
            let handover = Handover {
                destination: row.get("destination")?,
                is_for_handlers: row.get("is_for_handlers")?,
                status: row
                    .get::<Option<Status>>("processing_status")?
                    .unwrap_or(Status::Received),
                reason: row.get("status_reason")?,
                text: row.get("error_message")?,
            };
            Ok((row.get::<i64>("inbox_seq")?, handover))
        });
        let mut found = found.await.step(Self::STEP)?;
        // A later entry replaces an earlier one.
        found.sort_by_key(|(_, handover)| handover.weight());
        Ok(found.into_iter().collect())
    }
}
