//! PostgreSQL behind PgBouncer.

use sekali_testkit::pgbouncer::PgBouncer;
use sekali_testkit::postgres::{self, Postgres};

use crate::examples::the_examples_work;
use crate::support::{Kind, Start, TestStore, assert_has, eventually, hook};
use crate::tenants;

const TRANSACTIONS: &str = "pool_mode = transaction";

/// Lists the settings left in a session, except those that PgBouncer resets itself.
const LEFTOVERS: &str = "select name from pg_settings where source = 'session' \
    and name not in ('application_name', 'client_encoding', 'DateStyle', 'TimeZone') \
    union all select name from pg_prepared_statements \
    union all select proname from pg_proc where pronamespace = pg_my_temp_schema() \
    union all select pg_listening_channels()";

fn behind(pooler: &PgBouncer, settings: &str) -> TestStore {
    let mut store = TestStore::on(Kind::Postgres);
    let pooled = store.settings.replace(&store.url, &pooler.url(&store.url));
    store.settings = format!("{pooled}\n{}", settings.replace("DIRECT", &store.url));
    store
}

/// Starts a pooler that gives each transaction the next of four sessions.
fn behind_transaction_pooler() -> (PgBouncer, TestStore) {
    let pooler = PgBouncer::start(
        postgres::server(),
        &[
            TRANSACTIONS,
            "default_pool_size = 4",
            "server_round_robin = 1",
        ],
    );
    let store = behind(&pooler, "pooler = 'transaction'\ndirect_url = 'DIRECT'");
    (pooler, store)
}

fn assert_nothing_leaked(pooler: &PgBouncer, store: &TestStore) {
    for _ in 0..4 {
        // PgBouncer refuses the option with which a test's client finds Sekali's schema.
        let mut client = postgres::client_of(&pooler.url(&store.url));
        let client = client.env_remove("PGOPTIONS").args(["-c", LEFTOVERS]);
        assert_eq!(sekali_testkit::run(client), "");
    }
}

#[test]
#[ignore = "needs PgBouncer"]
fn session_pooling_needs_no_setting() {
    the_examples_work(&behind(&PgBouncer::start(postgres::server(), &[]), ""));
}

#[test]
#[ignore = "needs PgBouncer"]
fn transaction_pooling_works_and_leaves_nothing_for_other_clients() {
    let (pooler, store) = behind_transaction_pooler();
    the_examples_work(&store);
    assert_nothing_leaked(&pooler, &store);
}

#[test]
#[ignore = "needs PgBouncer"]
fn a_mirror_works_behind_transaction_pooling() {
    let (pooler, store) = behind_transaction_pooler();
    crate::mirror::objects::the_server_fills_every_table_and_webhooks_keep_it_current(&store);
    assert_nothing_leaked(&pooler, &store);
}

#[test]
#[ignore = "needs PgBouncer"]
fn tables_move_to_their_own_schema_and_the_search_path_does_not_leak() {
    let (pooler, store) = behind_transaction_pooler();
    super::schemas::moves_there_and_back(&store);
    assert_nothing_leaked(&pooler, &store);
}

#[test]
#[ignore = "needs PgBouncer"]
fn a_transaction_pooler_is_recognised_before_anything_leaks() {
    let pooler = PgBouncer::start(postgres::server(), &[TRANSACTIONS]);
    let store = behind(&pooler, "");
    let receiver = store.receiver("", "");
    receiver.succeeds(&["check"]);
    assert_has(
        &receiver.fails(&["migrate"]),
        "store.direct_url: the schema has to be migrated",
    );
    for (direct, problem) in [
        (pooler.url(&store.url), "it leads to a transaction pooler"),
        (postgres::server().database(), "both must name one database"),
    ] {
        let wrong = Start::new("").store(&format!("{}direct_url = '{direct}'", store.settings));
        assert_has(&wrong.fails(&["migrate"]), problem);
    }
    assert_nothing_leaked(&pooler, &store);
}

#[test]
#[ignore = "needs PgBouncer"]
fn a_wait_for_a_row_is_recognised_and_uses_up_no_attempt() {
    const COUNTS: &str = r#"
        [[source]]
        id = "orders"
        unsigned = true
        map = { event_id = "/id" }
        retry = { max_attempts = 1 }
        effect = [{ kind = "sql", order = "none", no_row = "skip", statements = ["update counter set seen = seen + 1"] }]"#;
    let database = Postgres::start(&[]);
    let (pooler, url) = (
        PgBouncer::start(&database, &[TRANSACTIONS]),
        database.database(),
    );
    let settings = format!(
        "url = '{}'\npooler = 'transaction'\ndirect_url = '{url}'",
        pooler.url(&url)
    );
    let server = Start::new(COUNTS)
        .store(&settings)
        .file("schema.sql", "create table counter as select 0 as seen")
        .serve();
    let holder = sekali_testkit::Session::default();
    let locked = holder.query(
        || postgres::client_of(&url),
        "begin; update counter set seen = 10",
    );
    assert!(locked.is_some());
    assert_eq!(hook("e", r#"{"id":"e"}"#).send(&server).status, 202);
    eventually("the event names the lock", || {
        postgres::query(&url, "select error_message from webhook_inbox")
            .contains("a row of table counter is locked by session")
    });
    holder.close();
    let state = "select seen, attempts from counter, webhook_inbox";
    eventually("it is applied", || postgres::query(&url, state) == "1|1\n");
}

#[test]
#[ignore = "needs PgBouncer"]
fn a_slow_effect_is_stopped_without_ending_a_session_by_its_pid() {
    const SLOW: &str = r#"
        [[source]]
        id = "orders"
        unsigned = true
        map = { event_id = "/id" }
        retry = { max_attempts = 1 }
        effect = [{ kind = "sql", order = "none", statements = ["select pg_sleep(600)"] }]"#;
    let database = Postgres::start(&["log_statement=all"]);
    let (pooler, url) = (
        PgBouncer::start(&database, &[TRANSACTIONS]),
        database.database(),
    );
    let settings = format!(
        "url = '{}'\npooler = 'transaction'\ndirect_url = '{url}'",
        pooler.url(&url)
    );
    let server = Start::new(SLOW)
        .store(&settings)
        .file("schema.sql", "")
        .serve();
    assert_eq!(hook("e", r#"{"id":"e"}"#).send(&server).status, 202);
    let state = "select status_reason, (select count(*) from pg_stat_activity where wait_event = 'PgSleep') from webhook_inbox";
    eventually("the effect has ended", || {
        postgres::query(&url, state) == "effect_timeout|0\n"
    });
    let log = std::fs::read_to_string(database.process().log()).unwrap();
    // Other nodes may connect directly, and rely on notifications.
    assert_has(&log, "notify sekali_events");
    for statement in ["pg_terminate_backend", "LISTEN", "pg_temp"] {
        assert!(!log.contains(statement), "{statement}");
    }
}

#[test]
#[ignore = "needs PgBouncer"]
fn a_query_for_secrets_leaves_no_session_read_only() {
    let pooler = PgBouncer::start(postgres::server(), &[TRANSACTIONS]);
    let store = behind(&pooler, "pooler = 'transaction'\ndirect_url = 'DIRECT'");
    store.run(tenants::TABLES);
    let server = store.receiver(&tenants::config(""), "").serve();
    for shop in ["a", "b"] {
        store.run(&tenants::sign_up(&[shop]));
        assert_eq!(tenants::pay(&server, shop, "o1"), "202 accepted");
    }
    store.wait_applied();
    assert_nothing_leaked(&pooler, &store);

    let writing = server.start.read("sekali.toml").replace(
        "select id, secret from shops",
        "with gone as (delete from shops returning *) select id, secret from gone",
    );
    std::fs::write(server.folder().join("sekali.toml"), writing).unwrap();
    assert_has(&server.start.fails(&["check"]), "it may not write");
}
