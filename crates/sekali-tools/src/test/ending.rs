//! Compares the rows with the ending of a scenario's story.
//!
//! The engine itself says what a final event gives a column. After the story, that event is applied once more, by copies of the
//! effects that no order, state or condition stops. If the row shows the ending, nothing changes.
//!
//! An order is paid, and then its second attempt expires. An effect without `states` leaves `expire`. The payment is the final event
//! and changes that to `settlement`, so the row was wrong.

use std::collections::{BTreeMap, BTreeSet};

use sekali_db::is_same_table;
use sekali_engine::sources::effect::{Effect, matches_pattern};
use sekali_model::reason::Status;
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
    /// Whether the story leaves one row in their table. With more, an event's row may not be that of its entity.
    is_certain: bool,
}

pub(super) async fn find_wrong(
    runner: &Runner<'_>,
    given: &OrderResult,
) -> anyhow::Result<Vec<WrongEnding>> {
    let subject = runner.subject;
    let mut changes = BTreeMap::new();
    for (index, event) in subject.events.iter().enumerate() {
        let effects = mirroring(subject, event);
        if event.ending.is_some() && !effects.is_empty() {
            let variant = subject
                .variant(|index, effect| effects.contains(&index).then(|| effect.forced()))?;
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
    // The final events of several entities may write one column. It is right if it shows any of them.
    let shows_any = |difference: &RowDifference| {
        let writes = |event: usize| !writers(subject, event, difference).is_empty();
        changes.iter().any(|(event, changed)| {
            let is_unchanged = changed
                .iter()
                .all(|other| other.place() != difference.place());
            is_unchanged && writes(*event) && !(is_refunded(*event) && writes(event + 1))
        })
    };
    let mut wrong = Vec::new();
    for (event, changed) in changes.iter().filter(|(event, _)| !is_refunded(**event)) {
        let mut differences = changed.clone();
        differences.retain(|one| {
            is_decided(subject, given, one)
                && is_due(subject, given, *event, one)
                && !(has_one_row(&one.table) && shows_any(one))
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

/// Returns whether a final event should have the last word on a column, and a second run of it can tell.
fn is_due(subject: &TestSubject, given: &OrderResult, index: usize, place: &RowDifference) -> bool {
    let last = &subject.events[index];
    let later: Vec<&TestEvent> = (index + 1..subject.events.len())
        .filter(|other| !writers(subject, *other, place).is_empty())
        .map(|other| &subject.events[other])
        .collect();
    // A payment's ending holds for all attempts of its order. Any other ending says nothing about other entities.
    let is_rival = |other: &&TestEvent| {
        other.event.entity_id == last.event.entity_id
            || (is_payment(subject, last) && is_payment(subject, other))
    };
    // A statement such as `set previous = status` changes a right row too if it runs again.
    let has_run_last = |effect: &usize| {
        let status = given.fates[index]
            .result
            .as_ref()
            .and_then(|result| result.status);
        subject.source.effects[*effect].statements().is_some()
            && last.is_taken_by(*effect)
            && status == Some(Status::Processed)
            && later.is_empty()
    };
    let own = writers(subject, index, place);
    later.iter().all(is_rival) && own.iter().any(|effect| !has_run_last(effect))
}

/// Lists the effects whose rows should show an event if it is final.
///
/// A condition such as `.status == "active"` on a column `status` leaves a cancelled subscription active, so that effect counts.
/// A table of settled payments does the same on purpose.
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
    let mut effects = subject
        .events
        .get(event)
        .map_or_else(Vec::new, |event| mirroring(subject, event));
    effects.retain(|index| {
        subject.source.effects[*index].may_write(&place.table, place.column.as_deref())
    });
    effects
}

fn writes_table(subject: &TestSubject, event: &TestEvent, table: &str) -> bool {
    let mut effects = subject.source.effects.iter().enumerate();
    effects.any(|(index, effect)| {
        event.is_taken_by(index) && effect.written_tables().any(|own| is_same_table(own, table))
    })
}

/// Returns whether the ending alone decides a value: no sum, clock or guard has a part in it.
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

/// Returns the case of an ending without faults, if an effect takes one of its events.
pub(super) fn passed(subject: &TestSubject, found: &SearchResult) -> Option<TrialCase> {
    let mut finals = subject.events.iter().filter(|event| event.ending.is_some());
    let is_compared =
        found.troubles.is_empty() && finals.any(|event| !mirroring(subject, event).is_empty());
    (is_compared && found.wrong_endings.is_empty()).then(|| {
        TrialCase::new(
            "ending",
            CaseResult::Ok,
            "no row differs from a final event that its effect takes",
        )
    })
}

/// Returns a fault for each wrong ending that is certain.
pub(super) fn faults(subject: &TestSubject, found: &SearchResult) -> Vec<TrialCase> {
    let fault = |wrong: &WrongEnding| {
        let event = &subject.events[wrong.event];
        let effect = wrong.effects[0];
        let remedy = if !event.is_taken_by(effect) {
            "the condition keeps the final event out; remove it, or add an effect for the other states"
        } else if subject.source.effects[effect].states().is_some() {
            "compare states with those that `sekali init` writes"
        } else if is_payment(subject, event) {
            "add states, as `sekali init` writes them"
        } else {
            "another event counts as newer; check the effect's when and key, the source's map, and whether it needs states"
        };
        let lines = wrong
            .differences
            .iter()
            .map(|one| one.describe(["after the story", "in its final event"]));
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
                "{remedy}. If you mean these rows, keep them with --expect FILE --update"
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

/// Describes the uncertain differences, and the final events that reach no effect, or not every table of their entity.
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
        let stale: BTreeSet<&str> = effects()
            .filter(|(_, effect)| effect.is_ordered() && !effect.keeps_log(&subject.source.mapping))
            .filter(|(index, _)| {
                subject
                    .events
                    .iter()
                    .filter(is_of_entity)
                    .any(|event| event.is_taken_by(*index))
            })
            .flat_map(|(_, effect)| effect.written_tables())
            .filter(|table| !writes_table(subject, last, table) && has_rows(found, table))
            .collect();
        let mut takers = effects()
            .filter(|(index, _)| last.is_taken_by(*index))
            .map(|(_, effect)| effect)
            .peekable();
        let name = &last.name;
        if !stale.is_empty() {
            let tables = Vec::from_iter(stale).join(" and ");
            notes.push(format!(
                "no effect takes the final event {name} into {tables}, where an earlier state stays"
            ));
        } else if takers.peek().is_none() {
            // A story also has entities that no table is about. The plain notes list their events.
            if number == subject.events.len() && subject.source.forward().is_none() {
                notes.push(format!("no effect takes the final event {name}"));
            }
        } else if last.ending == Some(FinalState::Gone)
            && takers.all(|effect| is_blind_to_deletion(subject, effect, last))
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

/// Returns whether an effect writes a deletion as it writes the other events.
fn is_blind_to_deletion(subject: &TestSubject, effect: &Effect, deletion: &TestEvent) -> bool {
    let mut types = subject.events.iter().map(|other| &other.event.event_type);
    let tells_apart = |from: String| {
        ["delet", "type", "action"]
            .iter()
            .any(|word| from.contains(word))
    };
    effect
        .row()
        .is_some_and(|row| row.write.kind().inserts() && !row.value_sources().any(tells_apart))
        && !effect.keeps_log(&subject.source.mapping)
        && types.any(|other| *other != deletion.event.event_type && effect.matches(other))
}
