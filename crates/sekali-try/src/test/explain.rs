//! Formats the result of a search: the verdicts, their evidence, and the likely remedies.

use std::collections::BTreeSet;

use sekali_db::error::Violation;
use sekali_db::is_same_table;
use sekali_model::event::NewEvent;
use sekali_model::reason::{Outcome, Reason, Status};
use sekali_model::text::counted;
use sekali_sources::effect::{Effect, OrderDifference};
use serde_json::json;

use super::diff::RowDifference;
use super::rows::{MESSAGES, listing};
use super::runner::{CapturedMessage, DeliveryOutcome};
use super::search::{DifferingOrders, LossKind, LossOccurrence, SearchResult};
use super::subject::TestSubject;
use crate::samples::edit::names_an_id;
use crate::trial::noise::MaskUnit;
use crate::trial::{
    CaseResult, DROPPED_AS_REPLAY, DROPPED_AS_VARIANT, TrialCase, TrialReport, shortened,
};

/// The most lost events that the report explains.
const MAX_LOSSES: usize = 10;
const NEEDS_IDS: &str = "the source cannot tell a duplicate from a new event; set map.event_id to the provider's id, or to \"hash:body\"";

/// Adds the cases `events`, `duplicates` and `orders` to the report, together with the notes and the resulting rows.
pub(super) fn report(subject: &TestSubject, found: &SearchResult, report: &mut TrialReport) {
    let (ran, differing) = found.orders;
    let rows = found.rows(false);

    // Adds the faults of a case, or else the verdict that it has passed.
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
        faults.extend(found.failed_duplicate.iter().map(|delivery| TrialCase {
            details: Vec::from_iter(cause(delivery)),
            remedy: Some(NEEDS_IDS.to_owned()),
            ..TrialCase::new(
                "duplicates",
                CaseResult::Fault,
                format!(
                    "a duplicate of {} becomes a dead letter",
                    name(subject, delivery)
                ),
            )
        }));
        add("duplicates", faults, "they change nothing".to_owned());
    }

    // Even if the given order changes no row, another order may.
    if found.has_effect || differing > 0 {
        let verdict = match (ran, differing) {
            (1, _) => "there is only one event, so there is only one order".to_owned(),
            (_, 0) => format!("all {ran} end with the same rows"),
            _ => "they differ only in the ways reported for duplicates".to_owned(),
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
    // The server would run no effect for a notice, so what the effects did with it means nothing.
    let mut events = subject.events.iter();
    if let Some(notice) = events.find(|tested| subject.is_bare_notice(&tested.event)) {
        let verdict = format!(
            "{} is a bare notice, and the test does not fetch its object",
            notice.name
        );
        let remedy = "give the test events that contain their objects; `sekali events export` \
                      writes those that a server has fetched";
        return vec![TrialCase {
            remedy: Some(remedy.to_owned()),
            ..TrialCase::new("events", CaseResult::Fault, verdict)
        }];
    }

    let losses = found.losses.iter().take(MAX_LOSSES);
    let mut faults: Vec<TrialCase> = losses
        .map(|((_, loss), seen)| explain_loss(subject, *loss, seen, found.orders.0))
        .collect();
    if let (more @ 1.., Some(last)) = (found.losses.len() - faults.len(), faults.last_mut()) {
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
            "the source's environment setting makes it ignore these events; test with environment \
             = \"any\", or use --set to change the field that marks them as test or live"
        } else {
            "check that the effects' `when` matches the events' types, and create the rows that \
             they update with --before"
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

fn explain_loss(
    subject: &TestSubject,
    loss: LossKind,
    seen: &LossOccurrence,
    orders: usize,
) -> TrialCase {
    let LossOccurrence {
        order,
        delivery,
        runs,
    } = seen;
    let (what, remedy) = match (loss, delivery.outcome) {
        (LossKind::WaitsForEver, _) if delivery.has_waited_for_row => (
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
        (LossKind::Refused, Outcome::Replay) => (DROPPED_AS_REPLAY.0, Some(DROPPED_AS_REPLAY.1)),
        (LossKind::Refused, _) => (DROPPED_AS_VARIANT.0, Some(DROPPED_AS_VARIANT.1)),
    };

    let name = name(subject, delivery);
    let when = if *runs < orders {
        format!(", in {runs} of {orders} orders")
    } else {
        String::new()
    };
    let example = (*runs < orders).then(|| format!("as in: {}", spell_order(subject, order)));
    TrialCase {
        details: cause(delivery).into_iter().chain(example).collect(),
        remedy: remedy.map(str::to_owned),
        facts: [
            ("event".to_owned(), json!(name)),
            ("reason".to_owned(), json!(reason(delivery))),
        ]
        .into_iter()
        .collect(),
        ..TrialCase::new("events", CaseResult::Fault, format!("{name} {what}{when}"))
    }
}

pub(super) fn cause(delivery: &DeliveryOutcome) -> Option<String> {
    let (reason, message) = (
        reason(delivery)?,
        delivery.result.as_ref()?.message.as_deref(),
    );
    Some(format!(
        "{reason}: {}",
        message.unwrap_or(reason.sentence())
    ))
}

fn event<'s>(subject: &'s TestSubject, delivery: &DeliveryOutcome) -> &'s NewEvent {
    &subject.events[delivery.event].event
}

fn name(subject: &TestSubject, delivery: &DeliveryOutcome) -> String {
    subject.events[delivery.event].name.clone()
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
            .deliveries
            .iter()
            .any(|delivery| effect.matches(&event(subject, delivery).event_type))
    });
    let writes = |effect: &Effect, by_column: bool| {
        let mut all = differences.iter();
        all.any(|found| {
            effect.may_write(&found.table, found.column.as_deref().filter(|_| by_column))
        })
    };

    let is_view = |name: &str| {
        !found
            .normalizer
            .unique
            .keys()
            .any(|table| is_same_table(table, name))
    };

    // Widen the search until it finds an effect: those that write the column, then those that write the table, then a view.
    let criteria: [&dyn Fn(&Effect) -> bool; 3] = [
        &|effect| writes(effect, true),
        // A row that is deleted and created again loses the columns that no effect writes.
        &|effect| writes(effect, false),
        &|effect| effect.written_tables().any(is_view),
    ];
    let candidates = criteria.map(|is_candidate| {
        Vec::from_iter(matching.clone().filter(|(_, effect)| is_candidate(effect)))
    });
    candidates
        .into_iter()
        .find(|all| !all.is_empty())
        .unwrap_or_default()
}

/// Suggests how to make a pair of orders end with the same rows.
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

    // If the orders lose different events, that is the cause to fix first.
    let deliveries = || pair.runs.iter().flat_map(|run| &run.deliveries);
    let is_lost = |delivery: &DeliveryOutcome| {
        found
            .losses
            .keys()
            .any(|(event, _)| *event == delivery.event)
            && !is_finished(delivery)
    };
    let lost = pair.runs.each_ref().map(|run| {
        BTreeSet::from_iter(
            run.deliveries
                .iter()
                .filter(|delivery| is_lost(delivery))
                .map(|delivery| delivery.event),
        )
    });
    if let Some(delivery) = deliveries().find(|delivery| is_lost(delivery) && lost[0] != lost[1]) {
        let name = name(subject, delivery);
        let message = delivery
            .result
            .as_ref()
            .and_then(|result| result.message.as_deref());
        return if message.is_some_and(|text| Violation::Unique.is_named_in(text))
            && !delivery.has_waited_for_row
        {
            format!(
                "{name} needs a unique value that another row still has; in edition = 2, an upsert waits for it"
            )
        } else {
            format!("{name} is lost in one of the orders; fix that first")
        };
    }

    // Small numbers in a column such as `customer_id` may just be generated keys that were not recognised.
    let is_number = |value: &Option<String>| {
        value
            .as_ref()
            .is_some_and(|text| text.parse::<u16>().is_ok())
    };
    let may_be_key = |difference: &RowDifference| {
        difference.column.as_deref().is_some_and(names_an_id)
            && difference.values.iter().all(is_number)
    };
    let key_hint = if differences.iter().all(may_be_key) {
        "if the column holds a generated key of another table, declare its foreign key, or leave it out with --ignore. Otherwise, "
    } else {
        ""
    };

    let of_effect = |(_, effect): &(usize, &Effect)| {
        let matching =
            || deliveries().filter(|delivery| effect.matches(&event(subject, delivery).event_type));
        let entities = matching()
            .map(|delivery| event(subject, delivery))
            .map(|event| (&event.entity_type, &event.entity_id));
        let mut columns = differences.iter().filter_map(|found| {
            found
                .column
                .as_deref()
                .filter(|name| effect.may_write(&found.table, Some(name)))
        });
        let remedy = effect.remedy(OrderDifference {
            column: columns.next(),
            has_missed_row: matching().any(|delivery| reason(delivery) == Some(Reason::Unchanged)),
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
    format!("{key_hint}{}", remedies.join(". Also, "))
}

/// Suggests a remedy if no effect has one. `is_indirect` says that no effect writes what differs.
fn of_events(subject: &TestSubject, pair: &DifferingOrders, is_indirect: bool) -> &'static str {
    let events: Vec<&NewEvent> = pair.runs[0]
        .deliveries
        .iter()
        .map(|delivery| event(subject, delivery))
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
        "an event has neither a version nor a time, so the order of arrival decides; if the \
         payload has either, set map.version or map.occurred_at"
    } else if events.iter().enumerate().any(are_tied) {
        "two events of one entity have the same version or time; order their types with rank, or write tie = \"id\" and equal_version = \"tie_break\""
    } else {
        "give all effects that write this row the same key; docs/understand/guarantees.md lists \
         the other cases in which the order of arrival matters"
    }
}

fn reason(delivery: &DeliveryOutcome) -> Option<Reason> {
    delivery.result.as_ref()?.reason
}

fn is_finished(delivery: &DeliveryOutcome) -> bool {
    let status = delivery.result.as_ref().and_then(|result| result.status);
    status.is_some_and(|status| !status.is_pending() && status != Status::DeadLetter)
}

fn notes(subject: &TestSubject, found: &SearchResult) -> Vec<String> {
    let list = |what: &str, names: Vec<String>| {
        (!names.is_empty()).then(|| format!("{what}: {}", shortened(names).join(", ")))
    };
    let with = |is_meant: &dyn Fn(&DeliveryOutcome) -> bool| {
        let deliveries = found
            .given
            .deliveries
            .iter()
            .filter(|delivery| is_meant(delivery));
        deliveries.map(|delivery| name(subject, delivery)).collect()
    };
    let has_status = |delivery: &DeliveryOutcome, status| {
        delivery
            .result
            .as_ref()
            .is_some_and(|result| result.status == Some(status))
    };
    let has_reason = |wanted| with(&|delivery| reason(delivery) == Some(wanted));
    let varying = |is_whole: bool| {
        let all = found.normalizer.varying.iter();
        let meant = all.filter(|(column, noise)| {
            (noise.unit == MaskUnit::Values) == is_whole
                && !found.normalizer.ignored.contains(*column)
        });
        meant
            .map(|((table, column), _)| format!("{table}.{column}"))
            .collect()
    };

    let lists = [
        list(
            "no effect matches",
            with(&|delivery| {
                has_status(delivery, Status::IgnoredUnmatched)
                    && !subject.events[delivery.event].is_kept_out
            }),
        ),
        list("no row was changed by", has_reason(Reason::Unchanged)),
        list(
            "the state machine ignores",
            with(&|delivery| has_status(delivery, Status::IgnoredTransition)),
        ),
        list(
            "applied only after the wait for earlier versions timed out",
            has_reason(Reason::GapTimedOut),
        ),
        list(
            "given more than once",
            with(&|delivery| delivery.outcome == Outcome::Duplicate),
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
            "these tables are too large or unreadable, so the test would not notice if a trigger \
             changed them",
            found.unchecked.clone(),
        ),
        found.do_messages_differ.then(|| {
            "which messages are sent depends on the order; the messages below are for the order \
             that you gave"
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
