//! Reports single events that ended without an error, and have probably left a wrong row. A source's account lists them.

use sekali_db::Store;
use sekali_db::error::Result;

use super::{Health, HealthProblem, SourceProblem};
use crate::display::format::counted;
use crate::event_types::{Accounts, Dismissal, Dismissed};
use crate::reports::results::ReadResults;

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
