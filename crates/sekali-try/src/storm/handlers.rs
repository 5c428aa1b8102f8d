//! Reports what an application's handlers answered during the storm, if the endpoint is Sekali
//! itself.
//!
//! The check cannot show an `after` handler that fails, or an event that no handler matches. Nor
//! does it show a `latest` handler that fails for every event but the last, since that one leaves
//! the right result. Sekali's store has every attempt.
//!
//! | a handler has                                                    | is       |
//! | ---------------------------------------------------------------- | -------- |
//! | failed, and no retry has succeeded                               | a fault  |
//! | failed, and was skipped as late in the retry                     | a fault  |
//! | failed, and has not failed in a retry of the same event          | a note   |
//! | given no answer, and was skipped as late in the retry            | a note   |
//! | rejected an event that it accepted in the calm rounds            | a fault  |
//! | rejected an event in the calm rounds too, which may be meant     | a note   |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sekali_model::reason::{Reason, Status};
use sekali_model::request_error::RequestError;
use sekali_model::text::counted;
use sekali_sources::app::late_in;
use sekali_status::reports::failed_calls::FailedCall;
use sekali_status::reports::messages::MessageRow;
use tokio::time::{Instant, sleep};

use super::remedy::WHOLE_STATE;
use super::round::Player;
use super::store::{SekaliStore, is_pending};
use crate::trial::{CaseResult, TrialCase, TrialReport, shortened};

const NAME: &str = "handlers";
const POLL: Duration = Duration::from_millis(100);

/// Judges the handlers' answers since the storm began: once after the calm rounds, and once at the
/// end.
#[derive(Default)]
pub(super) struct HandlerJudge {
    rejected_when_calm: BTreeSet<Culprit>,
}

/// An event of the story and a handler, which are the same in every round.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Culprit {
    /// The index of the request. `None` if the storm cannot identify the event.
    request: Option<usize>,
    /// `None` if the error names no handler, as after a timeout or a crash of the application.
    handler: Option<String>,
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

/// What came of a call that failed. The report lists errors in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CallOutcome {
    /// The last attempt has failed too, or the message could never be sent.
    StillFailing,
    /// A newer event ran first, so the retry skipped the handler that had failed.
    Overtaken,
    Rejected,
    /// The application did not answer, and the retry skipped a handler as late.
    /// That handler may hang, or the machine was busy.
    OvertakenAfterSilence,
    /// A retry of the same event got past the error.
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
            if CallOutcome::of(call) == CallOutcome::Rejected {
                self.rejected_when_calm.insert(Culprit::of(call, player));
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

        let mut faults = self.judge_calls(&answers.failed_calls, player, &mut findings);
        faults.extend(judge_messages(&answers.messages, player, &mut findings));
        let unanswered = answers
            .messages
            .iter()
            .filter(|message| is_pending(&message.status) && message.reason.is_none())
            .count();

        let case = if let Some(fault) = fault_of(faults) {
            fault
        } else if unanswered > 0 {
            let count = counted(unanswered, "message");
            let why = format!("{count} had no answer yet, and may still fail; raise --within");
            TrialCase::new(NAME, CaseResult::Skipped, why)
        } else if !answers.failed_calls.is_empty() {
            TrialCase::new(
                NAME,
                CaseResult::Ok,
                "none is still failing, but see the notes",
            )
        } else {
            TrialCase::new(NAME, CaseResult::Ok, "none failed")
        };
        findings.case = Some(case);
        findings
    }

    /// Returns the failed calls that are faults, and adds a note for each of the others.
    fn judge_calls(
        &self,
        calls: &[FailedCall],
        player: &Player<'_>,
        findings: &mut Findings,
    ) -> Vec<(CallOutcome, String)> {
        // Each round repeats the errors of the one before it, perhaps with other ids in their
        // texts. The first one is shown.
        let mut first_errors = BTreeMap::new();
        for call in calls {
            let culprit = Culprit::of(call, player);
            let event = match culprit.request {
                Some(request) => &player.names[request],
                None => &call.event_id,
            };
            first_errors
                .entry((CallOutcome::of(call), culprit))
                .or_insert_with(|| format!("{event}: {}", call.error));
        }

        let mut faults = Vec::new();
        for ((outcome, culprit), error) in first_errors {
            match outcome {
                CallOutcome::Rejected if self.rejected_when_calm.contains(&culprit) => {
                    let note = format!("{NAME}: {error}. That makes it a dead letter");
                    findings.prominent_notes.push(note);
                }
                CallOutcome::OvertakenAfterSilence => {
                    let note = format!(
                        "{NAME}: {error}. Its retry was skipped as late, so the handler has never \
                         finished for this event"
                    );
                    findings.prominent_notes.push(note);
                }
                CallOutcome::Mended => {
                    let note = format!("{NAME}: {error}; a retry succeeded");
                    findings.notes.push(note);
                }
                _ => faults.push((outcome, error)),
            }
        }
        faults
    }
}

/// Adds notes for the events that wait or have no handler.
/// Returns the messages that could never be sent, which are faults.
fn judge_messages(
    messages: &[MessageRow],
    player: &Player<'_>,
    findings: &mut Findings,
) -> Vec<(CallOutcome, String)> {
    // A resend for `latest` matches no handler if the event has only `each` handlers.
    // That says nothing about the event.
    let has_no_handler =
        |message: &MessageRow| message.reason.as_deref() == Some(Reason::NoEffect.code());
    let handled: BTreeSet<i64> = messages
        .iter()
        .filter(|message| !has_no_handler(message))
        .map(|message| message.event_seq)
        .collect();

    // The requests that got each answer which may be intended, and so is only a note.
    let mut remarks: BTreeMap<&str, BTreeSet<usize>> = BTreeMap::new();
    let mut faults = Vec::new();
    for message in messages {
        let (Some(reason), Some(said)) = (&message.reason, &message.message) else {
            continue;
        };

        let is_unhandled = has_no_handler(message) && !handled.contains(&message.event_seq);
        let was_never_sent = message.attempts == 0 && message.status == Status::DeadLetter.code();
        if is_unhandled || reason == Reason::WaitingForRow.code() {
            let id = message.event_id.as_ref();
            let request = id.and_then(|id| player.sent_ids.get(id));
            remarks.entry(said).or_default().extend(request);
        } else if was_never_sent {
            faults.push((CallOutcome::StillFailing, said.clone()));
        }
    }

    for (said, requests) in remarks {
        let names = requests
            .iter()
            .map(|request| player.names[*request].clone());
        let mut note = format!("{NAME}: {said}");
        if !requests.is_empty() {
            note += &format!(", for {}", shortened(names.collect()).join(", "));
        }
        findings.notes.push(note);
    }
    faults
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
fn fault_of(mut faults: Vec<(CallOutcome, String)>) -> Option<TrialCase> {
    faults.dedup();
    let ((outcome, first), others) = faults.split_first()?;

    let remedy = match outcome {
        CallOutcome::Overtaken => format!(
            "fix this error first. The handler never succeeded: its retry was skipped as late, \
             only because a newer event had arrived; {WHOLE_STATE}"
        ),
        CallOutcome::Rejected => format!(
            "the handlers accepted this event when the events were sent one at a time, so whether \
             it becomes a dead letter depends on how the events arrive. Raise `Wait` for a row \
             that another event creates; {WHOLE_STATE}"
        ),
        _ => "fix this first; `sekali status` shows what Sekali still retries".to_owned(),
    };
    Some(TrialCase {
        details: shortened(others.iter().map(|(_, error)| error.clone()).collect()),
        remedy: Some(remedy),
        ..TrialCase::new(NAME, CaseResult::Fault, first)
    })
}

/// Parses an error that a call has stored.
///
/// A forward stores a rejection with the same reason code as a failure, so only the text can tell
/// them apart. A handler's own message may have either wording, as in "pay rejected the event: the
/// card failed: expired". The wording that comes first counts.
fn parse_error(error: &str) -> Option<RequestError<'_>> {
    let rejection = RequestError::parse(Reason::MessageRefused, error);
    let failure = RequestError::parse(Reason::HandlerFailed, error);
    match (rejection, failure) {
        (
            Some(RequestError::Rejected { message: said, .. }),
            Some(RequestError::Failed { message, .. }),
        ) if message.len() > said.len() => failure,
        (Some(RequestError::Rejected { .. }), _) => rejection,
        _ => failure,
    }
}

fn is_rejection(error: &str) -> bool {
    matches!(parse_error(error), Some(RequestError::Rejected { .. }))
}

impl Culprit {
    fn of(call: &FailedCall, player: &Player<'_>) -> Self {
        let handler = match parse_error(&call.error) {
            Some(RequestError::Failed { handler, .. } | RequestError::Rejected { handler, .. }) => {
                handler
            }
            _ => None,
        };
        Self {
            request: player.sent_ids.get(&call.event_id).copied(),
            handler: handler.map(str::to_owned),
        }
    }
}

impl CallOutcome {
    fn of(call: &FailedCall) -> Self {
        if is_rejection(&call.error) {
            return Self::Rejected;
        }

        // A retry that waits or rejects has got past the error.
        // Its own answer is judged separately.
        let last_answer = call.last_answer.as_deref().unwrap_or_default();
        if call.status == Some(Status::Received) || is_rejection(last_answer) {
            return Self::Mended;
        }
        let has_succeeded = call
            .status
            .is_some_and(|status| !status.is_pending() && status != Status::DeadLetter);
        if !has_succeeded {
            return Self::StillFailing;
        }

        let skipped = Vec::from_iter(late_in(last_answer));
        if skipped.is_empty() {
            return Self::Mended;
        }
        match parse_error(&call.error) {
            Some(RequestError::Failed {
                handler: Some(failed),
                ..
            }) if !skipped.contains(&failed) => Self::Mended,
            // An application that crashed has named no handler, so any that was skipped may be the
            // one.
            Some(
                RequestError::Failed {
                    handler: Some(_), ..
                }
                | RequestError::NotFromHandlers { status: 500, .. },
            ) => Self::Overtaken,
            _ => Self::OvertakenAfterSilence,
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

    pub(super) fn is_fault(&self) -> bool {
        self.case
            .as_ref()
            .is_some_and(|case| case.result == CaseResult::Fault)
    }

    pub(super) fn add_to(self, report: &mut TrialReport) {
        report.notes.extend(self.notes);
        report.prominent_notes.extend(self.prominent_notes);
        report.cases.extend(self.case);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_call_is_judged_by_the_last_answer_for_its_event() {
        use CallOutcome::{Mended, Overtaken, OvertakenAfterSilence, Rejected, StillFailing};
        use Status::{DeadLetter, Failed, Processed, Received};

        let failed = "keep failed: KeyError: the bank rejected the event: no";
        let rejected = "keep rejected the event: the card failed: expired";
        let slow = "the application took longer than 1s";
        let crashed = "the application answered 500, but not from its handlers; see its log";
        for (error, status, last_answer, outcome) in [
            (failed, Failed, failed, StillFailing),
            (failed, DeadLetter, failed, StillFailing),
            (failed, Processed, "ran keep", Mended),
            (
                failed,
                Processed,
                "ran keep; skipped as late: other",
                Mended,
            ),
            (
                failed,
                Processed,
                "ran pay; skipped as late: other, keep",
                Overtaken,
            ),
            (failed, Received, "keep waits: no row", Mended),
            (failed, DeadLetter, rejected, Mended),
            (rejected, DeadLetter, rejected, Rejected),
            (crashed, Processed, "skipped as late: keep", Overtaken),
            (
                slow,
                Processed,
                "skipped as late: keep",
                OvertakenAfterSilence,
            ),
            (slow, Processed, "handled before; ran keep", Mended),
        ] {
            let call = FailedCall {
                destination: None,
                event_id: String::new(),
                error: error.to_owned(),
                status: Some(status),
                last_answer: Some(last_answer.to_owned()),
            };
            assert_eq!(
                CallOutcome::of(&call),
                outcome,
                "{error}, then {last_answer}"
            );
        }
    }
}
