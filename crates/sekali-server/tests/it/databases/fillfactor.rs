//! The inbox and the outbox fill their pages on PostgreSQL, also in a database that an earlier
//! release has created.

use std::io::Write as _;
use std::process::{Child, Stdio};

use sekali_testkit::postgres;

use crate::support::{Kind, ORDERS, Start, TestStore, assert_has, eventually, hook, order};

const OPTIONS: &str = "select string_agg(array_to_string(reloptions, ','), ' ' order by relname) from pg_class \
    where relname in ('webhook_inbox', 'webhook_outbox') and relkind = 'r'";
const RAISED: &str = "fillfactor=95 fillfactor=95";
const AS_RELEASED: &str = "fillfactor=50 fillfactor=50";

/// Returns a database with the options that 0.1.3 leaves, and its receiver.
fn released() -> (TestStore, Start) {
    let store = TestStore::on(Kind::Postgres);
    let start = store.receiver("", "");
    start.succeeds(&["migrate"]);
    assert_eq!(store.query(OPTIONS), RAISED);
    store.run("alter table webhook_inbox set (fillfactor = 50); alter table webhook_outbox set (fillfactor = 50)");
    (store, start)
}

/// Locks the inbox in an open transaction, until the returned client's input is closed.
fn lock_inbox(store: &TestStore, mode: &str) -> Child {
    let client = postgres::client_of(&store.url)
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    writeln!(
        client.stdin.as_ref().unwrap(),
        "begin; lock webhook_inbox in {mode} mode;"
    )
    .unwrap();
    let locks = "select count(*) from pg_locks where relation = 'webhook_inbox'::regclass \
        and database = (select oid from pg_database where datname = current_database())";
    eventually("the inbox is locked", || store.query(locks) == "1");
    client
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_migration_waits_for_no_writer_rewrites_nothing_and_keeps_the_version_on_postgres() {
    const UNCHANGED: &str =
        "select pg_relation_filenode('webhook_inbox'), (select max(version) from webhook_schema)";
    let (store, start) = released();
    let before = store.query(UNCHANGED);
    start.succeeds(&["events", "list"]);
    assert_eq!(
        store.query(OPTIONS),
        AS_RELEASED,
        "only `serve` and `migrate` change tables"
    );

    let mut writer = lock_inbox(&store, "row exclusive");
    start.succeeds(&["migrate"]);
    assert_eq!(
        (&*store.query(OPTIONS), store.query(UNCHANGED)),
        (RAISED, before)
    );
    writer.wait().unwrap();

    store.run("alter table webhook_inbox set (fillfactor = 51)");
    start.succeeds(&["migrate"]);
    assert_eq!(
        store.query(OPTIONS),
        "fillfactor=51 fillfactor=95",
        "an operator's value stays"
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_long_vacuum_only_postpones_it_on_postgres() {
    let (store, start) = released();
    let mut vacuum = lock_inbox(&store, "share update exclusive");
    for command in [&["migrate"][..], &["migrate", "--finish"]] {
        assert_has(&start.succeeds(command), "could not raise the fillfactor");
    }
    let mut server = start.serve();
    assert_has(&server.log(), "could not raise the fillfactor");
    assert_eq!(store.query(OPTIONS), AS_RELEASED);

    vacuum.wait().unwrap();
    server.restart();
    assert_eq!(store.query(OPTIONS), RAISED);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_role_that_does_not_own_the_tables_leaves_them_alone_on_postgres() {
    let (store, _) = released();
    let role = format!("user_{}", fastrand::u32(..));
    store.run(&format!(
        "create role {role} login; grant all on all tables in schema public to {role}"
    ));
    let settings = store.settings.replace("//postgres@", &format!("//{role}@"));
    let start = store.receiver("", "");
    let config = start
        .read("sekali.toml")
        .replace(&store.settings, &settings);

    let server = start.file("sekali.toml", config).serve();
    assert!(!server.log().contains("fillfactor"), "{}", server.log());
    assert_eq!(store.query(OPTIONS), AS_RELEASED);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn events_that_arrive_alone_fill_the_pages_of_a_schema_of_their_own_on_postgres() {
    const TABLE: &str = "create table if not exists orders (entity_id text primary key, status text, version bigint, last_event_id text)";
    let mut store = TestStore::on(Kind::Postgres);
    store.settings += "\nschema = 'sekali'";
    let server = store.receiver(ORDERS, TABLE).serve();
    assert_eq!(store.query(OPTIONS), RAISED);

    for version in 1..=150 {
        let reply = hook(&format!("e-{version}"), order("o", version, "paid")).send(&server);
        assert_eq!(reply.says(), "202 accepted");
        store.wait_applied();
        if version % 30 == 0 {
            store.run("vacuum sekali.webhook_inbox");
        }
    }

    // Another test's open transaction does not hold up a vacuum, since it is in another database.
    let filled = "select 100 * sum(pg_column_size(i.*)) / pg_relation_size('sekali.webhook_inbox') from sekali.webhook_inbox i";
    let percent: u32 = store.query(filled).parse().unwrap();
    assert!(percent > 55, "{percent} % of the inbox are rows");
}
