//! Decides an event's result from its parts: its own state, each effect, and each message. No I/O.
//!
//! The part that most needs attention decides. So an event whose row is written and whose handler fails is `retrying`,
//! and one whose row is written and that no handler wants is `done`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use sekali_engine::sources::app::{read_summary, summary_parts};
use sekali_model::facts::EventOrigin;
use sekali_model::reason::{Detail, Reason, Status};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{EventResult, ResultKind};
use crate::reports::EventRow;

/// The most parts that a summary names.
const MAX_NAMED: usize = 6;

/// What is stored about an event beside its row of the inbox.
#[derive(Clone, Debug, Default)]
pub(super) struct Evidence {
    /// The decisions of each attempt that applied the event. A forced replay adds one, and pruning removes them.
    pub(super) attempts: Vec<Vec<Decision>>,
    /// Its messages, oldest first.
    pub(super) messages: Vec<Message>,
}

/// What an attempt recorded about one effect.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Decision {
    effect: String,
    decision: EffectDecision,
    reason: Option<Reason>,
    /// Present if a late event wrote only some columns.
    columns: Option<IgnoredAny>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum EffectDecision {
    Applied,
    Unchanged,
    Skipped,
    Ignored,
}

#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) seq: i64,
    pub(super) destination: String,
    pub(super) effect: String,
    pub(super) is_for_handlers: bool,
    /// Whether it only tells the handlers of a new order among events of one moment.
    pub(super) revises_tie: bool,
    /// Whether it ended unsent, and a replay has written another in its place.
    pub(super) is_replaced: bool,
    pub(super) status: Status,
    pub(super) reason: Option<Reason>,
    pub(super) attempts: i64,
    /// The last error, or which handlers ran.
    pub(super) text: Option<String>,
}

/// How a part ended, from the least to the most important.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    NothingToDo,
    Late,
    Done,
    /// An operator gave it up. Nothing is left to do, but the event must not look done.
    Dismissed,
    Waiting,
    Retrying,
    Failed,
}

struct Part {
    state: State,
    words: String,
    error: Option<String>,
}

impl Part {
    fn new(state: State, words: impl Into<String>) -> Self {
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

pub(super) fn result(event: &EventRow, evidence: &Evidence) -> EventResult {
    let mut parts = effect_parts(evidence);
    parts.extend(own_part(event, evidence));
    let messages = &evidence.messages;
    parts.extend(messages.iter().flat_map(|one| message_parts(one, messages)));
    parts.sort_by_key(|part| Reverse(part.state));

    let mut named: Vec<&str> = Vec::new();
    for part in &parts {
        if !named.contains(&part.words.as_str()) {
            named.push(&part.words);
        }
    }
    if named.len() > MAX_NAMED {
        named.truncate(MAX_NAMED);
        named.push("and more");
    }
    let deciding = parts.first();
    EventResult {
        kind: match deciding.map_or(State::NothingToDo, |part| part.state) {
            State::NothingToDo | State::Dismissed => ResultKind::NothingToDo,
            State::Late => ResultKind::Late,
            State::Done => ResultKind::Done,
            State::Waiting => ResultKind::Waiting,
            State::Retrying => ResultKind::Retrying,
            State::Failed => ResultKind::Failed,
        },
        summary: named.join("; "),
        error: deciding.and_then(|part| part.error.clone()),
    }
}

/// Returns the state of an event or a message that is neither finished nor given up.
fn pending_state(status: Status, reason: Option<Reason>, attempts: i64) -> State {
    // An attempt that is running is already counted.
    let runs_again = status == Status::Processing && attempts > 1;
    if status.awaits_retry(reason) || runs_again {
        State::Retrying
    } else {
        State::Waiting
    }
}

/// Describes what the event's own row adds to its effects and messages.
fn own_part(event: &EventRow, evidence: &Evidence) -> Option<Part> {
    let reason = event.reason.as_deref().and_then(Reason::from_code);
    let explained = |state, otherwise: &str| {
        Part::new(state, event.explanation().map_or(otherwise.into(), phrase))
    };
    // A later release may have written a status that is unknown here.
    let status = Status::from_code(&event.status).unwrap_or(Status::Received);
    Some(match status {
        Status::Processed => return applied_part(event, reason, evidence),
        // Nothing has failed, although it is stored like an event that waits for its table to fit.
        Status::Received if event.status_detail == Some(Detail::WaitingForLock) => {
            explained(State::Waiting, "").with_error(&event.error_message)
        }
        Status::Received | Status::Processing | Status::Failed => {
            explained(pending_state(status, reason, event.attempts), "queued")
                .with_error(&event.error_message)
        }
        Status::DeadLetter => {
            explained(State::Failed, "could not be applied").with_error(&event.error_message)
        }
        Status::IgnoredOutOfOrder => explained(State::Late, "a newer event was applied"),
        Status::IgnoredTransition => explained(ignored_state(reason), "no transition"),
        // It is of the other environment.
        Status::IgnoredUnmatched if reason == Some(Reason::NoEffect) => {
            match &event.error_message {
                Some(exclusion) => Part::new(State::NothingToDo, phrase(exclusion)),
                None => explained(State::NothingToDo, ""),
            }
        }
        Status::IgnoredUnmatched => explained(State::NothingToDo, "no effect matches"),
        Status::Discarded if reason == Some(Reason::DiscardedByOperator) => {
            Part::new(State::Dismissed, "dismissed by an operator")
        }
        Status::Discarded => Part::new(State::NothingToDo, "replaced by its webhook"),
        Status::Erased => Part::new(State::NothingToDo, "erased"),
    })
}

/// Describes the forward of an applied event, or the event itself if its attempts are gone.
fn applied_part(event: &EventRow, reason: Option<Reason>, evidence: &Evidence) -> Option<Part> {
    if event.is_refused() {
        let answer = event.error_message.as_deref();
        return Some(Part::new(
            State::Failed,
            answer.unwrap_or("the application refused it"),
        ));
    }
    if let Some((reason, summary)) = event.error_message.as_deref().and_then(read_summary) {
        let words = Vec::from_iter(summary_parts(&summary)).join("; ");
        return Some(Part::new(handled_state(reason), words));
    }
    if event.origin == EventOrigin::Imported {
        return Some(Part::new(State::Done, "handled before Sekali"));
    }
    let has_applied = |decision: &Decision| decision.decision == EffectDecision::Applied;
    let has_effect = evidence.attempts.iter().flatten().any(has_applied);
    match reason {
        _ if event.status_detail == Some(Detail::Forwarded) => {
            Some(Part::new(State::Done, "forwarded"))
        }
        Some(Reason::Unchanged) if evidence.attempts.is_empty() => {
            Some(Part::new(State::NothingToDo, "changed no row"))
        }
        _ if evidence.attempts.is_empty() => {
            Some(Part::new(State::Done, "applied, but no details are kept"))
        }
        Some(Reason::AlreadyApplied) if !has_effect => {
            Some(Part::new(State::Done, "applied before"))
        }
        _ if has_effect => None,
        // Effects that changed nothing leave one of these reasons, unless there is a forward.
        Some(
            Reason::Unchanged
            | Reason::VersionConflict
            | Reason::VersionRegressed
            | Reason::GapTimedOut,
        ) => None,
        _ => Some(Part::new(State::Done, "forwarded")),
    }
}

/// Describes the effects, except those whose message is stored.
///
/// A forced replay may find an effect late that was applied the first time. Then only the first time counts.
fn effect_parts(evidence: &Evidence) -> Vec<Part> {
    let sent: BTreeSet<(&str, &str)> = evidence
        .messages
        .iter()
        .map(|message| (&*message.effect, &*message.destination))
        .collect();
    let mut described: Vec<(&str, Part)> = Vec::new();
    for decisions in &evidence.attempts {
        // Effects may share a name, so each message stands for one of them.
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
        .filter(|(_, part)| part.state == State::Done)
        .map(|(name, _)| *name)
        .collect();
    described
        .into_iter()
        .filter(|(name, part)| part.state == State::Done || !done.contains(name))
        .map(|(_, part)| part)
        .collect()
}

fn effect_part(decision: &Decision) -> Part {
    let name = decision.effect.as_str();
    // A default name is a verb and a table or destination.
    let (did, target) = match name.split_once(' ') {
        Some(("upsert" | "insert" | "update" | "transition", table)) => ("wrote", table),
        Some(("delete", table)) => ("deleted from", table),
        Some(("message", destination)) => ("queued for", destination),
        _ => ("applied", name),
    };
    let (state, did) = match (decision.decision, decision.reason) {
        (EffectDecision::Applied, _) if decision.columns.is_some() => {
            (State::Done, "wrote some columns of")
        }
        // Its message was pruned, and may have been discarded or unwanted.
        (EffectDecision::Applied, _) if name.starts_with("message ") => {
            return Part::new(
                State::Done,
                format!("{did} {target}, but no outcome is kept"),
            );
        }
        (EffectDecision::Applied, _) => (State::Done, did),
        (EffectDecision::Unchanged, _) => (State::NothingToDo, "changed no row in"),
        (EffectDecision::Skipped, None | Some(Reason::AlreadyApplied)) => {
            (State::NothingToDo, "skipped")
        }
        (EffectDecision::Skipped, Some(_)) => (State::Late, "too late for"),
        (EffectDecision::Ignored, reason) => (ignored_state(reason), "no transition in"),
    };
    Part::new(state, format!("{did} {target}"))
}

/// A state machine that has moved past a state makes its event late, as "pending" is after "paid".
fn ignored_state(reason: Option<Reason>) -> State {
    if reason == Some(Reason::StateClosed) {
        State::Late
    } else {
        State::NothingToDo
    }
}

fn message_parts(message: &Message, all: &[Message]) -> Vec<Part> {
    let to = &message.destination;
    let part = match message.status {
        // After an erasure, only the reason shows that it went to handlers.
        Status::Processed
            if message.is_for_handlers || handled_state(message.reason) != State::Done =>
        {
            return handler_parts(message, all);
        }
        Status::Processed => Part::new(State::Done, format!("sent to {to}")),
        Status::DeadLetter if message.is_replaced => Part::new(
            State::Failed,
            format!("failed at {to} and was replayed, so dismiss it"),
        ),
        Status::DeadLetter => {
            Part::new(State::Failed, format!("failed at {to}")).with_error(&message.text)
        }
        status if status.is_pending() => {
            let state = pending_state(status, message.reason, message.attempts);
            let words = match state {
                State::Retrying => format!("failed at {to}"),
                _ => format!("waits for {to}"),
            };
            Part::new(state, words).with_error(&message.text)
        }
        _ if message.is_replaced => return Vec::new(),
        _ => Part::new(State::Dismissed, format!("discarded for {to}")),
    };
    vec![part]
}

/// Describes what an application's handlers did with one of an event's messages.
///
/// After a replay, one message may say "no handler matched" and the next "ran pay". Then only the second counts.
fn handler_parts(message: &Message, all: &[Message]) -> Vec<Part> {
    let state = handled_state(message.reason);
    let has_done_more = |other: &Message| {
        other.destination == message.destination
            && other.status == Status::Processed
            && handled_state(other.reason) > state
    };
    if (message.revises_tie && message.reason.is_some()) || all.iter().any(has_done_more) {
        return Vec::new();
    }
    match &message.text {
        Some(summary) => {
            Vec::from_iter(summary_parts(summary).map(|words| Part::new(state, words)))
        }
        None => vec![Part::new(state, format!("sent to {}", message.destination))],
    }
}

/// Returns the state for the reason why no handler ran.
fn handled_state(reason: Option<Reason>) -> State {
    match reason {
        Some(Reason::NoEffect | Reason::Unchanged) => State::NothingToDo,
        Some(Reason::OlderTime) => State::Late,
        _ => State::Done,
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
