//! The test rig: an engine with its own database and a manual clock.

use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use sekali_db::error::Result;
use sekali_db::{Database, Pooler, Setup, Store, StoreSettings};
use sekali_engine::engine::{Engine, EngineOptions};
use sekali_engine::store::Redrive;
use sekali_engine::store::replays::{ChooseReplayed, ReplayNamed, ReplayScope};
use sekali_model::clock::Clock;
use sekali_model::limits::Limits;
use sekali_model::observer::Observer;
use sekali_model::warning::{Accepted, WarningCode};
use sekali_sources::outbox::Destination;
use sekali_sources::{Source, Sources};
use sekali_status::reports::{EventHistory, EventRow, ReadDepth, ShowEvent};
use sekali_testkit::mysql::{self, Flavor};
use sekali_testkit::pgbouncer::PgBouncer;
use sekali_testkit::{PATIENCE, pause_after, postgres};
use tempfile::TempDir;

mod dialect;
mod hold;
mod recorded;
mod sql;
pub(crate) mod steps;
mod table;
mod wire;

pub(crate) use hold::settle;
pub(crate) use recorded::Recorded;
pub(crate) use sql::{query, script};
use steps::Steps;
pub(crate) use table::{DOCS, docs, source, sources, titled, update};
pub(crate) use wire::{Refused, Request};

/// 2026-12-01T00:00:00Z.
pub(crate) const START_MS: i64 = 1_796_083_200_000;
/// A limit that no test reaches, however slow the machine is.
pub(crate) const NEVER: Duration = Duration::from_hours(1);
/// The rig's lease. It also outlasts the jumps of a test's clock.
pub(crate) const LEASE: Duration = Duration::from_hours(14 * 24);

/// Returns the limits of a test's engine.
///
/// Budgets, timeouts and the renewal of leases follow real time, and not the test's clock. On a
/// slow machine they would split batches, or fail an event whose retry then waits for a clock that
/// stands still. So they are out of reach here. A test that is about one of them sets it.
pub(crate) fn limits() -> Limits {
    Limits {
        apply_budget: NEVER,
        effect_timeout: NEVER,
        lease: LEASE,
        poll: Duration::from_millis(20),
        // One transaction at a time makes the batch sizes predictable.
        admission_batches_at_once: 1,
        ..Limits::default()
    }
}

/// Waits until `holds` returns true, in a test that has no [`Rig`].
pub(crate) async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let started = Instant::now();
    while !holds().await {
        assert!(started.elapsed() < PATIENCE, "never came true: {what}");
        tokio::time::sleep(pause_after(started.elapsed())).await;
    }
}

/// A rig's settings, apart from its sources.
pub(crate) struct Options {
    pub(crate) setup: &'static str,
    pub(crate) workers: usize,
    pub(crate) limits: Limits,
    pub(crate) destinations: Vec<Destination>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            setup: DOCS,
            workers: 1,
            limits: limits(),
            destinations: Vec::new(),
        }
    }
}

/// Records the size of every admission and apply transaction.
#[derive(Default)]
pub(crate) struct Batches {
    admitted: Mutex<Vec<usize>>,
    applied: Mutex<Vec<usize>>,
    rolled_back: Mutex<Vec<usize>>,
}

impl Batches {
    /// Returns the sizes of the admission batches, in order.
    pub(crate) fn lens(&self) -> Vec<usize> {
        self.admitted.lock().unwrap().clone()
    }

    /// Returns the sizes of the committed apply batches.
    pub(crate) fn applied(&self) -> Vec<usize> {
        self.applied.lock().unwrap().clone()
    }

    /// Returns the sizes of the apply batches that were rolled back.
    pub(crate) fn rolled_back(&self) -> Vec<usize> {
        self.rolled_back.lock().unwrap().clone()
    }

    pub(crate) fn largest(&self) -> usize {
        self.admitted
            .lock()
            .unwrap()
            .iter()
            .copied()
            .max()
            .unwrap_or(0)
    }
}

impl Observer for Batches {
    fn admitted_batch(&self, len: usize) {
        self.admitted.lock().unwrap().push(len);
    }

    fn applied_batch(&self, len: usize) {
        self.applied.lock().unwrap().push(len);
    }

    fn rolled_back(&self, len: usize) {
        self.rolled_back.lock().unwrap().push(len);
    }
}

/// A running engine with its database and its clock.
pub(crate) struct Rig {
    pub(crate) engine: Engine,
    pub(crate) clock: Clock,
    pub(crate) batches: Arc<Batches>,
    pub(crate) steps: Arc<Steps>,
    limits: Limits,
    pub(crate) workers: usize,
    pub(crate) destinations: Vec<Destination>,
    test_db: TestDatabase,
}

/// A database without events, for one test.
pub(crate) struct TestDatabase {
    pub(crate) database: Database,
    /// The directory of the SQLite file.
    _dir: Option<TempDir>,
}

impl TestDatabase {
    /// Creates a database on the store that `SEKALI_TEST_STORE` names: `sqlite`, `postgres`,
    /// `mariadb` or `mysql`.
    pub(crate) fn new() -> Self {
        sekali_model::timings::lengthen_timeouts();
        let (database, dir) = match store_name().as_str() {
            "sqlite" => {
                let dir = TempDir::new().unwrap();
                let file = dir.path().join("test.db");
                copy_migrated_sqlite(&file);
                (Database::Sqlite(file), Some(dir))
            }
            "postgres" => (Database::Postgres(migrated_postgres()), None),
            "mariadb" => (
                Database::MySql(mysql::server(Flavor::MariaDb).database()),
                None,
            ),
            "mysql" => (
                Database::MySql(mysql::server(Flavor::MySql).database()),
                None,
            ),
            other => panic!("SEKALI_TEST_STORE={other}: write sqlite, postgres, mariadb or mysql"),
        };
        Self {
            database,
            _dir: dir,
        }
    }
}

impl Drop for TestDatabase {
    fn drop(&mut self) {
        match (&self.database, store_name().as_str()) {
            (Database::Sqlite(_), _) => {}
            (Database::Postgres(url), _) => postgres::server().discard(url),
            (Database::MySql(url), "mariadb") => mysql::server(Flavor::MariaDb).discard(url),
            (Database::MySql(url), _) => mysql::server(Flavor::MySql).discard(url),
        }
    }
}

/// Writes a file that has Sekali's tables. Copying them is cheaper than running the migrations.
fn copy_migrated_sqlite(file: &Path) {
    static TEMPLATE: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let folder = TempDir::new().unwrap();
        let file = folder.path().join("template.db");
        migrate(Database::Sqlite(file.clone()));
        std::fs::read(file).unwrap()
    });
    std::fs::write(file, &*TEMPLATE).unwrap();
}

/// Returns the URL of a new database that has Sekali's tables.
fn migrated_postgres() -> String {
    static TEMPLATE: LazyLock<String> = LazyLock::new(|| {
        let url = postgres::server().database();
        migrate(Database::Postgres(url.clone()));
        url
    });
    postgres::server().copy_of(&TEMPLATE)
}

/// Migrates a database, and closes its connections.
fn migrate(database: Database) {
    let mut settings = StoreSettings::serving(database);
    settings.allow_unsafe_durability = true;

    // The connections end with their runtime, which cannot run inside the test's.
    let open_and_close = || {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async { drop(Store::open(settings).await.unwrap()) });
    };
    std::thread::spawn(open_and_close).join().unwrap();
}

/// Returns the name of the store under test.
#[expect(
    clippy::disallowed_methods,
    reason = "the store is chosen for a whole run"
)]
pub(crate) fn store_name() -> String {
    std::env::var("SEKALI_TEST_STORE").unwrap_or_else(|_| "sqlite".to_owned())
}

impl Rig {
    /// Starts an engine with the `docs` table, one worker and the sources in the TOML `text`.
    pub(crate) async fn start(text: &str) -> Self {
        Self::with(sources(text), Options::default()).await
    }

    pub(crate) async fn with(sources: Vec<Source>, options: Options) -> Self {
        let test_db = TestDatabase::new();
        let clock = Clock::manual(START_MS);
        let steps = Arc::default();
        let store = open(&test_db, &clock, &steps).await;
        for sql in dialect::translated(options.setup) {
            store.write(Setup { sql }).await.unwrap();
        }

        let Options {
            limits,
            workers,
            destinations,
            ..
        } = options;
        let batches = Arc::default();
        let engine = Engine::start(
            store,
            EngineOptions {
                accepted: accept_all(),
                sources: Sources::new(sources).unwrap(),
                retired: Vec::new(),
                limits,
                clock: clock.clone(),
                observer: Arc::clone(&batches) as Arc<dyn Observer>,
                workers,
                destinations: destinations.clone(),
                ..EngineOptions::new(Sources::default())
            },
        );

        Self {
            engine: engine.await.unwrap(),
            clock,
            batches,
            steps,
            limits,
            workers,
            destinations,
            test_db,
        }
    }

    /// Stops the engine and starts a new one on the same database.
    pub(crate) async fn restart(self, sources: Vec<Source>, retired: &[&str]) -> Result<Self> {
        let options = self.engine_options(sources, retired);
        self.engine.stop(PATIENCE).await;
        let store = open(&self.test_db, &self.clock, &self.steps).await;
        let engine = Engine::start(store, options).await?;
        Ok(Self { engine, ..self })
    }

    /// Starts another engine on the same database.
    pub(crate) async fn second_node(&self, sources: Vec<Source>) -> Engine {
        let store = open(&self.test_db, &self.clock, &self.steps).await;
        Engine::start(store, self.engine_options(sources, &[]))
            .await
            .unwrap()
    }

    fn engine_options(&self, sources: Vec<Source>, retired: &[&str]) -> EngineOptions {
        EngineOptions {
            accepted: accept_all(),
            sources: Sources::new(sources).unwrap(),
            retired: retired.iter().map(|id| (*id).to_owned()).collect(),
            limits: self.limits,
            clock: self.clock.clone(),
            observer: Arc::clone(&self.batches) as Arc<dyn Observer>,
            workers: self.workers,
            destinations: self.destinations.clone(),
            ..EngineOptions::new(Sources::default())
        }
    }

    /// Waits until nothing is pending.
    pub(crate) async fn drain(&self) {
        self.until_stored("nothing is pending", async || {
            self.engine.store().read(ReadDepth).await.unwrap().pending() == 0
        })
        .await;
    }

    /// Waits until no event is due.
    pub(crate) async fn rest(&self) {
        let due = format!(
            "select seq from webhook_inbox where processing_status = 'processing' \
             or (processing_status in ('received', 'failed') \
             and coalesce(next_attempt_at, 0) <= {}) limit 1",
            self.clock.now_ms()
        );
        self.until_stored("nothing is due", async || self.query(&due).await.is_empty())
            .await;
    }

    /// Waits until an event has `status`.
    pub(crate) async fn settled(&self, id: &str, status: &str) -> EventRow {
        self.until_stored(&format!("{id} is {status}"), async || {
            self.event(id).await.status == status
        })
        .await;
        self.event(id).await
    }

    /// Waits until the database has a state. `holds` is asked again whenever a write has ended.
    pub(crate) async fn until_stored(&self, what: &str, mut holds: impl AsyncFnMut() -> bool) {
        let started = Instant::now();
        loop {
            let written = self.steps.next_write();
            if holds().await {
                return;
            }
            let left = PATIENCE.saturating_sub(started.elapsed());
            if left.is_zero() || tokio::time::timeout(left, written).await.is_err() {
                self.give_up(what).await;
            }
        }
    }

    /// Waits until `holds` returns true. It may look at anything, and may advance the clock.
    pub(crate) async fn until(&self, what: &str, mut holds: impl AsyncFnMut() -> bool) {
        let started = Instant::now();
        let clock_at_start = self.clock.now_ms();
        while !holds().await {
            if started.elapsed() > PATIENCE {
                self.give_up(what).await;
            }

            // If `holds` advances the clock, longer pauses would slow down the work itself.
            let waited = if self.clock.now_ms() == clock_at_start {
                started.elapsed()
            } else {
                Duration::ZERO
            };
            tokio::time::sleep(pause_after(waited)).await;
        }
    }

    async fn give_up(&self, what: &str) {
        let sql = "select event_id, processing_status, status_reason, attempts, next_attempt_at, \
            error_message from webhook_inbox order by seq desc limit 20";
        panic!("never came true: {what}; {:?}", self.query(sql).await);
    }

    /// Queues events again. With `force`, also those that are finished.
    pub(crate) async fn redrive(&self, seqs: Vec<i64>, force: bool) {
        let (store, sources) = (self.engine.store(), self.engine.sources());
        requeue(store, sources, seqs, force).await.unwrap();
        self.engine.wake();
    }

    /// Advances the clock and wakes the workers.
    pub(crate) fn advance(&self, by_ms: i64) {
        self.clock.advance(by_ms);
        self.engine.wake();
    }

    pub(crate) async fn event(&self, id: &str) -> EventRow {
        self.story(id).await.event
    }

    pub(crate) async fn story(&self, id: &str) -> EventHistory {
        let show = ShowEvent {
            id: id.to_owned(),
            source: None,
        };
        self.engine.store().read(show).await.unwrap()
    }

    /// Returns an event's status and reason.
    pub(crate) async fn status_and_reason(&self, id: &str) -> (String, String) {
        let event = self.event(id).await;
        (event.status, event.reason.unwrap_or_default())
    }
}

async fn open(test_db: &TestDatabase, clock: &Clock, steps: &Arc<Steps>) -> Store {
    static POOLER: LazyLock<PgBouncer> = LazyLock::new(|| {
        // Each test has its own database, whose idle sessions would fill the server.
        PgBouncer::start(
            postgres::server(),
            &["pool_mode = transaction", "server_idle_timeout = 2"],
        )
    });

    let mut settings = StoreSettings::serving(test_db.database.clone());
    settings.clock = clock.clone();
    settings.lease = NEVER;
    settings.step_listener = Some(steps.clone());
    // Test servers do not sync to disk.
    settings.allow_unsafe_durability = true;

    if is_pooled()
        && let Database::Postgres(url) = &test_db.database
    {
        settings.database = Database::Postgres(POOLER.url(url));
        settings.pooler = Pooler::Transaction;
        settings.direct = Some(test_db.database.clone());
    }
    open_when_released(settings).await
}

/// Opens a store. The threads of an engine that has just ended may still hold its SQLite file.
async fn open_when_released(settings: StoreSettings) -> Store {
    let began = Instant::now();
    loop {
        match Store::open(settings.clone()).await {
            Ok(store) => return store,
            Err(sekali_db::error::Error::Conflict { .. }) if began.elapsed() < PATIENCE => {
                tokio::time::sleep(pause_after(began.elapsed())).await;
            }
            Err(error) => panic!("{}", sekali_model::error::chain(&error)),
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the pooler is chosen for a whole run"
)]
pub(crate) fn is_pooled() -> bool {
    std::env::var_os("SEKALI_TEST_POOLER").is_some()
}

/// Accepts every error that can be accepted, since many tests show what such a setting does.
fn accept_all() -> Accepted {
    let codes = Vec::from_iter(WarningCode::ALL.iter().map(ToString::to_string));
    Accepted::parse(codes.iter().map(String::as_str)).unwrap()
}

/// Queues events again, and returns their number. With `force`, also those that are finished.
pub(crate) async fn requeue(
    store: &sekali_db::Store,
    sources: &Sources,
    seqs: Vec<i64>,
    force: bool,
) -> sekali_db::error::Result<usize> {
    if !force {
        return store.write(Redrive { seqs, note: None }).await;
    }
    let choose = ChooseReplayed {
        seqs,
        filter: None,
        scope: ReplayScope::AllEffects,
        may_repeat: true,
        sources: sources.clone(),
    };
    let note = "a test".to_owned();
    store.write(ReplayNamed { choose, note }).await
}
