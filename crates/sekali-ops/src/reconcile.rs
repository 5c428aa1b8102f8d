//! Finds webhooks that never came, by comparing a provider's log with the inbox.
//!
//! A run pages through the log (`pages`), identifies each item as if it had been delivered (`listed`), and looks its
//! ids up (`compare`). To fill a gap, it asks the provider to resend, and admits what still does not arrive (`fill`).
//! Admission's unique key keeps each event from being applied twice, so a run can be killed or repeated at any point.
//!
//! No provider has code of its own. To add one, describe its API in its preset: see [`sekali_verify::api`].

use std::sync::Arc;
use std::time::Duration;

use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_engine::receive::fetch::{FetchClient, FetchPolicy};
use sekali_engine::sources::source::{ReconcileSettings, Source};
use sekali_model::clock::millis;
use sekali_model::error::{chain, storable};
use sekali_verify::Settings;
use sekali_verify::api::Api;
use tokio::time::sleep;

use store::{FinishRun, LeaseRun, RenewRun, RunLease, RunStart};

mod auth;
mod client;
mod compare;
mod fill;
mod item;
mod listed;
mod pages;
mod report;
mod setup;
mod store;

pub use report::{MissingEvent, Obstacle, Progress, Recovery, Report};

/// How far back a source's first scheduled run looks.
const FIRST_WINDOW: Duration = Duration::from_hours(24);

/// Resolves `env:NAME` or `file:PATH`. It is called again for each run, so that a key file can be replaced.
pub type ReadSecret = Box<dyn Fn(&str) -> Result<Vec<u8>, String> + Send + Sync>;

/// Receives the progress of a run.
pub type OnProgress<'a> = &'a (dyn Fn(Progress) + Sync);

/// Compares one source with its provider's log.
pub struct Reconciler {
    source: Arc<Source>,
    api: Api,
    settings: ReconcileSettings,
    /// The values for the templates of `api`.
    values: Settings,
    base_url: String,
    /// The host of `base_url`, with its port if it has one.
    host: String,
    http: FetchClient,
    policy: FetchPolicy,
    key_reference: String,
    read_secret: ReadSecret,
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
    /// Whether events without an id of the provider run all effects, at the risk of running them twice.
    pub all_effects: bool,
}

impl Reconciler {
    /// Runs once, after any other run for this source has ended.
    pub async fn run(
        &self,
        store: &Store,
        options: &RunOptions,
        progress: OnProgress<'_>,
    ) -> Result<Report> {
        let lease = self.new_lease();
        let now_ms = loop {
            match self.take(store, &lease, Duration::ZERO).await? {
                RunStart::Leased { now_ms, .. } => break now_ms,
                RunStart::Wait(_) => progress(Progress::WaitingForOtherRun),
            }
            sleep(Duration::from_millis(500)).await;
        };
        let report = while_leased(
            store,
            &lease,
            compare::run(self, store, options, now_ms, progress),
        )
        .await;
        store
            .write(FinishRun {
                lease,
                checked_until: None,
                problem: None,
            })
            .await?;
        report
    }

    /// Runs on the source's schedule, taking turns with other nodes. Returns only if there is no schedule.
    pub async fn run_on_schedule(&self, store: &Store) {
        let Some(every) = self.settings.every.map(Duration::from) else {
            return;
        };
        loop {
            let wait = self.run_if_due(store, every).await.unwrap_or_else(|error| {
                tracing::warn!(
                    target: "sekali::reconcile", event = "reconcile.failed",
                    source = &*self.source.id,
                    error = chain(&error),
                    "could not compare the inbox with the provider's log"
                );
                every
            });
            sleep(wait.min(every)).await;
        }
    }

    /// Returns how long to wait before the next try.
    async fn run_if_due(&self, store: &Store, every: Duration) -> Result<Duration> {
        let lease = self.new_lease();
        let (now_ms, checked_until) = match self.take(store, &lease, every).await? {
            RunStart::Leased {
                now_ms,
                checked_until,
            } => (now_ms, checked_until),
            RunStart::Wait(wait) => return Ok(wait),
        };
        let overlap = millis(self.settings.overlap);
        let first_since = now_ms - millis(FIRST_WINDOW.min(self.api.keeps.0));
        let checked_until = checked_until.unwrap_or(first_since.saturating_add(overlap));
        let until_ms = now_ms - self.settings.margin.or(self.api.lag).map_or(0, millis);
        let options = RunOptions {
            since_ms: (checked_until - overlap).min(until_ms),
            until_ms: Some(until_ms),
            fill: self.settings.fill,
            ..RunOptions::default()
        };
        let report = while_leased(
            store,
            &lease,
            compare::run(self, store, &options, now_ms, &drop),
        )
        .await;
        let (checked_until, problem) = match &report {
            Ok(report) => (until_ms, report.gap.clone()),
            Err(error) => (checked_until, Some(storable(&chain(error)))),
        };
        store
            .write(FinishRun {
                lease,
                checked_until: Some(checked_until),
                problem,
            })
            .await?;
        report?.log();
        Ok(every)
    }

    fn new_lease(&self) -> RunLease {
        RunLease {
            source: self.source.id.clone(),
            token: format!("{:032x}", fastrand::u128(..)),
        }
    }

    async fn take(&self, store: &Store, lease: &RunLease, every: Duration) -> Result<RunStart> {
        store
            .write(LeaseRun {
                lease: lease.clone(),
                api_host: self.host.clone(),
                every,
            })
            .await
    }

    /// Creates an error about the provider. `problem` must not quote a response, which may repeat the key.
    fn api_error(&self, problem: impl std::fmt::Display) -> Error {
        Error::Unreachable {
            problem: format!("the API at {} {problem}", self.host),
        }
    }
}

/// Renews a lease while `work` runs, and cancels the work if the lease is lost.
async fn while_leased(
    store: &Store,
    lease: &RunLease,
    work: impl Future<Output = Result<Report>>,
) -> Result<Report> {
    let renew = async {
        loop {
            sleep(RunLease::DURATION / 5).await;
            if let Ok(false) = store.write(RenewRun(lease.clone())).await {
                return Error::Conflict {
                    problem: "another process took over reconciling this source".into(),
                };
            }
        }
    };
    tokio::select! {
        report = work => report,
        lost = renew => Err(lost),
    }
}
