//! Says how far a mirror is filled, and detects the kinds and rows that Sekali cannot keep right.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value, from_row};
use sekali_model::text::counted;
use sekali_sources::mirror::Mirror;

use super::{DetectedProblem, HealthProblem, HealthSettings, ProblemKind, WatchedSource};
use crate::findings::mirror::{KindFailure, MirrorProgress, ReadMirrorProgress};

/// What is stored about one source's mirror.
pub(super) struct MirrorFacts<'s> {
    mirror: &'s Mirror,
    progress: MirrorProgress,
    owed: Vec<OwedRows>,
}

/// The objects of one kind that have to be read.
struct OwedRows {
    kind: String,
    waiting: i64,
    /// How many of them could not be read or written.
    failing: i64,
    problem: Option<String>,
}

pub(super) async fn read<'s>(
    store: &Store,
    settings: &'s HealthSettings,
) -> Result<Vec<MirrorFacts<'s>>> {
    let mut all = Vec::new();
    for mirror in Vec::from_iter(settings.sources.iter().filter_map(WatchedSource::mirror)) {
        let mut owed = store.read(CountOwedRows(mirror.source.clone())).await?;
        owed.retain(|rows| mirror.kind(&rows.kind).is_some());
        let progress = store
            .read(ReadMirrorProgress(mirror.source.clone()))
            .await?;
        all.push(MirrorFacts {
            mirror,
            progress,
            owed,
        });
    }
    Ok(all)
}

pub(super) fn detect(all: &[MirrorFacts<'_>], now_ms: i64) -> Vec<DetectedProblem> {
    let mut found = Vec::new();
    for facts in all {
        found.extend(facts.failed_kinds().map(DetectedProblem::Problem));
        found.extend(facts.failing_rows(now_ms).map(DetectedProblem::Problem));
        found.extend(facts.fill_note().map(DetectedProblem::Note));
        found.extend(facts.reads_note().map(DetectedProblem::Note));
    }
    found
}

impl MirrorFacts<'_> {
    fn failed_kinds(&self) -> Option<HealthProblem> {
        let kinds = self.mirror.kinds.iter();
        let failed = kinds.filter_map(|kind| Some((&*kind.name, self.progress.failure(kind)?)));
        let failed: Vec<(&str, &KindFailure)> = failed.collect();
        let last_at = failed.iter().map(|(_, failure)| failure.at).max()?;

        let mut by_problem: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (name, failure) in &failed {
            by_problem.entry(&failure.problem).or_default().push(name);
        }
        let causes = by_problem
            .iter()
            .map(|(problem, names)| format!("{}: {problem}", names.join(", ")));

        let source = &self.mirror.source;
        let text = format!(
            "the mirror of source {source} could not import {} of objects",
            counted(failed.len(), "kind")
        );
        let problem = HealthProblem::new(
            ProblemKind::ImportFailed,
            source,
            failed.len() as i64,
            last_at,
            text,
        );
        Some(problem.with_detail(Vec::from_iter(causes).join(". Also, ")))
    }

    fn failing_rows(&self, now_ms: i64) -> Option<HealthProblem> {
        let failing = Vec::from_iter(self.owed.iter().filter(|rows| rows.failing > 0));
        let example = failing.first()?.problem.clone();
        let count: i64 = failing.iter().map(|rows| rows.failing).sum();
        let kinds = Vec::from_iter(failing.iter().map(|rows| &*rows.kind)).join(", ");

        let source = &self.mirror.source;
        let text = format!(
            "the mirror of source {source} may lack the newest state of {} ({kinds})",
            counted(count, "object")
        );
        let detail = "Sekali could not read them or write their rows, and keeps trying. Remove the cause that the error names";
        Some(HealthProblem {
            error: example,
            ..HealthProblem::new(ProblemKind::RowsDiffer, source, count, now_ms, text)
                .with_detail(detail)
        })
    }

    fn fill_note(&self) -> Option<String> {
        let kinds = &self.mirror.kinds;
        let unfilled = Vec::from_iter(
            kinds
                .iter()
                .filter(|kind| self.progress.complete(kind).is_none()),
        );
        if unfilled
            .iter()
            .all(|kind| self.progress.failure(kind).is_some())
        {
            return None;
        }

        let mut note = format!(
            "the mirror of source {} is incomplete: the server has filled {} of {}",
            self.mirror.source,
            kinds.len() - unfilled.len(),
            counted(kinds.len(), "kind")
        );
        for kind in unfilled {
            let progress = self.progress.kinds.get(&kind.name);
            if let Some(running) = progress.and_then(|progress| progress.running.as_ref()) {
                note += &format!(
                    ", and has read {} so far",
                    counted(running.objects, &kind.name)
                );
            }
        }
        Some(note)
    }

    fn reads_note(&self) -> Option<String> {
        let waiting: i64 = self
            .owed
            .iter()
            .map(|rows| rows.waiting - rows.failing)
            .sum();
        if waiting == 0 {
            return None;
        }
        Some(format!(
            "the server is about to read {} of source {} from the provider, to complete the mirror",
            counted(waiting, "object"),
            self.mirror.source
        ))
    }
}

struct CountOwedRows(Arc<str>);

impl Transaction for CountOwedRows {
    type Output = Vec<OwedRows>;
    const STEP: &'static str = "count the mirror's incomplete rows";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<OwedRows>> {
        const COUNT: &str = "select kind, count(*) as waiting, count(problem) as failing, max(problem) as problem \
            from (select kind, problem from webhook_mirror_rows where source = ? and due_at is not null order by due_at limit 100000) due \
            group by kind order by kind";
        let values = [Value::Text(&self.0)];
        let counts = conn.query(COUNT, &values, |row| {
            Ok(from_row!(row => OwedRows { kind, waiting, failing, problem }))
        });
        counts.await.step(Self::STEP)
    }
}
