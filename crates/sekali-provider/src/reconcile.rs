//! Finds webhooks that never came, by comparing a provider's log with the inbox.
//!
//! A run pages through the log (`log`), identifies each item as if it had been delivered
//! (`listed`), and looks its ids up (`compare`). It checks that the log is this endpoint's
//! (`evidence`), and which missing events are safe (`obstacles`, `types`). To fill a gap, it asks
//! the provider to resend, and admits what still does not arrive (`fill`). Admission's unique key
//! keeps each event from being applied twice, so a run can be killed or repeated at any point.
//!
//! No provider has code of its own.
//! To add one, describe its API in its preset: see [`sekali_verify::api`].

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::clock::millis;
use sekali_model::error::chain;
use sekali_model::pattern::matches_pattern;
use sekali_sources::{ReconcileSettings, Source};
use sekali_status::outages::ReadOutages;
use sekali_verify::api::Api;
use tokio::time::sleep;

use crate::api::ProviderApi;
pub use crate::api::ReadSecret;
use crate::api::state::{FinishRun, RunLease, RunStart, ScheduleRetry};
use checkpoint::ReconcileCheckpoint;

mod checkpoint;
mod compare;
mod evidence;
mod fill;
mod listed;
mod log;
mod obstacles;
mod report;
mod setup;
pub(crate) mod store;
mod types;

pub(crate) use compare::tenants;
pub(crate) use report::ListedObject;
pub use report::{MissingEvent, Obstacle, Progress, Recovery, Report};

/// For how long providers retry a webhook.
const RETRY_PERIOD: Duration = Duration::from_hours(72);

/// How far back a source's first scheduled run looks.
const FIRST_WINDOW: Duration = Duration::from_hours(24);

/// Receives the progress of a run.
pub type OnProgress<'a> = &'a (dyn Fn(Progress) + Sync);

/// Compares one source with its provider's log.
pub struct Reconciler {
    source: Arc<Source>,
    api: Api,
    settings: ReconcileSettings,
    provider: ProviderApi,
    /// How long the inbox keeps keys, if not forever.
    keys_kept_ms: Option<i64>,
}

/// What one run compares and fills.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RunOptions {
    /// The start of the window, in milliseconds UTC.
    pub since_ms: i64,
    /// The end of the window. The default is now.
    pub until_ms: Option<i64>,
    /// Whether to fill in missing events.
    pub fill: bool,
    /// The obstacles in spite of which events are filled.
    pub include: Vec<Obstacle>,
    /// Whether events without an id of the provider run all effects, at the risk of running them
    /// twice.
    pub all_effects: bool,
    /// How many pages to read, if not `reconcile.max_pages`.
    pub max_pages: Option<u32>,
    /// How long to read, if not `reconcile.max_time`.
    pub max_time: Option<Duration>,
    /// The only event types that are compared and filled. `*` matches any text.
    /// The default is `reconcile.types`.
    pub types: Vec<String>,
    pub(crate) starter: RunStarter,
}

/// Who has started a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RunStarter {
    /// A person, who has seen what the run fills.
    #[default]
    Command,
    Schedule,
    /// An import, which also wants to know what the log says about each object.
    Import,
}

impl Reconciler {
    /// Runs once, after any other run for this source has ended.
    /// If the last call with these options reached a limit, it continues that.
    pub async fn run(
        &self,
        store: &Store,
        options: &RunOptions,
        progress: OnProgress<'_>,
    ) -> Result<Report> {
        let lease = RunLease::new(self.source.id.clone());
        let leased = lease
            .wait_for(store, &self.provider.host, || {
                progress(Progress::WaitingForOtherRun)
            })
            .await?;

        let since = options.since_ms.max(leased.now_ms - millis(self.api.keeps));
        let until = options.until_ms.unwrap_or(i64::MAX).min(leased.now_ms);
        let checkpoint = ReconcileCheckpoint::decode(leased.manual_checkpoint.as_deref())
            .filter(|checkpoint| checkpoint.is_asked_for(since, until, options));
        let result = lease
            .during(
                store,
                compare::run(self, store, options, &leased, checkpoint, progress),
            )
            .await;

        store
            .write(FinishRun::manual(lease, encode_checkpoint(&result)))
            .await?;
        result.map(|(report, _)| report)
    }

    /// Compares the log for an import, from the source's start on.
    /// It fills nothing, and leaves a command's checkpoint alone.
    ///
    /// A scheduled import leaves out the newest events, so that a webhook on its way raises no
    /// alert.
    pub(crate) async fn run_for_import(
        &self,
        store: &Store,
        start_ms: i64,
        is_scheduled: bool,
        max_time: Option<Duration>,
        progress: OnProgress<'_>,
    ) -> Result<Report> {
        let lease = RunLease::new(self.source.id.clone());
        let on_wait = || progress(Progress::WaitingForOtherRun);
        let leased = lease.wait_for(store, &self.provider.host, on_wait).await?;

        // The first webhooks may be retries.
        // What an earlier handler got in between explains why their objects have changed.
        let log_start_ms = leased.now_ms - millis(self.api.keeps);
        let before_retries_ms = (start_ms - millis(RETRY_PERIOD)).max(log_start_ms);
        let options = RunOptions {
            since_ms: start_ms.min(before_retries_ms),
            until_ms: is_scheduled.then(|| leased.now_ms - self.margin_ms()),
            max_time,
            starter: RunStarter::Import,
            ..RunOptions::default()
        };
        let run = compare::run(self, store, &options, &leased, None, progress);
        let result = lease.during(store, run).await;

        store
            .write(FinishRun::manual(lease, leased.manual_checkpoint))
            .await?;
        result.map(|(report, _)| report)
    }

    /// Returns how old an event must be before a schedule counts it as missing.
    fn margin_ms(&self) -> i64 {
        self.settings.margin.or(self.api.lag).map_or(0, millis)
    }

    /// Returns the least number of requests that a run takes: one for each tenant.
    pub async fn least_requests(&self, store: &Store) -> Result<u64> {
        Ok(tenants(&self.provider, &self.settings.tenants, store)
            .await?
            .len() as u64)
    }

    /// Runs on the source's schedule, taking turns with other nodes.
    /// Returns only if there is no schedule.
    pub async fn run_on_schedule(&self, store: &Store) {
        let Some(every) = self.settings.every.map(Duration::from) else {
            return;
        };
        let mut retry = ScheduleRetry::new(every);
        loop {
            let result = self.run_if_due(store, every, &mut retry).await;
            let wait = result.unwrap_or_else(|error| {
                tracing::warn!(
                    target: "sekali::reconcile", event = "reconcile.failed",
                    source = &*self.source.id,
                    error = chain(&error),
                    "could not compare the inbox with the provider's log"
                );
                retry.pause()
            });
            sleep(wait.min(every)).await;
        }
    }

    /// Makes a scheduled run if one is due and no other node holds the lease.
    /// Returns how long to wait before the next try.
    async fn run_if_due(
        &self,
        store: &Store,
        every: Duration,
        retry: &mut ScheduleRetry,
    ) -> Result<Duration> {
        let lease = RunLease::new(self.source.id.clone());
        let leased = match lease.take(store, &self.provider.host, every).await? {
            RunStart::Leased(leased) => leased,
            RunStart::Wait(wait) => return Ok(wait),
        };

        // The window overlaps the last one.
        // It ends before now, because the newest events may not have been delivered or listed yet.
        let now_ms = leased.now_ms;
        let overlap_ms = millis(self.settings.overlap);
        let first_since = now_ms - millis(FIRST_WINDOW.min(self.api.keeps.0));
        let checked_until = leased
            .checked_until
            .unwrap_or(first_since.saturating_add(overlap_ms));
        let until_ms = now_ms - self.margin_ms();
        let window = (checked_until - overlap_ms).min(until_ms)..=until_ms;
        let options = RunOptions {
            since_ms: self.start_with_losses(store, window, now_ms).await?,
            until_ms: Some(until_ms),
            fill: self.settings.fill,
            starter: RunStarter::Schedule,
            ..RunOptions::default()
        };

        let checkpoint = ReconcileCheckpoint::decode(leased.scheduled_checkpoint.as_deref());
        let progress = |progress| {
            tracing::debug!(target: "sekali::reconcile", event = "reconcile.progress", source = &*self.source.id, "{progress}");
        };
        let result = lease
            .during(
                store,
                compare::run(self, store, &options, &leased, checkpoint, &progress),
            )
            .await;

        // The schedule moves on only if the whole window was compared.
        let failure = retry.note(&result, store.clock().now_ms());
        let (checked_until, problem) = match &result {
            Ok((report, None)) => (report.until.min(until_ms), report.gap.clone()),
            Ok((report, Some(_))) => (checked_until, report.unknown.clone()),
            Err(_) => (checked_until, failure),
        };
        store
            .write(FinishRun {
                lease,
                checked_until: Some(checked_until),
                sooner_by: retry.sooner_by(),
                problem,
                checkpoint: encode_checkpoint(&result),
            })
            .await?;

        let (report, _) = result?;
        report
            .filled_events(self.source.mirror.as_deref())
            .record(store, &self.source.id)
            .await?;
        report.log();
        Ok(every)
    }

    /// Returns where a scheduled run starts. If a period with lost deliveries ends in its window,
    /// the run starts with that period, because only a run that covers all of it settles it.
    ///
    /// Example: a secret was wrong from 22:00 to 8:00. The first run after that starts at 22:00.
    async fn start_with_losses(
        &self,
        store: &Store,
        window: RangeInclusive<i64>,
        now_ms: i64,
    ) -> Result<i64> {
        let log_start_ms = now_ms - millis(self.api.keeps);
        let mut losses = store.read(ReadOutages).await?;
        losses.retain(|lost| {
            let is_own = lost.kind.is_loss() && *lost.subject == *self.source.id;
            is_own && window.contains(&lost.last_at) && lost.first_at >= log_start_ms
        });
        let starts = losses.iter().map(|lost| lost.first_at);
        Ok(starts.fold(*window.start(), i64::min))
    }

    /// Returns whether the endpoint subscribes to an event type.
    fn subscribes_to(&self, event_type: &str) -> bool {
        self.settings
            .types
            .iter()
            .any(|pattern| matches_pattern(pattern, event_type))
    }
}

/// Encodes where the next run continues.
/// After a failure it starts from the beginning, since the provider's cursor may have expired.
fn encode_checkpoint(result: &Result<(Report, Option<ReconcileCheckpoint>)>) -> Option<String> {
    result.as_ref().ok()?.1.as_ref()?.encode()
}
