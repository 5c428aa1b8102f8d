//! The engine: store, admission and workers, started in order and stopped in reverse.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use sekali_db::error::{Error, Result};
use sekali_db::{Conn, RequireGrants, Store, Transaction};
use sekali_model::clock::Clock;
use sekali_model::edition::Edition;
use sekali_model::limits::Limits;
use sekali_model::observer::{Observer, Silent};
use sekali_model::warning::Accepted;
use sekali_sources::forward::Forwarder;
use sekali_sources::outbox::Destination;
use sekali_sources::{Entrance, Sources};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::admit::admission::{Admission, AdmissionTasks};
use crate::apply::side_paths::customers::ReaderSignals;
use crate::apply::side_paths::fetcher::Fetchers;
use crate::apply::{
    AllForwardGroups, Applier, OwnerCache, SchemaChecks, Watchdog, Worker, longest_lease,
    source_queues,
};
use crate::deliver::{self, Pull, Relay};
use crate::queue::claims::{
    FairScheduler, IdleWorkers, QueueConsumer, RecentChunks, RelayHandover, SourceQueue,
};
use crate::queue::congestion::Congestion;
use crate::queue::poller::Poller;
use crate::queue::wake::WakeSignal;
use crate::store::mirror::MirrorWriter;
use crate::store::{
    EVENTS, MESSAGES, PendingDestinations, PendingSources, WorkKind, check_environments,
    check_renamed, expire_all_leases,
};

mod emitter;
mod stepper;

pub use emitter::AlertEmitter;
pub use stepper::Stepper;

/// The configuration of an engine.
pub struct EngineOptions {
    /// The sources.
    pub sources: Sources,
    /// Sources and destinations that are no longer configured, but may still have pending events or
    /// messages.
    pub retired: Vec<String>,
    /// The limits.
    pub limits: Limits,
    /// The clock.
    pub clock: Clock,
    /// Receives reports from the engine, for metrics and logs.
    pub observer: Arc<dyn Observer>,
    /// How many workers apply events. With 0, the engine only receives.
    pub workers: usize,
    /// Sends events to applications, for sources that forward.
    pub forwarder: Option<Arc<dyn Forwarder>>,
    /// The destinations of messages.
    pub destinations: Vec<Destination>,
    /// Whether this process delivers messages. Otherwise it only writes them to the outbox.
    pub relays: bool,
    /// The errors that do not stop the start, as in a config file's `check.accept`.
    pub accepted: Accepted,
}

impl EngineOptions {
    /// Creates options with two workers, the default limits, no observer and no forwarder.
    pub fn new(sources: Sources) -> Self {
        Self {
            sources,
            retired: Vec::new(),
            limits: Limits::default(),
            clock: Clock::System,
            observer: Arc::new(Silent),
            workers: 2,
            forwarder: None,
            destinations: Vec::new(),
            relays: true,
            accepted: Accepted::default(),
        }
    }
}

/// A running engine.
pub struct Engine {
    store: Store,
    sources: Sources,
    clock: Clock,
    observer: Arc<dyn Observer>,
    admission: Admission,
    admission_tasks: AdmissionTasks,
    applier: Applier,
    applier_tasks: Vec<JoinHandle<()>>,
    /// The workers, the relay, the poller and the other tasks that `pause` stops.
    claiming_tasks: Vec<JoinHandle<()>>,
    pull: Option<Pull>,
    schema_checks: Arc<SchemaChecks>,
    reads_due: watch::Sender<()>,
    /// Stops the tasks that claim work.
    pause: StopSignal,
    /// Stops the tasks that serve synchronous requests.
    stop: StopSignal,
    wake: WakeSignal,
    /// The tasks that exchange notifications with other nodes.
    notification_tasks: Vec<JoinHandle<()>>,
}

impl Engine {
    /// Checks the configuration against the store, and starts the engine's tasks.
    ///
    /// Another engine may still be running on the same store, for example during a configuration
    /// reload.
    pub async fn start(store: Store, options: EngineOptions) -> Result<Self> {
        for source in options.sources.iter() {
            let keys = [
                ("fetch", source.fetch().is_some()),
                ("fetch_customers", source.customer_reads.is_some()),
                ("mirror", source.mirror.is_some()),
            ];
            if let Some((key, _)) = keys.into_iter().find(|(_, is_set)| *is_set) {
                let key = format!("source.{}.{key}", source.id);
                return Err(Error::config(key, "only `sekali serve` can fetch"));
            }
        }

        options.sources.check_confirmation()?;
        options
            .accepted
            .enforce(options.sources.risks())
            .map_err(refusal)?;

        let editions = options.sources.iter().map(|source| source.edition);
        let edition = editions.reduce(Option::and).flatten();
        migrate(&store, &options, edition).await?;
        Self::start_fetching(store, options, Fetchers::default()).await
    }

    /// Starts an engine whose sources may have `fetch = true`, with the fetchers for those sources.
    pub async fn start_fetching(
        store: Store,
        options: EngineOptions,
        fetchers: Fetchers,
    ) -> Result<Self> {
        let warnings = options.accepted.enforce(store.warnings().to_vec());
        for warning in warnings.map_err(refusal)? {
            tracing::warn!(
                target: "sekali::engine",
                event = "store.warning",
                "{warning}"
            );
        }

        check_grants(&store, &options.sources, &options.destinations).await?;
        let schema_checks = Arc::new(check_config(&store, &options).await?);

        // Only one process serves a SQLite file. So the first engine of this process knows that any
        // lease is a dead process's. A later engine, as after a reload, must leave the leases of
        // the running one alone.
        let is_first_engine = store.mark_used();
        if is_first_engine && store.is_alone() {
            store.write(ExpireAllLeases).await?;
        }

        let wake = WakeSignal::new();
        let (stop, stopped) = StopSignal::new();
        let (pause, paused) = StopSignal::new();
        let delivery = DeliverySetup::new(&options, &wake);

        // Another node's notification wakes only the kinds of work that this process does.
        let mut receivers = Vec::new();
        if options.workers > 0 {
            receivers.push(wake.clone());
        }
        if options.relays {
            receivers.extend(delivery.wakes());
        }
        let notification_tasks = wake.start_notifications(&store, receivers);

        // The relay is built from the worker's queue consumer, and the worker then needs the
        // relay's end of the hand-over.
        let worker = new_worker(&store, &options, &wake, &delivery, stopped);
        let (relay, handover) = if options.relays {
            let (relay, handover) = delivery.new_relay(&worker, &options, paused.clone());
            (Some(relay), Some(handover))
        } else {
            (None, None)
        };
        let worker = Worker {
            schema_checks: schema_checks.clone(),
            fetchers,
            relay: handover,
            ..worker
        };

        // Synchronous requests are served until the engine stops.
        // Claims already end when it is paused.
        let (applier, applier_tasks) = Applier::start(&worker);
        let worker = worker.until(paused);
        let (admission, admission_tasks) =
            Admission::start(worker.claims.clone(), &options.sources);
        let (claiming_tasks, pull) = start_tasks(&worker, relay, delivery, &options);

        let EngineOptions {
            sources,
            clock,
            observer,
            ..
        } = options;
        Ok(Self {
            store,
            sources,
            clock,
            observer,
            admission,
            admission_tasks,
            applier,
            applier_tasks,
            claiming_tasks,
            pull,
            schema_checks,
            reads_due: worker.reads_due,
            pause,
            stop,
            wake,
            notification_tasks,
        })
    }

    /// Returns the store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the sources.
    pub fn sources(&self) -> &Sources {
        &self.sources
    }

    /// Returns the clock.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Returns the observer.
    pub fn observer(&self) -> &Arc<dyn Observer> {
        &self.observer
    }

    /// Returns the handle that stores deliveries in the inbox.
    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Returns the handle that applies events for synchronous requests.
    pub fn applier(&self) -> &Applier {
        &self.applier
    }

    /// Returns the emitter of an internal source. See [`inside`](sekali_sources::Source::inside).
    pub fn emitter(&self, source: &str) -> Option<AlertEmitter> {
        self.sources
            .get(source)
            .filter(|source| source.entrance == Entrance::Inside)
            .map(|source| AlertEmitter {
                source: source.clone(),
                admission: self.admission.clone(),
                clock: self.clock.clone(),
            })
    }

    /// Returns the handle for pull destinations, if this process delivers messages.
    pub fn pull(&self) -> Option<&Pull> {
        self.pull.as_ref()
    }

    /// Returns the signals for the readers of customers.
    #[doc(hidden)]
    pub fn reader_signals(&self) -> ReaderSignals {
        ReaderSignals {
            reads_due: self.reads_due.clone(),
            workers: self.wake.clone(),
        }
    }

    /// Fails if an effect of `next` that this engine does not have would be refused.
    pub async fn check_successor(
        &self,
        next: &Sources,
        accepted: &Accepted,
        workers: usize,
    ) -> Result<()> {
        if runs_effects(next, workers) {
            self.schema_checks
                .check_replacement(&self.store, next, accepted)
                .await?;
        }
        Ok(())
    }

    /// Wakes the workers now instead of at the next poll.
    pub fn wake(&self) {
        self.wake.notify_all();
    }

    /// Stops claiming work. Work in flight is finished, and pull workers get no more messages.
    /// Deliveries are still admitted, for another engine to apply.
    pub fn pause(&self) {
        self.pause.send();
    }

    /// Stops the engine. It admits queued deliveries, finishes the events in flight, and releases
    /// its other leases.
    ///
    /// This takes at most `drain`. Drop every clone of [`Admission`] and [`Applier`] first, or it
    /// takes all of `drain`.
    pub async fn stop(self, drain: Duration) {
        drop(self.admission);
        self.pause.send();
        self.stop.send();

        let end = Instant::now() + drain;
        self.admission_tasks.finish(end).await;
        drop(self.applier);
        for task in self.claiming_tasks.into_iter().chain(self.applier_tasks) {
            let _ = tokio::time::timeout_at(end, task).await;
        }

        // If this fails, each held event is still tried again within minutes.
        let _ = tokio::time::timeout_at(end, self.schema_checks.release(&self.store)).await;

        self.notification_tasks.iter().for_each(JoinHandle::abort);
        // Idle nodes take over the events that were just admitted or released.
        let _ = tokio::time::timeout_at(end, self.wake.notify_nodes(&self.store)).await;
    }
}

/// Signals tasks to stop. Dropping it does so too, so that no task keeps working for a dropped
/// engine.
struct StopSignal(watch::Sender<bool>);

impl StopSignal {
    fn new() -> (Self, watch::Receiver<bool>) {
        let (sender, receiver) = watch::channel(false);
        (Self(sender), receiver)
    }

    fn send(&self) {
        self.0.send_replace(true);
    }
}

impl Drop for StopSignal {
    fn drop(&mut self) {
        self.send();
    }
}

/// The queues and wake-ups for destinations. Workers need them before the relay exists.
struct DeliverySetup {
    /// The queues that the relay serves.
    queues: Vec<SourceQueue>,
    relay_wake: WakeSignal,
    /// The id of each pull destination, with the signal that wakes its waiting requests.
    pull_wakes: Vec<(Arc<str>, WakeSignal)>,
}

impl DeliverySetup {
    fn new(options: &EngineOptions, wake: &WakeSignal) -> Self {
        let pull_destinations = options
            .destinations
            .iter()
            .filter(|destination| destination.outlet.is_none());
        Self {
            queues: deliver::destination_queues(&options.destinations, &options.retired),
            relay_wake: wake.sibling(),
            pull_wakes: pull_destinations
                .map(|destination| (destination.id.clone(), wake.sibling()))
                .collect(),
        }
    }

    /// Returns the signals to wake when there is a new message, whichever process wrote it.
    fn wakes(&self) -> Vec<WakeSignal> {
        let mut wakes = Vec::new();
        if !self.queues.is_empty() {
            wakes.push(self.relay_wake.clone());
        }
        wakes.extend(self.pull_wakes.iter().map(|(_, wake)| wake.clone()));
        wakes
    }

    /// Creates the relay, and the handle through which workers hand messages over to it.
    fn new_relay(
        &self,
        worker: &Worker,
        options: &EngineOptions,
        stop: watch::Receiver<bool>,
    ) -> (Relay, RelayHandover) {
        let claims = QueueConsumer {
            queue: &MESSAGES,
            scheduler: FairScheduler::new(
                self.queues.clone(),
                options.limits,
                options.limits.lease,
            ),
            wake: self.relay_wake.clone(),
            stop,
            store_error: Arc::default(),
            idle: IdleWorkers::default(),
            ..worker.claims.clone()
        };

        let (handover, handed) = RelayHandover::new(claims.clone());
        let relay = Relay::new(
            claims,
            handed,
            options.clock.clone(),
            options.sources.clone(),
            options.destinations.clone(),
        );
        (relay, handover)
    }
}

/// Starts the tasks that look for work, and the poller that wakes them.
fn start_tasks(
    worker: &Worker,
    relay: Option<Relay>,
    delivery: DeliverySetup,
    options: &EngineOptions,
) -> (Vec<JoinHandle<()>>, Option<Pull>) {
    let QueueConsumer {
        store,
        wake,
        limits,
        stop,
        ..
    } = &worker.claims;

    let supervisor = store.supervisor();
    let mut poller = Poller {
        store: store.clone(),
        clock: options.clock.clone(),
        wake: wake.clone(),
        interval: limits.poll,
        shortest_lease: options
            .sources
            .iter()
            .filter_map(|source| source.sync_lease)
            .fold(limits.lease, Duration::min),
        subscribers: Vec::new(),
        stop: stop.clone(),
    };

    let watchdog_wake = poller.subscribe(
        WorkKind::Events,
        wake.sibling(),
        longest_lease(&options.sources, limits),
    );
    let watchdog = Watchdog::new(worker.claims.clone(), options.clock.clone(), watchdog_wake);
    let mut tasks = vec![supervisor.spawn("watchdog", watchdog, Watchdog::run)];
    tasks.push(
        supervisor.spawn("table checks", worker.clone(), |worker| async move {
            let QueueConsumer {
                store,
                wake,
                mut stop,
                ..
            } = worker.claims;
            tokio::select! {
                () = worker.schema_checks.watch(&store, &wake) => {}
                _ = stop.wait_for(|stop| *stop) => {}
            }
        }),
    );

    if options.workers > 0 {
        poller.subscribe(WorkKind::Events, wake.clone(), Duration::ZERO);
        tasks.extend(
            (0..options.workers).map(|_| supervisor.spawn("worker", worker.clone(), Worker::run)),
        );
        let replay_wake = poller.subscribe(WorkKind::Replays, wake.sibling(), Duration::MAX);
        tasks.push(supervisor.spawn(
            "replays",
            (worker.clone(), replay_wake),
            |(worker, replay_wake)| worker.replay(replay_wake),
        ));
    }

    let mut pull = None;
    if let Some(relay) = relay {
        pull = Some(Pull::new(&relay, delivery.pull_wakes));
        if !delivery.queues.is_empty() {
            poller.subscribe(WorkKind::Messages, delivery.relay_wake, Duration::ZERO);
            let pause_wake = poller.subscribe(WorkKind::Pauses, wake.sibling(), Duration::MAX);
            tasks.push(
                supervisor.spawn("relay", (relay, pause_wake), |(relay, pause_wake)| {
                    relay.run(pause_wake)
                }),
            );
        }
    }

    tasks.push(supervisor.spawn("poller", poller, Poller::run));
    (tasks, pull)
}

/// Creates the worker that every worker task clones.
/// It has no schema checks, grants, fetchers or relay yet.
fn new_worker(
    store: &Store,
    options: &EngineOptions,
    wake: &WakeSignal,
    delivery: &DeliverySetup,
    stop: watch::Receiver<bool>,
) -> Worker {
    let sources = &options.sources;
    let limits = options.limits;
    let in_order = options
        .destinations
        .iter()
        .filter(|destination| destination.in_order);
    let recent = if options.workers > 0 {
        Some(RecentChunks::default())
    } else {
        None
    };

    Worker {
        owners: OwnerCache::default(),
        schema_checks: Arc::default(),
        waiters: Arc::default(),
        claims: QueueConsumer {
            queue: &EVENTS,
            scheduler: FairScheduler::new(
                source_queues(sources, &options.retired),
                limits,
                longest_lease(sources, &limits),
            )
            .with_time_sharing(),
            store: store.clone(),
            limits,
            observer: options.observer.clone(),
            wake: wake.clone(),
            stop,
            token_prefix: fastrand::u64(..),
            token_counter: Arc::new(AtomicU64::new(0)),
            store_error: Arc::default(),
            recent,
            idle: IdleWorkers::default(),
            congestion: Congestion::default(),
        },
        sources: sources.clone(),
        clock: options.clock.clone(),
        forwarder: options.forwarder.clone(),
        in_order: Arc::new(in_order.map(|destination| destination.id.clone()).collect()),
        delivery_wakes: delivery.wakes().into(),
        relay: None,
        fetchers: Fetchers::default(),
        mirrors: sources
            .iter()
            .flat_map(|source| source.mirror.clone())
            .map(MirrorWriter::new)
            .collect(),
        reads_due: watch::Sender::new(()),
        forward_groups: AllForwardGroups::of(sources),
    }
}

/// Fails if the database role lacks a grant that this configuration needs.
pub async fn check_grants(
    store: &Store,
    sources: &Sources,
    destinations: &[Destination],
) -> Result<()> {
    let required = RequireGrants {
        has_sync_source: sources.iter().any(|source| source.is_synchronous()),
        has_pull_destination: destinations.iter().any(|to| to.outlet.is_none()),
    };
    store.read(required).await
}

/// Checks the configuration against the store.
async fn check_config(store: &Store, options: &EngineOptions) -> Result<SchemaChecks> {
    let EngineOptions {
        sources,
        destinations,
        retired,
        workers,
        ..
    } = options;
    let schema_checks = if runs_effects(sources, *workers) {
        SchemaChecks::check(store, sources, &options.accepted).await?
    } else {
        SchemaChecks::default()
    };

    sources.check_destinations(destinations)?;
    check_retired(store, sources, destinations, retired).await?;
    check_renamed(store, sources, retired).await?;
    check_environments(store, sources).await?;
    Ok(schema_checks)
}

/// Runs the migration that is due, unless an engine could not start with these options.
/// The earlier version can still serve the database after such a refusal.
pub async fn migrate(
    store: &Store,
    options: &EngineOptions,
    edition: Option<Edition>,
) -> Result<()> {
    if store.due_migration().is_none() {
        return Ok(());
    }
    options.sources.check_destinations(&options.destinations)?;
    // Any other error means that the schema is too old for a check.
    if let Err(error @ Error::Config { .. }) = check_config(store, options).await {
        return Err(error);
    }
    store.migrate(edition).await
}

/// Returns whether an engine runs effects. One that only receives may lack access to their tables.
fn runs_effects(sources: &Sources, workers: usize) -> bool {
    workers > 0 || sources.iter().any(|source| source.is_synchronous())
}

/// Creates the error for what [`Accepted::enforce`] has refused.
pub fn refusal(problem: String) -> Error {
    Error::Conflict { problem }
}

/// Fails if a source or destination has pending work, but is neither configured nor listed as
/// retired.
pub async fn check_retired(
    store: &Store,
    sources: &Sources,
    destinations: &[Destination],
    retired: &[String],
) -> Result<()> {
    for id in store.read(PendingSources).await? {
        if sources.get(&id).is_none() && !retired.contains(&id) {
            let problem = format!(
                "{id} has pending events but is not configured; add it again, or list it as retired to give up on them"
            );
            return Err(Error::config("source", problem));
        }
    }

    for id in store.read(PendingDestinations).await? {
        let is_configured = destinations
            .iter()
            .any(|destination| *destination.id == *id);
        if !is_configured && !retired.contains(&id) {
            let problem = format!(
                "{id} has pending messages but is not configured; add it again, or list it as retired to give up on them"
            );
            return Err(Error::config("destination", problem));
        }
    }
    Ok(())
}

/// Expires the leases of a dead process at once.
struct ExpireAllLeases;

impl Transaction for ExpireAllLeases {
    type Output = u64;
    const STEP: &'static str = "take leases over";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<u64> {
        expire_all_leases(conn).await
    }
}
