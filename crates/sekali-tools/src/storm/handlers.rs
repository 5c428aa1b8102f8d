//! Reports what an application's handlers answered during the storm, if the endpoint is Sekali itself.
//!
//! The check cannot show an `after` handler that fails, or an event that no handler matches. Sekali's store can.
//! A forward needs no such help, because its failure is the answer that the storm gets.

use std::time::Duration;

use sekali_model::reason::{Reason, Status};
use sekali_model::text::counted;
use sekali_status::reports::messages::MessageRow;
use tokio::time::{Instant, sleep};

use super::inside::{self, Inside};
use crate::trial::{CaseResult, TrialCase, TrialReport};

const NAME: &str = "handlers";
const POLL: Duration = Duration::from_millis(100);

/// Judges the messages to applications since the storm began. Pending ones get the time `within` to finish.
pub(super) async fn findings(inside: Option<&Inside>, within: Duration) -> Findings {
    let Some(inside) = inside.filter(|inside| inside.has_handlers) else {
        return Findings::default();
    };
    let deadline = Instant::now() + within;
    loop {
        let mut messages = match inside.messages(inside.start).await {
            Ok(messages) => messages,
            Err(error) => {
                let why = format!("could not read their answers from Sekali's store: {error:#}");
                return Findings {
                    case: Some(TrialCase::new(NAME, CaseResult::Skipped, why)),
                    notes: Vec::new(),
                };
            }
        };
        messages.retain(|message| inside.config.is_app(&message.destination));
        if !messages.iter().any(is_pending) || Instant::now() >= deadline {
            return judge(&messages);
        }
        sleep(POLL).await;
    }
}

/// What the report says about the handlers.
#[derive(Default)]
pub(super) struct Findings {
    /// `None` if no message went to an application.
    case: Option<TrialCase>,
    notes: Vec<String>,
}

impl Findings {
    pub(super) fn is_fault(&self) -> bool {
        self.case.as_ref().map(|case| case.result) == Some(CaseResult::Fault)
    }

    pub(super) fn add_to(self, report: &mut TrialReport) {
        let notes = self.notes.iter().map(|said| format!("{NAME}: {said}"));
        report.notes.extend(notes);
        report.cases.extend(self.case);
    }
}

fn is_pending(message: &MessageRow) -> bool {
    inside::is_pending(&message.status)
}

fn judge(messages: &[MessageRow]) -> Findings {
    let (mut failures, mut notes, mut unanswered) = (Vec::new(), Vec::new(), 0);
    for message in messages {
        let (Some(reason), Some(said)) = (&message.reason, &message.message) else {
            unanswered += usize::from(is_pending(message));
            continue;
        };
        let lines = match Reason::from_code(reason) {
            // These may be intended, so they are only notes.
            Some(Reason::NoEffect | Reason::WaitingForRow | Reason::MessageRefused) => &mut notes,
            _ if message.status == Status::Processed.code() => continue,
            _ => &mut failures,
        };
        if !lines.contains(said) {
            lines.push(said.clone());
        }
    }
    let case = match failures.split_first() {
        Some((first, others)) => TrialCase {
            details: others.to_vec(),
            remedy: Some(
                "fix this first; `sekali messages list` shows the messages that are retried"
                    .to_owned(),
            ),
            ..TrialCase::new(NAME, CaseResult::Fault, first)
        },
        None if unanswered > 0 => {
            let count = counted(unanswered, "message");
            let why = format!("{count} had no answer yet, and may still fail; raise --within");
            TrialCase::new(NAME, CaseResult::Skipped, why)
        }
        None => TrialCase::new(NAME, CaseResult::Ok, "none failed"),
    };
    Findings {
        case: (!messages.is_empty()).then_some(case),
        notes,
    }
}
