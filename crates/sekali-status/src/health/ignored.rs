//! Detects a source whose events arrive and do nothing.
//!
//! That may be intended, since senders send many types that nobody asked for.
//! So it takes a likely cause to make it a problem:
//!
//! - If no event has ever done anything, that is a problem with a likely cause, and a note without
//!   one.
//! - If all of the newest events have a likely cause to do nothing, that is a problem even if the
//!   source used to work.
//! - A typo in an effect's `when` is a problem, whatever else the events do. Once it is
//!   corrected, the problem stays until the ignored events are replayed.
//!
//! The same statistics list single events that need an operator.
//! `single_events` and `undone` report those.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::pattern::matches_pattern;
use sekali_model::text::{counted, shell_word, time};
use sekali_sources::{Effect, Source};

use super::single_events::{self, SingleEvents};
use super::undone::{self, UndoneEvents};
use super::{DetectedProblem, HealthFacts, HealthProblem, HealthSettings, ProblemKind};
use crate::reports::results::ReadResults;
use crate::reports::{AllExcluded, FindAllExcluded, ResultKind};
use crate::watch::event_types::typos::is_typo;
use crate::watch::event_types::{
    AllEventTypeStats, Dismissal, Dismissals, EventTypeStats, IdleCause, TypeCount,
};
use crate::watch::traffic::HOUR_MS;

mod causes;

use causes::{WantedTypes, snapshot_type};

/// How many events must have done nothing before that is reported.
const MIN_EVENTS: usize = 20;
/// The most types that a problem names.
const MAX_NAMED_TYPES: usize = 5;
/// Stripe's snapshot events count as stopped if only thin events have arrived for this long.
const SNAPSHOTS_STOPPED_MS: i64 = 7 * 24 * HOUR_MS;

/// Event types with their counts, grouped by the likely cause of their doing nothing.
type ExplainedTypes<'a> = BTreeMap<IdleCause, BTreeMap<&'a str, &'a TypeCount>>;

/// What the events of one source have done.
pub(super) struct EventFacts {
    source: Arc<Source>,
    stats: EventTypeStats,
    dismissed: Dismissals,
    /// False if many events are not counted yet.
    is_complete: bool,
    wanted: WantedTypes,
    /// Whether each of the newest events has a cause to do nothing, and none has done anything.
    are_newest_idle: bool,
    single: SingleEvents,
    undone: UndoneEvents,
    /// Set if all of the source's events are of the other environment.
    all_excluded: Option<AllExcluded>,
}

pub(super) async fn read(
    store: &Store,
    facts: &HealthFacts,
    settings: &HealthSettings,
) -> Result<Vec<EventFacts>> {
    let watched: Vec<_> = settings
        .built_sources()
        .filter(|source| has_work(source) || source.only_environment().is_some())
        .cloned()
        .collect();
    if watched.is_empty() {
        return Ok(Vec::new());
    }

    let mut all_stats = AllEventTypeStats::read(store, watched.clone()).await?;
    let mut all = Vec::new();
    for source in watched {
        let Some(stats) = all_stats.by_source.remove(&*source.id) else {
            continue;
        };
        let dismissed = all_stats.dismissed.remove(&*source.id).unwrap_or_default();
        let wanted = facts.wanted(&source, &stats);
        let all_excluded = match source.only_environment() {
            Some(_) => store.read(FindAllExcluded(source.clone())).await?,
            None => None,
        };
        all.push(EventFacts {
            are_newest_idle: are_newest_idle(store, &stats, &wanted).await?,
            single: single_events::read(store, &stats, &dismissed).await?,
            undone: undone::read(store, &stats).await?,
            all_excluded,
            is_complete: all_stats.is_complete,
            source,
            stats,
            dismissed,
            wanted,
        });
    }
    Ok(all)
}

/// Returns whether a source is meant to do more than store its events.
fn has_work(source: &Source) -> bool {
    !source.effects.is_empty() || source.forward.is_some() || source.mirror.is_some()
}

async fn are_newest_idle(
    store: &Store,
    stats: &EventTypeStats,
    wanted: &WantedTypes,
) -> Result<bool> {
    let (seqs, types): (Vec<_>, Vec<_>) = stats.newest(MIN_EVENTS).into_iter().unzip();
    let has_cause = |name: &Option<&str>| name.is_some_and(|name| wanted.cause(name).is_some());
    if seqs.len() < MIN_EVENTS || !types.iter().all(has_cause) {
        return Ok(false);
    }

    let events = store.read(ReadResults(seqs)).await?;
    let results: Vec<_> = events.iter().map(|event| event.result.kind).collect();
    // Under steady traffic, the very newest events are always still waiting, so waiting events do
    // not count against it.
    Ok(results.contains(&ResultKind::NothingToDo)
        && results
            .iter()
            .all(|result| matches!(result, ResultKind::NothingToDo | ResultKind::Waiting)))
}

pub(super) fn detect(all: &[EventFacts]) -> Vec<DetectedProblem> {
    let mut findings = Vec::new();
    for facts in all {
        findings.extend(undone::detect(
            &facts.source,
            &facts.undone,
            facts.all_excluded.as_ref(),
            &facts.dismissed,
        ));
        // If all events are of the other environment, that already says why the source does
        // nothing.
        if facts.all_excluded.is_some() || !has_work(&facts.source) {
            continue;
        }

        let ignored = facts.ignored();
        let untyped = Dismissal::Idle(IdleCause::Untyped);
        let lacks_types = matches!(&ignored, Some(DetectedProblem::Problem(problem)) if problem.to_dismiss.contains(&untyped));
        findings.extend(ignored);
        findings.extend(single_events::detect(
            &facts.source.id,
            &facts.single,
            lacks_types,
        ));
    }
    findings
}

impl EventFacts {
    fn is_dismissed(&self, cause: &IdleCause) -> bool {
        self.dismissed.contains(&Dismissal::Idle(cause.clone()))
    }

    /// Returns the problem or note about the source's ignored events, if there is one.
    fn ignored(&self) -> Option<DetectedProblem> {
        let Self {
            source,
            stats,
            wanted,
            ..
        } = self;
        let id = &*source.id;
        let idle = stats
            .idle_events()
            .filter(|events| self.is_complete && *events >= MIN_EVENTS as i64);

        let mut explained = ExplainedTypes::new();
        if self.are_newest_idle {
            explained.extend(explain_newest(stats, wanted));
        }
        if idle.is_some() {
            explained.extend(explain_all(stats, wanted));
        }
        let mut typos = ExplainedTypes::new();
        if self.is_complete {
            typos.extend(explain_typos(source, stats));
        }
        explained.retain(|cause, _| !self.is_dismissed(cause));
        typos.retain(|cause, _| !self.is_dismissed(cause));

        // Only the first cause is reported, but a dismissal accepts all of them.
        let known = explained.keys().chain(typos.keys()).cloned();
        let causes = known
            .chain([IdleCause::Unknown])
            .map(Dismissal::Idle)
            .collect();
        if let Some((cause, types)) = explained.first_key_value() {
            let what = what_happened(id, idle);
            Some(
                problem(id, &what, cause, types)
                    .with_dismissal(causes, &advice(id, cause))
                    .into(),
            )
        } else if let Some((cause, types)) = typos.first_key_value() {
            let what = format!("an effect of source {id} has a pattern that has never matched");
            Some(
                problem(id, &what, cause, types)
                    .with_dismissal(causes, &advice(id, cause))
                    .into(),
            )
        } else if let Some(problem) = self.corrected_typos() {
            Some(problem.into())
        } else if let Some(events) = idle
            && !self.is_dismissed(&IdleCause::Unknown)
        {
            let kind = ProblemKind::EventsIgnored;
            let text = format!(
                "{}; {}. {}",
                what_happened(id, idle),
                advice(id, &IdleCause::Unknown),
                kind.how_to_dismiss(id)
            );
            Some(DetectedProblem::DismissableNote(HealthProblem {
                to_dismiss: causes,
                ..HealthProblem::new(kind, id, events, 0, text)
            }))
        } else {
            None
        }
    }

    /// Reports the events that a typo has left out, if it is corrected and they are not replayed.
    fn corrected_typos(&self) -> Option<HealthProblem> {
        let id = &*self.source.id;
        let mut owed = Vec::from_iter(&self.stats.mistyped);
        owed.retain(|(_, events)| events.is_corrected);
        let since = owed.iter().map(|(_, events)| events.since).min()?;

        // Senders choose the event types, so the commands name the patterns that now match those.
        let commands = BTreeSet::from_iter(owed.iter().map(|(event_type, events)| {
            let mut patterns = self.source.effects.iter().flat_map(Effect::type_patterns);
            let pattern = patterns.find(|pattern| matches_pattern(pattern, event_type));
            format!(
                "`sekali events replay --source {} --type {} --status ignored_unmatched --since {} --force \
                 --because typo`",
                shell_word(id),
                shell_word(pattern.map_or("*", String::as_str)),
                time(events.since)
            )
        }));
        let typos = BTreeSet::from_iter(owed.iter().map(|(_, events)| events.pattern.clone()));
        let text = format!(
            "source {id} has ignored events while an effect named \"{}\"",
            Vec::from_iter(typos.iter().cloned()).join("\" and \"")
        );
        let advice = format!(
            "unless something else has handled them, run {}",
            Vec::from_iter(commands).join(" and ")
        );
        let causes = typos
            .into_iter()
            .map(IdleCause::NearMiss)
            .map(Dismissal::Idle);
        let problem = HealthProblem::new(
            ProblemKind::EventsIgnored,
            id,
            owed.len() as i64,
            since,
            text,
        );
        Some(problem.with_dismissal(causes.collect(), &advice))
    }
}

impl HealthFacts {
    /// Collects the event types that a source's effects and handlers ask for.
    fn wanted(&self, source: &Source, stats: &EventTypeStats) -> WantedTypes {
        let mut by_handlers = Vec::new();
        for application in &self.handlers {
            let handlers = application
                .handlers
                .iter()
                .filter(|line| line.source == *source.id);
            by_handlers.extend(handlers.flat_map(|line| line.types.clone()));
            // A receiver need not list its handlers, but its answers name their patterns.
            let unmatched = application
                .unmatched
                .iter()
                .filter(|unmatched| unmatched.source == *source.id);
            by_handlers.extend(unmatched.filter_map(|unmatched| unmatched.similar.clone()));
        }
        WantedTypes {
            is_stripe: source.preset.is_some_and(|preset| preset.name == "stripe"),
            has_worked: stats.has_acted,
            by_effects: source
                .effects
                .iter()
                .flat_map(Effect::type_patterns)
                .cloned()
                .collect(),
            by_handlers,
        }
    }
}

/// Groups types by their causes, and leaves out those that have none.
fn explain<'a>(
    stats: &'a EventTypeStats,
    wanted: &WantedTypes,
    types: impl Iterator<Item = &'a str>,
) -> ExplainedTypes<'a> {
    let mut explained = ExplainedTypes::new();
    for name in types {
        if let Some((cause, count)) = wanted.cause(name).zip(stats.types.get(name)) {
            explained.entry(cause).or_default().insert(name, count);
        }
    }
    explained
}

fn received(types: &BTreeMap<&str, &TypeCount>) -> i64 {
    types.values().map(|count| count.received).sum()
}

/// Explains the types of a source that has never done anything.
fn explain_all<'a>(stats: &'a EventTypeStats, wanted: &WantedTypes) -> ExplainedTypes<'a> {
    let mut explained = explain(stats, wanted, stats.types.keys().map(String::as_str));
    // A stray ping without a type says nothing about the other events.
    // So at least half of all events must lack a type.
    explained.retain(|cause, types| {
        *cause != IdleCause::Untyped || 2 * received(types) >= stats.received()
    });
    explained
}

/// Finds each pattern of an effect that has never matched, and looks like a typo of a frequent type
/// that the effect misses.
fn explain_typos<'a>(source: &Source, stats: &'a EventTypeStats) -> ExplainedTypes<'a> {
    let mut explained = ExplainedTypes::new();
    for effect in &source.effects {
        let unused = effect.type_patterns().iter().filter(|pattern| {
            let mut types = stats.types.keys();
            !types.any(|name| matches_pattern(pattern, name))
        });
        for pattern in unused {
            for (name, count) in &stats.types {
                let is_frequent = count.received >= MIN_EVENTS as i64;
                if is_frequent && !effect.matches(name) && is_typo(pattern, name) {
                    let cause = IdleCause::NearMiss(pattern.clone());
                    explained.entry(cause).or_default().insert(name, count);
                }
            }
        }
    }
    explained
}

/// Returns whether Stripe sends thin events instead of the wanted snapshot events. Thin events
/// alone do not prove that, because some types exist only as thin events and arrive along with the
/// snapshot events.
fn replace_snapshots(
    thin: &BTreeMap<&str, &TypeCount>,
    stats: &EventTypeStats,
    wanted: &WantedTypes,
) -> bool {
    let mut snapshot_types = thin.keys().copied().filter_map(snapshot_type);
    let types = stats.types.iter();
    let snapshots = types.filter(|(name, _)| snapshot_type(name).is_none());
    let last_snapshot = snapshots.map(|(_, count)| count.last_at).max();
    snapshot_types.any(|name| wanted.has(name))
        || thin
            .values()
            .any(|count| last_snapshot < Some(count.last_at - SNAPSHOTS_STOPPED_MS))
}

/// Explains the types of the newest events, none of which has done anything.
fn explain_newest<'a>(stats: &'a EventTypeStats, wanted: &WantedTypes) -> ExplainedTypes<'a> {
    let types = stats
        .newest(MIN_EVENTS)
        .into_iter()
        .filter_map(|(_, name)| name);
    let mut explained = explain(stats, wanted, types);
    explained.retain(|cause, types| {
        *cause != IdleCause::Thin || replace_snapshots(types, stats, wanted)
    });
    explained
}

/// Formats the symptom. `idle` is the number of events, if none of the source's events has ever
/// done anything.
fn what_happened(id: &str, idle: Option<i64>) -> String {
    match idle {
        Some(events) => format!(
            "source {id} has received {}, and none has done anything",
            counted(events, "event")
        ),
        None => format!("the last {MIN_EVENTS} events of source {id} have done nothing"),
    }
}

fn advice(id: &str, cause: &IdleCause) -> String {
    let remedy = match cause {
        IdleCause::Thin => {
            "a thin event has a type that starts with v1. or v2., and does not contain the \
             object. Set fetch = true and api.key so that Sekali fetches the object, or add an \
             event destination at Stripe that sends snapshot events"
        }
        IdleCause::Untyped => {
            "correct `map.event_type`, or remove `when` from the effects if the sender sends \
             only an id. Events that are already stored keep their type"
        }
        IdleCause::NearMiss(_) => {
            "correct the pattern in the effect's `when` or in the handler, and replay the \
             events as `sekali explain events_ignored` shows"
        }
        IdleCause::Unknown => {
            "check the effects' `when` and `condition`, the handlers, and the types that the sender subscribes to"
        }
    };
    format!(
        "{remedy}. `sekali sources types {}` lists the event types that arrive",
        shell_word(id)
    )
}

fn problem(
    id: &str,
    what: &str,
    cause: &IdleCause,
    types: &BTreeMap<&str, &TypeCount>,
) -> HealthProblem {
    let why = match cause {
        IdleCause::Thin => ": Stripe sends thin events".to_owned(),
        IdleCause::Untyped => ": no event type is found in them".to_owned(),
        IdleCause::NearMiss(pattern) => {
            format!(": \"{pattern}\" almost matches a type that arrives")
        }
        IdleCause::Unknown => String::new(),
    };

    let at = types
        .values()
        .map(|count| count.last_at)
        .max()
        .unwrap_or_default();
    let text = format!("{what}{why}");

    let mut names: Vec<_> = types.keys().copied().take(MAX_NAMED_TYPES).collect();
    if types.len() > MAX_NAMED_TYPES {
        names.push("and more");
    }
    HealthProblem {
        // Senders choose the event types, so they go into `error` and not into `text`.
        error: Some(format!("received: {}", names.join(", "))),
        ..HealthProblem::new(ProblemKind::EventsIgnored, id, received(types), at, text)
    }
}
