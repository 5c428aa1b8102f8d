//! Reports what never happened in a test: types that no event had, paths that were never found, and
//! effects that did nothing.
//!
//! A few events cannot prove that a setting is wrong, so these are only notes.
//! A name is a fault only if the preset knows that no event of the provider can ever match it.

use std::collections::{BTreeMap, BTreeSet};

use sekali_model::pattern::matches_pattern;
use sekali_sources::{Effect, EffectValues, UnknownName};

use super::runner::{OrderResult, Runner};
use super::search::{SearchResult, differences};
use super::subject::TestSubject;
use crate::trial::{CaseResult, TrialCase, TrialReport, shortened};

/// Finds the effects that look for a row, and without which the given order ends with the same
/// rows.
pub(super) async fn find_idle(
    runner: &Runner<'_>,
    given: &OrderResult,
) -> anyhow::Result<Vec<usize>> {
    let subject = runner.subject;
    let mut idle = Vec::new();
    for (index, effect) in subject.source.effects.iter().enumerate() {
        let Some(last) = subject
            .events
            .iter()
            .rposition(|event| event.is_taken_by(index))
        else {
            continue;
        };

        let may_miss = effect.statements().is_some()
            || effect.row().is_some_and(|row| !row.write.kind().inserts());
        let writes_ignored_column = runner
            .normalizer
            .ignored
            .iter()
            .any(|(table, column)| effect.may_write(table, Some(column)));
        if !may_miss || writes_ignored_column {
            continue;
        }

        // The variant without this effect may be invalid, if other effects depend on it. Nothing is
        // reported then.
        let Ok(variant) = subject.variant(|other| other != index, Clone::clone) else {
            continue;
        };

        // Stop after the effect's last event, because later events may overwrite what it did.
        let order = &given.order[..=last];
        let with = runner.run(order).await?;
        let without = runner.run_with(&[], order, variant).await?;
        if differences(&runner.normalizer, &with, &without, false).is_empty() {
            idle.push(index);
        }
    }
    Ok(idle)
}

pub(super) fn report(subject: &TestSubject, found: &SearchResult, report: &mut TrialReport) {
    let payloads = subject.source.payloads();
    for (index, effect) in subject.source.effects.iter().enumerate() {
        let name = subject.effect_name(index);
        let readings: Vec<&EffectValues> = subject
            .events
            .iter()
            .filter_map(|event| event.readings[index].as_ref())
            .collect();
        let types = matched_types(subject, effect);
        let paths = found_paths(&readings);

        for unknown in effect.unknown_names(&payloads) {
            // The preset may be out of date.
            // If an event has the name, the provider has added it since.
            let has_occurred = [&types, &paths]
                .iter()
                .any(|seen| seen.get(&*unknown.written) == Some(&true));
            if !has_occurred && !subject.config.check.accepts(&unknown.warning) {
                report_unknown(unknown, report);
            }
        }

        if let Some(types) = never(&types) {
            report
                .notes
                .push(format!("{name}: `when` matched no event with {types}"));
        }
        if let Some(paths) = never(&paths) {
            report.notes.push(format!("{name}: never found {paths}"));
        }
        if let Some(condition) = effect.condition()
            && !readings.is_empty()
            && readings.iter().all(|reading| !reading.is_taken)
        {
            report
                .prominent_notes
                .push(format!("{name}: its condition was never true: {condition}"));
        }
        if found.has_effect && found.idle_effects.contains(&index) {
            let text = format!(
                "{name} ran, but changed no row; if it needs a row that your application creates, \
                 create that with --before"
            );
            report.prominent_notes.push(text);
        }
    }

    report_unlisted_types(subject, &payloads.types, report);

    let kept_out = subject.events.iter().filter(|event| event.is_kept_out);
    let names: Vec<String> = kept_out.map(|event| event.name.clone()).collect();
    if let Some(environment) = subject.source.only_environment()
        && !names.is_empty()
    {
        report.prominent_notes.push(format!(
            "environment = \"{environment}\" made the source ignore {}",
            shortened(names).join(", ")
        ));
    }
}

/// Warns of the events' types that the preset's list lacks.
/// Providers add types faster than releases come, so that is no fault.
fn report_unlisted_types(subject: &TestSubject, listed: &[String], report: &mut TrialReport) {
    let is_listed = |event_type: &str| {
        event_type == "unknown"
            || listed
                .iter()
                .any(|known| matches_pattern(known, event_type))
    };
    let unlisted: BTreeSet<String> = subject
        .events
        .iter()
        .map(|tested| tested.event.event_type.clone())
        .filter(|event_type| !is_listed(event_type))
        .collect();

    if !listed.is_empty() && !unlisted.is_empty() {
        report.prominent_notes.push(format!(
            "your events have types that the preset does not know, which the provider may have \
             added since this release: {}",
            shortened(Vec::from_iter(unlisted)).join(", ")
        ));
    }
}

fn report_unknown(unknown: UnknownName, report: &mut TrialReport) {
    let code = unknown.warning.code;
    if unknown.is_fatal {
        let remedy = format!(
            "correct the name; if the provider has added it since this release, write accept = \
             [\"{code}\"] under [check]"
        );
        report.cases.push(TrialCase {
            remedy: Some(remedy),
            ..TrialCase::new("names", CaseResult::Fault, unknown.warning.message)
        });
    } else {
        report.prominent_notes.push(unknown.warning.message);
    }
}

/// Returns for each pattern of an effect's `when` whether it matched an event.
fn matched_types<'e>(subject: &TestSubject, effect: &'e Effect) -> BTreeMap<&'e str, bool> {
    let has_matched = |pattern| {
        subject
            .events
            .iter()
            .any(|tested| effect.takes_by(pattern, &tested.event.event_type))
    };
    effect
        .written_types()
        .map(|pattern| (pattern, has_matched(pattern)))
        .collect()
}

/// Returns for each path that an effect looked for whether any event had it.
fn found_paths<'r>(readings: &[&'r EffectValues]) -> BTreeMap<&'r str, bool> {
    let mut paths = BTreeMap::new();
    for (path, is_found) in readings
        .iter()
        .filter(|reading| reading.is_taken)
        .flat_map(|reading| &reading.values)
    {
        *paths.entry(&**path).or_default() |= *is_found;
    }
    paths
}

/// Lists the names that were never seen, or returns `None` if all were.
fn never(seen: &BTreeMap<&str, bool>) -> Option<String> {
    let names: Vec<&str> = seen
        .iter()
        .filter(|(_, is_seen)| !**is_seen)
        .map(|(name, _)| *name)
        .collect();
    if names.is_empty() {
        return None;
    }
    Some(names.join(", "))
}
