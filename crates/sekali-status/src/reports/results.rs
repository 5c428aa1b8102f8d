//! Computes the result of each event: done, nothing to do, late, dismissed, waiting, retrying or
//! failed.
//!
//! An event's stored status covers only its apply transaction, so it is `processed` even while its
//! handlers still fail. The result also covers what came after. It is never stored, so operators'
//! commands cannot leave it stale. Instead, [`fill_results`] reads the event's attempts and
//! messages, and one pure function in `parts` decides from those and the event's row. Every query
//! that returns events calls it, so commands, the API and the console cannot disagree.
//!
//! The price is that SQL cannot filter by result. Lists find unfinished results through the queues
//! (see `unfinished`), and the others by a bounded scan. A retry of an event queues whichever of
//! its parts have failed.

use std::fmt;
use std::str::FromStr;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, Transaction, from_row};
use sekali_model::reason::Status;
use sekali_model::request_error::committed_in;
use serde::Serialize;

use super::{EventRow, events_by_seq};
use crate::is_replaced;

mod parts;
pub(super) mod unfinished;

use parts::{MessageSummary, ResultEvidence};
pub use unfinished::REFUSALS_AMONG;

const STEP: &str = "read the results of events";
/// How many results one statement reads.
pub(crate) const RESULTS_LEN: usize = 200;

/// What became of an event, in its effects, its handlers and its messages together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[expect(
    missing_docs,
    reason = "with comments, the OpenAPI document would no longer have a plain enum"
)]
pub enum ResultKind {
    Done,
    NothingToDo,
    Late,
    Dismissed,
    #[default]
    Waiting,
    Retrying,
    Failed,
}

impl ResultKind {
    /// All results.
    pub const ALL: [Self; 7] = [
        Self::Done,
        Self::NothingToDo,
        Self::Late,
        Self::Dismissed,
        Self::Waiting,
        Self::Retrying,
        Self::Failed,
    ];

    /// Returns the result's spelling in JSON and in filters.
    pub fn code(self) -> &'static str {
        match self {
            Self::NothingToDo => "nothing_to_do",
            other => other.words(),
        }
    }

    /// Returns the result's label for people.
    pub fn words(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::NothingToDo => "nothing to do",
            Self::Late => "late",
            Self::Dismissed => "dismissed",
            Self::Waiting => "waiting",
            Self::Retrying => "retrying",
            Self::Failed => "failed",
        }
    }

    /// Returns what the result means.
    pub fn sentence(self) -> &'static str {
        match self {
            Self::Done => {
                "The event wrote a row, ran a handler or was delivered to a destination, and no \
                 part of its work is left."
            }
            Self::NothingToDo => {
                "No effect or handler matches the event, or the event changed nothing."
            }
            Self::Late => {
                "The event wrote nothing, because newer events had already written everything that \
                 it would have written, or because its row had moved past the state that it reports."
            }
            Self::Dismissed => {
                "A part of the work has failed, and an operator has given up on it. Other parts may \
                 have succeeded."
            }
            Self::Waiting => "A part of the work is queued, or waits for something that it needs.",
            Self::Retrying => "A part of the work has failed, and Sekali will retry it.",
            Self::Failed => {
                "The event or one of its messages is a dead letter, or the application behind a \
                 forward has refused the event. Other parts of its work may have succeeded."
            }
        }
    }

    /// Returns what a user can do about it, in Markdown.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Done => {
                "Nothing. Once `retention.audit` or `retention.payloads` has passed, an applied \
                 event counts as done even if one of its messages had failed."
            }
            Self::NothingToDo => {
                "If you expected it to do something, `sekali sources types` shows which event \
                 types your effects and handlers match."
            }
            Self::Late => {
                "Usually nothing, because your rows have the newer values. But if `sekali status` \
                 reports `transition_ignored`, a payment or a refund may be missing."
            }
            Self::Dismissed => {
                "`sekali events show ID` says who dismissed it, and why. A replay leaves it out, \
                 unless you name its id."
            }
            Self::Waiting => "`sekali events show ID` says what it waits for.",
            Self::Retrying => "`sekali events show ID` prints the last error.",
            Self::Failed => {
                "`sekali events show ID` prints the error. Remove its cause, and run \
                 `sekali events redrive ID`, because Sekali does not retry it by itself."
            }
        }
    }

    /// Returns whether the result will change without an operator's help.
    pub fn is_pending(self) -> bool {
        matches!(self, Self::Waiting | Self::Retrying)
    }

    /// Returns whether a part of the event has failed, so that an operator can retry it.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Retrying | Self::Failed)
    }
}

impl fmt::Display for ResultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.words())
    }
}

impl FromStr for ResultKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let code = text.trim().replace([' ', '-'], "_");
        let found = Self::ALL.into_iter().find(|kind| kind.code() == code);
        found.ok_or_else(|| format!("expected one of {}", Self::ALL.map(Self::code).join(", ")))
    }
}

/// An event's result, with what happened.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct EventResult {
    /// What became of the event, in its effects, its handlers and its messages together.
    #[serde(rename = "result")]
    pub kind: ResultKind,
    /// What happened, for people, such as "wrote customers; ran add_credits".
    #[serde(rename = "result_summary")]
    pub summary: String,
    /// The last error of the part that waits or failed.
    #[serde(rename = "result_error")]
    pub error: Option<String>,
}

impl EventResult {
    /// Returns the summary, followed by the error.
    pub fn text(&self) -> String {
        match &self.error {
            Some(error) => format!("{} – {error}", self.summary),
            None => self.summary.clone(),
        }
    }
}

/// The SQL for whether a scheduled row of the inbox or the outbox makes its event `retrying`. The
/// caller must still leave out the rows that wait for a lock. `parts` has the same rule for rows in
/// memory, and the two must agree.
pub(super) const IS_RETRYING: &str = "(processing_status = 'failed' or processing_status = 'processing' and attempts > 1 \
    or processing_status = 'received' and status_reason = 'effect_failed')";

static DECISIONS: Select = Select::new(
    "decisions",
    "webhook_attempts",
    "inbox_seq = {0} and status = 'processed' and attempt > 0",
    &[Kind::Int],
);
static MESSAGES: Select = Select::new(
    concat!(
        "seq, destination, effect, case when sort_key is null then 0 else 1 end as is_for_handlers, \
         case when latest_only is null then 0 else 1 end as revises_tie, processing_status, status_reason, attempts, \
         error_message, case when ",
        is_replaced!(),
        " then 1 else 0 end as is_replaced"
    ),
    "webhook_outbox o",
    "inbox_seq = {0}",
    &[Kind::Int],
);

/// The errors that name handlers which had committed.
/// A later error, such as that of an outage, need not name them again.
static ERRORS_OF_MESSAGE: Select = Select::new(
    "message",
    "webhook_outbox_attempts",
    "message_seq = {0} and message like '%; already ran %'",
    &[Kind::Int],
);
static ERRORS_OF_FORWARD: Select = Select::new(
    "message",
    "webhook_attempts",
    "inbox_seq = {0} and message like '%; already ran %'",
    &[Kind::Int],
);

/// Reads events with their results, and without their bodies.
/// Those that are no longer stored are left out.
#[derive(Clone, Debug)]
pub struct ReadResults(pub Vec<i64>);

impl Transaction for ReadResults {
    type Output = Vec<EventRow>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<EventRow>> {
        let mut events = Vec::new();
        for seqs in self.0.chunks(RESULTS_LEN) {
            events.extend(events_by_seq(conn, seqs).await?);
        }
        Ok(events)
    }
}

/// Sets the result of each event, usually in two statements for all of them.
/// Every query that returns events calls this.
pub async fn fill_results(conn: &mut Conn<'_>, events: &mut [EventRow]) -> Result<()> {
    if events.is_empty() {
        return Ok(());
    }
    let seqs: ValueRows<'_> = events.iter().map(|event| event.seq).collect();
    let mut evidence = vec![ResultEvidence::default(); events.len()];

    let attempts = conn.select_all(&DECISIONS, &seqs, |index, row| {
        Ok((index, row.get::<String>("decisions")?))
    });
    for (index, decisions) in attempts.await.step(STEP)? {
        // A damaged record is treated like a pruned one.
        evidence[index]
            .attempts
            .extend(serde_json::from_str(&decisions).ok());
    }

    let messages = conn.select_all(&MESSAGES, &seqs, |index, row| {
        let status: Option<Status> = row.get("processing_status")?;
        let message = from_row!(row => MessageSummary {
            seq, destination, effect, is_for_handlers, revises_tie, is_replaced,
            status: status.unwrap_or(Status::Received),
            reason: row.get("status_reason")?,
            attempts,
            text: row.get("error_message")?,
        });
        Ok((index, message))
    });
    let mut messages = messages.await.step(STEP)?;
    messages.sort_by_key(|(_, message)| message.seq);
    for (index, message) in messages {
        evidence[index].messages.push(message);
    }

    read_committed_handlers(conn, events, &mut evidence).await?;

    for (event, evidence) in events.iter_mut().zip(&evidence) {
        event.result = parts::result(event, evidence);
    }
    Ok(())
}

/// Adds the handlers that have committed for the forwards and messages that were tried, and have
/// not succeeded. The summary of one that has succeeded names its handlers itself.
async fn read_committed_handlers(
    conn: &mut Conn<'_>,
    events: &[EventRow],
    evidence: &mut [ResultEvidence],
) -> Result<()> {
    // Each entry has the index of an event, and the `seq` of its forward or message.
    let mut forwards = Vec::new();
    let mut messages = Vec::new();
    for (index, (event, evidence)) in events.iter().zip(&*evidence).enumerate() {
        let status = Status::from_code(&event.status);
        if event.reason.is_some() && !status.is_some_and(Status::is_applied) {
            forwards.push((index, event.seq));
        }
        let unsent = evidence.messages.iter().filter(|message| {
            let was_tried = message.reason.is_some();
            message.is_for_handlers && was_tried && message.status != Status::Processed
        });
        messages.extend(unsent.map(|message| (index, message.seq)));
    }

    for (select, tried) in [
        (&ERRORS_OF_FORWARD, forwards),
        (&ERRORS_OF_MESSAGE, messages),
    ] {
        if tried.is_empty() {
            continue;
        }
        let seqs: ValueRows<'_> = tried.iter().map(|(_, seq)| *seq).collect();
        let errors = conn.select_all(select, &seqs, |position, row| {
            Ok((tried[position].0, row.get::<String>("message")?))
        });
        for (index, error) in errors.await.step(STEP)? {
            let names = committed_in(&error).map(str::to_owned);
            evidence[index].committed_handlers.extend(names);
        }
    }
    Ok(())
}
