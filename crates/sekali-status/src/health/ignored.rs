//! Notices a source whose events arrive and do nothing.
//!
//! That may be meant, since senders send many types that nobody asked for. So it is a note if no event has ever done
//! anything, and a problem only with a likely cause. If all of the newest events have such a cause, it is a problem however
//! well the source once worked. So is a typo in an effect's `when`, whatever else the events do.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::sources::effect::Effect;
use sekali_engine::sources::source::Source;
use sekali_model::pattern::matches_pattern;
use sekali_model::text::{counted, shell_word};

use super::single_events::{self, SingleEvents};
use super::{DetectedProblem, HealthFacts, HealthProblem, HealthSettings, ProblemKind};
use crate::reports::ResultKind;
use crate::reports::results::ReadResults;
use crate::watch::event_types::{
    AllEventTypeStats, Dismissal, Dismissals, EventTypeStats, IdleCause, TypeCount,
};
use crate::watch::traffic::HOUR_MS;

mod causes;

use causes::{WantedTypes, is_typo, snapshot_type};

/// How many events must have done nothing.
const MIN_EVENTS: usize = 20;
/// The most types that a problem names.
const MAX_NAMED_TYPES: usize = 5;
/// Snapshot events have stopped if only thin ones have come for this long.
const SNAPSHOTS_STOPPED_MS: i64 = 7 * 24 * HOUR_MS;

/// The types that each cause explains.
type ExplainedTypes<'a> = BTreeMap<IdleCause, BTreeMap<&'a str, &'a TypeCount>>;

/// What the events of one source have done.
pub(super) struct EventFacts {
    source: Arc<Source>,
    account: EventTypeStats,
    dismissed: Dismissals,
    /// False if many events are not counted yet.
    is_complete: bool,
    wanted: WantedTypes,
    /// Whether each of the newest events has a cause to do nothing, and none has done anything.
    are_newest_idle: bool,
    single: SingleEvents,
}

pub(super) async fn read(
    store: &Store,
    facts: &HealthFacts,
    settings: &HealthSettings,
) -> Result<Vec<EventFacts>> {
    // `wrong_environment` already says why such a source does nothing.
    let is_excluded = |source: &Source| {
        facts
            .excluded
            .iter()
            .any(|(other, _)| other.id == source.id)
    };
    let acting: Vec<_> = settings
        .built_sources()
        .filter(|source| !source.effects.is_empty() || source.forward.is_some())
        .filter(|source| !is_excluded(source))
        .cloned()
        .collect();
    if acting.is_empty() {
        return Ok(Vec::new());
    }

    let mut accounts = AllEventTypeStats::read(store, acting.clone()).await?;
    let mut all = Vec::new();
    for source in acting {
        let Some(account) = accounts.by_source.remove(&*source.id) else {
            continue;
        };
        let dismissed = accounts.dismissed.remove(&*source.id).unwrap_or_default();
        let wanted = facts.wanted(&source, &account);
        all.push(EventFacts {
            are_newest_idle: are_newest_idle(store, &account, &wanted).await?,
            single: single_events::read(store, &account, &dismissed).await?,
            is_complete: accounts.is_complete,
            source,
            account,
            dismissed,
            wanted,
        });
    }
    Ok(all)
}

async fn are_newest_idle(
    store: &Store,
    account: &EventTypeStats,
    wanted: &WantedTypes,
) -> Result<bool> {
    let (seqs, types): (Vec<_>, Vec<_>) = account.newest(MIN_EVENTS).into_iter().unzip();
    let has_cause = |name: &Option<&str>| name.is_some_and(|name| wanted.cause(name).is_some());
    if seqs.len() < MIN_EVENTS || !types.iter().all(has_cause) {
        return Ok(false);
    }

    let events = store.read(ReadResults(seqs)).await?;
    let results: Vec<_> = events.iter().map(|event| event.result.kind).collect();
    // Under steady traffic, the very newest events always wait.
    Ok(results.contains(&ResultKind::NothingToDo)
        && results
            .iter()
            .all(|result| matches!(result, ResultKind::NothingToDo | ResultKind::Waiting)))
}

pub(super) fn detect(all: &[EventFacts]) -> Vec<DetectedProblem> {
    let mut findings = Vec::new();
    for facts in all {
        let ignored = facts.ignored();
        let lacks_types = matches!(&ignored, Some(DetectedProblem::Problem(problem)) if problem.to_dismiss.contains(&Dismissal::Idle(IdleCause::Untyped)));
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

    fn ignored(&self) -> Option<DetectedProblem> {
        let Self {
            source,
            account,
            wanted,
            ..
        } = self;
        let id = &*source.id;
        let idle = account
            .idle_events()
            .filter(|events| self.is_complete && *events >= MIN_EVENTS as i64);

        let mut explained = ExplainedTypes::new();
        if self.are_newest_idle {
            explained.extend(explain_newest(account, wanted));
        }
        if idle.is_some() {
            explained.extend(explain_all(account, wanted));
        }
        let mut typos = ExplainedTypes::new();
        if self.is_complete {
            typos.extend(explain_typos(source, account));
        }
        explained.retain(|cause, _| !self.is_dismissed(cause));
        typos.retain(|cause, _| !self.is_dismissed(cause));

        // One cause is reported, and a dismissal accepts all of them.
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
}

impl HealthFacts {
    fn wanted(&self, source: &Source, account: &EventTypeStats) -> WantedTypes {
        let mut by_handlers = Vec::new();
        for application in &self.handlers {
            let handlers = application
                .handlers
                .iter()
                .filter(|line| line.source == *source.id);
            by_handlers.extend(handlers.flat_map(|line| line.types.clone()));
            // A library of 0.1.2 lists no handlers, but its answers name their patterns.
            let unmatched = application
                .unmatched
                .iter()
                .filter(|one| one.source == *source.id);
            by_handlers.extend(unmatched.filter_map(|one| one.similar.clone()));
        }
        WantedTypes {
            is_stripe: source.preset.is_some_and(|preset| preset.name == "stripe"),
            has_worked: account.has_acted,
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
    account: &'a EventTypeStats,
    wanted: &WantedTypes,
    types: impl Iterator<Item = &'a str>,
) -> ExplainedTypes<'a> {
    let mut explained = ExplainedTypes::new();
    for name in types {
        if let Some((cause, count)) = wanted.cause(name).zip(account.types.get(name)) {
            explained.entry(cause).or_default().insert(name, count);
        }
    }
    explained
}

fn received(types: &BTreeMap<&str, &TypeCount>) -> i64 {
    types.values().map(|count| count.received).sum()
}

/// Explains the types of a source that has never done anything.
fn explain_all<'a>(account: &'a EventTypeStats, wanted: &WantedTypes) -> ExplainedTypes<'a> {
    let mut explained = explain(account, wanted, account.types.keys().map(String::as_str));
    // A stray ping without a type says nothing about the other events.
    explained.retain(|cause, types| {
        *cause != IdleCause::Untyped || 2 * received(types) >= account.received()
    });
    explained
}

/// Finds the patterns of effects that have never matched, and are typos of frequent types that their effects do not take.
fn explain_typos<'a>(source: &Source, account: &'a EventTypeStats) -> ExplainedTypes<'a> {
    let mut explained = ExplainedTypes::new();
    for effect in &source.effects {
        let unused = effect.type_patterns().iter().filter(|pattern| {
            let mut types = account.types.keys();
            !types.any(|name| matches_pattern(pattern, name))
        });
        for pattern in unused {
            for (name, count) in &account.types {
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

/// Returns whether thin events come in place of the wanted ones. Some types exist only as thin events, and come beside them.
fn replace_snapshots(
    thin: &BTreeMap<&str, &TypeCount>,
    account: &EventTypeStats,
    wanted: &WantedTypes,
) -> bool {
    let mut twins = thin.keys().copied().filter_map(snapshot_type);
    let types = account.types.iter();
    let snapshots = types.filter(|(name, _)| snapshot_type(name).is_none());
    let last_snapshot = snapshots.map(|(_, count)| count.last_at).max();
    twins.any(|name| wanted.has(name))
        || thin
            .values()
            .any(|count| last_snapshot < Some(count.last_at - SNAPSHOTS_STOPPED_MS))
}

/// Explains the types of the newest events, none of which has done anything.
fn explain_newest<'a>(account: &'a EventTypeStats, wanted: &WantedTypes) -> ExplainedTypes<'a> {
    let types = account
        .newest(MIN_EVENTS)
        .into_iter()
        .filter_map(|(_, name)| name);
    let mut explained = explain(account, wanted, types);
    explained.retain(|cause, types| {
        *cause != IdleCause::Thin || replace_snapshots(types, account, wanted)
    });
    explained
}

/// `idle` is the number of events, if the source has never done anything.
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
            "a thin event has another type and carries no object, so set fetch = true and api.key, or add a destination with snapshot events at Stripe"
        }
        IdleCause::Untyped => {
            "correct `map.event_type`, or remove `when` if the sender only notifies you of an id; stored events keep their type"
        }
        IdleCause::NearMiss(_) => {
            "correct it in the effect's `when` or in the handler, and replay the events as docs/run/repair.md shows"
        }
        IdleCause::Unknown => {
            "check the effects' `when` and `condition`, the handlers, and the types that the sender subscribes to"
        }
    };
    format!(
        "{remedy}. `sekali sources types {}` lists what arrives",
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
        // The types are a sender's data.
        error: Some(format!("received: {}", names.join(", "))),
        ..HealthProblem::new(ProblemKind::EventsIgnored, id, received(types), at, text)
    }
}
