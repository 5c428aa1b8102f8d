//! What a configuration makes: an engine, what receives for it, and what runs beside them.
//!
//! A process has one of these; while it changes its configuration it has two for a moment. The new one answers from then on,
//! and the former finishes what it began. Listeners, the store and all numbers outlive them.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use sekali::engine::check_retired;
use sekali::forward::Forwarder;
use sekali::lock::Lock;
use sekali::observer::Observer;
use sekali::receive::{Applications, Receiver};
use sekali::{Clock, Destination, Engine, EngineOptions, Store, chain};
use tokio::task::JoinHandle;

use super::prune;
use crate::admin::{self, Admin};
use crate::alerts;
use crate::config::{ALERTS, Config, LockConfig};
use crate::http::{self, PullApi, Routes, ServerState};
use crate::role::Role;
use crate::telemetry::{Metrics, Traces};

/// How long workers have at least to finish what they began.
const LEAST: Duration = Duration::from_secs(5);

/// What outlives a configuration.
pub(super) struct Base {
    pub(super) role: Role,
    pub(super) store: Store,
    pub(super) lock: Option<Lock>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) traces: Option<Arc<Traces>>,
    /// What senders are answered by, those who watch and fetch, and people.
    pub(super) routes: [Routes; 3],
}

impl Base {
    /// Begins what is begun once in a process.
    pub(super) fn new((config, role): (&Config, Role), store: Store) -> anyhow::Result<Self> {
        let lock = config.lock.as_ref().map(LockConfig::start).transpose()?;
        Ok(Self {
            role,
            store,
            metrics: Arc::new(Metrics::new(config.metrics.negative_buckets, lock.as_ref())),
            lock,
            traces: Traces::start(config)?.map(Arc::new),
            routes: Default::default(),
        })
    }

    /// Has the metrics show what is configured, also while nothing happens to it.
    fn know(&self, config: &Config, destinations: &[Destination]) {
        self.metrics
            .know(destinations.iter().map(|of| of.id.clone()));
        let ends = config.source.iter().filter_map(|source| {
            let ends = source.secrets.iter().filter_map(|secret| secret.until);
            Some((&*source.id, ends.min()?))
        });
        self.metrics.know_ends(ends);
    }

    /// Ends it: the collector gets what it was not told yet.
    pub(super) async fn end(self) {
        if let Some(traces) = self.traces {
            let _ = tokio::task::spawn_blocking(move || traces.finish()).await;
        }
        tracing::info!("stopped");
    }
}

/// What a configuration made.
pub(super) struct Serving {
    engine: Engine,
    receiver: Receiver,
    destinations: Vec<Destination>,
    beside: Vec<JoinHandle<()>>,
    drain: Duration,
}

impl Serving {
    /// Starts to work by a configuration, and answers whatever comes from then on.
    pub(super) async fn start(base: &Base, config: &Config) -> anyhow::Result<Self> {
        let (receiver, tokens) = (config.receiver(base.lock.clone())?, config.pull_tokens()?);
        let forwarder: Arc<dyn Forwarder> = Arc::new(Applications::new()?);
        let destinations = config.destinations(&forwarder)?;
        let engine = engine(base, config, forwarder, destinations.clone()).await?;
        let receiver = Receiver::new(&engine, receiver)?;
        // Nothing can go wrong any more.
        base.know(config, &destinations);
        for warning in config.missing_event_ids().chain(config.writable_secrets()) {
            tracing::warn!("{warning}");
        }
        let counter = PullApi::new(engine.pull().cloned(), tokens);
        let app = ServerState::new(&engine, base.metrics.clone(), receiver.clone(), counter);
        let app = Arc::new(app);
        let admin = config.admin.clone().map_or_else(Router::new, |settings| {
            let admin = Admin::new(&app, destinations.clone(), config, settings);
            admin::router(Arc::new(admin))
        });
        let mut beside = Vec::new();
        if base.role.applies() {
            let (store, config) = (base.store.clone(), config.clone());
            let alerts = config.alerts.clone().zip(engine.emitter(ALERTS));
            let (supervisor, state) = (base.store.supervisor(), (store, config));
            beside.extend(alerts.map(|(settings, emitter)| {
                supervisor.spawn("alerts", state.clone(), move |(store, config)| {
                    alerts::watch(store, emitter.clone(), config, settings.clone())
                })
            }));
            beside.push(supervisor.spawn("pruning", state, |(store, config)| {
                prune::prune(store, config, prune::FIRST)
            }));
        }
        let routers = [http::public(app.clone()), http::internal(app), admin];
        for (routes, router) in base.routes.iter().zip(routers) {
            routes.become_these(router, Some(receiver.memory().clone()));
        }
        Ok(Self {
            engine,
            receiver,
            destinations,
            beside,
            drain: config.server.drain.into(),
        })
    }

    /// Has every further delivery answered 503.
    pub(super) fn refuse(&self) {
        self.receiver.stop();
    }

    /// Finishes what was begun, within the time that there is for that; requests come to others by now, or to none.
    pub(super) fn end(self) -> impl Future<Output = ()> + Send {
        // Whoever comes after applies and hands on all that is not begun: by the configuration that counts.
        self.engine.pause();
        self.beside.iter().for_each(JoinHandle::abort);
        let answered = self.receiver.gone();
        drop(self.receiver);
        async move {
            // The engine ends once nobody can bring it deliveries any more.
            let began = Instant::now();
            let _ = tokio::time::timeout(self.drain, answered).await;
            let left = self.drain.saturating_sub(began.elapsed());
            self.engine.stop(left.max(LEAST)).await;
        }
    }

    /// Tells of what came for a source or a destination while that was taken out of the configuration: nobody does it any more.
    pub(super) fn left_over(
        &self,
        base: &Base,
        config: &Config,
    ) -> impl Future<Output = ()> + Send + use<> {
        let (store, sources) = (base.store.clone(), self.engine.sources().clone());
        let (destinations, retired) = (self.destinations.clone(), config.retired.clone());
        async move {
            let left = check_retired(&store, &sources, &destinations, &retired).await;
            if let Err(error) = left {
                let error = chain(&error);
                tracing::error!(error, "this came while the configuration was changed");
            }
        }
    }

    /// Says where what is received.
    pub(super) fn announce(&self, [address, internal, admin]: [String; 3], role: Role) {
        let received = || self.engine.sources().received();
        if received().next().is_none() {
            tracing::warn!("no source is configured; every webhook will be answered 404");
        }
        for source in received().filter(|source| !source.is_signed()) {
            tracing::warn!(
                source = &*source.id,
                "deliveries of this source are not signed: anybody can send them"
            );
        }
        let database = self.engine.store().database();
        let sources = received()
            .map(|source| format!("/hooks/{}", source.path))
            .collect::<Vec<_>>()
            .join(" ");
        tracing::info!(%address, %internal, %admin, sources, %database, ?role, "ready");
    }
}

async fn engine(
    base: &Base,
    config: &Config,
    forwarder: Arc<dyn Forwarder>,
    destinations: Vec<Destination>,
) -> anyhow::Result<Engine> {
    let Base {
        role,
        store,
        metrics,
        traces,
        ..
    } = base;
    let observer: Arc<dyn Observer> = match traces {
        Some(traces) => Arc::new((metrics.clone(), traces.clone())),
        None => metrics.clone(),
    };
    let options = EngineOptions {
        sources: config.sources()?,
        destinations,
        relays: role.applies() && config.worker.count != Some(0),
        retired: config.retired.clone(),
        limits: config.limits(),
        clock: Clock::System,
        observer,
        workers: if role.applies() {
            config.worker.count.unwrap_or(2)
        } else {
            0
        },
        forwarder: Some(forwarder),
    };
    Engine::start(store.clone(), options)
        .await
        .map_err(|error| config.placed(error).into())
}
