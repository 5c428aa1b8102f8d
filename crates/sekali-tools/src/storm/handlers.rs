//! Reports what an application's handlers answered during the storm, if the endpoint is Sekali itself.
//!
//! The check cannot show an `after` handler that fails, or an event that no handler matches. Nor does it show a `latest` handler that
//! fails for every event but the last, since that one leaves the right result. Sekali's store has every attempt.
//!
//! | a handler has                                                    | is       |
//! | ---------------------------------------------------------------- | -------- |
//! | failed, and no retry has succeeded                               | a fault  |
//! | failed, and was skipped as late in the retry                     | a fault  |
//! | failed, and has run in a retry of the same event                 | a note   |
//! | rejected an event that it accepted in the calm rounds            | a fault  |
//! | rejected an event in the calm rounds too, which may be meant     | a note   |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sekali_engine::sources::app::late_in;
use sekali_model::reason::{Reason, Status};
use sekali_model::request_error::RequestError;
use sekali_model::text::counted;
use sekali_status::reports::failed_calls::FailedCall;
use sekali_status::reports::messages::MessageRow;
use tokio::time::{Instant, sleep};

use super::remedy::WHOLE_STATE;
use super::round::Player;
use super::store::{SekaliStore, is_pending};
use crate::trial::{CaseResult, TrialCase, TrialReport, shortened};

const NAME: &str = "handlers";
const POLL: Duration = Duration::from_millis(100);

/// Judges the handlers' answers since the storm began: once after the calm rounds, and once at the end.
#[derive(Default)]
pub(super) struct HandlerJudge {
    /// The requests that a handler has rejected in the calm rounds. `None` stands for any event that the storm cannot identify.
    rejected_when_calm: BTreeSet<Option<usize>>,
}

/// What the report says about the handlers.
#[derive(Default)]
pub(super) struct Findings {
    /// `None` if the store shows nothing that went to an application.
    case: Option<TrialCase>,
    notes: Vec<String>,
    prominent_notes: Vec<String>,
}

/// What Sekali's store has about the calls of handlers.
struct Answers {
    messages: Vec<MessageRow>,
    failed_calls: Vec<FailedCall>,
}

/// What came of a call that failed. The variants that are always faults come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Sequel {
    /// No retry has succeeded so far.
    StillFailing,
    /// A newer event ran first, so the retry skipped the handler that had failed.
    Overtaken,
    Rejected,
    /// A retry ran the handler.
    Mended,
}

impl HandlerJudge {
    /// Judges the calm rounds, and remembers which events were rejected in them.
    pub(super) async fn after_calm(&mut self, player: &Player<'_>) -> Findings {
        let answers = match read_answers(player).await {
            Ok(answers) => answers,
            Err(error) => return Findings::unreadable(&error),
        };

        for call in &answers.failed_calls {
            if Sequel::of(call) == Sequel::Rejected {
                let request = player.sent_ids.get(&call.event_id).copied();
                self.rejected_when_calm.insert(request);
            }
        }
        self.judge(&answers, player)
    }

    /// Judges the whole storm.
    pub(super) async fn after_cases(&self, player: &Player<'_>) -> Findings {
        match read_answers(player).await {
            Ok(answers) => self.judge(&answers, player),
            Err(error) => Findings::unreadable(&error),
        }
    }

    fn judge(&self, answers: &Answers, player: &Player<'_>) -> Findings {
        let mut findings = Findings::default();
        if answers.messages.is_empty() && answers.failed_calls.is_empty() {
            return findings;
        }

        // Each round repeats the errors of the one before it, perhaps with other ids in their texts. The first one is shown.
        let mut first_errors = BTreeMap::new();
        for call in &answers.failed_calls {
            let request = player.sent_ids.get(&call.event_id).copied();
            let event = request.map_or(&call.event_id, |request| &player.names[request]);
            first_errors
                .entry((Sequel::of(call), request, failed_handler(call)))
                .or_insert_with(|| format!("{event}: {}", call.error));
        }

        let mut faults = Vec::new();
        let mut summary = "none failed";
        for ((sequel, request, _), error) in first_errors {
            match sequel {
                Sequel::Rejected if self.rejected_when_calm.contains(&request) => {
                    summary = "some rejected an event";
                    findings
                        .prominent_notes
                        .push(format!("{NAME}: {error}. That makes it a dead letter"));
                }
                Sequel::Mended => {
                    summary = "some failed, but their retries succeeded";
                    findings.add_note(&format!("{error}; a retry mended that"));
                }
                _ => faults.push((sequel, error)),
            }
        }

        let mut unanswered = 0;
        for message in &answers.messages {
            let (Some(reason), Some(said)) = (&message.reason, &message.message) else {
                unanswered += usize::from(is_pending(&message.status));
                continue;
            };
            let could_not_be_sent =
                message.attempts == 0 && message.status == Status::DeadLetter.code();
            match Reason::from_code(reason) {
                // These may be intended, so they are only notes.
                Some(Reason::NoEffect | Reason::WaitingForRow) => findings.add_note(said),
                _ if could_not_be_sent => faults.push((Sequel::StillFailing, said.clone())),
                _ => {}
            }
        }

        findings.case = Some(if let Some(fault) = fault_of(faults) {
            fault
        } else if unanswered > 0 {
            let count = counted(unanswered, "message");
            let why = format!("{count} had no answer yet, and may still fail; raise --within");
            TrialCase::new(NAME, CaseResult::Skipped, why)
        } else {
            TrialCase::new(NAME, CaseResult::Ok, summary)
        });
        findings
    }
}

/// Reads the answers since the storm began. Pending messages get the time `--within` to finish.
async fn read_answers(player: &Player<'_>) -> anyhow::Result<Answers> {
    let Some(sekali) = player.sekali.as_ref().filter(|sekali| sekali.has_handlers) else {
        return Ok(Answers {
            messages: Vec::new(),
            failed_calls: Vec::new(),
        });
    };

    let deadline = Instant::now() + player.within;
    let mut messages = read_messages(sekali).await?;
    while messages.iter().any(|sent| is_pending(&sent.status)) && Instant::now() < deadline {
        sleep(POLL).await;
        messages = read_messages(sekali).await?;
    }
    Ok(Answers {
        messages,
        failed_calls: sekali.failed_calls().await?,
    })
}

async fn read_messages(sekali: &SekaliStore) -> anyhow::Result<Vec<MessageRow>> {
    let mut messages = sekali.messages(sekali.start).await?;
    messages.retain(|message| sekali.config.is_app(&message.destination));
    Ok(messages)
}

/// Formats the errors that are faults as one case, with the remedy for the first.
fn fault_of(mut faults: Vec<(Sequel, String)>) -> Option<TrialCase> {
    faults.dedup();
    let ((sequel, first), others) = faults.split_first()?;

    let remedy = match sequel {
        Sequel::Overtaken => format!(
            "fix this first. Its retry was skipped as late, but only because a newer event came; {WHOLE_STATE}"
        ),
        Sequel::Rejected => format!(
            "the calm rounds accepted this event, so whether it becomes a dead letter depends on how the events arrive. Raise `Wait` for \
             a row that another event creates; {WHOLE_STATE}"
        ),
        Sequel::StillFailing | Sequel::Mended => {
            "fix this first; `sekali messages list` shows the messages that are retried".to_owned()
        }
    };
    Some(TrialCase {
        details: shortened(others.iter().map(|(_, error)| error.clone()).collect()),
        remedy: Some(remedy),
        ..TrialCase::new(NAME, CaseResult::Fault, first)
    })
}

/// Returns the handler or task that a failure names. A rejection, a timeout or a crash of the application names none.
fn failed_handler(call: &FailedCall) -> Option<&str> {
    if is_rejection(call) {
        return None;
    }
    match RequestError::parse(Reason::HandlerFailed, &call.error)? {
        RequestError::Failed { handler, .. } => handler,
        _ => None,
    }
}

fn is_rejection(call: &FailedCall) -> bool {
    let error = RequestError::parse(Reason::MessageRefused, &call.error);
    call.status == Some(Status::DeadLetter) && matches!(error, Some(RequestError::Rejected { .. }))
}

impl Sequel {
    fn of(call: &FailedCall) -> Self {
        if is_rejection(call) {
            return Self::Rejected;
        }
        let has_succeeded = call
            .status
            .is_some_and(|status| !status.is_pending() && status != Status::DeadLetter);
        if !has_succeeded {
            return Self::StillFailing;
        }

        // An application that crashed has named no handler, so any that was skipped may be the one. An application that was down or
        // slow says nothing about its handlers.
        let mut skipped = late_in(call.last_answer.as_deref().unwrap_or_default());
        let was_skipped = match RequestError::parse(Reason::HandlerFailed, &call.error) {
            Some(RequestError::Failed {
                handler: Some(failed),
                ..
            }) => skipped.any(|handler| handler == failed),
            Some(RequestError::NotFromHandlers { status: 500, .. }) => skipped.next().is_some(),
            _ => false,
        };
        if was_skipped {
            Self::Overtaken
        } else {
            Self::Mended
        }
    }
}

impl Findings {
    fn unreadable(error: &anyhow::Error) -> Self {
        let why = format!("could not read their answers from Sekali's store: {error:#}");
        Self {
            case: Some(TrialCase::new(NAME, CaseResult::Skipped, why)),
            ..Self::default()
        }
    }

    fn add_note(&mut self, text: &str) {
        let note = format!("{NAME}: {text}");
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    pub(super) fn is_fault(&self) -> bool {
        self.case.as_ref().map(|case| case.result) == Some(CaseResult::Fault)
    }

    pub(super) fn add_to(self, report: &mut TrialReport) {
        report.notes.extend(self.notes);
        report.prominent_notes.extend(self.prominent_notes);
        report.cases.extend(self.case);
    }
}
