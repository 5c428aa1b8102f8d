//! Words what a search found: the verdicts, their evidence, and the likely remedies.

use std::collections::BTreeSet;

use sekali_db::error::Violation;
use sekali_db::is_same_table;
use sekali_engine::sources::effect::{Effect, OrderDifference};
use sekali_model::event::NewEvent;
use sekali_model::reason::{Outcome, Reason, Status};
use sekali_model::text::counted;
use serde_json::json;

use super::diff::RowDifference;
use super::rows::{MESSAGES, listing};
use super::runner::{CapturedMessage, DeliveryOutcome};
use super::search::{DifferingOrders, LossKind, LossOccurrence, SearchResult};
use super::subject::TestSubject;
use crate::samples::edit::names_an_id;
use crate::trial::noise::MaskUnit;
use crate::trial::{CaseResult, TrialCase, TrialReport, shortened};

/// How many troubled events are explained.
const MAX_TROUBLES: usize = 10;
const NEEDS_IDS: &str = "the source cannot tell a duplicate from a new event; set map.event_id to the provider's id, or to \"hash:body\"";

pub(super) fn report(subject: &TestSubject, found: &SearchResult, report: &mut TrialReport) {
    let (ran, differing) = found.orders;
    let rows = found.rows(false);
    let mut add = |name: &str, faults: Vec<TrialCase>, verdict: String| {
        let passed = faults
            .is_empty()
            .then(|| TrialCase::new(name, CaseResult::Ok, verdict));
        report.cases.extend(faults.into_iter().chain(passed));
    };
    let pairs = |has_duplicates: bool| {
        let meant = found
            .pairs
            .iter()
            .filter(|pair| pair.has_duplicates == has_duplicates);
        meant
            .map(|pair| explain_pair(subject, found, pair))
            .collect::<Vec<_>>()
    };
    let left = rows
        .iter()
        .map(|(table, rows)| format!("{} in {table}", counted(rows.len(), "row")));
    let sent = Some(found.given.messages.len())
        .filter(|len| *len > 0)
        .map(|len| counted(len, "message"));
    let result =
        Some(left.chain(sent).collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty());
    let faults = event_faults(subject, found);
    add(
        "events",
        faults,
        format!("the result is {}", result.as_deref().unwrap_or("no rows")),
    );
    if found.has_effect {
        let mut faults = pairs(true);
        faults.extend(found.failed_duplicate.iter().map(|fate| TrialCase {
            details: Vec::from_iter(cause(fate)),
            remedy: Some(NEEDS_IDS.to_owned()),
            ..TrialCase::new(
                "duplicates",
                CaseResult::Fault,
                format!(
                    "a duplicate of {} becomes a dead letter",
                    name(subject, fate)
                ),
            )
        }));
        add("duplicates", faults, "they change nothing".to_owned());
    }
    // An order may do what the given one does not.
    if found.has_effect || differing > 0 {
        let verdict = match (ran, differing) {
            (1, _) => "one event has one order".to_owned(),
            (_, 0) => format!("all {ran} end with the same rows"),
            _ => "they differ only where duplicates do".to_owned(),
        };
        add("orders", pairs(false), verdict);
    }
    report.notes = notes(subject, found);
    report.result = listing(&rows);
    report.summary = format!(
        "{} in {}",
        counted(subject.events.len(), "event"),
        counted(ran, "order")
    );
    let varying = found
        .normalizer
        .varying
        .keys()
        .map(|(table, column)| format!("{table}.{column}"));
    report.facts.extend([
        ("events".to_owned(), json!(subject.events.len())),
        ("orders".to_owned(), json!(ran)),
        ("differing_orders".to_owned(), json!(differing)),
        ("rows".to_owned(), json!(rows)),
        ("messages".to_owned(), json!(found.given.messages)),
        (
            "varying_columns".to_owned(),
            json!(varying.collect::<Vec<_>>()),
        ),
    ]);
}

fn event_faults(subject: &TestSubject, found: &SearchResult) -> Vec<TrialCase> {
    let troubles = found.troubles.iter().take(MAX_TROUBLES);
    let mut faults: Vec<TrialCase> = troubles
        .map(|((_, trouble), seen)| explain_trouble(subject, *trouble, seen, found.orders.0))
        .collect();
    if let (more @ 1.., Some(last)) = (found.troubles.len() - faults.len(), faults.last_mut()) {
        last.details
            .push(format!("{more} more events are lost, and are not listed"));
    }
    faults.extend(found.given.messages.iter().filter_map(|message| {
        let verdict = format!(
            "the message of {} to {} becomes a dead letter: {}",
            message.event,
            message.to,
            message.problem.as_ref()?
        );
        Some(TrialCase::new("events", CaseResult::Fault, verdict))
    }));
    if faults.is_empty() && !found.has_effect {
        let is_all_compared = !found.normalizer.has_masks() && found.normalizer.ignored.is_empty();
        let which = if is_all_compared {
            ""
        } else {
            " that is compared"
        };
        let remedy = if subject.events.iter().any(|event| event.is_kept_out) {
            "the source's environment keeps events out; test with environment = \"any\", or change their mark with --set"
        } else {
            "compare the events' types with the effects' when, and create the rows that they update with --before"
        };
        faults.push(TrialCase {
            remedy: Some(remedy.to_owned()),
            ..TrialCase::new(
                "events",
                CaseResult::Fault,
                format!("they change nothing{which}, so nothing was tested"),
            )
        });
    }
    faults
}

fn explain_trouble(
    subject: &TestSubject,
    trouble: LossKind,
    seen: &LossOccurrence,
    orders: usize,
) -> TrialCase {
    let LossOccurrence { order, fate, runs } = seen;
    let (what, remedy) = match (trouble, fate.outcome) {
        (LossKind::WaitsForEver, _) if fate.has_waited_for_row => (
            "waits for ever for a row",
            Some(
                "if your application creates that row, create it with --before; if an event does, add that event and an effect for it",
            ),
        ),
        (LossKind::WaitsForEver, _) => (
            "waits for ever",
            Some("add the events that come before it, or the transition that it needs"),
        ),
        (LossKind::DeadLetter, _) => ("becomes a dead letter", None),
        (LossKind::Refused, Outcome::Replay) => (
            "is dropped as a replay, because an event with another id has the same body",
            Some("if the provider really sends both, write replay_guard = false"),
        ),
        (LossKind::Refused, _) => (
            "is dropped, because an event with other content has the same id",
            Some(
                "give each event its own id, or add a field that tells them apart to map.event_id",
            ),
        ),
    };
    let name = name(subject, fate);
    let when = if *runs < orders {
        format!(", in {runs} of {orders} orders")
    } else {
        String::new()
    };
    let example = (*runs < orders).then(|| format!("as in: {}", spell_order(subject, order)));
    TrialCase {
        details: cause(fate).into_iter().chain(example).collect(),
        remedy: remedy.map(str::to_owned),
        facts: [
            ("event".to_owned(), json!(name)),
            ("reason".to_owned(), json!(reason(fate))),
        ]
        .into_iter()
        .collect(),
        ..TrialCase::new("events", CaseResult::Fault, format!("{name} {what}{when}"))
    }
}

pub(super) fn cause(fate: &DeliveryOutcome) -> Option<String> {
    let (reason, message) = (reason(fate)?, fate.result.as_ref()?.message.as_deref());
    Some(format!(
        "{reason}: {}",
        message.unwrap_or(reason.sentence())
    ))
}

fn event<'s>(subject: &'s TestSubject, fate: &DeliveryOutcome) -> &'s NewEvent {
    &subject.events[fate.event].event
}

fn name(subject: &TestSubject, fate: &DeliveryOutcome) -> String {
    subject.events[fate.event].name.clone()
}

fn spell_order(subject: &TestSubject, order: &[usize]) -> String {
    shortened(
        subject
            .spell(order)
            .into_iter()
            .map(str::to_owned)
            .collect(),
    )
    .join(", ")
}

fn explain_pair(subject: &TestSubject, found: &SearchResult, pair: &DifferingOrders) -> TrialCase {
    let differences = found.differences(pair);
    let places = differences
        .iter()
        .map(|difference| match &difference.column {
            Some(column) => format!("{}.{column}", difference.table),
            None if difference.table == MESSAGES => "the messages".to_owned(),
            None => format!("the rows of {}", difference.table),
        });
    let places = Vec::from_iter(BTreeSet::from_iter(places)).join(", ");
    let (name, verdict) = if pair.has_duplicates {
        ("duplicates", format!("a duplicate changes {places}"))
    } else {
        (
            "orders",
            format!(
                "the order of {} changes {places}",
                counted(pair.runs[0].order.len(), "event")
            ),
        )
    };
    let writers = writers(subject, found, pair, &differences);
    let names: Vec<String> = writers
        .iter()
        .map(|(index, _)| subject.effect_name(*index))
        .collect();
    let mut details = Vec::from(["A", "B"].map(str::to_owned));
    for (line, run) in details.iter_mut().zip(&pair.runs) {
        *line += &format!(": {}", spell_order(subject, &run.order));
    }
    details.extend(shortened(
        differences
            .iter()
            .map(|difference| difference.describe(["after A", "after B"]))
            .collect(),
    ));
    if !names.is_empty() {
        details.push(format!("written by: {}", names.join("; ")));
    } else if differences
        .iter()
        .any(|difference| difference.table != MESSAGES)
    {
        details.push("written by: a trigger, a function or a foreign key".to_owned());
    }
    let facts = [
        (
            "orders",
            json!(pair.runs.each_ref().map(|run| subject.spell(&run.order))),
        ),
        ("differences", json!(differences)),
        ("effects", json!(names)),
    ];
    TrialCase {
        details,
        remedy: Some(remedy(subject, found, pair, &differences, &writers)),
        facts: facts
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
        ..TrialCase::new(name, CaseResult::Fault, verdict)
    }
}

/// Lists the effects that the pair's events match and that may write what differs, each with its index.
fn writers<'s>(
    subject: &'s TestSubject,
    found: &SearchResult,
    pair: &DifferingOrders,
    differences: &[RowDifference],
) -> Vec<(usize, &'s Effect)> {
    let effects = subject.source.effects.iter().enumerate();
    let matching = effects.filter(|(_, effect)| {
        pair.runs[0]
            .fates
            .iter()
            .any(|fate| effect.matches(&event(subject, fate).event_type))
    });
    let writes = |effect: &Effect, column: bool| {
        let mut all = differences.iter();
        all.any(|found| effect.may_write(&found.table, found.column.as_deref().filter(|_| column)))
    };
    let is_view = |name: &str| {
        !found
            .normalizer
            .unique
            .keys()
            .any(|table| is_same_table(table, name))
    };
    let suspicions: [&dyn Fn(&Effect) -> bool; 3] = [
        &|effect| writes(effect, true),
        // A row that is deleted and created again loses the columns that no effect writes.
        &|effect| writes(effect, false),
        &|effect| effect.written_tables().any(is_view),
    ];
    let suspects = suspicions.map(|is_suspect| {
        Vec::from_iter(matching.clone().filter(|(_, effect)| is_suspect(effect)))
    });
    suspects
        .into_iter()
        .find(|all| !all.is_empty())
        .unwrap_or_default()
}

fn remedy(
    subject: &TestSubject,
    found: &SearchResult,
    pair: &DifferingOrders,
    differences: &[RowDifference],
    writers: &[(usize, &Effect)],
) -> String {
    if pair.has_duplicates {
        return NEEDS_IDS.to_owned();
    }
    let fates = || pair.runs.iter().flat_map(|run| &run.fates);
    let is_lost = |fate: &DeliveryOutcome| {
        found.troubles.keys().any(|(event, _)| *event == fate.event) && !is_finished(fate)
    };
    let lost = pair.runs.each_ref().map(|run| {
        BTreeSet::from_iter(
            run.fates
                .iter()
                .filter(|fate| is_lost(fate))
                .map(|fate| fate.event),
        )
    });
    if let Some(fate) = fates().find(|fate| is_lost(fate) && lost[0] != lost[1]) {
        let name = name(subject, fate);
        let message = fate
            .result
            .as_ref()
            .and_then(|result| result.message.as_deref());
        return if message.is_some_and(|text| Violation::Unique.is_named_in(text))
            && !fate.has_waited_for_row
        {
            format!(
                "{name} needs a unique value that another row still has; in edition = 2, an upsert waits for it"
            )
        } else {
            format!("{name} is lost in one of the orders; mend that first")
        };
    }
    let is_number = |value: &Option<String>| {
        value
            .as_ref()
            .is_some_and(|text| text.parse::<u16>().is_ok())
    };
    let may_be_key = |one: &RowDifference| {
        one.column.as_deref().is_some_and(names_an_id) && one.values.iter().all(is_number)
    };
    let doubt = if differences.iter().all(may_be_key) {
        "if the column holds a generated key of another table, declare its foreign key, or leave it out with --ignore. Otherwise, "
    } else {
        ""
    };
    let of_effect = |(_, effect): &(usize, &Effect)| {
        let own = || fates().filter(|fate| effect.matches(&event(subject, fate).event_type));
        let entities = own()
            .map(|fate| event(subject, fate))
            .map(|event| (&event.entity_type, &event.entity_id));
        let mut columns = differences.iter().filter_map(|found| {
            found
                .column
                .as_deref()
                .filter(|name| effect.may_write(&found.table, Some(name)))
        });
        let remedy = effect.remedy(OrderDifference {
            column: columns.next(),
            has_missed_row: own().any(|fate| reason(fate) == Some(Reason::Unchanged)),
            has_several_entities: BTreeSet::from_iter(entities).len() > 1,
        })?;
        Some(if writers.len() > 1 {
            format!("in {}, {remedy}", effect.name())
        } else {
            remedy.to_owned()
        })
    };
    let mut remedies: Vec<String> = writers.iter().filter_map(of_effect).collect();
    remedies.dedup();
    if remedies.is_empty() {
        remedies.push(of_events(subject, pair, writers.is_empty()).to_owned());
    }
    format!("{doubt}{}", remedies.join(". Also, "))
}

/// Suggests a remedy if no effect is to blame.
fn of_events(subject: &TestSubject, pair: &DifferingOrders, is_indirect: bool) -> &'static str {
    let events: Vec<&NewEvent> = pair.runs[0]
        .fates
        .iter()
        .map(|fate| event(subject, fate))
        .collect();
    let are_tied = |(index, one): (usize, &&NewEvent)| {
        let key = |event: &NewEvent| {
            (
                event.entity_id.clone(),
                event.position.version,
                event.position.occurred_at,
            )
        };
        let mut others = events[..index].iter();
        others.any(|other| {
            key(other) == key(one)
                && (one.position.version.is_some() || other.position.rank == one.position.rank)
        })
    };
    if is_indirect {
        "a trigger runs only for the events that are applied, and a late event is skipped; if the table is a log, leave it out with --ignore"
    } else if events.iter().any(|event| !event.position.is_placed()) {
        "an event has neither a version nor a time, so its arrival decides; set map.version or map.occurred_at if it has one"
    } else if events.iter().enumerate().any(are_tied) {
        "two events of one entity have the same version or time; order their types with rank, or write tie = \"id\" and equal_version = \"tie_break\""
    } else {
        "give all effects that write this row the same key; the page Guarantees lists the other cases in which the order of arrival matters"
    }
}

fn reason(fate: &DeliveryOutcome) -> Option<Reason> {
    fate.result.as_ref()?.reason
}

fn is_finished(fate: &DeliveryOutcome) -> bool {
    let status = fate.result.as_ref().and_then(|result| result.status);
    status.is_some_and(|status| !status.is_pending() && status != Status::DeadLetter)
}

fn notes(subject: &TestSubject, found: &SearchResult) -> Vec<String> {
    let list = |what: &str, names: Vec<String>| {
        (!names.is_empty()).then(|| format!("{what}: {}", shortened(names).join(", ")))
    };
    let with = |is_meant: &dyn Fn(&DeliveryOutcome) -> bool| {
        let fates = found.given.fates.iter().filter(|fate| is_meant(fate));
        fates.map(|fate| name(subject, fate)).collect()
    };
    let has_status = |fate: &DeliveryOutcome, status| {
        fate.result
            .as_ref()
            .is_some_and(|result| result.status == Some(status))
    };
    let has_reason = |wanted| with(&|fate| reason(fate) == Some(wanted));
    let varying = |is_whole: bool| {
        let all = found.normalizer.varying.iter();
        let meant = all.filter(|(column, noise)| {
            (noise.grain == MaskUnit::Values) == is_whole
                && !found.normalizer.ignored.contains(*column)
        });
        meant
            .map(|((table, column), _)| format!("{table}.{column}"))
            .collect()
    };
    let lists = [
        list(
            "no effect matches",
            with(&|fate| {
                has_status(fate, Status::IgnoredUnmatched)
                    && !subject.events[fate.event].is_kept_out
            }),
        ),
        list("no row was changed by", has_reason(Reason::Unchanged)),
        list(
            "the state machine ignores",
            with(&|fate| has_status(fate, Status::IgnoredTransition)),
        ),
        list(
            "applied only after waiting in vain for earlier versions",
            has_reason(Reason::GapTimedOut),
        ),
        list(
            "given more than once",
            with(&|fate| fate.outcome == Outcome::Duplicate),
        ),
        list(
            "values that differ between two runs of the same order are ignored in",
            varying(false),
        ),
        list(
            "not compared, because two runs of the same order differ too much",
            varying(true),
        ),
        list(
            "too large or unreadable, so a trigger could write them unnoticed",
            found.unchecked.clone(),
        ),
        found.do_messages_differ.then(|| {
            "which messages are sent depends on the order; those of the given order follow"
                .to_owned()
        }),
    ];
    let messages = shortened(found.given.messages.iter().map(describe_message).collect());
    lists.into_iter().flatten().chain(messages).collect()
}

fn describe_message(
    CapturedMessage {
        event,
        to,
        topic,
        body,
        ..
    }: &CapturedMessage,
) -> String {
    let topic = topic.iter().map(|topic| format!(" with the topic {topic}"));
    let body = body.iter().map(|body| format!(": {body}"));
    format!(
        "{event} would be sent to {to}{}",
        topic.chain(body).collect::<String>()
    )
}
