//! Runs the import that a source with `import.handlers` waits for, and decides which imports count
//! as that one.
//!
//! The relay holds the source's messages until then.
//! `store/first_import.rs` in the engine says why.

use std::time::{Duration, Instant};

use sekali_db::error::Result;
use sekali_db::{Store, is_same_table};
use sekali_engine::store::{
    CompleteFirstImport, FirstImport, ReadFirstImport, ScheduleFirstImport,
};
use sekali_model::backoff::Backoff;
use sekali_model::text::counted;
use sekali_status::findings::{JobFindings, ProviderJob};

use super::store::HasWebhook;
use super::{DifferenceKind, ImportOptions, Importer, Report};
use crate::api::state::{FinishRun, RunLease, RunStart, ScheduleRetry};

/// The shortest time between two looks for the first webhook.
const POLL: Duration = Duration::from_secs(1);

/// A look reads every event that earlier imports have stored.
/// So the pause after it is this many times as long as it took.
const PAUSE_PER_LOOK: u32 = 50;

/// The pauses after failures. The first is short, because handlers are waiting.
const BACKOFF: Backoff = Backoff {
    first: Duration::from_secs(5),
    cap: Duration::from_hours(1),
};

impl Importer {
    /// Waits for the source's first webhook, and then imports until one run is complete.
    /// It takes turns with other nodes.
    pub async fn run_first_import(&self, store: &Store) {
        let mut retry = ScheduleRetry::with_backoff(BACKOFF);
        let mut runs = 0;
        loop {
            let began = Instant::now();
            let pause = match self.read_first_import(store).await {
                Ok(FirstImport::Complete) => return,
                Ok(FirstImport::AwaitsWebhook) => POLL.max(began.elapsed() * PAUSE_PER_LOOK),
                Ok(FirstImport::DueSince(_)) => {
                    let has_run = self.try_first_import(store, &mut retry).await;
                    if let Err(error) = &has_run {
                        self.log_failure(error);
                    }
                    if let Ok(false) = has_run {
                        POLL
                    } else {
                        runs += 1;
                        BACKOFF.delay(runs - 1)
                    }
                }
                Err(error) => {
                    self.log_failure(&error);
                    RunLease::DURATION
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Reads how far the first import has come, and makes it due if the source has received a
    /// webhook.
    pub(super) async fn read_first_import(&self, store: &Store) -> Result<FirstImport> {
        let id = &self.source.id;
        let first_import = store.read(ReadFirstImport(id.clone())).await?;
        if first_import != FirstImport::AwaitsWebhook || !store.read(HasWebhook(id.clone())).await?
        {
            return Ok(first_import);
        }
        store.write(ScheduleFirstImport(id.clone())).await?;
        store.read(ReadFirstImport(id.clone())).await
    }

    /// Runs the import, unless another one is running or has just completed.
    /// Returns whether it ran.
    async fn try_first_import(&self, store: &Store, retry: &mut ScheduleRetry) -> Result<bool> {
        let job = ProviderJob::Import;
        let lease = RunLease::new(job.key(&self.source.id));
        let RunStart::Leased(leased) = lease.take(store, self.host(), Duration::ZERO).await? else {
            return Ok(false);
        };
        if self.read_first_import(store).await? == FirstImport::Complete {
            store
                .write(FinishRun::manual(lease, leased.manual_checkpoint))
                .await?;
            return Ok(false);
        }

        // The mirror has to be filled even without `import.write`.
        // The application's own tables are then only compared.
        let options = ImportOptions {
            write: true,
            writes_only_mirror: !self.settings.write,
            ..self.options()
        };
        self.run_scheduled(store, job, (lease, leased), &options, retry)
            .await?;
        Ok(true)
    }

    /// Returns the findings of a run over the source's usual scope.
    /// If it was the first import, this also ends the hold.
    pub(super) async fn conclude(
        &self,
        store: &Store,
        job: ProviderJob,
        options: &ImportOptions,
        report: &Report,
    ) -> Result<JobFindings> {
        let has_open_rows =
            job == ProviderJob::Unfinished || self.source.objects.own_events.is_some();
        let mut findings = report.findings(has_open_rows);
        let may_be_first =
            self.source.imports_to_handlers && job == ProviderJob::Import && options.write;
        if !may_be_first || findings.failure.is_some() {
            return Ok(findings);
        }

        let source = self.source.id.clone();
        let unwritten = self.unwritten_in_mirror(report);
        if unwritten == 0 {
            let began_at_ms = report.began_at;
            store
                .write(CompleteFirstImport {
                    source,
                    began_at_ms,
                })
                .await?;
        } else if store.read(ReadFirstImport(source)).await? != FirstImport::Complete {
            findings.failure = Some(format!(
                "{} of the mirror could not be written; `sekali import {} --yes` says why",
                counted(unwritten, "row"),
                self.source.id
            ));
        }
        Ok(findings)
    }

    /// Counts the rows that the mirror still lacks after a run, or that the run has failed to
    /// correct.
    fn unwritten_in_mirror(&self, report: &Report) -> u64 {
        // An object that fails before it has a row is counted under its kind.
        let is_of_mirror = |place: &str| {
            let mut tables = self.source.mirror_tables();
            tables.any(|table| is_same_table(table, place))
                || self.source.objects.object(place).is_some()
        };
        report
            .all_counts()
            .filter(|(place, kind, _)| {
                matches!(kind, DifferenceKind::Failed | DifferenceKind::DeletedHere)
                    && is_of_mirror(place)
            })
            .map(|(.., count)| count.found - count.written)
            .sum()
    }
}
