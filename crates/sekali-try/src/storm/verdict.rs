//! Formats the result of a case for the report.

use sekali_model::text::counted;
use sekali_sources::app::AppReply;
use serde_json::json;
use tokio::time::Instant;

use super::cases::{DeliveryPattern, Kind, StormCase};
use super::endpoint::{Answer, Cut};
use super::lost::Loss;
use super::remedy;
use super::round::{AttackFault, Baseline, Player, Request, Role, RoundResult};
use super::state::State;
use super::states;
use crate::samples::scenarios::Scenario;
use crate::trial::{CaseResult, LEDGER, TrialCase, shortened, spelled_apart};

/// How one case has ended.
pub(super) enum Verdict {
    /// It has passed, perhaps with notes.
    Right(Vec<String>),
    Skipped(String),
    Fault(Box<(TrialCase, RoundResult)>),
}

/// Formats what the calm rounds left, beside how the story should end.
pub(super) fn calm(baseline: &Baseline, story: Option<&Scenario>) -> TrialCase {
    let verdict = format!("the events leave {}", baseline.after.describe());
    let mut case = TrialCase::new("calm", CaseResult::Ok, verdict);
    if let Some(story) = story {
        case.details = vec![
            format!("the story:     {}", story.about),
            format!("it should end: {}", story.outcome),
        ];
    }
    case
}

/// Formats the fault of a calm round in which the check never changed.
pub(super) fn unchanged(played: &RoundResult, within: &str, has_states: bool) -> TrialCase {
    let verdict =
        format!("acknowledged, but never applied: the check did not change within {within}");
    let sent = played.requests.iter().map(|request| request.name.clone());
    let handled = if has_states {
        "the type sekali.customer, that its start time is before the events' purchases"
    } else {
        "these event types"
    };
    TrialCase {
        details: vec![
            format!("sent: {}", shortened(sent.collect()).join(", ")),
            format!("it stayed at: {}", played.found.describe()),
        ],
        remedy: Some(format!(
            "if the endpoint works, check that it handles {handled}, and that the reset and the \
             check use the same ids as the events (see --set). If it is only slow, raise --within"
        )),
        facts: facts("calm", played),
        ..TrialCase::new("calm", CaseResult::Fault, verdict)
    }
}

/// Formats a calm round in which the events `names` lost to newer ones from before that round.
pub(super) fn late(played: &RoundResult, names: Vec<String>) -> TrialCase {
    let verdict =
        "events were skipped as late, because newer ones had been handled before this round";
    TrialCase {
        details: vec![
            format!("skipped: {}", shortened(names).join(", ")),
            format!("found:   {}", played.found.describe()),
        ],
        remedy: Some(
            "give the events other entity ids with --set, or start with an empty database for \
             Sekali and an empty table sekali_positions. With --as-written, the reset must empty \
             both"
                .to_owned(),
        ),
        facts: facts("calm", played),
        ..TrialCase::new("calm", CaseResult::Fault, verdict)
    }
}

/// Formats a calm round in which Sekali did not apply some events. `names` are those of all
/// requests.
pub(super) fn lost(played: &RoundResult, losses: &[Loss], names: &[String]) -> TrialCase {
    let mut lines = Vec::new();
    let mut remedies = Vec::new();
    for loss in losses {
        lines.push(loss.describe(&names[loss.request]));
        if !remedies.contains(&loss.remedy) {
            remedies.push(loss.remedy);
        }
    }

    let verdict = lines.remove(0);
    TrialCase {
        details: shortened(lines),
        remedy: Some(remedies.join("; ")),
        facts: facts("calm", played),
        ..TrialCase::new("calm", CaseResult::Fault, verdict)
    }
}

/// Formats a rollback of the event `name` that has left a change, or in which the library saw a
/// write beside the transaction.
pub(super) fn not_rolled_back(name: &str, reply: &AppReply, played: RoundResult) -> Verdict {
    let beside = reply.report.beside.join(", ");
    let (verdict, remedy) = if beside.is_empty() {
        let verdict = format!("a change by the handlers of {name} stays after a rollback");
        (verdict, remedy::STRICT.to_owned())
    } else {
        let verdict = format!("{beside} wrote beside the transaction of {name}");
        (verdict, format!("for {beside}, {}", remedy::STRICT))
    };

    let mut details = if played.is_right() {
        vec!["the check does not show that write".to_owned()]
    } else {
        compared(&played)
    };
    details.extend(reply.failure().map(|failure| failure.message.clone()));

    let kind = Kind::Rollback.name();
    let case = TrialCase {
        details,
        remedy: Some(remedy),
        facts: facts(kind, &played),
        ..TrialCase::new(
            kind,
            CaseResult::Fault,
            format!("{verdict}, so a retry would repeat it"),
        )
    };
    Verdict::Fault((case, played).into())
}

/// Notes a change that has stayed after a rollback of the event `name`, in which `handlers` used
/// `outside`.
pub(super) fn changed_outside(name: &str, handlers: &[String]) -> String {
    format!(
        "rollback: a change for {name} stays, and {} used `outside`; a retry repeats such a write",
        handlers.join(", ")
    )
}

/// Formats a round in which the same state has changed the result a second time.
pub(super) fn state_applied_twice(played: RoundResult) -> Verdict {
    let verdict = "the same state, sent once more, changes the result again";
    states_fault(verdict, LEDGER, played)
}

/// Formats a round in which the last state alone has left another result than all states in turn.
pub(super) fn needs_earlier_states(played: RoundResult) -> Verdict {
    let verdict = "the last state alone gives another result than all states in turn";
    states_fault(verdict, remedy::DERIVE_FROM_STATE, played)
}

fn states_fault(verdict: &str, remedy: &str, played: RoundResult) -> Verdict {
    let case = TrialCase {
        details: compared(&played),
        remedy: Some(remedy.to_owned()),
        facts: facts(states::NAME, &played),
        ..TrialCase::new(states::NAME, CaseResult::Fault, verdict)
    };
    Verdict::Fault((case, played).into())
}

fn compared(played: &RoundResult) -> Vec<String> {
    vec![
        format!("expected: {}", played.expected.describe()),
        format!("found:    {}", played.found.describe()),
    ]
}

/// Formats a round that has gone wrong.
pub(super) fn fault(
    case: &StormCase,
    round: &RoundResult,
    baseline: &Baseline,
    player: &Player<'_>,
) -> TrialCase {
    let mut details = compared(round);
    let verdict = match (case.kind, round.attack_fault) {
        (Kind::Attack(attack), Some(AttackFault::Applied)) => {
            format!("a request {} was applied", attack.description())
        }
        (Kind::Attack(attack), Some(AttackFault::Unanswered(waited))) => {
            details.clear();
            format!(
                "a request {} got no answer within {waited:?}",
                attack.description()
            )
        }
        _ => format!(
            "{}: {}",
            outcome(round, baseline),
            circumstance(case, round)
        ),
    };

    if let Some((name, answer)) = &round.unanswered {
        details.push(format!(
            "{name} was never accepted; its last answer was {}",
            answer.word()
        ));
    }

    let mut remedy = remedy::of(case, round, baseline, player);
    let differs_only_in_keys =
        round.found != round.expected && round.expected.differs_only_in_keys(&round.found);
    if differs_only_in_keys {
        remedy = format!(
            "if only generated keys differ, leave them out of the check. Otherwise, {remedy}"
        );
    }

    TrialCase {
        details,
        remedy: Some(remedy),
        facts: facts(&case.name, round),
        ..TrialCase::new(case.kind.name(), CaseResult::Fault, verdict)
    }
}

/// Says what is odd about a round whose result is right.
pub(super) fn note(case: &StormCase, played: &RoundResult) -> Option<String> {
    let kind = case.kind.name();
    if played.unanswered.is_some() {
        return Some(format!(
            "{kind}: the result is right, but an event was never answered with 2xx, so the \
             provider counts it as failed"
        ));
    }

    let mut has_refused_duplicate = false;
    let mut has_accepted_attack = false;
    let mut has_failed_on_attack = false;
    for request in &played.requests {
        let answer = &request.exchange.answer;
        match request.role {
            Role::Duplicate => has_refused_duplicate |= !answer.is_success(),
            Role::Attack(_) => {
                has_accepted_attack |= answer.is_success();
                has_failed_on_attack |=
                    matches!(answer, Answer::Status(500.., _) | Answer::Broken(_));
            }
            Role::First | Role::Twin | Role::Retry => {}
        }
    }

    if has_refused_duplicate {
        Some(
            "a duplicate is not answered with 2xx, so the provider would keep sending it"
                .to_owned(),
        )
    } else if has_accepted_attack {
        Some(format!(
            "{kind} requests are answered with 2xx, although they change nothing"
        ))
    } else if has_failed_on_attack {
        Some(format!(
            "{kind} requests make the endpoint fail; answer them with 400"
        ))
    } else {
        None
    }
}

/// Returns what the JSON report says about a round. Times count from its first request.
fn facts(name: &str, played: &RoundResult) -> serde_json::Map<String, serde_json::Value> {
    let began = played
        .requests
        .iter()
        .map(|request| request.exchange.sent)
        .min();
    let ms_since_start = |at: Instant| Some((at - began?).as_secs_f64() * 1000.0);
    let request = |request: &Request| {
        json!({
            "event": request.name,
            "role": request.role.word(),
            "answer": request.exchange.answer.word(),
            "sent_ms": ms_since_start(request.exchange.sent),
            "ended_ms": ms_since_start(request.exchange.ended),
        })
    };

    let facts = [
        ("case", json!(name)),
        ("expected", json!(played.expected.rows)),
        ("found", json!(played.found.rows)),
        ("requests", played.requests.iter().map(request).collect()),
    ];
    facts
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

/// Says what is wrong with the result.
fn outcome(played: &RoundResult, baseline: &Baseline) -> String {
    let expected = &played.expected;
    let found = &played.found;
    if *found == baseline.before {
        return "nothing was applied".to_owned();
    }
    if found.rows.len() != expected.rows.len() {
        return format!(
            "{} instead of {}",
            counted(found.rows.len(), "row"),
            expected.rows.len()
        );
    }

    let Some(cell) = first_difference(expected, found) else {
        return "the result differs".to_owned();
    };
    if let Some(description) = describe_repeats(cell, found, baseline) {
        return description;
    }

    let [wrong, right] = spelled_apart([cell.value_in(found), cell.value_in(expected)]);
    format!(
        "{} is {wrong} instead of {right}",
        expected.column_name(cell.column)
    )
}

/// The place of one value in the result of a check.
#[derive(Clone, Copy)]
struct ResultCell {
    row: usize,
    column: usize,
}

impl ResultCell {
    fn value_in(self, state: &State) -> Option<&str> {
        state.rows.get(self.row)?.get(self.column)?.as_deref()
    }

    /// Reads the value as a number. NULL and a missing row count as 0.
    fn number_in(self, state: &State) -> Option<f64> {
        match self.value_in(state) {
            Some(text) => text.parse().ok(),
            None => Some(0.0),
        }
    }
}

/// Finds the first value that differs, row by row.
fn first_difference(expected: &State, found: &State) -> Option<ResultCell> {
    for (row, (expected_row, found_row)) in expected.rows.iter().zip(&found.rows).enumerate() {
        for column in 0..expected_row.len() {
            if expected_row.get(column) != found_row.get(column) {
                return Some(ResultCell { row, column });
            }
        }
    }
    None
}

/// Says how often events were applied, if a number has moved too far by whole events.
///
/// Example: in the calm round, two payments each raise a balance by 100. This round ends at 300.
/// That is "credited 3 times for 2 payments".
fn describe_repeats(cell: ResultCell, found: &State, baseline: &Baseline) -> Option<String> {
    const MONEY: [&str; 7] = [
        "credit", "balance", "amount", "paid", "total", "cent", "saldo",
    ];
    let start = cell.number_in(&baseline.before)?;
    let calm_end = cell.number_in(&baseline.after)?;
    let found_end = cell.number_in(found)?;

    // List the amounts by which the events of the calm round changed the number.
    let mut changes = Vec::new();
    let mut previous = start;
    for state in baseline.steps.iter().chain([&baseline.after]) {
        let number = cell.number_in(state)?;
        let change = number - previous;
        if change != 0.0 {
            changes.push(change);
        }
        previous = number;
    }

    let calm_times = changes.len() as f64;
    let times = (found_end - start) / (calm_end - start) * calm_times;
    let is_whole = (times - times.round()).abs() < 1e-6;
    let is_too_often = times.round() > calm_times;

    // Unequal amounts can only be counted if all were repeated equally often.
    let has_equal_amounts = changes.iter().all(|change| *change == changes[0]);
    let is_countable = has_equal_amounts || times.round() % calm_times == 0.0;
    if !(is_whole && is_too_often && is_countable) {
        return None;
    }

    let column = baseline.after.column_name(cell.column).to_lowercase();
    let is_credit = calm_end > start && MONEY.iter().any(|word| column.contains(word));
    let (verb, noun) = if is_credit {
        ("credited", "payment")
    } else {
        ("applied", "event")
    };
    Some(format!(
        "{verb} {times:.0} times for {}",
        counted(changes.len(), noun)
    ))
}

/// Says how the events were sent.
fn circumstance(case: &StormCase, played: &RoundResult) -> String {
    match &case.pattern {
        DeliveryPattern::Sequence(order) if case.kind == Kind::Duplicates => {
            let repeats_at_once = order.first() == order.get(1);
            if repeats_at_once {
                "each event sent twice in a row".to_owned()
            } else {
                "all events sent again, the oldest last".to_owned()
            }
        }
        DeliveryPattern::Sequence(order) => describe_order(order, played),
        DeliveryPattern::Twins { copies, .. } => describe_twins(*copies, played),
        DeliveryPattern::Rollback => "each event rolled back first".to_owned(),
        DeliveryPattern::Burst => "different events sent at once".to_owned(),
        DeliveryPattern::Cut(Cut::BeforeAnswer) => {
            "each connection cut before its answer, and the event retried".to_owned()
        }
        DeliveryPattern::Cut(Cut::InBody) => {
            "each connection cut within its body, and the event retried".to_owned()
        }
        DeliveryPattern::Attack(attack) => format!(
            "the real events were sent after invalid requests with the same ids, which were {}",
            attack.description()
        ),
    }
}

/// Names the two events of a single swap, or else all events in the order in which they were sent.
fn describe_order(order: &[usize], round: &RoundResult) -> String {
    let name = |event: &usize| {
        let request = round.requests.iter().find(|sent| sent.event == *event)?;
        Some(request.name.clone())
    };
    let moved: Vec<_> = order
        .iter()
        .enumerate()
        .filter(|(at, event)| at != *event)
        .filter_map(|(_, event)| name(event))
        .collect();

    let has_one_swap = order.windows(2).filter(|pair| pair[0] > pair[1]).count() == 1;
    if let [early, late] = &moved[..]
        && has_one_swap
    {
        return format!("{early} sent before {late}");
    }
    let all = shortened(order.iter().filter_map(name).collect());
    format!("sent as {}", all.join(", "))
}

/// Says how far apart the copies of an event were sent, at most.
fn describe_twins(copies: usize, round: &RoundResult) -> String {
    let twins: Vec<_> = round
        .requests
        .iter()
        .filter(|request| request.role == Role::Twin)
        .collect();
    let spreads = twins.chunks(copies).filter_map(|twins| {
        let times = || twins.iter().map(|twin| twin.exchange.sent);
        Some(times().max()? - times().min()?)
    });
    let ms = spreads.max().unwrap_or_default().as_millis();

    if copies != 2 {
        format!("{copies} twins sent within {} ms", ms + 1)
    } else if ms == 0 {
        "twins sent under 1 ms apart".to_owned()
    } else {
        format!("twins sent {ms} ms apart")
    }
}
