//! The engine, receiver and background tasks that are built from one configuration.
//!
//! During a reload, a process briefly has two sets. The new one answers requests while the old one
//! finishes its work. The listeners, the store and the metrics outlive both.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use sekali_db::Store;
use sekali_engine::admit::tenant_secrets::TenantSecrets;
use sekali_engine::engine::{Engine, EngineOptions, check_retired};
use sekali_engine::queue::lock::Lock;
use sekali_http::applications::Applications;
use sekali_http::receive::Receiver;
use sekali_model::clock::Clock;
use sekali_model::error::chain;
use sekali_model::observer::Observer;
use sekali_provider::customers::CustomerFetcher;
use sekali_provider::mirror::MirrorReader;
use sekali_sources::forward::Forwarder;
use sekali_sources::outbox::Destination;
use sekali_sources::{SecretsQuery, Sources};
use sekali_status::health::{ALERTS, HealthSettings};
use sekali_status::ordered_names;
use sekali_status::watch::last_hour::LastHour;
use tokio::task::JoinHandle;

use super::{history, prune};
use crate::alerts::Alerts;
use crate::config::{Config, ProviderSchedule};
use crate::http::{self, PullApi, Routes, ServerState};
use crate::node::LocalNode;
use crate::role::Role;
use crate::telemetry::{Metrics, Traces};

/// The minimum time that workers get to finish at shutdown.
const MIN_DRAIN: Duration = Duration::from_secs(5);

/// The state that survives reloads.
pub(super) struct ProcessState {
    pub(super) role: Role,
    pub(super) store: Store,
    pub(super) node: Arc<LocalNode>,
    pub(super) lock: Option<Lock>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) last_hour: Arc<LastHour>,
    pub(super) traces: Option<Arc<Traces>>,
    /// The public, internal and admin routes.
    pub(super) routes: [Routes; 3],
}

impl ProcessState {
    /// Starts the lock, metrics and traces.
    pub(super) fn new(
        config: &Config,
        role: Role,
        store: Store,
        node: LocalNode,
    ) -> anyhow::Result<Self> {
        let lock = config
            .lock
            .as_ref()
            .map(|lock| lock.start(config))
            .transpose()?;
        let metrics = Arc::new(Metrics::new(config.metrics.negative_buckets, lock.as_ref()));
        let counters = metrics.clone();
        let last_hour = LastHour::new(Clock::System, move || counters.delivery_totals());
        Ok(Self {
            role,
            store,
            node: Arc::new(node),
            metrics,
            last_hour: Arc::new(last_hour),
            lock,
            traces: Traces::start(config)?.map(Arc::new),
            routes: Default::default(),
        })
    }

    /// Exports metrics for the configured destinations and secrets, even before there is traffic.
    fn register_metrics(&self, config: &Config, destinations: &[Destination]) {
        self.metrics.add_destinations(
            destinations
                .iter()
                .map(|destination| destination.id.clone()),
        );
        let ends = config.source.iter().filter_map(|source| {
            let ends = source.secrets.iter().filter_map(|secret| secret.until);
            Some((&*source.id, ends.min()?))
        });
        self.metrics.set_secret_expiries(ends);
    }

    /// Returns how many workers this process runs.
    fn workers(&self, config: &Config) -> usize {
        if self.role.applies() {
            config.worker.count.unwrap_or(2)
        } else {
            0
        }
    }

    /// Returns whether this process sends messages to destinations.
    fn relays(&self, config: &Config) -> bool {
        self.workers(config) > 0
    }

    /// Records the shutdown, and flushes the remaining traces.
    pub(super) async fn end(self) {
        self.node.leave(&self.store).await;
        if let Some(traces) = self.traces {
            let _ = tokio::task::spawn_blocking(move || traces.finish()).await;
        }
        tracing::info!(target: "sekali::run::serving", event = "server.stopped", "stopped");
    }
}

/// The running components of one configuration.
pub(super) struct RunningServices {
    engine: Engine,
    receiver: Receiver,
    destinations: Vec<Destination>,
    background_tasks: Vec<JoinHandle<()>>,
    drain: Duration,
}

impl RunningServices {
    /// Starts an engine, and routes all later requests to it.
    pub(super) async fn start(
        process: &ProcessState,
        config: &Config,
        sources: Sources,
    ) -> anyhow::Result<Self> {
        let receiver_options = config.receiver(process.lock.clone())?;
        let tokens = config.pull_tokens()?;
        let forwarder: Arc<dyn Forwarder> = Arc::new(Applications::new()?);
        let destinations = config.destinations(&forwarder)?;
        let mut schedules = Vec::new();
        let mut mirrors = Vec::new();
        if process.role.applies() {
            for provider in config.providers(&sources) {
                mirrors.extend(provider.mirror_reader()?.map(Arc::new));
                schedules.extend(provider.schedules()?);
            }
        }
        let mut readers = Vec::new();
        for provider in config.providers(&sources) {
            readers.extend(provider.customer_fetcher()?.map(Arc::new));
        }
        let mut warnings = config.enforce(&sources)?;
        if let Some(max_packet) = process.store.max_packet() {
            let oversized = config.oversized_bodies(&sources, max_packet).into_iter();
            warnings.extend(oversized.filter(|warning| !config.check.accepts(warning)));
        }

        super::mirror::prepare_to_serve(&process.store, &sources).await?;
        if process.workers(config) > 0 {
            super::order::restore(&process.store, &sources).await;
        }
        let engine =
            start_engine(process, config, sources, forwarder, destinations.clone()).await?;
        let receiver = Receiver::new(&engine, receiver_options)?;

        // Nothing below can fail. Shared state changes only from here on, so that a failed reload
        // leaves it as it was. Nothing below waits either, so that a shutdown cannot cancel this
        // function while it owns the engine.
        process.register_metrics(config, &destinations);
        let at_risk = config.source.iter().filter(|source| source.loses_refused());
        process
            .node
            .set_sources_at_risk(at_risk.map(|source| source.id.clone()).collect());
        let shared = config.shared_settings(engine.sources(), process.relays(config));
        process.node.set_shared_settings(shared);
        process.node.set_customer_apis(config.customer_apis());
        if process.role.receives() {
            receiver.tenants().read_now();
        }
        process.node.set_tenants(receiver.tenants().reporter());
        let health = HealthSettings {
            own_node: Some(process.node.report()),
            ..config.health()
        };
        for warning in warnings {
            tracing::warn!(target: "sekali::run::serving", event = "config.warning", "{warning}");
        }

        let pull_api = PullApi::new(engine.pull().cloned(), tokens);
        let app = ServerState::new(
            &engine,
            health.clone(),
            process.metrics.clone(),
            receiver.clone(),
            pull_api,
        );
        let app = Arc::new(app);
        let admin = config
            .console(health.clone())
            .map_or_else(Router::new, |settings| {
                sekali_console::router(
                    &engine,
                    destinations.clone(),
                    process.last_hour.clone(),
                    settings,
                )
            });

        let mut background_tasks =
            spawn_background_tasks(process, config, &engine, &destinations, health, schedules);
        if process.role.applies() {
            background_tasks.extend(spawn_readers(&process.store, &engine, &readers, mirrors));
        }

        let refresh = http::refresh::routes(&engine, &readers, &destinations);
        let public = http::public(app.clone()).merge(refresh);
        let routers = [public, http::internal(app), admin];
        for (routes, router) in process.routes.iter().zip(routers) {
            routes.replace(router, Some(receiver.memory().clone()));
        }
        Ok(Self {
            engine,
            receiver,
            destinations,
            background_tasks,
            drain: config.server.drain.into(),
        })
    }

    /// Stores the names under which these sources keep their order.
    pub(super) async fn record_names(&self, process: &ProcessState) {
        // After a failure, the verdict still finds a rename, and the next load records it.
        let _ = ordered_names::record(&process.store, self.engine.sources()).await;
    }

    /// Fails if the new or changed effects of another configuration do not match their tables, or
    /// if a new or changed `secrets_query` does not run. That configuration cannot replace this one
    /// yet.
    pub(super) async fn check_successor(
        &self,
        process: &ProcessState,
        config: &Config,
        sources: &Sources,
    ) -> sekali_db::error::Result<()> {
        for source in sources.iter() {
            let running = self.engine.sources().get(&source.id);
            let former_text = running
                .and_then(|running| running.secrets_query())
                .map(SecretsQuery::text);
            let has_changed = source.secrets_query().map(SecretsQuery::text) != former_text;
            if has_changed && process.role.receives() {
                TenantSecrets::read_if_configured(&process.store, source).await?;
            }
        }

        self.engine
            .check_successor(sources, &config.check, process.workers(config))
            .await
    }

    /// Answers all later deliveries with 503.
    pub(super) fn refuse(&self) {
        self.receiver.stop();
    }

    /// Finishes the work in flight within `server.drain`.
    /// The routes must already be replaced or cleared.
    pub(super) fn end(self) -> impl Future<Output = ()> + Send {
        // Work that has not started is left to the next engine, which has the current
        // configuration.
        self.engine.pause();
        self.background_tasks.iter().for_each(JoinHandle::abort);
        let answered = self.receiver.gone();
        drop(self.receiver);
        async move {
            // The engine must keep running until no request can submit a delivery.
            let began = Instant::now();
            let _ = tokio::time::timeout(self.drain, answered).await;
            let left = self.drain.saturating_sub(began.elapsed());
            self.engine.stop(left.max(MIN_DRAIN)).await;
        }
    }

    /// Logs an error if a source or destination got work while a reload removed it.
    /// That work will stay pending.
    pub(super) fn report_orphaned_work(
        &self,
        process: &ProcessState,
        config: &Config,
    ) -> impl Future<Output = ()> + Send + use<> {
        let (store, sources) = (process.store.clone(), self.engine.sources().clone());
        let (destinations, retired) = (self.destinations.clone(), config.retired.clone());
        async move {
            let left = check_retired(&store, &sources, &destinations, &retired).await;
            if let Err(error) = left {
                let error = chain(&error);
                tracing::error!(
                    target: "sekali::run::serving",
                    event = "config.work_orphaned",
                    error,
                    "a source or destination removed by the reload may still have pending work"
                );
            }
        }
    }

    /// Logs the startup warnings and the `ready` line.
    pub(super) fn announce(&self, [address, internal, admin]: [String; 3], role: Role) {
        let received = || self.engine.sources().received();
        if received().next().is_none() {
            tracing::warn!(
                target: "sekali::run::serving",
                event = "config.no_sources",
                "no source is configured; every webhook will be answered 404"
            );
        }
        for source in received().filter(|source| !source.is_signed()) {
            tracing::warn!(
                target: "sekali::run::serving",
                event = "source.unsigned",
                source = &*source.id,
                "deliveries of this source are not signed: anyone can send them"
            );
        }
        let database = self.engine.store().database();
        let sources = received()
            .map(|source| format!("/hooks/{}", source.path))
            .collect::<Vec<_>>()
            .join(" ");
        // Scripts wait for this line, so its first and last fields stay in place.
        tracing::info!(target: "sekali::run::serving", %address, %internal, %admin, sources, %database, event = "server.ready", ?role, "ready");
    }
}

/// Starts the background tasks of one configuration: alerts, pruning, the history, the check of
/// units, and the schedules that call providers.
fn spawn_background_tasks(
    process: &ProcessState,
    config: &Config,
    engine: &Engine,
    destinations: &[Destination],
    health: HealthSettings,
    schedules: Vec<ProviderSchedule>,
) -> Vec<JoinHandle<()>> {
    let mut tasks = Vec::new();
    let supervisor = process.store.supervisor();
    if let Some((settings, emitter)) = config.alerts.clone().zip(engine.emitter(ALERTS)) {
        let is_http = |destination: &&Destination| {
            let mut configured = config.destination.iter();
            configured.any(|table| table.id == *destination.id && table.is_http())
        };
        let alerts = Alerts {
            http_destinations: destinations.iter().filter(is_http).cloned().collect(),
            store: process.store.clone(),
            node: process.node.clone(),
            emitter,
            health,
            settings,
        };
        tasks.push(supervisor.spawn("alerts", alerts, Alerts::watch));
    }

    if process.role.applies() {
        let state = (process.store.clone(), config.clone());
        tasks.push(supervisor.spawn("pruning", state, |(store, config)| {
            prune::prune(store, config, prune::FIRST_DELAY)
        }));
    }

    let loaded_at_ms = process.store.clock().now_ms();
    tasks.push(supervisor.spawn(
        "history",
        (
            process.store.clone(),
            engine.sources().clone(),
            config.clone(),
        ),
        move |(store, sources, config)| history::record(store, sources, config, loaded_at_ms),
    ));

    tasks.extend(schedules.into_iter().map(|schedule| {
        supervisor.spawn(
            schedule.name(),
            (schedule, process.store.clone()),
            |(schedule, store)| schedule.run(store),
        )
    }));
    tasks
}

/// Starts the tasks that read customers and the objects of mirrors.
fn spawn_readers(
    store: &Store,
    engine: &Engine,
    customers: &[Arc<CustomerFetcher>],
    mirrors: Vec<Arc<MirrorReader>>,
) -> Vec<JoinHandle<()>> {
    let supervisor = store.supervisor();
    let mut tasks = Vec::new();
    for reader in customers {
        let state = (reader.clone(), store.clone(), engine.reader_signals());
        let run = |(reader, store, signals)| CustomerFetcher::run(reader, store, signals);
        tasks.push(supervisor.spawn("reading customers", state, run));
    }
    for reader in mirrors {
        let state = (reader.clone(), store.clone(), engine.reader_signals());
        let run = |(reader, store, signals)| MirrorReader::run_reads(reader, store, signals);
        tasks.push(supervisor.spawn("completing a mirror's rows", state, run));

        let run = |(reader, store)| MirrorReader::run_upkeep(reader, store);
        tasks.push(supervisor.spawn("importing", (reader, store.clone()), run));
    }
    tasks
}

async fn start_engine(
    process: &ProcessState,
    config: &Config,
    sources: Sources,
    forwarder: Arc<dyn Forwarder>,
    destinations: Vec<Destination>,
) -> anyhow::Result<Engine> {
    let ProcessState {
        store,
        metrics,
        traces,
        ..
    } = process;
    let always = Arc::new((metrics.clone(), process.node.clone()));
    let observer: Arc<dyn Observer> = match traces {
        Some(traces) => Arc::new((always, traces.clone())),
        None => always,
    };

    // A node that only receives needs no API key.
    let fetchers = if process.workers(config) > 0 {
        config.fetchers(&sources)?
    } else {
        Arc::default()
    };

    let options = EngineOptions {
        sources,
        destinations,
        relays: process.relays(config),
        retired: config.retired.clone(),
        limits: config.limits(),
        clock: Clock::System,
        observer,
        workers: process.workers(config),
        forwarder: Some(forwarder),
        accepted: config.check.clone(),
    };
    Engine::start_fetching(store.clone(), options, fetchers)
        .await
        .map_err(|error| config.placed(error).into())
}
