//! Database servers: durability checks, connection and transaction timeouts, and notifications
//! between nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http::HeaderMap;
use sekali_db::error::{Error, Result};
use sekali_db::{Conn, Database, Setup, Store, StoreSettings, Transaction};
use sekali_engine::admit::identify::{Arrival, identify};
use sekali_engine::engine::{Engine, EngineOptions};
use sekali_engine::store::Ping;
use sekali_model::clock::Clock;
use sekali_model::error::chain;
use sekali_model::event::Delivery;
use sekali_model::limits::Limits;
use sekali_model::observer::Observer;
use sekali_sources::{Source, SourceDefinition, Sources};
use sekali_status::reports::ReadDepth;
use sekali_testkit::PATIENCE;
use sekali_testkit::mysql::{self, Flavor, MySql};
use sekali_testkit::postgres::{self, Postgres};
use sekali_testkit::proxy::Proxy;
use sekali_verify::NoDocuments;

use crate::support::{NEVER, eventually, limits};

fn options(url: &str) -> StoreSettings {
    StoreSettings {
        allow_unsafe_durability: true,
        ..StoreSettings::serving(Database::parse(url).unwrap())
    }
}

fn durable(url: &str) -> StoreSettings {
    StoreSettings {
        allow_unsafe_durability: false,
        ..options(url)
    }
}

async fn refused(options: StoreSettings) -> String {
    match Store::open(options).await {
        Ok(_) => panic!("it was opened"),
        Err(error) => chain(&error),
    }
}

async fn assert_refused_unless_allowed(url: &str, setting: &str) {
    let text = refused(durable(url)).await;
    assert!(
        text.starts_with("store.allow_unsafe_durability: "),
        "{text}"
    );
    assert!(
        text.contains(setting) && text.contains("may lose"),
        "{text}"
    );
    Store::open(options(url)).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn unsafe_durability_is_refused_unless_allowed_on_postgres() {
    // The shared server does not sync to disk.
    assert_refused_unless_allowed(&postgres::server().database(), "fsync").await;
    let pages = Postgres::start(&["full_page_writes=off"]);
    assert_refused_unless_allowed(&pages.database(), "full_page_writes").await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn unsafe_durability_is_refused_unless_allowed_on_mariadb() {
    let shared = mysql::server(Flavor::MariaDb).database();
    assert_refused_unless_allowed(&shared, "innodb_flush_log_at_trx_commit").await;
    let binary_log = MySql::start(Flavor::MariaDb, &["--log-bin=log", "--sync-binlog=0"]);
    assert_refused_unless_allowed(&binary_log.database(), "sync_binlog = 0").await;
}

struct QueryText(&'static str);

impl Transaction for QueryText {
    type Output = String;
    const STEP: &'static str = "ask";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<String> {
        let value = conn
            .query_value(self.0, &[])
            .await
            .map_err(|source| Error::Store {
                step: Self::STEP,
                source,
            });
        Ok(value?.unwrap())
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn commits_are_durable_whatever_the_role_says_on_postgres() {
    let server = Postgres::start(&["synchronous_commit=off"]);
    for (role, setting) in [("a", "off"), ("b", "local"), ("c", "remote_apply")] {
        let sql = format!(
            "create role {role} superuser login; alter role {role} set synchronous_commit = {setting}"
        );
        server.sql("postgres", &sql);
        let url = server.database().replace("postgres@", &format!("{role}@"));
        let store = Store::open(durable(&url)).await.unwrap();
        let commit = store.write(QueryText("select current_setting('synchronous_commit')"));
        let expected = match setting {
            "remote_apply" => setting,
            _ => "on",
        };
        assert_eq!(commit.await.unwrap(), expected, "of {setting}");
    }
}

async fn assert_fails_at_once(url: &str) {
    let patient = StoreSettings {
        connect_within: NEVER,
        ..options(url)
    };
    let text = tokio::time::timeout(PATIENCE, refused(patient)).await;
    let text = text.expect("it waits for the database");
    assert!(
        text.contains("not_there") || text.contains("denied"),
        "{text}"
    );
    assert!(
        !text.contains("password)") && !text.contains("wrong-password"),
        "{text}"
    );
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn permanent_connection_errors_fail_at_once_on_postgres() {
    assert_fails_at_once(&postgres::server().url("not_there")).await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn permanent_connection_errors_fail_at_once_and_hide_the_password_on_mariadb() {
    let server = mysql::server(Flavor::MariaDb);
    assert_fails_at_once(&server.url("not_there")).await;
    let url = server.url("mysql");
    assert_fails_at_once(&url.replace("fake-password", "wrong-password")).await;
}

#[tokio::test]
async fn waiting_for_an_unreachable_database_times_out() {
    let url = format!(
        "postgres://me:fake-secret@127.0.0.1:{}/x",
        sekali_testkit::free_port()
    );
    let within = Duration::from_millis(700);
    let began = Instant::now();
    let text = refused(StoreSettings {
        connect_within: within,
        ..options(&url)
    })
    .await;
    assert!(began.elapsed() >= within / 2);
    assert!(text.contains("could not be reached within 0.7 s"), "{text}");
    assert!(
        text.contains("postgres://127.0.0.1") && !text.contains("fake-secret"),
        "{text}"
    );
    let no_wait = StoreSettings {
        connect_within: Duration::ZERO,
        ..options(&url)
    };
    let text = refused(no_wait).await;
    assert!(text.contains("cannot be reached: "), "{text}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_database_that_starts_during_the_wait_is_used_on_postgres() {
    let server = Postgres::start(&[]);
    let url = server.database();
    let (folder, port) = server.kill();

    // The proxy only counts the tries.
    let proxy = Proxy::start(port);
    let patient = StoreSettings {
        connect_within: PATIENCE,
        ..options(&url.replace(&format!(":{port}/"), &format!(":{}/", proxy.port())))
    };
    let waiting = tokio::spawn(Store::open(patient));
    eventually("it has tried again", async || proxy.came() > 1).await;
    assert!(!waiting.is_finished());
    let _server = tokio::task::spawn_blocking(move || Postgres::resume(folder, port, &[]))
        .await
        .unwrap();
    waiting.await.unwrap().unwrap();
}

struct Sleep(&'static str);

impl Transaction for Sleep {
    type Output = ();
    const STEP: &'static str = "sleep";

    fn within(&self) -> Duration {
        Duration::from_millis(300)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        conn.now_ms().await.unwrap();
        conn.fetch_one(self.0, &[], |_| Ok(()))
            .await
            .map(drop)
            .map_err(|source| Error::Store {
                step: Self::STEP,
                source,
            })
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn hanging_transactions_are_killed_and_leak_no_connections_on_postgres() {
    let running = "select count(*) from pg_stat_activity where query like '%pg_sleep%' \
        and datname = current_database() and pid <> pg_backend_pid()";
    let url = postgres::server().database();
    assert_sleeps_are_killed(&url, "select pg_sleep(600)", running).await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn hanging_transactions_are_killed_and_leak_no_connections_on_mariadb() {
    let running = "select count(*) from information_schema.processlist where info like 'select sleep%' and db = database()";
    let url = mysql::server(Flavor::MariaDb).database();
    assert_sleeps_are_killed(&url, "select sleep(600)", running).await;
}

/// Runs `sleep` in many transactions, and waits until the query `running` counts none of them.
async fn assert_sleeps_are_killed(url: &str, sleep: &'static str, running: &str) {
    let store = Store::open(options(url)).await.unwrap();
    let sleeps = (0..30).map(|_| {
        let store = store.clone();
        tokio::spawn(async move { store.write(Sleep(sleep)).await })
    });
    for slept in sleeps.collect::<Vec<_>>() {
        assert!(slept.await.unwrap().is_err());
    }
    // The ping queues behind the requests that kill the statements.
    eventually("a ping works", async || store.read(Ping).await.is_ok()).await;
    eventually("no statement runs", async || query(url, running) == "0").await;
}

/// The database ends a transaction that idles for a lease. That frees the locks of a frozen node.
async fn assert_idles_for_a_lease(url: &str, setting: &'static str) {
    let options = StoreSettings {
        lease: Duration::from_secs(77),
        ..options(url)
    };
    let store = Store::open(options).await.unwrap();
    assert_eq!(store.write(QueryText(setting)).await.unwrap(), "77s");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_transaction_may_idle_for_a_lease_on_postgres() {
    let setting = "select current_setting('idle_in_transaction_session_timeout')";
    assert_idles_for_a_lease(&postgres::server().database(), setting).await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn a_transaction_may_idle_for_a_lease_on_mariadb() {
    let setting = "select concat(@@idle_transaction_timeout, 's')";
    assert_idles_for_a_lease(&mysql::server(Flavor::MariaDb).database(), setting).await;
}

/// Writes two rows. On the first run, the transaction is silently rolled back between them.
struct WriteTwoRows(AtomicBool);

impl Transaction for WriteTwoRows {
    type Output = ();
    const STEP: &'static str = "write two rows";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let store_error = |source| Error::Store {
            step: Self::STEP,
            source,
        };
        conn.script("insert into pairs values ('one')")
            .await
            .map_err(store_error)?;
        if !self.0.swap(true, Ordering::SeqCst) {
            conn.script("rollback").await.map_err(store_error)?;
        }
        conn.script("insert into pairs values ('other')")
            .await
            .map_err(store_error)
    }
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn a_transaction_that_the_server_aborts_midway_is_not_partly_committed_on_mariadb() {
    let url = mysql::server(Flavor::MariaDb).database();
    let store = Store::open(options(&url)).await.unwrap();
    let sql = "create table pairs (name varchar(9) primary key)".into();
    store.write(Setup { sql }).await.unwrap();
    store
        .write(WriteTwoRows(AtomicBool::new(false)))
        .await
        .unwrap();
    let pairs = query(&url, "select group_concat(name order by name) from pairs");
    assert_eq!(pairs.trim(), "one,other");
    // Single statements use autocommit again.
    store.read(Ping).await.unwrap();
    let open = "select count(*) from information_schema.innodb_trx t \
        join information_schema.processlist p on p.id = t.trx_mysql_thread_id where p.db = database()";
    eventually("no transaction is open", async || {
        // The server refreshes this list only after a time without any reader.
        tokio::time::sleep(mysql::lock_waits_pause()).await;
        query(&url, open) == "0"
    })
    .await;
}

fn query(url: &str, sql: &str) -> String {
    let text = if url.starts_with("postgres") {
        postgres::query(url, sql)
    } else {
        mysql::query(url, sql)
    };
    text.trim().to_owned()
}

struct Silent;

impl Observer for Silent {}

const SOURCE: &str = r#"
id = "docs"
unsigned = true
map = { event_id = "/id" }
"#;

async fn node(url: &str, workers: usize) -> Engine {
    node_of(url, workers, SOURCE).await
}

async fn node_of(url: &str, workers: usize, source: &str) -> Engine {
    let config: SourceDefinition = toml::from_str(source).unwrap();
    let source = Source::new(config, &|_| Ok(Vec::new())).unwrap();
    let store = Store::open(options(url)).await.unwrap();
    let options = EngineOptions {
        sources: Sources::new(vec![source]).unwrap(),
        retired: Vec::new(),
        limits: Limits {
            // Only a notification can wake a worker.
            poll: NEVER,
            ..limits()
        },
        clock: Clock::System,
        observer: Arc::new(Silent),
        workers,
        ..EngineOptions::new(Sources::default())
    };
    Engine::start(store, options).await.unwrap()
}

async fn admit(node: &Engine, id: &str) {
    let headers = HeaderMap::new();
    let body = format!(r#"{{"id":"{id}"}}"#).into();
    let source = node.sources().get("docs").unwrap();
    let now_ms = node.clock().now_ms();
    let request = sekali_verify::Request::post(&headers, &body);
    let Ok(verified) = source.verify(&request, now_ms, &NoDocuments) else {
        panic!("an unsigned source takes everything");
    };

    let arrival = Arrival {
        headers: &headers,
        url: None,
        now_ms,
    };
    let delivery = Delivery {
        event: identify(source, &verified, arrival).unwrap().remove(0),
        source: source.sender.clone(),
        received_at: now_ms,
        started: Instant::now(),
        remote_address: None,
        only_if_known: None,
    };
    node.admission().submit(delivery).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_node_that_stored_an_event_wakes_the_workers_of_another_on_postgres() {
    let server = postgres::server();
    let url = server.database();
    let name = url.rsplit('/').next().unwrap().split('?').next().unwrap();
    let (receives, applies) = (node(&url, 0).await, node(&url, 1).await);
    let is_drained = async || receives.store().read(ReadDepth).await.unwrap().pending() == 0;
    let drained = async || eventually("the worker is woken", &is_drained).await;
    for number in 0..5 {
        admit(&receives, &format!("a-{number}")).await;
        drained().await;
    }
    // A listener whose connection was cut listens again.
    let cut = format!(
        "select pg_terminate_backend(pid) from pg_stat_activity where datname = '{name}' and query like 'LISTEN%'"
    );
    assert_eq!(server.sql("postgres", &cut).trim(), "t");
    admit(&receives, "b").await;
    drained().await;
    receives.stop(PATIENCE).await;
    applies.stop(PATIENCE).await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn an_effect_that_commits_fails_its_event_and_no_other_on_mariadb() {
    let url = mysql::server(Flavor::MariaDb).database();
    let store = Store::open(options(&url)).await.unwrap();
    for sql in [
        "create table pairs (name varchar(9) primary key)",
        "create procedure ends() begin insert into pairs values ('half'); commit; end",
    ] {
        store.write(Setup { sql: sql.into() }).await.unwrap();
    }
    let effects = r#"
        [[effect]]
        kind = "sql"
order = "none"
        condition = '.id == "bad"'
        statements = ["call ends()"]
        [[effect]]
        kind = "sql"
order = "none"
        statements = ["insert into pairs values (:id)"]
        parameters = { id = "/id" }
    "#;
    let node = node_of(&url, 1, &format!("{SOURCE}{effects}")).await;
    for id in ["bad", "good"] {
        admit(&node, id).await;
    }
    let statuses = "select group_concat(concat(event_id, ' ', processing_status) order by event_id) from webhook_inbox";
    eventually("only the bad one has failed", async || {
        query(&url, statuses) == "bad dead_letter,good processed"
    })
    .await;
    let why = query(
        &url,
        "select error_message from webhook_inbox where event_id = 'bad'",
    );
    assert!(why.contains("a statement committed"), "{why}");
    node.stop(PATIENCE).await;
}
