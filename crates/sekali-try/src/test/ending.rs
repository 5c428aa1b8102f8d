//! Compares the rows with the ending of a scenario's story.
//!
//! The engine itself computes what a final event writes to a column. After the story, that event is
//! applied once more, by copies of the effects that no order, state or condition stops. If the row
//! already shows the ending, nothing changes.
//!
//! Example: an order is paid, and then its second payment attempt expires. An effect without
//! `states` leaves the status `expire`. The payment is the final event, and applying it again
//! changes the status to `settlement`. So the row was wrong.

use std::collections::{BTreeMap, BTreeSet};

use sekali_db::is_same_table;
use sekali_model::pattern::matches_pattern;
use sekali_model::reason::Status;
use sekali_sources::Effect;
use serde_json::json;

use super::diff::RowDifference;
use super::rows::values;
use super::runner::{OrderResult, Runner};
use super::search::{SearchResult, differences};
use super::subject::{TestEvent, TestSubject};
use crate::samples::scenarios::FinalState;
use crate::trial::{CaseResult, TrialCase, shortened};

/// The columns that differ from what one final event gives them.
pub(super) struct WrongEnding {
    event: usize,
    /// The indexes of the effects that write them.
    effects: Vec<usize>,
    differences: Vec<RowDifference>,
    /// Whether the story leaves exactly one row in the table.
    /// With more rows, the row that an event writes may not be its entity's.
    is_certain: bool,
}

/// Applies each final event again after the given order, and returns the columns that this changes
/// although it should not.
pub(super) async fn find_wrong(
    runner: &Runner<'_>,
    given: &OrderResult,
) -> anyhow::Result<Vec<WrongEnding>> {
    let subject = runner.subject;

    let mut changes = BTreeMap::new();
    for (index, event) in subject.events.iter().enumerate() {
        let effects = mirroring(subject, event);
        if event.ending.is_some() && !effects.is_empty() {
            let variant =
                subject.variant(|index| effects.contains(&index), |effect| effect.forced())?;
            let forced = runner.run_with(&given.order, &[index], variant).await?;
            changes.insert(
                index,
                differences(&runner.normalizer, given, &forced, false),
            );
        }
    }

    let is_refunded = |event: usize| subject.events[event].ending == Some(FinalState::Refunded);
    let has_one_row = |table: &str| {
        given
            .after
            .get(table)
            .is_some_and(|left| left.rows.len() == 1)
    };
    // The final events of several entities may write the same column.
    // The column is right if it shows any of them.
    let shows_any = |difference: &RowDifference| {
        let writes = |event: usize| !writers(subject, event, difference).is_empty();
        changes.iter().any(|(event, changed)| {
            let is_unchanged = changed
                .iter()
                .all(|other| other.place() != difference.place());
            let is_overwritten_by_refund = is_refunded(*event) && writes(event + 1);
            is_unchanged && writes(*event) && !is_overwritten_by_refund
        })
    };

    let mut wrong = Vec::new();
    for (event, changed) in changes.iter().filter(|(event, _)| !is_refunded(**event)) {
        let mut differences = changed.clone();
        differences.retain(|difference| {
            let shows_other_ending = || has_one_row(&difference.table) && shows_any(difference);
            is_decided(subject, given, difference)
                && is_due(subject, given, *event, difference)
                && !shows_other_ending()
        });
        for of_table in differences.chunk_by(|one, other| one.table == other.table) {
            wrong.push(WrongEnding {
                event: *event,
                effects: writers(subject, *event, &of_table[0]),
                is_certain: has_one_row(&of_table[0].table),
                differences: of_table.to_vec(),
            });
        }
    }
    Ok(wrong)
}

/// Returns whether a column should show the final event at `index`, and whether applying that event
/// again can test this.
fn is_due(subject: &TestSubject, given: &OrderResult, index: usize, place: &RowDifference) -> bool {
    let last = &subject.events[index];
    let later: Vec<&TestEvent> = (index + 1..subject.events.len())
        .filter(|other| !writers(subject, *other, place).is_empty())
        .map(|other| &subject.events[other])
        .collect();

    // The final event must win against later events of its entity, and a payment against all other
    // attempts of its order. An ending says nothing about the later events of other entities.
    let must_lose = |other: &&TestEvent| {
        other.event.entity_id == last.event.entity_id
            || (is_payment(subject, last) && is_payment(subject, other))
    };

    // Running a statement such as `set previous = status` again changes a correct row too, so that
    // proves nothing.
    let has_run_last = |effect: &usize| {
        let status = given.deliveries[index]
            .result
            .as_ref()
            .and_then(|result| result.status);
        subject.source.effects[*effect].statements().is_some()
            && last.is_taken_by(*effect)
            && status == Some(Status::Processed)
            && later.is_empty()
    };

    let effects = writers(subject, index, place);
    later.iter().all(must_lose) && effects.iter().any(|effect| !has_run_last(effect))
}

/// Lists the effects whose rows should show an event if it is final.
///
/// An effect whose condition reads the status that it writes counts too, even if that condition
/// filters the event out. Example: with `.status == "active"` and a column `status`, a cancelled
/// subscription stays active. Payments are exempt, because a table of settled payments filters in
/// the same way on purpose.
fn mirroring(subject: &TestSubject, event: &TestEvent) -> Vec<usize> {
    let effects = subject.source.effects.iter().enumerate();
    let is_meant = |(index, effect): &(usize, &Effect)| {
        let is_filtered_out = || {
            event.readings[*index].is_some()
                && effect.filters_own_status()
                && subject.events.iter().any(|other| other.is_taken_by(*index))
                && !effect
                    .written_tables()
                    .any(|table| writes_table(subject, event, table))
                && !is_payment(subject, event)
        };
        effect.mirrors_state() && (event.is_taken_by(*index) || is_filtered_out())
    };
    effects.filter(is_meant).map(|(index, _)| index).collect()
}

fn is_payment(subject: &TestSubject, event: &TestEvent) -> bool {
    subject.source.payloads().objects.values().any(|object| {
        object.is_payment()
            && object
                .types()
                .any(|types| matches_pattern(types, &event.event.event_type))
    })
}

/// Lists the effects by which an event would write a column.
fn writers(subject: &TestSubject, event: usize, place: &RowDifference) -> Vec<usize> {
    let Some(event) = subject.events.get(event) else {
        return Vec::new();
    };
    let mut effects = mirroring(subject, event);
    effects.retain(|index| {
        subject.source.effects[*index].may_write(&place.table, place.column.as_deref())
    });
    effects
}

fn writes_table(subject: &TestSubject, event: &TestEvent, table: &str) -> bool {
    let mut effects = subject.source.effects.iter().enumerate();
    effects.any(|(index, effect)| {
        event.is_taken_by(index)
            && effect
                .written_tables()
                .any(|written| is_same_table(written, table))
    })
}

/// Returns whether the final event alone decides a value, so that it does not depend on a sum, a
/// clock or a guard.
fn is_decided(subject: &TestSubject, given: &OrderResult, difference: &RowDifference) -> bool {
    let table = &difference.table;
    let Some(column) = &difference.column else {
        return false;
    };

    let is_guarded = |effect: &Effect| {
        effect.guarding_columns().any(|guarded| {
            let column = (table.clone(), guarded.clone());
            let kept = &values(&given.before, &column) & &values(&given.after, &column);
            kept.iter().any(|value| !effect.is_unpaid_state(value))
        })
    };

    let mut writers = subject
        .source
        .effects
        .iter()
        .filter(|effect| effect.may_write(table, Some(column)));
    writers.all(|effect| {
        effect.mirrors_state() && !effect.gives_circumstance(column) && !is_guarded(effect)
    })
}

/// Returns the passed case `ending`, if no ending is wrong, no event was lost, and an effect
/// handles a final event.
pub(super) fn passed(subject: &TestSubject, found: &SearchResult) -> Option<TrialCase> {
    let mut finals = subject.events.iter().filter(|event| event.ending.is_some());
    let is_compared =
        found.losses.is_empty() && finals.any(|event| !mirroring(subject, event).is_empty());
    if !is_compared || !found.wrong_endings.is_empty() {
        return None;
    }

    let verdict = "the rows match each final event that an effect handles";
    Some(TrialCase::new("ending", CaseResult::Ok, verdict))
}

/// Returns a fault for each wrong ending that is certain.
pub(super) fn faults(subject: &TestSubject, found: &SearchResult) -> Vec<TrialCase> {
    let fault = |wrong: &WrongEnding| {
        let event = &subject.events[wrong.event];
        let effect = wrong.effects[0];
        let remedy = if !event.is_taken_by(effect) {
            "the effect's condition excludes the final event; remove the condition, or add an \
             effect for the other states"
        } else if subject.source.effects[effect].states().is_some() {
            "remove the effect's `states`, so that it gets the preset's, or correct them"
        } else if is_payment(subject, event) {
            "if the row is an order, give the effect `states.attempt`, with the path of the \
             payment attempt's id"
        } else {
            "another event counts as newer than the final event; check the effect's `when` and \
             `key`, the source's `map`, and whether the effect needs `states`"
        };

        let lines = wrong
            .differences
            .iter()
            .map(|difference| difference.describe(["after the story", "in its final event"]));
        let mut details = shortened(lines.collect());
        let names: Vec<String> = wrong
            .effects
            .iter()
            .map(|index| subject.effect_name(*index))
            .collect();
        details.push(format!("written by: {}", names.join("; ")));

        let verdict = format!(
            "the story ends with {}, but {} does not show it",
            event.name, wrong.differences[0].table
        );
        TrialCase {
            details,
            remedy: Some(format!(
                "{remedy}. If these rows are what you intend, save them with --expect FILE \
                 --update"
            )),
            facts: [("differences".to_owned(), json!(wrong.differences))]
                .into_iter()
                .collect(),
            ..TrialCase::new("ending", CaseResult::Fault, verdict)
        }
    };
    found
        .wrong_endings
        .iter()
        .filter(|wrong| wrong.is_certain)
        .map(fault)
        .collect()
}

/// Returns notes about the wrong endings that are uncertain, and about final events that reach no
/// effect or miss a table of their entity.
pub(super) fn notes(subject: &TestSubject, found: &SearchResult) -> Vec<String> {
    let effects = || subject.source.effects.iter().enumerate();
    let mut notes = Vec::new();
    for wrong in found.wrong_endings.iter().filter(|wrong| !wrong.is_certain) {
        let last = format!("in the final event {}", subject.events[wrong.event].name);
        notes.push(wrong.differences[0].describe(["after the story", &last]));
    }

    for (number, last) in (1..).zip(&subject.events) {
        if !matches!(last.ending, Some(FinalState::Final | FinalState::Gone)) {
            continue;
        }

        let is_of_entity = |event: &&TestEvent| {
            event.event.entity_id == last.event.entity_id
                || event.ending == Some(FinalState::Refunded)
        };
        let handles_entity = |effect: usize| {
            subject
                .events
                .iter()
                .filter(is_of_entity)
                .any(|event| event.is_taken_by(effect))
        };
        // The tables that other events of the entity write, but the final event does not.
        let stale: BTreeSet<&str> = effects()
            .filter(|(_, effect)| effect.is_ordered() && !effect.keeps_log(&subject.source.mapping))
            .filter(|(index, _)| handles_entity(*index))
            .flat_map(|(_, effect)| effect.written_tables())
            .filter(|table| !writes_table(subject, last, table) && has_rows(found, table))
            .collect();

        let mut handling_effects = effects()
            .filter(|(index, _)| last.is_taken_by(*index))
            .map(|(_, effect)| effect)
            .peekable();
        let name = &last.name;
        if !stale.is_empty() {
            let tables = Vec::from_iter(stale).join(" and ");
            notes.push(format!(
                "no effect writes the final event {name} to {tables}, so an earlier state stays \
                 there"
            ));
        } else if handling_effects.peek().is_none() {
            // Only the last event is noted, because a story also has entities without a table.
            // The plain notes list their events.
            if number == subject.events.len() && subject.source.forward().is_none() {
                notes.push(format!("no effect handles the final event {name}"));
            }
        } else if last.ending == Some(FinalState::Gone)
            && handling_effects.all(|effect| is_blind_to_deletion(subject, effect, last))
        {
            notes.push(format!(
                "the final event {name} deletes its object, but no effect deletes or marks the row"
            ));
        }
    }
    notes
}

fn has_rows(found: &SearchResult, table: &str) -> bool {
    found
        .given
        .after
        .keys()
        .any(|name| is_same_table(name, table))
}

/// Returns whether an effect writes a deletion just like any other event, so that the row is
/// neither deleted nor marked.
fn is_blind_to_deletion(subject: &TestSubject, effect: &Effect, deletion: &TestEvent) -> bool {
    let tells_apart = |from: String| {
        ["delet", "type", "action"]
            .iter()
            .any(|word| from.contains(word))
    };
    let writes_unmarked_row = effect
        .row()
        .is_some_and(|row| row.write.kind().inserts() && !row.value_sources().any(tells_apart));
    let handles_other_types = subject
        .events
        .iter()
        .map(|other| &other.event.event_type)
        .any(|other| *other != deletion.event.event_type && effect.matches(other));

    writes_unmarked_row && !effect.keeps_log(&subject.source.mapping) && handles_other_types
}
