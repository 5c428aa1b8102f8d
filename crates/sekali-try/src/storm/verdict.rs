//! Formats the result of a case for the report.

use std::time::Duration;

use sekali_model::text::counted;
use sekali_sources::app::AppReply;
use serde_json::json;

use super::cases::{DeliveryPattern, Kind, StormCase};
use super::endpoint::{Answer, Cut};
use super::lost::Loss;
use super::remedy;
use super::round::{AttackFault, Baseline, Player, Role, RoundResult};
use super::state::State;
use crate::samples::scenarios::Scenario;
use crate::trial::{CaseResult, TrialCase, shortened, spelled_apart};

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

/// Formats a calm round that changed nothing.
pub(super) fn unchanged(played: &RoundResult, within: &str) -> TrialCase {
    let verdict =
        format!("acknowledged, but never applied: the check did not change within {within}");
    let sent = played.requests.iter().map(|request| request.name.clone());
    TrialCase {
        details: vec![
            format!("sent: {}", shortened(sent.collect()).join(", ")),
            format!("it stayed at: {}", played.found.describe()),
        ],
        remedy: Some(
            "if the endpoint works, check that it handles these event types, and that the reset \
             and the check use the same ids as the events (see --set). If it is only slow, raise \
             --within"
                .to_owned(),
        ),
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

/// Formats a rollback of the event `name` that has left a change, or in which the library saw a write beside the transaction.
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

/// Notes a change that has stayed after a rollback of the event `name`, in which `handlers` used `outside`.
pub(super) fn changed_outside(name: &str, handlers: &[String]) -> String {
    format!(
        "rollback: a change for {name} stays, and {} used `outside`; a retry repeats such a write",
        handlers.join(", ")
    )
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
    if round.found != round.expected && round.expected.differs_only_in_keys(&round.found) {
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
    let has = |is_meant: fn(Role, &Answer) -> bool| {
        played
            .requests
            .iter()
            .any(|request| is_meant(request.role, &request.exchange.answer))
    };
    if played.unanswered.is_some() {
        Some(format!(
            "{kind}: the result is right, but an event was never answered with 2xx, so the provider counts it as failed"
        ))
    } else if has(|role, answer| role == Role::Duplicate && !answer.is_success()) {
        Some(
            "a duplicate is not answered with 2xx, so the provider would keep sending it"
                .to_owned(),
        )
    } else if has(|role, answer| matches!(role, Role::Attack(_)) && answer.is_success()) {
        Some(format!(
            "{kind} requests are answered with 2xx, although they change nothing"
        ))
    } else if has(|role, answer| {
        matches!(
            (role, answer),
            (
                Role::Attack(_),
                Answer::Status(500.., _) | Answer::Broken(_)
            )
        )
    }) {
        Some(format!(
            "{kind} requests make the endpoint fail; answer them with 400"
        ))
    } else {
        None
    }
}

fn facts(name: &str, played: &RoundResult) -> serde_json::Map<String, serde_json::Value> {
    let began = played
        .requests
        .iter()
        .map(|request| request.exchange.sent)
        .min();
    let request = |request: &super::round::Request| {
        let ms = |at| began.map(|began| Duration::as_secs_f64(&(at - began)) * 1000.0);
        json!({
            "event": request.name, "role": request.role.word(), "answer": request.exchange.answer.word(),
            "sent_ms": ms(request.exchange.sent), "ended_ms": ms(request.exchange.ended),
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
    let (expected, found) = (&played.expected, &played.found);
    if *found == baseline.before {
        return "nothing was applied".to_owned();
    } else if found.rows.len() != expected.rows.len() {
        return format!(
            "{} instead of {}",
            counted(found.rows.len(), "row"),
            expected.rows.len()
        );
    }
    let rows = expected.rows.iter().zip(&found.rows).enumerate();
    let mut cells = rows.flat_map(|(row, (one, other))| {
        (0..one.len())
            .filter(|column| one.get(*column) != other.get(*column))
            .map(move |column| (row, column))
    });
    let Some(cell) = cells.next() else {
        return "the result differs".to_owned();
    };
    multiple(cell, found, baseline).unwrap_or_else(|| {
        let [found, right] = spelled_apart([found, expected].map(|state| value(state, cell)));
        format!(
            "{} is {found} instead of {right}",
            expected.column_name(cell.1)
        )
    })
}

fn value(state: &State, (row, column): (usize, usize)) -> Option<&str> {
    state.rows.get(row)?.get(column)?.as_deref()
}

/// Recognises a number that has moved too far by whole events: 100 for each of 2 payments, and 300 in the end, is 3 times for 2.
fn multiple(cell: (usize, usize), found: &State, baseline: &Baseline) -> Option<String> {
    const MONEY: [&str; 7] = [
        "credit", "balance", "amount", "paid", "total", "cent", "saldo",
    ];
    let number =
        |state: &State| value(state, cell).map_or(Some(0.0), |text| text.parse::<f64>().ok());
    let (start, end) = (number(&baseline.before)?, number(&baseline.after)?);
    let path: Vec<_> = [&baseline.before]
        .into_iter()
        .chain(&baseline.steps)
        .chain([&baseline.after])
        .map(number)
        .collect::<Option<_>>()?;
    let steps: Vec<f64> = path
        .windows(2)
        .map(|pair| pair[1] - pair[0])
        .filter(|step| *step != 0.0)
        .collect();
    let times = (number(found)? - start) / (end - start) * steps.len() as f64;
    let is_whole = (times - times.round()).abs() < 1e-6 && times.round() > steps.len() as f64;
    let name = baseline.after.column_name(cell.1).to_lowercase();
    let (verb, noun) = if end > start && MONEY.iter().any(|word| name.contains(word)) {
        ("credited", "payment")
    } else {
        ("applied", "event")
    };
    // Unequal amounts can only be counted if all were repeated alike.
    let is_countable =
        steps.iter().all(|step| *step == steps[0]) || times.round() % steps.len() as f64 == 0.0;
    (is_whole && is_countable)
        .then(|| format!("{verb} {times:.0} times for {}", counted(steps.len(), noun)))
}

/// Says how the events were sent.
fn circumstance(case: &StormCase, played: &RoundResult) -> String {
    match &case.pattern {
        DeliveryPattern::Sequence(order) if case.kind == Kind::Duplicates => {
            if order.first() == order.get(1) {
                "each event sent twice in a row"
            } else {
                "all events sent again, the oldest last"
            }
            .to_owned()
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

    match (copies, spreads.max().unwrap_or_default().as_millis()) {
        (2, 0) => "twins sent under 1 ms apart".to_owned(),
        (2, ms) => format!("twins sent {ms} ms apart"),
        (_, ms) => format!("{copies} twins sent within {} ms", ms + 1),
    }
}
