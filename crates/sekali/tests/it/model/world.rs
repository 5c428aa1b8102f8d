//! The nodes of a run and their database.
//! Each node has its own runtime, so it can be killed at any point.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use http::HeaderMap;
use sekali_db::{Database, Schema, Setup, Store, StoreSettings};
use sekali_engine::admit::identify::{Arrival, identify};
use sekali_engine::engine::{Engine, EngineOptions};
use sekali_model::clock::Clock;
use sekali_model::event::Delivery;
use sekali_model::limits::Limits;
use sekali_model::observer::Observer;
use sekali_model::reason::Outcome;
use sekali_sources::{Source, Sources};
use sekali_status::reports::ReadDepth;
use sekali_testkit::PATIENCE;
use sekali_verify::NoDocuments;
use tokio::runtime::{Builder, Runtime};

use super::answers::Request;
use super::events::Body;
use super::injector::{CommitSide, FaultInjector};
use crate::partial::contacts;
use crate::support::{DOCS, NEVER, START_MS, TestDatabase, query, script, sources, store_name};

/// The number of nodes on a database server. On SQLite, a single node gets all deliveries.
pub(super) const NODES: usize = 3;
const LEASE: Duration = Duration::from_secs(30);
/// Each node's clock skew, in milliseconds.
const SKEWS: [i64; NODES] = [0, 600_000, -600_000];

const SOURCE: &str = r#"
[[source]]
id = "model"
unsigned = true
equal_version = "tie_break"
retry = { base = "100ms", cap = "1s", max_attempts = 1000 }
[source.map]
event_id = "/id"
event_type = "/type"
entity_id = "/entity"
version = "/version"
[[source.effect]]
kind = "upsert"
when = ["doc.updated"]
table = "docs"
key = { entity = "/entity" }
version_column = "version"
columns = { title = "/title", event = "event:id" }
[[source.effect]]
kind = "delete"
when = ["doc.deleted"]
table = "docs"
key = { entity = "/entity" }
version_column = "version"
"#;

const REFUSES: &str = "
    create trigger refuses_insert before insert on docs when new.title = 'refused' begin
        select raise(abort, 'refused'); end;
    create trigger refuses_update before update on docs when new.title = 'refused' begin
        select raise(abort, 'refused'); end;";

fn model_sources() -> Sources {
    Sources::new(sources(&[SOURCE, contacts::EFFECTS].concat())).unwrap()
}

struct Silent;

impl Observer for Silent {}

pub(super) struct World {
    seed: u64,
    db: TestDatabase,
    /// The database's clock.
    clock: Clock,
    /// Runs the test's own queries, independently of the nodes.
    runtime: Runtime,
    store: Option<Store>,
    nodes: Vec<Node>,
    claims: usize,
    /// Why deliveries were not admitted.
    pub(super) errors: Arc<Mutex<Vec<String>>>,
}

/// The pending outcomes of a request's events. `None` if the request goes unanswered.
type Answer = tokio::task::JoinHandle<Option<Vec<Outcome>>>;

/// A fault that hits a node's commits, some time after the requests are sent.
#[derive(Clone, Copy)]
pub(super) struct NodeFault {
    pub(super) node: usize,
    pub(super) after: Duration,
    pub(super) side: CommitSide,
}

struct Node {
    runtime: Runtime,
    engine: Engine,
    clock: Clock,
    injector: FaultInjector,
}

impl World {
    pub(super) fn start(seed: u64) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let mut world = Self {
            seed,
            db: TestDatabase::new(),
            clock: Clock::manual(START_MS),
            runtime,
            store: None,
            nodes: Vec::new(),
            claims: 0,
            errors: Arc::default(),
        };

        let made = world.runtime.block_on(async {
            let store = world
                .open(world.db.database.clone(), false, Schema::Make)
                .await;
            script(&store, DOCS).await;
            script(&store, REFUSES).await;
            script(&store, contacts::TABLE).await;
            store
        });
        world.store = Some(made);
        let node_count = if store_name() == "sqlite" { 1 } else { NODES };
        world.nodes = (0..node_count).map(|node| world.node(node)).collect();
        world
    }

    async fn open(&self, database: Database, exclusive: bool, schema: Schema) -> Store {
        let options = StoreSettings {
            clock: self.clock.clone(),
            exclusive,
            schema,
            lease: LEASE,
            allow_unsafe_durability: true,
            ..StoreSettings::serving(database)
        };

        let end = Instant::now() + PATIENCE;
        loop {
            match Store::open(options.clone()).await {
                Ok(store) => return store,
                // The crashed node has not released the file yet.
                Err(_) if exclusive && Instant::now() < end => {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                Err(error) => panic!("seed {}: {}", self.seed, sekali_model::error::chain(&error)),
            }
        }
    }

    fn node(&self, number: usize) -> Node {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let clock = Clock::manual(self.clock.now_ms() + SKEWS[number]);
        let options = EngineOptions {
            sources: model_sources(),
            retired: Vec::new(),
            limits: Limits {
                lease: LEASE,
                poll: Duration::from_millis(10),
                // Small batches make the workers contend.
                claim_len: 4,
                apply_len: 2,
                // The model holds whether or not a budget splits a batch.
                // A timeout would use up attempts.
                effect_timeout: NEVER,
                ..Limits::default()
            },
            clock: clock.clone(),
            observer: Arc::new(Silent),
            workers: 2,
            ..EngineOptions::new(Sources::default())
        };

        let is_file = matches!(self.db.database, Database::Sqlite(_));
        let (injector, database) = FaultInjector::wrap(&self.db.database);
        let engine = runtime.block_on(async {
            let store = self.open(database, is_file, Schema::Make).await;
            injector.install(&store).await;
            Engine::start(store, options).await.unwrap()
        });

        Node {
            runtime,
            engine,
            clock,
            injector,
        }
    }

    fn index(&self, node: usize) -> usize {
        node % self.nodes.len()
    }

    /// Sends all requests at once, and returns the outcomes of their events.
    ///
    /// No fault is injected, so every request must be answered.
    pub(super) fn deliver_all(&mut self, sent: Vec<Request>) -> Vec<Option<Vec<Outcome>>> {
        self.errors.lock().unwrap().clear();
        let outcomes = self.await_all(self.send(sent));
        let is_answered = outcomes.iter().all(Option::is_some);
        let errors = self.errors.lock().unwrap();
        assert!(is_answered, "seed {}, no trouble: {errors:?}", self.seed);
        drop(errors);
        outcomes
    }

    fn await_all(&self, answers: Vec<Answer>) -> Vec<Option<Vec<Outcome>>> {
        self.runtime.block_on(async {
            let mut outcomes = Vec::new();
            for answer in answers {
                let Ok(answer) = tokio::time::timeout(PATIENCE, answer).await else {
                    let errors = self.errors.lock().unwrap();
                    panic!("seed {}: a request has no answer: {errors:?}", self.seed);
                };
                outcomes.push(answer.unwrap_or_default());
            }
            outcomes
        })
    }

    fn send(&self, sent: Vec<Request>) -> Vec<Answer> {
        let send = |(node, bodies): Request| {
            let node = &self.nodes[self.index(node)];
            let source = node.engine.sources().get("model").unwrap();
            let now_ms = node.clock.now_ms();
            let deliveries = bodies
                .iter()
                .map(|body| delivery(source, body, now_ms))
                .collect();

            let admission = node.engine.admission().clone();
            let errors = self.errors.clone();
            node.runtime.spawn(async move {
                match admission.submit_all(deliveries).await {
                    Ok(receipts) => Some(receipts.iter().map(|receipt| receipt.outcome).collect()),
                    Err(error) => {
                        errors
                            .lock()
                            .unwrap()
                            .push(sekali_model::error::chain(&error));
                        None
                    }
                }
            })
        };
        sent.into_iter().map(send).collect()
    }

    /// Kills a node at a commit and restarts it. Its requests in flight go unanswered.
    pub(super) fn crash(
        &mut self,
        sent: Vec<Request>,
        fault: NodeFault,
    ) -> Vec<Option<Vec<Outcome>>> {
        let index = self.index(fault.node);
        let answers = self.send(sent);
        std::thread::sleep(fault.after);
        self.inject(index, fault.side);

        let node = self.nodes.remove(index);
        node.runtime.shutdown_timeout(PATIENCE);
        drop((node.engine, node.injector));

        let outcomes = self.await_all(answers);
        let node = self.node(index);
        self.nodes.insert(index, node);
        outcomes
    }

    /// Disrupts a node's commits for a moment. The node must recover on its own.
    pub(super) fn cut(
        &mut self,
        sent: Vec<Request>,
        fault: NodeFault,
    ) -> Vec<Option<Vec<Outcome>>> {
        let index = self.index(fault.node);
        let answers = self.send(sent);
        std::thread::sleep(fault.after);
        self.inject(index, fault.side);
        self.nodes[index].injector.disarm();
        self.await_all(answers)
    }

    /// Arms a node's injector and waits until it hits a commit.
    /// Then waits briefly for more hits, because the first may have been a worker's empty poll.
    fn inject(&self, index: usize, side: CommitSide) {
        const MORE: Duration = Duration::from_millis(20);
        let injector = &self.nodes[index].injector;
        let hits_before = injector.hits();
        let began = Instant::now();
        injector.arm(side);

        let has_hit = || injector.hits() != hits_before;
        let waits_for_more = || injector.hits() < hits_before + 3 && began.elapsed() < MORE;
        while !has_hit() || waits_for_more() {
            assert!(
                began.elapsed() < PATIENCE,
                "seed {}: nothing commits",
                self.seed
            );
            if began.elapsed() > MORE {
                // An idle node commits nothing by itself.
                self.nodes[index].engine.wake();
            }
            std::thread::sleep(Duration::from_micros(200));
        }
    }

    pub(super) fn restart(&mut self, node: usize) {
        let index = self.index(node);
        let node = self.nodes.remove(index);
        node.runtime.block_on(node.engine.stop(PATIENCE));
        // The proxy must outlive the runtime that uses it.
        drop((node.runtime, node.injector));
        let node = self.node(index);
        self.nodes.insert(index, node);
    }

    /// Leases every waiting event to a worker that never comes back.
    pub(super) fn claim_and_die(&mut self) {
        self.claims += 1;
        let until = self.clock.now_ms() + i64::try_from(LEASE.as_millis()).unwrap();
        let token = format!("gone-{}", self.claims);
        let chunks =
            format!("update webhook_parcels set lease_until = {until}, lease_holder = '{token}'");
        let scheduled = format!(
            "update webhook_inbox set processing_status = 'processing', attempts = attempts + 1, \
             lease_until = {until}, next_attempt_at = {until}, lease_holder = '{token}' \
             where processing_status in ('received', 'failed') and next_attempt_at is not null"
        );

        let store = self.store.as_ref().unwrap();
        self.runtime.block_on(async {
            for sql in [chunks, scheduled] {
                store.write(Setup { sql }).await.unwrap();
            }
        });
    }

    pub(super) fn jump(&self, by_ms: i64) {
        self.clock.advance(by_ms);
        for node in &self.nodes {
            node.clock.advance(by_ms);
            node.engine.wake();
        }
    }

    /// Advances the clock until nothing is pending.
    pub(super) fn drain(&self) {
        let store = self.store.as_ref().unwrap();
        let pending = || {
            self.runtime
                .block_on(store.read(ReadDepth))
                .unwrap()
                .pending()
        };

        let began = Instant::now();
        while pending() > 0 {
            assert!(
                began.elapsed() < PATIENCE,
                "seed {}: events stay pending",
                self.seed
            );
            self.jump(LEASE.as_millis().try_into().unwrap());
            // Each jump ends every lease. On a busy machine, a worker needs a longer pause to
            // commit anything.
            std::thread::sleep((began.elapsed() / 8).max(Duration::from_millis(10)));
        }
    }

    pub(super) fn rows(&self, sql: &str) -> Vec<Vec<String>> {
        let store = self.store.as_ref().unwrap();
        self.runtime.block_on(query(store, sql))
    }
}

fn delivery(source: &Arc<Source>, body: &Body, now_ms: i64) -> Delivery {
    let headers = HeaderMap::new();
    let body = body.json().into();
    let request = sekali_verify::Request::post(&headers, &body);
    let Ok(verified) = source.verify(&request, now_ms, &NoDocuments) else {
        panic!("an unsigned source takes everything");
    };

    let arrival = Arrival {
        headers: &headers,
        url: None,
        now_ms,
    };
    let mut identified = identify(source, &verified, arrival).unwrap();
    Delivery {
        event: identified.remove(0),
        source: source.sender.clone(),
        received_at: now_ms,
        started: Instant::now(),
        remote_address: None,
        only_if_known: None,
    }
}

/// The table that partial events fill.
impl World {
    pub(super) fn rebuild_contacts(&self) {
        self.runtime.block_on(contacts::rebuild(
            self.store.as_ref().unwrap(),
            &model_sources(),
            "contacts",
        ));
    }

    pub(super) fn replay_and_accept(&self) {
        self.runtime.block_on(contacts::replay_and_accept(
            self.store.as_ref().unwrap(),
            &model_sources(),
            &self.clock,
        ));
    }

    pub(super) fn wrong_contacts(&self) -> Vec<String> {
        self.runtime.block_on(contacts::mismatches(
            self.store.as_ref().unwrap(),
            "contacts",
        ))
    }
}
