//! Adds the run of a single handler to an event's history.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::store::attempts::insert_attempts;
use sekali_engine::store::operator_attempt;
use sekali_model::error::storable;
use sekali_model::handled::HandlerReport;
use sekali_model::reason::{Reason, Status};
use sekali_sources::app::{missed_in, summarize};

/// Writes a note, and corrects the messages whose summary lists the handler as not run.
pub(super) struct NoteRun {
    pub(super) seq: i64,
    pub(super) status: Status,
    pub(super) destination: String,
    pub(super) handler: String,
    pub(super) is_late: bool,
    /// What the receipt said before the run.
    pub(super) receipt: HandlerReport,
    /// The application's answer, if the event had no receipt, so that all of its handlers have run.
    pub(super) first_answer: Option<HandlerReport>,
    /// Who asked for it, and why.
    pub(super) by: String,
}

impl NoteRun {
    /// Returns the summary that a replay would get from now on.
    fn summary(&self) -> String {
        if let Some(answer) = &self.first_answer {
            return summarize(answer, "").1;
        }

        let mut receipt = self.receipt.clone();
        receipt.missed.retain(|name| *name != self.handler);
        let names = if self.is_late {
            &mut receipt.late
        } else {
            &mut receipt.ran
        };
        names.push(self.handler.clone());
        // The type only matters if no handler matched.
        summarize(&receipt, "").1
    }
}

impl Transaction for NoteRun {
    type Output = ();
    const STEP: &'static str = "note that a handler has run";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const SUMMARIES: &str = "select seq, error_message from webhook_outbox \
            where inbox_seq = ? and destination = ? and processing_status = 'processed' and error_message is not null";
        const CORRECT: &str = "update webhook_outbox set error_message = ?, status_reason = nullif(status_reason, 'no_effect') \
            where seq = ? and error_message is not null";

        let of_event = [self.seq.into(), Value::Text(&self.destination)];
        let summaries = conn.query(SUMMARIES, &of_event, |row| {
            Ok((row.get::<i64>("seq")?, row.get::<String>("error_message")?))
        });
        for (seq, summary) in summaries.await.step(Self::STEP)? {
            if self.first_answer.is_some() || missed_in(&summary).any(|name| name == self.handler) {
                conn.execute(CORRECT, &[Value::Text(&self.summary()), seq.into()])
                    .await
                    .step(Self::STEP)?;
            }
        }

        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let Self {
            handler,
            destination,
            by,
            ..
        } = self;
        let result = if self.is_late {
            "skipped it as late"
        } else {
            "ran"
        };
        let text = if self.first_answer.is_some() {
            format!("sent to {destination} again for the handler {handler}, which {result}; {by}")
        } else {
            format!("sent to the handler {handler} of {destination} alone, which {result}; {by}")
        };
        let mut note = operator_attempt(self.seq, now_ms, self.status, Reason::Replayed);
        note.message = Some(storable(&text));
        insert_attempts(conn, &[note]).await
    }
}
