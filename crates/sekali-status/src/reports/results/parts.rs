//! Decides an event's result from its parts: its inbox row, each effect, and each message.
//! It does no I/O.
//!
//! The part that most needs attention decides. For example, if an event's row is written and its
//! handler fails, the result is `retrying`. If its row is written and no handler matches it, the
//! result is `done`.
//!
//! The summary begins with what was done, whatever the result is.
//! Otherwise support would read "failed", and grant the credits again.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use sekali_model::facts::EventOrigin;
use sekali_model::reason::{Detail, Reason, Status};
use sekali_sources::app::{read_summary, summary_parts};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{EventResult, ResultKind};
use crate::reports::EventRow;

/// The most parts that a summary names, apart from those that are done. Those are never left out.
const MAX_NAMED: usize = 6;

/// What is stored about an event in addition to its inbox row.
#[derive(Clone, Debug, Default)]
pub(super) struct ResultEvidence {
    /// The decisions of each attempt that applied the event.
    /// A forced replay adds one, and pruning removes them.
    pub(super) attempts: Vec<Vec<AttemptDecision>>,
    /// Its messages, oldest first.
    pub(super) messages: Vec<MessageSummary>,
    /// The handlers that had committed when a request to their application failed, for example in a
    /// task. Each entry may list several.
    pub(super) committed_handlers: BTreeSet<String>,
}

/// What an attempt recorded about one effect.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct AttemptDecision {
    effect: String,
    decision: StoredEffectDecision,
    reason: Option<Reason>,
    /// Present if a late event wrote only some columns.
    columns: Option<IgnoredAny>,
    /// Whether an import found the rows right, and wrote nothing.
    #[serde(default)]
    found_right: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredEffectDecision {
    Applied,
    Unchanged,
    Skipped,
    Ignored,
}

#[derive(Clone, Debug)]
pub(super) struct MessageSummary {
    pub(super) seq: i64,
    pub(super) destination: String,
    pub(super) effect: String,
    pub(super) is_for_handlers: bool,
    /// Whether the message was sent only to give the handlers a new order among events with the
    /// same time.
    pub(super) revises_tie: bool,
    /// Whether the message ended unsent, and a replay has written another in its place.
    pub(super) is_replaced: bool,
    pub(super) status: Status,
    pub(super) reason: Option<Reason>,
    pub(super) attempts: i64,
    /// The last error, or which handlers ran.
    pub(super) text: Option<String>,
}

/// How a part ended, from the least to the most important.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PartState {
    NothingToDo,
    Late,
    Done,
    /// An operator has dismissed it. Nothing is left to do, but the event must not look done, so
    /// this outranks `Done`.
    Dismissed,
    Waiting,
    Retrying,
    Failed,
}

struct ResultPart {
    state: PartState,
    words: String,
    error: Option<String>,
}

impl ResultPart {
    fn new(state: PartState, words: impl Into<String>) -> Self {
        Self {
            state,
            words: words.into(),
            error: None,
        }
    }

    fn with_error(self, error: &Option<String>) -> Self {
        let error = error.clone();
        Self { error, ..self }
    }
}

/// Decides an event's result.
pub(super) fn result(event: &EventRow, evidence: &ResultEvidence) -> EventResult {
    let mut parts = effect_parts(evidence);
    parts.extend(inbox_part(event, evidence));
    let messages = &evidence.messages;
    parts.extend(
        messages
            .iter()
            .flat_map(|message| message_parts(message, messages)),
    );
    let committed = evidence.committed_handlers.iter();
    parts.extend(committed.map(|names| ResultPart::new(PartState::Done, format!("ran {names}"))));
    parts.sort_by_key(|part| Reverse(part.state));

    let deciding = parts.first();
    EventResult {
        kind: match deciding.map_or(PartState::NothingToDo, |part| part.state) {
            PartState::NothingToDo => ResultKind::NothingToDo,
            PartState::Dismissed => ResultKind::Dismissed,
            PartState::Late => ResultKind::Late,
            PartState::Done => ResultKind::Done,
            PartState::Waiting => ResultKind::Waiting,
            PartState::Retrying => ResultKind::Retrying,
            PartState::Failed => ResultKind::Failed,
        },
        summary: summary(&parts),
        error: deciding.and_then(|part| part.error.clone()),
    }
}

/// Joins the words of the parts: first those that are done, and then the others in their order.
fn summary(parts: &[ResultPart]) -> String {
    let mut done = Vec::new();
    let mut others = Vec::new();
    for part in parts {
        let group = if part.state == PartState::Done {
            &mut done
        } else {
            &mut others
        };
        if !group.contains(&part.words.as_str()) {
            group.push(part.words.as_str());
        }
    }

    if others.len() > MAX_NAMED {
        others.truncate(MAX_NAMED);
        others.push("and more");
    }
    [done, others].concat().join("; ")
}

/// Returns the state of an event or a message that is neither finished nor given up.
fn pending_state(status: Status, reason: Option<Reason>, attempts: i64) -> PartState {
    // An attempt that is running is already counted.
    let runs_again = status == Status::Processing && attempts > 1;
    if status.awaits_retry(reason) || runs_again {
        PartState::Retrying
    } else {
        PartState::Waiting
    }
}

/// Describes what the event's inbox row adds to its effects and messages.
fn inbox_part(event: &EventRow, evidence: &ResultEvidence) -> Option<ResultPart> {
    let reason = event.reason.as_deref().and_then(Reason::from_code);
    let explained = |state, otherwise: &str| {
        ResultPart::new(state, event.explanation().map_or(otherwise.into(), phrase))
    };

    // A later release may have written a status that is unknown here.
    let status = Status::from_code(&event.status).unwrap_or(Status::Received);
    Some(match status {
        Status::Processed => return applied_part(event, reason, evidence),
        // Nothing has failed, although the event is stored like one whose effect does not match its
        // table.
        Status::Received if event.status_detail == Some(Detail::WaitingForLock) => {
            explained(PartState::Waiting, "").with_error(&event.error_message)
        }
        Status::Received | Status::Processing | Status::Failed => {
            explained(pending_state(status, reason, event.attempts), "queued")
                .with_error(&event.error_message)
        }
        Status::DeadLetter => {
            explained(PartState::Failed, "could not be applied").with_error(&event.error_message)
        }
        Status::IgnoredOutOfOrder => explained(PartState::Late, "a newer event was applied"),
        Status::IgnoredTransition => explained(ignored_state(reason), "no transition"),
        // If there is a message, it says that the event is ignored because of its environment (test
        // or live).
        Status::IgnoredUnmatched if reason == Some(Reason::NoEffect) => {
            match &event.error_message {
                Some(exclusion) => ResultPart::new(PartState::NothingToDo, phrase(exclusion)),
                None => explained(PartState::NothingToDo, ""),
            }
        }
        Status::IgnoredUnmatched => explained(PartState::NothingToDo, "no effect matches"),
        Status::Discarded if reason == Some(Reason::DiscardedByOperator) => {
            ResultPart::new(PartState::Dismissed, "dismissed by an operator")
        }
        Status::Discarded => ResultPart::new(PartState::NothingToDo, "replaced by its webhook"),
        Status::Erased => ResultPart::new(PartState::NothingToDo, "erased"),
    })
}

/// Describes the forward of an applied event.
/// If the event's attempts are pruned, describes the event itself.
fn applied_part(
    event: &EventRow,
    reason: Option<Reason>,
    evidence: &ResultEvidence,
) -> Option<ResultPart> {
    if event.is_refused() {
        let answer = event.error_message.as_deref();
        return Some(ResultPart::new(
            PartState::Failed,
            answer.unwrap_or("the application refused it"),
        ));
    }

    if let Some((reason, summary)) = event.error_message.as_deref().and_then(read_summary) {
        let words = Vec::from_iter(summary_parts(&summary)).join("; ");
        return Some(ResultPart::new(handled_state(reason), words));
    }
    if event.origin == EventOrigin::Imported {
        return Some(ResultPart::new(PartState::Done, "handled before Sekali"));
    }

    let has_applied =
        |decision: &AttemptDecision| decision.decision == StoredEffectDecision::Applied;
    let has_effect = evidence.attempts.iter().flatten().any(has_applied);
    match reason {
        _ if event.status_detail == Some(Detail::Forwarded) => {
            Some(ResultPart::new(PartState::Done, "forwarded"))
        }
        Some(Reason::Mirrored) => {
            let note = event
                .error_message
                .as_ref()
                .map_or_default(|note| format!("; {note}"));
            Some(ResultPart::new(
                PartState::Done,
                format!("went into the mirror{note}"),
            ))
        }
        Some(Reason::Unchanged) if evidence.attempts.is_empty() => {
            Some(ResultPart::new(PartState::NothingToDo, "changed no row"))
        }
        _ if evidence.attempts.is_empty() => Some(ResultPart::new(
            PartState::Done,
            "applied, but no details are kept",
        )),
        Some(Reason::AlreadyApplied) if !has_effect => {
            Some(ResultPart::new(PartState::Done, "applied before"))
        }
        _ if has_effect => None,
        // Effects that changed nothing leave one of these reasons, unless there is a forward.
        Some(
            Reason::Unchanged
            | Reason::VersionConflict
            | Reason::VersionRegressed
            | Reason::GapTimedOut,
        ) => None,
        _ => Some(ResultPart::new(PartState::Done, "forwarded")),
    }
}

/// Describes the effects, except those that wrote a message which is still stored.
/// [`message_parts`] describes those.
///
/// A forced replay may find an effect late that was applied the first time.
/// Then only the first time counts.
fn effect_parts(evidence: &ResultEvidence) -> Vec<ResultPart> {
    let sent: BTreeSet<(&str, &str)> = evidence
        .messages
        .iter()
        .map(|message| (&*message.effect, &*message.destination))
        .collect();
    let mut described: Vec<(&str, ResultPart)> = Vec::new();
    for decisions in &evidence.attempts {
        // Effects may share a name, so each message accounts for only one of them.
        let mut unmatched = Vec::from_iter(sent.iter().map(|(effect, _)| *effect));
        for decision in decisions {
            let name = decision.effect.as_str();
            if let Some(index) = unmatched.iter().position(|effect| *effect == name) {
                unmatched.swap_remove(index);
                continue;
            }
            // An event reaches an application once, however many effects name it.
            let to = name.strip_prefix("message ");
            if !sent.iter().any(|(_, destination)| to == Some(destination)) {
                described.push((name, effect_part(decision)));
            }
        }
    }

    let done: BTreeSet<&str> = described
        .iter()
        .filter(|(_, part)| part.state == PartState::Done)
        .map(|(name, _)| *name)
        .collect();
    described
        .into_iter()
        .filter(|(name, part)| part.state == PartState::Done || !done.contains(name))
        .map(|(_, part)| part)
        .collect()
}

fn effect_part(decision: &AttemptDecision) -> ResultPart {
    let name = decision.effect.as_str();
    // An effect's default name is a verb followed by a table or destination.
    let (did, target) = match name.split_once(' ') {
        Some(("upsert" | "insert" | "update" | "transition", table)) => ("wrote", table),
        Some(("delete", table)) => ("deleted from", table),
        Some(("message", destination)) => ("queued for", destination),
        _ => ("applied", name),
    };

    let (state, did) = match (decision.decision, decision.reason) {
        (StoredEffectDecision::Applied, _) if decision.found_right => {
            (PartState::Done, "found no difference in")
        }
        (StoredEffectDecision::Applied, _) if decision.columns.is_some() => {
            (PartState::Done, "wrote some columns of")
        }
        // Its message was pruned, and may have been discarded or unwanted.
        (StoredEffectDecision::Applied, _) if name.starts_with("message ") => {
            return ResultPart::new(
                PartState::Done,
                format!("{did} {target}, but no outcome is kept"),
            );
        }
        (StoredEffectDecision::Applied, _) => (PartState::Done, did),
        (StoredEffectDecision::Unchanged, _) => (PartState::NothingToDo, "changed no row in"),
        (StoredEffectDecision::Skipped, None | Some(Reason::AlreadyApplied)) => {
            (PartState::NothingToDo, "skipped")
        }
        (StoredEffectDecision::Skipped, Some(_)) => (PartState::Late, "too late for"),
        (StoredEffectDecision::Ignored, reason) => (ignored_state(reason), "no transition in"),
    };

    ResultPart::new(state, format!("{did} {target}"))
}

/// Returns the state of an ignored transition.
/// It is late if the state machine has moved past it, like "pending" after "paid".
fn ignored_state(reason: Option<Reason>) -> PartState {
    if reason == Some(Reason::StateClosed) {
        PartState::Late
    } else {
        PartState::NothingToDo
    }
}

fn message_parts(message: &MessageSummary, all: &[MessageSummary]) -> Vec<ResultPart> {
    let to = &message.destination;
    let part = match message.status {
        // After an erasure, only the reason shows that the message went to handlers.
        Status::Processed
            if message.is_for_handlers || handled_state(message.reason) != PartState::Done =>
        {
            return handler_parts(message, all);
        }
        Status::Processed => ResultPart::new(PartState::Done, format!("sent to {to}")),
        Status::DeadLetter if message.is_replaced => ResultPart::new(
            PartState::Failed,
            format!("failed at {to} and was replayed, so dismiss it"),
        ),
        Status::DeadLetter => {
            ResultPart::new(PartState::Failed, format!("failed at {to}")).with_error(&message.text)
        }
        status if status.is_pending() => {
            let state = pending_state(status, message.reason, message.attempts);
            let words = match state {
                PartState::Retrying => format!("failed at {to}"),
                _ => format!("waits for {to}"),
            };
            ResultPart::new(state, words).with_error(&message.text)
        }
        // A replay has replaced the message, or it is a failed repeat. The other message counts.
        _ if message.is_replaced || message.reason == Some(Reason::Replayed) => return Vec::new(),
        _ => ResultPart::new(PartState::Dismissed, format!("discarded for {to}")),
    };
    vec![part]
}

/// Describes what an application's handlers did with one of an event's messages.
///
/// After a replay, one message may say "no handler matched" and the next "ran pay".
/// Then only the second counts.
fn handler_parts(message: &MessageSummary, all: &[MessageSummary]) -> Vec<ResultPart> {
    let state = handled_state(message.reason);
    let has_done_more = |other: &MessageSummary| {
        other.destination == message.destination
            && other.status == Status::Processed
            && handled_state(other.reason) > state
    };
    if (message.revises_tie && message.reason.is_some()) || all.iter().any(has_done_more) {
        return Vec::new();
    }
    match &message.text {
        Some(summary) => {
            Vec::from_iter(summary_parts(summary).map(|words| ResultPart::new(state, words)))
        }
        None => vec![ResultPart::new(
            state,
            format!("sent to {}", message.destination),
        )],
    }
}

/// Returns the state of a part that went to handlers. If none of them ran, `reason` says why.
fn handled_state(reason: Option<Reason>) -> PartState {
    match reason {
        Some(Reason::NoEffect | Reason::Unchanged) => PartState::NothingToDo,
        Some(Reason::OlderTime) => PartState::Late,
        _ => PartState::Done,
    }
}

/// Turns a sentence into a part of a summary.
fn phrase(sentence: &str) -> String {
    let mut letters = sentence.trim_end_matches('.').chars();
    let first = letters.next().into_iter().flat_map(char::to_lowercase);
    first.chain(letters).collect()
}

#[cfg(test)]
mod tests;
