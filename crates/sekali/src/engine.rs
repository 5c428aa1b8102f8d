//! The engine: store, admission and workers, started in order and stopped in reverse.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::admit::admission::{Admission, AdmissionTasks};
use crate::apply::{Applier, Watchdog, Worker, lines, longest_lease};
pub use crate::compat::engine::*;
use crate::db::{Conn, Store, Transaction};
use crate::deliver::{self, Pull, Relay};
use crate::model::clock::Clock;
use crate::model::error::{Error, Result};
use crate::model::limits::Limits;
use crate::model::observer::{Observer, Silent};
use crate::queue::claims::{FairScheduler, IdleWorkers, QueueConsumer, SourceQueue};
use crate::queue::poller::Poller;
use crate::queue::wake::Wake;
use crate::sources::forward::Forwarder;
use crate::sources::outbox::Destination;
use crate::sources::source::{Entrance, Sources};
use crate::store::{
    EVENTS, MESSAGES, PendingDestinations, PendingSources, WorkKind, take_over_all,
};

mod emitter;

pub use emitter::AlertEmitter;

/// What an engine is made of.
pub struct EngineOptions {
    /// The sources.
    pub sources: Sources,
    /// Sources that are not configured any more, although events of theirs may be pending.
    pub retired: Vec<String>,
    /// The limits.
    pub limits: Limits,
    /// The clock.
    pub clock: Clock,
    /// Who wants to know.
    pub observer: Arc<dyn Observer>,
    /// How many workers apply events; 0 only receives.
    pub workers: usize,
    /// Sends events to applications, where a source forwards.
    pub forwarder: Option<Arc<dyn Forwarder>>,
    /// Where messages go.
    pub destinations: Vec<Destination>,
    /// Whether this process sends messages, and does not only write them.
    pub relays: bool,
}

impl EngineOptions {
    /// An engine with two workers that tells nobody, forwards nothing and has the default limits.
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
    applying: Vec<JoinHandle<()>>,
    workers: Vec<JoinHandle<()>>,
    pull: Option<Pull>,
    /// Ends what looks for work.
    rest: StopSignal,
    /// Ends what works for requests that wait.
    stop: StopSignal,
    wake: Wake,
    /// They carry hints between processes.
    hints: Vec<JoinHandle<()>>,
}

impl Engine {
    /// Checks the sources against the store and starts to work.
    ///
    /// An engine may be started while another one works on the same store, as where a process changes its configuration.
    pub async fn start(store: Store, options: EngineOptions) -> Result<Self> {
        for warning in store.warnings() {
            tracing::warn!(target: "sekali::engine", "{warning}");
        }
        check(&store, &options).await?;
        if store.claim_first() && store.is_alone() {
            store.write(TakeOver).await?;
        }
        let (wake, (stop, stopped), (rest, rested)) =
            (Wake::new(), StopSignal::new(), StopSignal::new());
        let handing = DeliverySetup::new(&options, &wake);
        let works = (options.workers > 0).then(|| wake.clone());
        let has_messages = handing.woken().into_iter().filter(|_| options.relays);
        let woken = works.into_iter().chain(has_messages);
        let hints = wake.start_hints(&store, woken.collect());
        let worker = worker(&store, &options, &wake, &handing, stopped);
        let (applier, applying) = Applier::start(&worker);
        let worker = worker.until(rested);
        let (admission, admission_tasks) = Admission::start(worker.claims.clone());
        let (workers, pull) = start_tasks(&worker, handing, &options);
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
            applying,
            workers,
            pull,
            rest,
            stop,
            wake,
            hints,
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

    /// Returns who wants to know.
    pub fn observer(&self) -> &Arc<dyn Observer> {
        &self.observer
    }

    /// Returns the entrance to the inbox.
    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Returns what applies events for requests that wait.
    pub fn applier(&self) -> &Applier {
        &self.applier
    }

    /// Returns what takes in the events that this process tells itself, for a source that is kept [`inside`](crate::Source::inside).
    pub fn emitter(&self, source: &str) -> Option<AlertEmitter> {
        let source = self.sources.get(source);
        source
            .filter(|source| source.entrance == Entrance::Inside)
            .map(|source| AlertEmitter {
                source: source.clone(),
                admission: self.admission.clone(),
                clock: self.clock.clone(),
            })
    }

    /// Returns what gives messages to workers that fetch them, where this process hands messages on.
    pub fn pull(&self) -> Option<&Pull> {
        self.pull.as_ref()
    }

    /// Has the workers look at once instead of at their next poll.
    pub fn wake(&self) {
        self.wake.notify_all();
    }

    /// Looks for no more work: what is under way is finished, and whoever fetches messages gets none. Deliveries are taken as before;
    /// another engine applies them.
    pub fn pause(&self) {
        self.rest.now();
    }

    /// Stops: what is queued is admitted, what is being applied is finished, other leases are given back.
    ///
    /// All of it takes `drain` at most. Every clone of [`Admission`] and [`Applier`] must be gone by then, or admission takes all of that.
    pub async fn stop(self, drain: Duration) {
        drop(self.admission);
        self.hints.iter().for_each(JoinHandle::abort);
        self.rest.now();
        self.stop.now();
        let end = Instant::now() + drain;
        self.admission_tasks.finish(end).await;
        drop(self.applier);
        for worker in self.workers.into_iter().chain(self.applying) {
            let _ = tokio::time::timeout_at(end, worker).await;
        }
        if self.store.has_notifications() {
            // Idle nodes take over what was admitted last or given back.
            let _ = tokio::time::timeout_at(end, self.wake.send_hint(&self.store)).await;
        }
    }
}

/// Tells tasks to end: at the latest when it is dropped, so that nobody works on for an engine that is gone.
struct StopSignal(watch::Sender<bool>);

impl StopSignal {
    fn new() -> (Self, watch::Receiver<bool>) {
        let (end, ended) = watch::channel(false);
        (Self(end), ended)
    }

    fn now(&self) {
        self.0.send_replace(true);
    }
}

impl Drop for StopSignal {
    fn drop(&mut self) {
        self.now();
    }
}

/// Who hands messages on, as far as that is known before anything starts.
struct DeliverySetup {
    /// What is sent, by the destinations.
    lines: Vec<SourceQueue>,
    relay: Wake,
    /// Those whose messages workers fetch.
    fetched: Vec<(Arc<str>, Wake)>,
}

impl DeliverySetup {
    fn new(options: &EngineOptions, wake: &Wake) -> Self {
        let fetched = options.destinations.iter().filter(|of| of.outlet.is_none());
        Self {
            lines: deliver::lines(&options.destinations, &options.retired),
            relay: wake.sibling(),
            fetched: fetched.map(|of| (of.id.clone(), wake.sibling())).collect(),
        }
    }

    /// Lists whom a message wakes, in this process or in another one.
    fn woken(&self) -> Vec<Wake> {
        let fetched = self.fetched.iter().map(|(_, wake)| wake.clone());
        (!self.lines.is_empty())
            .then(|| self.relay.clone())
            .into_iter()
            .chain(fetched)
            .collect()
    }

    /// Makes the relay, and tells whether there is anything to send.
    fn relay(&self, worker: &Worker, options: &EngineOptions) -> (Relay, bool) {
        let lines = self.lines.clone();
        let is_needed = !lines.is_empty();
        let claims = QueueConsumer {
            queue: &MESSAGES,
            scheduler: FairScheduler::new(lines, options.limits, options.limits.lease),
            wake: self.relay.clone(),
            store_error: Arc::default(),
            idle: IdleWorkers::default(),
            ..worker.claims.clone()
        };
        let ends = (options.sources.clone(), options.destinations.clone());
        let relay = Relay::new(claims, options.clock.clone(), ends);
        (relay, is_needed)
    }
}

/// Starts the tasks that look for work, and the poller that wakes them.
fn start_tasks(
    worker: &Worker,
    handing: DeliverySetup,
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
            .filter_map(|source| source.held_for)
            .fold(limits.lease, Duration::min),
        subscribers: Vec::new(),
        stop: stop.clone(),
    };
    let pending = poller.subscribe(
        WorkKind::Events,
        wake.sibling(),
        longest_lease(&options.sources, limits),
    );
    let watchdog = Watchdog::new(worker.claims.clone(), options.clock.clone(), pending);
    let mut tasks = vec![supervisor.spawn("watchdog", watchdog, Watchdog::run)];
    if options.workers > 0 {
        poller.subscribe(WorkKind::Events, wake.clone(), Duration::ZERO);
        tasks.extend(
            (0..options.workers).map(|_| supervisor.spawn("worker", worker.clone(), Worker::run)),
        );
        let due = poller.subscribe(WorkKind::Replays, wake.sibling(), Duration::MAX);
        tasks.push(
            supervisor.spawn("replays", (worker.clone(), due), |(worker, due)| {
                worker.replay(due)
            }),
        );
    }
    let pull = options.relays.then(|| {
        let (relay, is_needed) = handing.relay(worker, options);
        let pull = Pull::new(&relay, handing.fetched);
        if is_needed {
            poller.subscribe(WorkKind::Messages, handing.relay, Duration::ZERO);
            let paused = poller.subscribe(WorkKind::Pauses, wake.sibling(), Duration::MAX);
            tasks.push(
                supervisor.spawn("relay", (relay, paused), |(relay, paused)| {
                    relay.run(paused)
                }),
            );
        }
        pull
    });
    tasks.push(supervisor.spawn("poller", poller, Poller::run));
    (tasks, pull)
}

/// Makes what all workers of a process share.
fn worker(
    store: &Store,
    options: &EngineOptions,
    wake: &Wake,
    handing: &DeliverySetup,
    stop: watch::Receiver<bool>,
) -> Worker {
    let (sources, limits) = (&options.sources, options.limits);
    let in_order = options.destinations.iter().filter(|of| of.in_order);
    Worker {
        claims: QueueConsumer {
            queue: &EVENTS,
            scheduler: FairScheduler::new(
                lines(sources, &options.retired),
                limits,
                longest_lease(sources, &limits),
            )
            .by_time(),
            store: store.clone(),
            limits,
            observer: options.observer.clone(),
            wake: wake.clone(),
            stop,
            node: fastrand::u64(..),
            count: Arc::new(AtomicU64::new(0)),
            store_error: Arc::default(),
            idle: IdleWorkers::default(),
        },
        sources: sources.clone(),
        clock: options.clock.clone(),
        forwarder: options.forwarder.clone(),
        in_order: Arc::new(in_order.map(|of| of.id.clone()).collect()),
        handing: handing.woken().into(),
    }
}

/// Checks what is configured against the store.
async fn check(store: &Store, options: &EngineOptions) -> Result<()> {
    // A process that only receives runs no effect, and may not even see their tables, unless its senders wait for them.
    let waits = options.sources.iter().any(|source| source.is_synchronous());
    if options.workers > 0 || waits {
        check_effects(store, &options.sources).await?;
    }
    options.sources.check_destinations(&options.destinations)?;
    check_retired(
        store,
        &options.sources,
        &options.destinations,
        &options.retired,
    )
    .await
}

async fn check_effects(store: &Store, sources: &Sources) -> Result<()> {
    for check in sources.iter().flat_map(|source| source.checks()) {
        for doubt in store.write(check).await? {
            tracing::warn!(target: "sekali::engine", "{doubt}");
        }
    }
    Ok(())
}

/// Refuses a configuration that lacks a source or a destination for which something is pending, unless that is listed as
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
                "{id} has pending events but is not configured; list it as retired to give them up"
            );
            return Err(Error::config("source", problem));
        }
    }
    for id in store.read(PendingDestinations).await? {
        let is_there = destinations.iter().any(|of| *of.id == *id);
        if !is_there && !retired.contains(&id) {
            let problem = format!(
                "messages wait for {id}, which is not configured; list it as retired to give them up"
            );
            return Err(Error::config("destination", problem));
        }
    }
    Ok(())
}

/// Lets the leases of a process that died run out at once.
struct TakeOver;

impl Transaction for TakeOver {
    type Output = u64;
    const STEP: &'static str = "take leases over";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<u64> {
        take_over_all(conn).await
    }
}
