//! Keeps the result of each source's `secrets_query`, and decides when to run the query again.
//!
//! A request uses the cached result, so it costs no statement.
//! It waits for another run in two cases:
//!
//! - The result is [`MAX_AGE`] old. That is how a removed tenant or secret stops working.
//! - The request fails against a result from before its arrival.
//!   That is how a new tenant or secret works at once.
//!
//! One task runs the query for all waiting requests, and pauses between runs. A request that fails
//! waits for the end of that pause, and is not refused at once. The price is that a forged request
//! holds its connection for about a second. Without the wait, a flood of unknown names would use up
//! every run, and the first event of a new tenant would be refused.
//!
//! Example: a run starts at 0.0 s. Shop 7 signs up at 0.2 s, and its first event arrives at 0.3 s,
//! among a thousand forged requests. All of them wait for the run at 1.0 s. Then the event is
//! stored, and the others are refused.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::{QueryFailure, Store};
use sekali_engine::admit::tenant_secrets::{SecretsError, TenantSecrets};
use sekali_model::reason::Reason;
use sekali_model::tenants::TenantReport;
use sekali_sources::{SecretsQuery, Source, Sources};
use tokio::sync::{mpsc, watch};

mod activity;

use activity::TenantActivity;

/// How long a result is used, from the start of its run.
const MAX_AGE: Duration = Duration::from_secs(30);
/// The least time between the starts of two runs.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// After a slow run, the task pauses this many times as long.
/// So a flood keeps the database busy for a fifth of the time.
const PAUSE_FACTOR: u32 = 4;
/// The longest pause. A new tenant's request may wait for the rest of one run, the pause and
/// another run, and has ten seconds.
const MAX_PAUSE: Duration = Duration::from_secs(3);

/// The tenants of all sources that have a `secrets_query`.
pub struct Tenants {
    by_source: HashMap<Arc<str>, SourceTenants>,
}

/// Reports on the [`Tenants`] of a receiver. It keeps neither the receiver nor its store alive.
#[derive(Default)]
pub struct TenantReporter {
    by_source: Vec<(Arc<str>, Arc<Mutex<TenantActivity>>)>,
}

/// The tenants of one source. Dropping this ends the task that runs its query.
pub(super) struct SourceTenants {
    runs: watch::Receiver<LatestRuns>,
    /// Asks the task for a run. The channel has room for one message, so all who ask during a pause
    /// share the next run.
    ask: mpsc::Sender<()>,
    activity: Arc<Mutex<TenantActivity>>,
}

/// A result of the query.
#[derive(Clone)]
pub(super) struct CachedSecrets {
    pub(super) secrets: Arc<TenantSecrets>,
    /// When its run started. It has every row that was committed before.
    pub(super) started: Instant,
}

#[derive(Default)]
struct LatestRuns {
    /// The last result. A failed run leaves it, or a forged request could take it away from all
    /// tenants.
    success: Option<CachedSecrets>,
    /// When the last failed run ended, and the reason to give to senders.
    failure: Option<(Instant, Reason)>,
}

impl Tenants {
    /// Starts a task for each source with a query.
    /// No query runs until a request or [`Self::read_now`] asks for it.
    ///
    /// Each task holds a clone of `drop_signal`, so that a shutdown waits until it has released the
    /// store.
    pub(super) fn start(store: &Store, sources: &Sources, drop_signal: &watch::Sender<()>) -> Self {
        let start = |source: &Arc<Source>| {
            let tenants = SourceTenants::start(store, source, source.secrets_query()?, drop_signal);
            Some((source.id.clone(), tenants))
        };
        Self {
            by_source: sources.iter().filter_map(start).collect(),
        }
    }

    pub(super) fn get(&self, source: &str) -> Option<&SourceTenants> {
        self.by_source.get(source)
    }

    /// Runs each query in the background, so that a mistake in it is reported before a sender meets
    /// it.
    pub fn read_now(&self) {
        self.by_source.values().for_each(SourceTenants::ask_for_run);
    }

    /// Creates a reporter.
    pub fn reporter(&self) -> TenantReporter {
        let all = self.by_source.iter();
        TenantReporter {
            by_source: all
                .map(|(id, tenants)| (id.clone(), tenants.activity.clone()))
                .collect(),
        }
    }
}

impl TenantReporter {
    /// Returns a report for each source whose query has run.
    /// `now_ms` is the time of the receiver's clock.
    pub fn reports(&self, now_ms: i64) -> BTreeMap<String, TenantReport> {
        self.by_source
            .iter()
            .filter_map(|(id, activity)| Some((id.to_string(), lock(activity).report(now_ms)?)))
            .collect()
    }
}

impl SourceTenants {
    fn start(
        store: &Store,
        source: &Arc<Source>,
        query: &SecretsQuery,
        drop_signal: &watch::Sender<()>,
    ) -> Self {
        let (ask, asked) = mpsc::channel(1);
        let (publish, runs) = watch::channel(LatestRuns::default());
        let activity = Arc::<Mutex<TenantActivity>>::default();

        let runner = QueryRunner {
            store: store.clone(),
            source: source.clone(),
            query: query.clone(),
            asked,
            runs: publish,
            activity: activity.clone(),
            _drop_signal: drop_signal.clone(),
        };
        let runner = Arc::new(tokio::sync::Mutex::new(runner));
        store
            .supervisor()
            .spawn("reading secrets", runner, |runner| async move {
                runner.lock().await.serve_until_dropped().await;
            });
        Self {
            runs,
            ask,
            activity,
        }
    }

    /// Returns a result that is younger than [`MAX_AGE`]. The error is the reason for a 503.
    pub(super) async fn recent(&self) -> Result<CachedSecrets, Reason> {
        self.wait_for(|started| started.elapsed() < MAX_AGE).await
    }

    /// Returns the result of a run that started at `time` or later.
    /// The error is the reason for a 503.
    pub(super) async fn since(&self, time: Instant) -> Result<CachedSecrets, Reason> {
        self.wait_for(|started| started >= time).await
    }

    /// Asks for runs until one has started late enough, or until one fails.
    async fn wait_for(
        &self,
        is_late_enough: impl Fn(Instant) -> bool,
    ) -> Result<CachedSecrets, Reason> {
        let waiting_since = Instant::now();
        let mut runs = self.runs.clone();
        loop {
            match &*runs.borrow_and_update() {
                LatestRuns {
                    success: Some(cached),
                    ..
                } if is_late_enough(cached.started) => return Ok(cached.clone()),
                LatestRuns {
                    failure: Some((ended, reason)),
                    ..
                } if *ended >= waiting_since => return Err(*reason),
                _ => self.ask_for_run(),
            }
            runs.changed().await.map_err(|_| Reason::ShuttingDown)?;
        }
    }

    fn ask_for_run(&self) {
        // If the channel is full, another request has asked already.
        let _ = self.ask.try_send(());
    }

    /// Returns the last result, however old it is.
    pub(super) fn last(&self) -> Option<Arc<TenantSecrets>> {
        Some(self.runs.borrow().success.as_ref()?.secrets.clone())
    }

    /// Records how a request for a tenant has ended. `refusal` is `None` if it was accepted.
    pub(super) fn record(&self, tenant: &str, refusal: Option<Reason>, at_ms: i64) {
        lock(&self.activity).record_request(tenant, refusal, at_ms);
    }
}

/// The task that runs one source's query.
/// A run belongs to no request, so a sender that disconnects cannot cancel it.
struct QueryRunner {
    store: Store,
    source: Arc<Source>,
    query: SecretsQuery,
    asked: mpsc::Receiver<()>,
    runs: watch::Sender<LatestRuns>,
    activity: Arc<Mutex<TenantActivity>>,
    /// This field is dropped after `store`.
    _drop_signal: watch::Sender<()>,
}

impl QueryRunner {
    /// Serves until the [`SourceTenants`] are dropped. That also ends a run or a pause.
    async fn serve_until_dropped(&mut self) {
        let runs = self.runs.clone();
        tokio::select! {
            () = runs.closed() => {}
            () = self.serve() => {}
        }
    }

    /// Runs the query whenever a request asks for it.
    async fn serve(&mut self) {
        loop {
            // While the node reports a mistake, the query also runs without a request.
            // Otherwise an idle node would never see the correction.
            let asked = tokio::time::timeout(MAX_AGE, self.asked.recv()).await;
            match asked {
                Ok(None) => return,
                Err(_) if !lock(&self.activity).reports_a_mistake() => continue,
                Ok(Some(())) | Err(_) => {}
            }

            let started = Instant::now();
            self.run(started).await;
            let next_start = started + interval_after(started.elapsed());
            tokio::time::sleep_until(next_start.into()).await;
        }
    }

    async fn run(&mut self, started: Instant) {
        let result = TenantSecrets::read(&self.store, &self.source, &self.query).await;
        let result = result.map(Arc::new);
        let now_ms = self.store.clock().now_ms();
        lock(&self.activity).record_run(&result, now_ms);

        // This run may be enough for the requests that asked during it.
        // Those for which it started too early ask again.
        let _ = self.asked.try_recv();
        match result {
            Ok(secrets) => {
                let cached = CachedSecrets { secrets, started };
                // The former result is dropped after the channel's lock is released, since that
                // takes a while.
                let mut former = None;
                self.runs
                    .send_modify(|runs| former = runs.success.replace(cached));
            }
            Err(error) => {
                tracing::warn!(
                    target: "sekali::receiver::tenants",
                    event = "source.secrets_query_failed",
                    source = &*self.source.id,
                    "secrets_query {error}"
                );
                let reason = if is_outage(&error) {
                    Reason::StoreUnavailable
                } else {
                    Reason::KeyUnavailable
                };
                self.runs
                    .send_modify(|runs| runs.failure = Some((Instant::now(), reason)));
            }
        }
    }
}

/// Returns the time from the start of a run that took `duration` to the start of the next.
fn interval_after(duration: Duration) -> Duration {
    let pause = (duration * PAUSE_FACTOR).min(MAX_PAUSE);
    (duration + pause).max(MIN_INTERVAL)
}

fn is_outage(error: &SecretsError) -> bool {
    *error == SecretsError::Query(QueryFailure::Outage)
}

fn lock(activity: &Mutex<TenantActivity>) -> MutexGuard<'_, TenantActivity> {
    activity.lock().unwrap_or_else(PoisonError::into_inner)
}
