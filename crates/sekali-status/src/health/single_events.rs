//! Reports single events that ended without an error, and have probably left a wrong row. A source's account lists them.

use std::collections::{BTreeMap, BTreeSet};

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::text::counted;

use super::{Health, HealthProblem, SourceProblem};
use crate::reports::results::ReadResults;
use crate::watch::event_types::{Accounts, Dismissal, Dismissed, IdleCause, Mismatch};

/// The most events that a problem names.
const MAX_NAMED: usize = 20;

/// Some events of one source that have the same problem.
struct Finding {
    problem: SourceProblem,
    /// Oldest first.
    seqs: Vec<i64>,
    text: String,
    advice: &'static str,
    dismissals: Dismissed,
}

impl Health {
    pub(super) async fn judge_single_events(
        &mut self,
        store: &Store,
        id: &str,
        accounts: &Accounts,
    ) -> Result<()> {
        let Some(account) = accounts.by_source.get(id) else {
            return Ok(());
        };
        let dismissed = accounts.dismissed.get(id).cloned().unwrap_or_default();
        // If most events have no type, `events_ignored` says so.
        let untyped = Dismissal::Idle(IdleCause::Untyped);
        let mut mismatches = account.mismatches.clone();
        if dismissed.contains(&untyped)
            || self
                .ignored
                .get(id)
                .is_some_and(|ignored| ignored.causes.contains(&untyped))
        {
            mismatches.retain(|_, one| match &one.dismissal {
                Dismissal::Mismatch { event_type, .. } => event_type != "unknown",
                _ => true,
            });
        }
        if !mismatches.is_empty() {
            self.report(store, id, mismatched(id, mismatches)).await?;
        }
        if let Some(finding) = shifted(id, &account.shifted, &dismissed) {
            self.report(store, id, finding).await?;
        }
        Ok(())
    }

    async fn report(&mut self, store: &Store, id: &str, finding: Finding) -> Result<()> {
        let newest = finding.seqs.iter().rev().take(MAX_NAMED).copied().collect();
        let events = store.read(ReadResults(newest)).await?;
        let Some(at) = events.iter().map(|event| event.received_at).max() else {
            return Ok(());
        };
        let names: Vec<_> = events.iter().map(|event| &*event.event_id).collect();
        let (kind, count) = (finding.problem.kind(), finding.seqs.len() as i64);
        let detail = format!("{}. {}", finding.advice, finding.problem.how_to_dismiss(id));
        self.problems.push(HealthProblem {
            // The ids are a sender's data.
            error: Some(format!("newest events: {}", names.join(", "))),
            ..HealthProblem::new(kind, id, count, at, finding.text).with_detail(detail)
        });
        self.dismissals
            .insert((kind, id.to_owned()), finding.dismissals);
        Ok(())
    }
}

fn shifted(id: &str, seqs: &[i64], dismissed: &Dismissed) -> Option<Finding> {
    let is_open = |seq: &i64| {
        !dismissed
            .iter()
            .any(|one| matches!(one, Dismissal::ShiftedUpTo(last) if seq <= last))
    };
    let seqs: Vec<_> = seqs.iter().copied().filter(is_open).collect();
    Some(Finding {
        problem: SourceProblem::TimesShifted,
        dismissals: [Dismissal::ShiftedUpTo(*seqs.last()?)].into(),
        text: format!(
            "{} of source {id} lost against an older event, which was stored with another time_offset",
            counted(seqs.len(), "event")
        ),
        advice: "reset each entity, replay its newest event and dismiss this problem, as docs/reference/columns.md#time-zones shows",
        seqs,
    })
}

fn mismatched(id: &str, events: BTreeMap<i64, Mismatch>) -> Finding {
    let lacks: BTreeSet<_> = events.values().map(|one| one.lack).collect();
    Finding {
        problem: SourceProblem::EventsMismatched,
        text: format!(
            "events of source {id} do not match its effects: {} had {}",
            counted(events.len(), "event"),
            Vec::from_iter(lacks).join(", or ")
        ),
        advice: "the sender may use another form of payload, so rows may be out of date; look at one with `sekali events show`, \
            correct the effect or add one for that form, and replay the events as docs/run/repair.md shows",
        seqs: events.keys().copied().collect(),
        dismissals: events.into_values().map(|one| one.dismissal).collect(),
    }
}
