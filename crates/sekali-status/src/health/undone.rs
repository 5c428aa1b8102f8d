//! Detects events that have finished without doing their job: live events at a source that was set
//! to `test`, and transitions that should have been made.
//!
//! Nothing retries such an event, and it is no dead letter. A worker marks it with a detail code,
//! and the source's [`EventTypeStats`] list it until a replay has done the work or an operator has
//! dismissed it. A dismissal covers only the events so far, because the next one is another
//! payment.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::reason::Detail;
use sekali_model::text::{counted, shell_word, time};
use sekali_sources::Source;
use sekali_verify::Environment;

use super::{DetectedProblem, HealthProblem, ProblemKind};
use crate::reports::results::ReadResults;
use crate::reports::{AllExcluded, EventRow};
use crate::watch::event_types::{
    Dismissal, Dismissals, EventTypeStats, MAX_MARKED, UndoneEvent, is_dismissed,
};

/// The most events that a problem names.
const MAX_NAMED: usize = 20;
/// The cause under which a live source that has had only test events is dismissed.
const ONLY_TEST_EVENTS: &str = "only test events";

/// The events of one source that have left work undone, and that no operator has dismissed.
#[derive(Default)]
pub(super) struct UndoneEvents {
    /// Oldest first.
    live: Vec<UndoneEvent>,
    /// By `seq`.
    transitions: BTreeMap<i64, UndoneEvent>,
    /// The oldest of `transitions`, in the order in which they should be replayed.
    named: Vec<EventRow>,
}

pub(super) async fn read(store: &Store, stats: &EventTypeStats) -> Result<UndoneEvents> {
    let mut undone = UndoneEvents::default();
    for (seq, event) in &stats.undone {
        if event.detail == Detail::LiveIgnored {
            undone.live.push(*event);
        } else {
            undone.transitions.insert(*seq, *event);
        }
    }

    let oldest = Vec::from_iter(undone.transitions.keys().copied().take(MAX_NAMED));
    if !oldest.is_empty() {
        undone.named = store.read(ReadResults(oldest)).await?;
        undone.named.sort_by_key(|event| event.seq);
    }
    Ok(undone)
}

/// Returns the problems of one source.
/// `all_excluded` is set if all of its events are of the other environment.
pub(super) fn detect(
    source: &Arc<Source>,
    undone: &UndoneEvents,
    all_excluded: Option<&AllExcluded>,
    dismissed: &Dismissals,
) -> impl Iterator<Item = DetectedProblem> {
    let wrong_environment = ignored_live_events(&source.id, undone, dismissed)
        .or_else(|| nothing_has_run(source, all_excluded?, dismissed));
    [wrong_environment, ignored_transitions(&source.id, undone)]
        .into_iter()
        .flatten()
        .map(DetectedProblem::Problem)
}

/// Returns why a source's provider does not match it, if the source gets live events and is set to
/// `test`.
///
/// The jobs that call the provider would otherwise blame the API key, which is the one thing that
/// is right.
pub fn set_to_test(id: &str) -> String {
    format!(
        "source {id} gets live events, but has environment = \"test\"; correct that setting. \
         `sekali status` says how to replay the ignored events"
    )
}

/// Reports the marked live events. This does not depend on the present setting, which the caller
/// may read from other variables than the server does.
fn ignored_live_events(
    id: &str,
    undone: &UndoneEvents,
    dismissed: &Dismissals,
) -> Option<HealthProblem> {
    let events = &undone.live;
    let newest = events.iter().max_by_key(|event| event.at_ms)?;
    let oldest_ms = events.iter().map(|event| event.at_ms).min();

    // The command leaves out the ignored events that this problem does not count, because they may
    // have been settled by hand: the dismissed ones, and those from before an upgrade. If the list
    // is full, it has lost its oldest events, which must be included.
    let is_list_full = events.len() + undone.transitions.len() >= MAX_MARKED;
    let (at_least, since_ms) = if is_list_full {
        ("at least ", after_dismissal_ms(dismissed))
    } else {
        ("", oldest_ms)
    };

    let text = format!(
        "source {id} has ignored {at_least}{}, because it was set to environment = \"test\"",
        counted(events.len(), "live event")
    );
    let kind = ProblemKind::WrongEnvironment;
    let problem = HealthProblem::new(kind, id, events.len() as i64, newest.at_ms, text);
    Some(problem.with_dismissal([newest.dismissal()].into(), &run_live_events(id, since_ms)))
}

/// Returns the first millisecond whose ignored live events are not dismissed, if any are.
fn after_dismissal_ms(dismissed: &Dismissals) -> Option<i64> {
    let ends = dismissed.iter().filter_map(|dismissal| match dismissal {
        Dismissal::Found { cause, at, .. } if cause == Detail::LiveIgnored.code() => Some(at + 1),
        _ => None,
    });
    ends.max()
}

/// Formats the steps that apply the ignored live events.
fn run_live_events(id: &str, since_ms: Option<i64>) -> String {
    let since = since_ms.map_or_else(String::new, |at_ms| format!(" --since {}", time(at_ms)));
    format!(
        "once every node runs with environment = \"live\", `sekali events replay --source {} --status ignored_unmatched{since} \
         --because environment` applies these events and no others",
        shell_word(id)
    )
}

/// Reports a source that has had only events of the other environment, and no marked ones.
///
/// Test events get no mark, because a live source that works may get many.
/// Only a source that has had nothing else looks wrong.
fn nothing_has_run(
    source: &Source,
    found: &AllExcluded,
    dismissed: &Dismissals,
) -> Option<HealthProblem> {
    let (id, environment) = (&source.id, found.environment);
    let (cause, since_ms, steps) = match environment {
        Environment::Live => (
            Detail::LiveIgnored.code(),
            Some(found.latest_at),
            run_live_events(id, after_dismissal_ms(dismissed)),
        ),
        _ => (ONLY_TEST_EVENTS, None, run_test_events(id)),
    };
    if is_dismissed(dismissed, cause, 0, since_ms) {
        return None;
    }

    let text = format!("source {id} has received only {environment} events, and ignores them");
    let advice = format!("{}; {steps}", source.explain_exclusion(environment));
    let dismissal = Dismissal::Found {
        cause: cause.to_owned(),
        count: 0,
        at: found.latest_at,
    };
    let kind = ProblemKind::WrongEnvironment;
    let problem = HealthProblem::new(kind, id, found.count as i64, found.latest_at, text);
    Some(problem.with_dismissal([dismissal].into(), &advice))
}

fn run_test_events(id: &str) -> String {
    format!(
        "on a live system, this problem ends when the first live event arrives. On a test \
         system, set environment = \"test\", then run `sekali events replay --source {} \
         --status ignored_unmatched --force --because environment`",
        shell_word(id)
    )
}

fn ignored_transitions(id: &str, undone: &UndoneEvents) -> Option<HealthProblem> {
    let first = undone.named.first()?;
    let events = || undone.transitions.values();

    let mut causes = Vec::new();
    let mut corrections = Vec::new();
    let mut dismissals = Dismissals::new();
    for (detail, words, correction) in [
        (
            Detail::EarlierStateMissing,
            "timed out waiting for an earlier state",
            "If the event timed out, have the provider resend the missing earlier event. Or set \
             the row to that earlier state yourself, and do what the `on` statements of that \
             state would have done.",
        ),
        (
            Detail::ClosedByOther,
            "found a row in a state that was not set by an event",
            "If your application changed the row's state, set the row back to its previous state.",
        ),
    ] {
        let group = events().filter(|event| event.detail == detail);
        if let Some(newest) = group.clone().max_by_key(|event| event.at_ms) {
            causes.push(format!("{} {words}", group.count()));
            corrections.push(correction);
            dismissals.insert(newest.dismissal());
        }
    }

    let count = undone.transitions.len();
    let text = format!(
        "source {id} has ignored {}: {}",
        counted(count, "transition"),
        causes.join(", and ")
    );
    let seq = first.seq;
    let mut advice = format!(
        "a payment or refund may be missing from your rows. For each event, correct the row and \
         then replay the event. {} For the oldest event, `sekali events show '#{seq}'` names \
         the states, and `sekali events replay '#{seq}' --force` replays it",
        corrections.join(" ")
    );
    if events().any(|event| event.is_partly_applied) {
        advice.push_str(
            ". If an event's other effects have run, a replay sends its messages again and may repeat its statements, \
             so finish that row by hand instead",
        );
    }

    let names = undone.named.iter();
    let names = names.map(|event| format!("{} (#{})", event.event_id, event.seq));
    let at_ms = events().map(|event| event.at_ms).max()?;
    let kind = ProblemKind::TransitionIgnored;
    Some(HealthProblem {
        // Senders choose the ids, so they go into `error` and not into `text`.
        error: Some(format!(
            "oldest events: {}",
            Vec::from_iter(names).join(", ")
        )),
        ..HealthProblem::new(kind, id, count as i64, at_ms, text)
            .with_dismissal(dismissals, &advice)
    })
}
