//! The problems that asking a provider has found: wrong rows, payments without an event, and a wrong endpoint.

use std::collections::BTreeMap;

use sekali_db::Store;
use sekali_db::error::{Result, StepContext as _, if_granted};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::sources::objects::Fetch;
use sekali_model::text::{counted, shell_word};

use super::{Health, HealthProblem, HealthSettings, ProblemKind, SourceProblem, WatchedSource};
use crate::findings::unhandled::ReadUnhandled;
use crate::findings::{Findings, Job, ReadFindings};
use crate::watch::event_types::{Dismissal, Dismissed, ReadDismissed};

/// The most causes or ids that a problem names.
const MAX_NAMED: usize = 10;

impl Health {
    pub(super) async fn judge_providers(
        &mut self,
        store: &Store,
        settings: &HealthSettings,
    ) -> Result<()> {
        for source in &settings.sources {
            // Roles from an earlier release lack the newer tables, and must still get the other problems.
            if_granted(self.judge_jobs(store, source).await)?;
            if_granted(self.judge_payments(store, source).await)?;
            self.judge_notices(store, source).await?;
        }
        Ok(())
    }

    async fn judge_jobs(&mut self, store: &Store, source: &WatchedSource) -> Result<()> {
        if source.jobs.is_empty() {
            return Ok(());
        }
        let id = &source.id;
        let dismissed = store
            .read(ReadDismissed)
            .await?
            .remove(id)
            .unwrap_or_default();
        let mut rows = Findings::default();
        let mut command = format!("sekali import {}", shell_word(id));
        if !source.jobs.contains(&Job::Import) {
            command += " --unfinished";
        }
        for job in &source.jobs {
            let mut found = store.read(ReadFindings(job.key(id))).await?;
            found.causes.retain(|cause, count| {
                !is_accepted(&dismissed, cause, *count, found.since.get(cause))
            });
            // A key for the log alone need not read endpoints, so only `doctor` notes that.
            if source.jobs != [Job::Endpoint] {
                self.notes.extend(found.note.take());
            }
            if *job == Job::Endpoint {
                let advice = Vec::from_iter(found.causes.keys().cloned()).join(". Also, ");
                self.push_found(
                    SourceProblem::EndpointWrong,
                    id,
                    found,
                    format!("the endpoint of source {id} is wrong at its provider"),
                    &advice,
                );
            } else {
                rows.at = rows.at.max(found.at);
                rows.failure = rows.failure.or(found.failure);
                rows.causes = found.causes.into_iter().chain(rows.causes).collect();
            }
        }
        if let Some(failure) = rows.failure.take() {
            let text =
                format!("source {id} could not be fully compared with its provider's objects");
            self.problems.push(
                HealthProblem::new(ProblemKind::ImportFailed, id, 1, rows.at, text)
                    .with_detail(failure),
            );
        }
        let named = Vec::from_iter(
            rows.causes
                .iter()
                .take(MAX_NAMED)
                .map(|(cause, count)| format!("{cause} ({count})")),
        );
        let text = format!(
            "rows of source {id} differ from its provider's objects: {}",
            named.join(", ")
        );
        self.push_found(
            SourceProblem::RowsDiffer,
            id,
            rows,
            text,
            &format!("`{command}` shows them, and says which of them --yes writes"),
        );
        Ok(())
    }

    fn push_found(
        &mut self,
        problem: SourceProblem,
        id: &str,
        found: Findings,
        text: String,
        advice: &str,
    ) {
        let count: u64 = found.causes.values().sum();
        if count > 0 {
            let detail = format!("{advice}. {}", problem.how_to_dismiss(id));
            self.problems.push(
                HealthProblem::new(problem.kind(), id, count as i64, found.at, text)
                    .with_detail(detail),
            );
            let dismissals = found
                .causes
                .into_iter()
                .map(|(cause, count)| Dismissal::Found {
                    cause,
                    count,
                    at: found.at,
                });
            self.dismissals
                .insert((problem.kind(), id.to_owned()), dismissals.collect());
        }
    }

    async fn judge_payments(&mut self, store: &Store, source: &WatchedSource) -> Result<()> {
        let Some(built) = source
            .built
            .as_ref()
            .filter(|built| !built.objects.objects.is_empty())
        else {
            return Ok(());
        };
        let open = store.read(ReadUnhandled(built.id.clone())).await?;
        let Some(at) = open.iter().map(|payment| payment.found_at).max() else {
            return Ok(());
        };
        let id = shell_word(&source.id);
        let remedy = if source.has_log {
            format!(
                "unless an earlier handler has applied its event, run `sekali reconcile {id} --fill` with a --since before the payment"
            )
        } else if built.objects.own_events.is_some() {
            "set reconcile.start to when Sekali took over, and import again; if it is set, have the provider send the webhook again".to_owned()
        } else {
            "have the provider send the webhook again".to_owned()
        };
        let problem = SourceProblem::PaymentUnhandled;
        let text = format!(
            "source {} has {} paid at the provider, never handled",
            source.id,
            counted(open.len(), "object")
        );
        let detail = format!(
            "its ledgers and handlers have not run; {remedy}. If you have settled it by hand, run `sekali sources dismiss {id} {problem}`"
        );
        let ids = Vec::from_iter(
            open.iter()
                .take(MAX_NAMED)
                .map(|payment| &*payment.entity.entity_id),
        );
        self.problems.push(HealthProblem {
            // The ids are a sender's data.
            error: Some(format!("entities: {}", ids.join(", "))),
            ..HealthProblem::new(problem.kind(), &source.id, open.len() as i64, at, text)
                .with_detail(detail)
        });
        Ok(())
    }

    async fn judge_notices(&mut self, store: &Store, source: &WatchedSource) -> Result<()> {
        let Some(Fetch::Thin(_) | Fetch::Bare(_)) =
            source.built.as_ref().and_then(|built| built.fetch())
        else {
            return Ok(());
        };
        let id = &source.id;
        let recent = store.read(CountRecentNotices(id.clone())).await?;
        if let Some((count, at)) = recent.get("full_event") {
            let text = format!(
                "source {id} fetches for thin events, and got {}, which ran nothing",
                counted(count, "full event")
            );
            let detail = format!(
                "a full event may be the only copy of a payment, so send only thin ones to this source, and run `sekali import {}`, \
                 which shows the payments that are unhandled. `sekali events list --status dead_letter` lists the full events; \
                 once one is handled, run `sekali events dismiss ID --because handled`",
                shell_word(id)
            );
            self.problems.push(
                HealthProblem::new(ProblemKind::FetchFailed, id, *count, *at, text)
                    .with_detail(detail),
            );
        }
        if let Some((count, at)) = recent.get("object_unknown") {
            let text = format!(
                "the provider of source {id} does not know the objects of {}",
                counted(count, "recent notice")
            );
            let detail = format!(
                "anyone may send an id, but api.key may also be of another mode or account; after correcting it, run `sekali events replay --source {} --type notice --force --because key`",
                shell_word(id)
            );
            if *count < MIN_UNKNOWN || recent.contains_key("fetched") {
                self.notes.push(format!("{text}; {detail}"));
            } else {
                self.problems.push(
                    HealthProblem::new(ProblemKind::FetchFailed, id, *count, *at, text)
                        .with_detail(detail),
                );
            }
        }
        Ok(())
    }
}

/// A dismissed cause returns when more rows have it, or when it was gone in between.
fn is_accepted(dismissed: &Dismissed, own: &str, found: u64, since: Option<&i64>) -> bool {
    dismissed.iter().any(
        |one| matches!(one, Dismissal::Found { cause, count, at } if cause == own && since <= Some(at) && found <= *count),
    )
}

/// From this many unknown ids without a known one, the key is the likelier cause.
const MIN_UNKNOWN: i64 = 5;

/// Counts a source's newest events by their detail codes, each with the time of the last one.
struct CountRecentNotices(String);

impl Transaction for CountRecentNotices {
    type Output = BTreeMap<String, (i64, i64)>;
    const STEP: &'static str = "read the newest notices";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        // The innermost limit keeps this cheap for a source that is rarely used.
        const COUNT: &str = "select status_detail, count(*) as events, max(received_at) as last_at from (\
            select * from (select seq, source, processing_status, status_detail, received_at from webhook_inbox order by seq desc limit 10000) newest \
            where source = ? order by seq desc limit 50) own \
            where status_detail is not null and processing_status <> 'discarded' group by status_detail";
        let counts = conn
            .query(COUNT, &[Value::Text(&self.0)], |row| {
                Ok((
                    row.get("status_detail")?,
                    (row.get("events")?, row.get("last_at")?),
                ))
            })
            .await;
        Ok(counts.step(Self::STEP)?.into_iter().collect())
    }
}
