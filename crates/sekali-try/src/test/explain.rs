//! Formats the result of a search: the verdicts, their evidence, and the likely remedies.

use std::collections::BTreeSet;

use sekali_db::error::Violation;
use sekali_db::is_same_table;
use sekali_model::event::{CUSTOMER_STATE, NewEvent};
use sekali_model::reason::{Outcome, Reason, Status};
use sekali_model::text::counted;
use sekali_sources::{Effect, OrderDifference};
use serde_json::json;

use super::diff::RowDifference;
use super::rows::{MESSAGES, TableContents, listing};
use super::runner::{CapturedMessage, DeliveryOutcome};
use super::search::{DifferingOrders, LossKind, LossOccurrence, SearchResult};
use super::subject::{TestEvent, TestSubject};
use crate::samples::edit::names_an_id;
use crate::trial::noise::MaskUnit;
use crate::trial::{
    CaseResult, DROPPED_AS_REPLAY, DROPPED_AS_VARIANT, LEDGER, TrialCase, TrialReport, shortened,
};

/// The most lost events that the report explains.
const MAX_LOSSES: usize = 10;
const NEEDS_IDS: &str = "the source cannot tell a duplicate from a new event; set map.event_id \
                         to the provider's id, or to \"hash:body\"";

/// Adds the cases `events`, `duplicates` and `orders` to the report, together with the notes and
/// the resulting rows.
pub(super) fn report(subject: &TestSubject, found: &SearchResult, report: &mut TrialReport) {
    let (ran, differing) = found.orders;
    let rows = found.rows(false);

    // Adds the faults of a case, or else the verdict that it has passed.
    let mut add = |name: &str, faults: Vec<TrialCase>, verdict: String| {
        if faults.is_empty() {
            report
                .cases
                .push(TrialCase::new(name, CaseResult::Ok, verdict));
        } else {
            report.cases.extend(faults);
        }
    };
    let pairs = |has_duplicates: bool| {
        found
            .pairs
            .iter()
            .filter(|pair| pair.has_duplicates == has_duplicates)
            .map(|pair| explain_pair(subject, found, pair))
            .collect::<Vec<_>>()
    };

    let result = describe_result(&rows, found.given.messages.len());
    add(
        "events",
        event_faults(subject, found),
        format!("the result is {result}"),
    );

    if found.has_effect {
        let mut faults = pairs(true);
        if let Some(delivery) = &found.failed_duplicate {
            let verdict = format!(
                "a duplicate of {} becomes a dead letter",
                name(subject, delivery)
            );
            let is_state = subject.events[delivery.event].is_state();
            faults.push(TrialCase {
                details: Vec::from_iter(cause(delivery)),
                remedy: Some(if is_state { LEDGER } else { NEEDS_IDS }.to_owned()),
                ..TrialCase::new("duplicates", CaseResult::Fault, verdict)
            });
        }
        add("duplicates", faults, "they change nothing".to_owned());
    }

    // Even if the given order changes no row, another order may.
    if found.has_effect || differing > 0 {
        let verdict = if ran == 1 {
            "there is only one event, so there is only one order".to_owned()
        } else if differing == 0 {
            format!("all {ran} end with the same rows")
        } else {
            "they differ only in the ways reported for duplicates".to_owned()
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

/// Counts what the events leave, such as `2 rows in orders, 1 message`.
fn describe_result(tables: &TableContents, messages: usize) -> String {
    let mut parts = Vec::new();
    for (table, rows) in tables {
        parts.push(format!("{} in {table}", counted(rows.len(), "row")));
    }
    if messages > 0 {
        parts.push(counted(messages, "message"));
    }

    if parts.is_empty() {
        return "no rows".to_owned();
    }
    parts.join(", ")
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
    let more = found.losses.len() - faults.len();
    if more > 0
        && let Some(last) = faults.last_mut()
    {
        last.details
            .push(format!("{more} more events are lost, and are not listed"));
    }

    for message in &found.given.messages {
        if let Some(problem) = &message.problem {
            let verdict = format!(
                "the message of {} to {} becomes a dead letter: {problem}",
                message.event, message.to
            );
            faults.push(TrialCase::new("events", CaseResult::Fault, verdict));
        }
    }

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
                "if your application creates that row, create it with --before; if an event does, \
                 add that event and an effect for it",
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
    let mut verdict = format!("{name} {what}");
    let mut details = Vec::from_iter(cause(delivery));
    if *runs < orders {
        verdict += &format!(", in {runs} of {orders} orders");
        details.push(format!("as in: {}", spell_order(subject, order)));
    }

    TrialCase {
        details,
        remedy: remedy.map(str::to_owned),
        facts: [
            ("event".to_owned(), json!(name)),
            ("reason".to_owned(), json!(reason(delivery))),
        ]
        .into_iter()
        .collect(),
        ..TrialCase::new("events", CaseResult::Fault, verdict)
    }
}

pub(super) fn cause(delivery: &DeliveryOutcome) -> Option<String> {
    let reason = reason(delivery)?;
    let message = delivery.result.as_ref()?.message.as_deref();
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

    let mut details = vec![
        format!("A: {}", spell_order(subject, &pair.runs[0].order)),
        format!("B: {}", spell_order(subject, &pair.runs[1].order)),
    ];
    details.extend(shortened(
        differences
            .iter()
            .map(|difference| difference.describe(["after A", "after B"]))
            .collect(),
    ));
    let do_rows_differ = differences
        .iter()
        .any(|difference| difference.table != MESSAGES);
    if !names.is_empty() {
        details.push(format!("written by: {}", names.join("; ")));
    } else if do_rows_differ {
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

/// Lists the effects that the pair's events match and that may write what differs, each with its
/// index.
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

    let writes_column = |effect: &Effect| {
        differences
            .iter()
            .any(|difference| effect.may_write(&difference.table, difference.column.as_deref()))
    };
    let writes_table = |effect: &Effect| {
        differences
            .iter()
            .any(|difference| effect.may_write(&difference.table, None))
    };
    let is_view = |name: &str| {
        !found
            .normalizer
            .unique
            .keys()
            .any(|table| is_same_table(table, name))
    };

    // Widen the search until it finds an effect: those that write the column, then those that write
    // the table, then a view.
    let criteria: [&dyn Fn(&Effect) -> bool; 3] = [
        &writes_column,
        // A row that is deleted and created again loses the columns that no effect writes.
        &writes_table,
        &|effect| effect.written_tables().any(is_view),
    ];
    for is_candidate in criteria {
        let candidates =
            Vec::from_iter(matching.clone().filter(|(_, effect)| is_candidate(effect)));
        if !candidates.is_empty() {
            return candidates;
        }
    }
    Vec::new()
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
        let mut events = pair.runs[0]
            .order
            .iter()
            .map(|index| &subject.events[*index]);
        let needs_ledger = events.any(TestEvent::is_state)
            && writers
                .iter()
                .any(|(_, effect)| effect.matches(CUSTOMER_STATE));
        return if needs_ledger { LEDGER } else { NEEDS_IDS }.to_owned();
    }

    // If the orders lose different events, that is the cause to fix first.
    let deliveries = || pair.runs.iter().flat_map(|run| &run.deliveries);
    let is_lost = |delivery: &DeliveryOutcome| {
        let is_lost_in_any_order = found
            .losses
            .keys()
            .any(|(event, _)| *event == delivery.event);
        is_lost_in_any_order && !is_finished(delivery)
    };
    let lost = pair.runs.each_ref().map(|run| {
        BTreeSet::from_iter(
            run.deliveries
                .iter()
                .filter(|delivery| is_lost(delivery))
                .map(|delivery| delivery.event),
        )
    });
    if lost[0] != lost[1]
        && let Some(delivery) = deliveries().find(|delivery| is_lost(delivery))
    {
        let name = name(subject, delivery);
        let message = delivery
            .result
            .as_ref()
            .and_then(|result| result.message.as_deref());
        let violates_unique_key = message.is_some_and(|text| Violation::Unique.is_named_in(text));
        return if violates_unique_key && !delivery.has_waited_for_row {
            format!(
                "{name} needs a unique value that another row still has; an upsert would wait for it"
            )
        } else {
            format!("{name} is lost in one of the orders; fix that first")
        };
    }

    // Small numbers in a column such as `customer_id` may just be generated keys that were not
    // recognised.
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
        "if the column holds a generated key of another table, declare its foreign key, or leave \
         it out with --ignore. Otherwise, "
    } else {
        ""
    };

    let of_effect = |(_, effect): &(usize, &Effect)| {
        let matching =
            || deliveries().filter(|delivery| effect.matches(&event(subject, delivery).event_type));
        let entities = matching()
            .map(|delivery| event(subject, delivery))
            .map(|event| (&event.entity_type, &event.entity_id));
        let written_column = differences.iter().find_map(|difference| {
            difference
                .column
                .as_deref()
                .filter(|name| effect.may_write(&difference.table, Some(name)))
        });

        let remedy = effect.remedy(OrderDifference {
            column: written_column,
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
    let has_tie = events.iter().enumerate().any(|(index, event)| {
        events[..index]
            .iter()
            .any(|earlier| are_tied(event, earlier))
    });

    if is_indirect {
        "a trigger runs only for the events that are applied, and a late event is skipped; if the \
         table is a log, leave it out with --ignore"
    } else if events.iter().any(|event| !event.position.is_placed()) {
        "an event has neither a version nor a time, so the order of arrival decides; if the \
         payload has either, set map.version or map.occurred_at"
    } else if has_tie {
        "two events of one entity have the same version or time; order their types with rank, or \
         write tie = \"id\" and equal_version = \"tie_break\""
    } else {
        "give all effects that write this row the same key, and a list's table a unique index that \
         includes its parent; \"Order\" in the manual lists the other cases in \
         which the order of arrival matters"
    }
}

/// Returns whether two events are of one entity, and their positions do not say which is newer.
fn are_tied(one: &NewEvent, other: &NewEvent) -> bool {
    let has_same_place = one.entity_id == other.entity_id
        && one.position.version == other.position.version
        && one.position.occurred_at == other.position.occurred_at;
    let rank_decides = one.position.version.is_none() && one.position.rank != other.position.rank;
    has_same_place && !rank_decides
}

fn reason(delivery: &DeliveryOutcome) -> Option<Reason> {
    delivery.result.as_ref()?.reason
}

fn is_finished(delivery: &DeliveryOutcome) -> bool {
    let status = delivery.result.as_ref().and_then(|result| result.status);
    status.is_some_and(|status| !status.is_pending() && status != Status::DeadLetter)
}

fn notes(subject: &TestSubject, found: &SearchResult) -> Vec<String> {
    let events_with = |is_meant: &dyn Fn(&DeliveryOutcome) -> bool| {
        found
            .given
            .deliveries
            .iter()
            .filter(|delivery| is_meant(delivery))
            .map(|delivery| name(subject, delivery))
            .collect()
    };
    let has_status = |delivery: &DeliveryOutcome, status| {
        delivery
            .result
            .as_ref()
            .is_some_and(|result| result.status == Some(status))
    };
    let events_with_reason = |wanted| events_with(&|delivery| reason(delivery) == Some(wanted));

    let mut partly_masked = Vec::new();
    let mut fully_masked = Vec::new();
    for (place @ (table, column), noise) in &found.normalizer.varying {
        if found.normalizer.ignored.contains(place) {
            continue;
        }
        let name = format!("{table}.{column}");
        if noise.unit == MaskUnit::Values {
            fully_masked.push(name);
        } else {
            partly_masked.push(name);
        }
    }

    let mut notes = Vec::new();
    let mut list = |what: &str, names: Vec<String>| {
        if !names.is_empty() {
            notes.push(format!("{what}: {}", shortened(names).join(", ")));
        }
    };
    list(
        "no effect matches",
        events_with(&|delivery| {
            has_status(delivery, Status::IgnoredUnmatched)
                && !subject.events[delivery.event].is_kept_out
        }),
    );
    list(
        "no row was changed by",
        events_with_reason(Reason::Unchanged),
    );
    list(
        "the state machine ignores",
        events_with(&|delivery| has_status(delivery, Status::IgnoredTransition)),
    );
    list(
        "applied only after the wait for earlier versions timed out",
        events_with_reason(Reason::GapTimedOut),
    );
    list(
        "given more than once",
        events_with(&|delivery| delivery.outcome == Outcome::Duplicate),
    );
    list(
        "values that differ between two runs of the same order are ignored in",
        partly_masked,
    );
    list(
        "not compared, because two runs of the same order differ too much",
        fully_masked,
    );
    list(
        "these tables are too large or unreadable, so the test would not notice if a trigger \
         changed them",
        found.unchecked.clone(),
    );

    if found.do_messages_differ {
        notes.push(
            "which messages are sent depends on the order; the messages below are for the order \
             that you gave"
                .to_owned(),
        );
    }
    let messages = found.given.messages.iter().map(describe_message);
    notes.extend(shortened(messages.collect()));
    notes
}

fn describe_message(message: &CapturedMessage) -> String {
    let mut text = format!("{} would be sent to {}", message.event, message.to);
    if let Some(topic) = &message.topic {
        text += &format!(" with the topic {topic}");
    }
    if let Some(body) = &message.body {
        text += &format!(": {body}");
    }
    text
}
