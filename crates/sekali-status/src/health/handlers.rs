//! The problems of the handlers in applications.

use std::collections::{BTreeMap, BTreeSet};

use sekali_model::text::{shell_word, time};

use super::{DetectedProblem, HealthFacts, HealthProblem, HealthSettings, ProblemKind};
use crate::handlers::{ApplicationRecord, ConfiguredApplication};
use crate::watch::traffic::HOUR_MS;

/// The most types that the error of a missing handler names.
const MAX_NAMED_TYPES: usize = 5;
/// How long a note recalls the events that a handler has missed. Only the application knows whether they were replayed.
const REMINDS_FOR_MS: i64 = 7 * 24 * HOUR_MS;

/// The applications that share a destination's id. Only `forward` can have several.
struct ApplicationGroup<'s> {
    id: &'s str,
    applications: Vec<(&'s ConfiguredApplication, &'s ApplicationRecord)>,
}

pub(super) fn detect(facts: &HealthFacts, settings: &HealthSettings) -> Vec<DetectedProblem> {
    let Some(memories) = &facts.memories else {
        return vec![DetectedProblem::Note(
            "the database role may not read webhook_applications, so a missing handler is not noticed; run this release's grants".to_owned(),
        )];
    };
    let nothing = ApplicationRecord::default();
    let mut subjects = BTreeMap::<&str, Vec<_>>::new();
    for application in &settings.applications {
        let memory = memories.get(&application.id).unwrap_or(&nothing);
        let subject = subjects.entry(&application.id.destination).or_default();
        subject.push((application, memory));
    }

    let now_ms = facts.traffic.now_ms;
    let sources = settings.source_ids();
    let mut findings = Vec::new();
    for (id, applications) in subjects {
        let subject = ApplicationGroup { id, applications };
        let problems = [
            subject.missing(now_ms),
            subject.unknown_sources(&sources),
            subject.beside(),
        ];
        findings.extend(problems.into_iter().flatten().map(DetectedProblem::Problem));
        findings.extend(
            subject
                .returned(now_ms)
                .into_iter()
                .map(DetectedProblem::Note),
        );
    }
    findings
}

impl ApplicationGroup<'_> {
    fn missing(&self, now_ms: i64) -> Option<HealthProblem> {
        let (mut missing, mut typo) = (Vec::new(), None);
        for (application, memory) in &self.applications {
            let found = memory.missing(now_ms).into_iter();
            for one in found.filter(|one| application.gets(one.source)) {
                typo = typo.or_else(|| memory.typo_of(one.source, one.event_type));
                missing.push(one);
            }
        }
        let advice = match typo {
            Some(pattern) => {
                format!("a handler names {pattern}, which may be a typo; correct or restore them")
            }
            None => "a deploy may have lost them; restore them".to_owned(),
        };
        let runs = missing.iter().take(MAX_NAMED_TYPES).map(|one| {
            format!(
                "{} last ran for {} of {} at {}",
                one.handler,
                one.event_type,
                one.source,
                time(one.ran_at)
            )
        });
        let more = (missing.len() > MAX_NAMED_TYPES)
            .then(|| format!("and {} more", missing.len() - MAX_NAMED_TYPES));
        let problem = self.problem(
            ProblemKind::HandlerMissing,
            missing.iter().map(|one| (one.handler, one.matched_at)),
            "events that used to run these handlers no longer do",
            &format!("{advice}, then replay their events as docs/run/repair.md shows"),
        )?;
        Some(HealthProblem {
            // The types are a sender's data.
            error: Some(Vec::from_iter(runs.chain(more)).join("; ")),
            ..problem
        })
    }

    /// Returns a note for each handler that is back. Its problem has ended, but its events may still lack it.
    fn returned(&self, now_ms: i64) -> Vec<String> {
        let mut last = BTreeMap::<&str, i64>::new();
        for (application, memory) in &self.applications {
            for (source, handler, at) in memory.returned() {
                if application.gets(source) && now_ms - at < REMINDS_FOR_MS {
                    let latest = last.entry(handler).or_default();
                    *latest = at.max(*latest);
                }
            }
        }
        let note = |(handler, at)| {
            format!(
                "{}: {handler} is back, but events went without it until {}; replay them as docs/run/repair.md shows, then run `sekali destinations dismiss {} {}`",
                self.id,
                time(at),
                shell_word(self.id),
                shell_word(handler)
            )
        };
        last.into_iter().map(note).collect()
    }

    fn unknown_sources(&self, sources: &[String]) -> Option<HealthProblem> {
        let memories = self.applications.iter().map(|(_, memory)| memory);
        self.problem(
            ProblemKind::HandlerSourceUnknown,
            memories.flat_map(|memory| {
                memory.unknown_sources(|id| sources.iter().any(|known| known == id))
            }),
            "the application has handlers for sources that do not exist",
            "those handlers never run; give them the id of a source in the config file, and check with `sekali doctor`",
        )
    }

    fn beside(&self) -> Option<HealthProblem> {
        let found = self.applications.iter().flat_map(|(application, memory)| {
            memory
                .beside()
                .into_iter()
                .filter(|one| application.gets(one.source))
        });
        self.problem(
            ProblemKind::HandlerWritesBeside,
            found.map(|one| (one.handler, one.at)),
            "these handlers write beside their event's transaction",
            "a retry repeats such a write; turn on the library's option `strict`",
        )
    }

    /// Returns a problem that lists the names, and says how to dismiss them. Each name comes with a time.
    fn problem<'n>(
        &self,
        kind: ProblemKind,
        found: impl Iterator<Item = (&'n str, i64)>,
        what: &str,
        advice: &str,
    ) -> Option<HealthProblem> {
        let (names, times): (BTreeSet<&str>, Vec<i64>) = found.unzip();
        let (at, names) = (times.into_iter().max()?, Vec::from_iter(names));
        let text = format!("{}: {what}: {}", self.id, names.join(", "));
        let words: Vec<_> = [self.id]
            .iter()
            .chain(&names)
            .map(|word| shell_word(word))
            .collect();
        let detail = format!(
            "{advice}. If this is intended, run `sekali destinations dismiss {}`",
            words.join(" ")
        );
        Some(HealthProblem::new(kind, self.id, names.len() as i64, at, text).with_detail(detail))
    }
}
