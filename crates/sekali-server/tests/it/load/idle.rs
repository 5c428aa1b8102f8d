//! The database work of a node that is idle or lightly loaded.

use std::thread::sleep;
use std::time::Duration;

use sekali_testkit::postgres::Postgres;

use crate::support::{ORDERS, Server, Start, eventually, hook, order};

const TABLES: &str = "create table if not exists orders (entity_id varchar(99) primary key, status text, version bigint, last_event_id text)";

fn send(server: &Server, id: &str, version: i64) {
    assert_eq!(
        hook(id, order("o", version, "paid")).send(server).says(),
        "202 accepted"
    );
}

#[test]
fn an_event_takes_two_transactions_and_an_idle_node_polls_less_and_less_on_postgres() {
    let postgres = Postgres::start(&["shared_preload_libraries=pg_stat_statements"]);
    let sql = |sql: &str| postgres.sql("postgres", sql).trim().to_owned();
    sql("create extension pg_stat_statements");
    let calls = |like: &str| -> usize {
        sql(&format!("select coalesce(sum(calls), 0) from pg_stat_statements where query like '{like}' and query not like '%pg_stat_%'")).parse().unwrap()
    };
    let config = format!("{ORDERS}\n[[destination]]\nid = 'out'\nkind = 'file'\npath = 'out'");
    let server = Start::new(&config)
        .store(&format!("url = {:?}", postgres.database()))
        .file("schema.sql", TABLES)
        .serve();
    let mut sent = 0;
    // A busy machine may disturb a round, but nothing makes one cheaper than it is.
    eventually("an event needs no claim", || {
        sql("select pg_stat_statements_reset()");
        sent += 1;
        send(&server, &format!("e-{sent}"), sent);
        eventually("the event is applied", || calls("COMMIT") > 0);
        calls("%") <= 9 && calls("COMMIT") == 1
    });
    eventually("six seconds pass with one statement at most", || {
        sql("select pg_stat_statements_reset()");
        sleep(Duration::from_secs(6));
        calls("%") <= 1
    });
}

#[test]
fn messages_need_no_claim_and_share_their_results_on_postgres() {
    const EVENTS: usize = 5;
    let postgres = Postgres::start(&["shared_preload_libraries=pg_stat_statements", "fsync=off"]);
    let sql = |sql: &str| postgres.sql("postgres", sql).trim().to_owned();
    sql("create extension pg_stat_statements");
    let calls = |like: &str| -> usize {
        sql(&format!("select coalesce(sum(calls), 0) from pg_stat_statements where query like '{like}' and query not like '%pg_stat_%'")).parse().unwrap()
    };
    let config = format!(
        "{ORDERS}\n[[source.effect]]\nkind = 'message'\nto = 'out'\n[[destination]]\nid = 'out'\nkind = 'file'\npath = 'out'\norder = 'none'"
    );
    let url = postgres.database();
    let server = Start::new(&config)
        .store(&format!("url = {url:?}\nallow_unsafe_durability = true"))
        .file("schema.sql", TABLES)
        .serve();
    let mut sent = 0;
    eventually("a round takes few statements", || {
        sql("select pg_stat_statements_reset()");
        for _ in 0..EVENTS {
            sent += 1;
            send(&server, &format!("e-{sent}"), sent);
        }
        let recorded = "select count(*) from webhook_outbox where processing_status = 'processed' and attempts = 1";
        eventually("all are recorded", || {
            sekali_testkit::postgres::query(&url, recorded).trim() == sent.to_string()
        });
        calls("%webhook_outbox o join%") == 0 && calls("%update webhook_outbox set%") < EVENTS
    });
    assert_eq!(server.start.read("out").lines().count(), sent as usize);
}

#[test]
fn sqlite_checkpoints_only_after_its_log_has_grown() {
    let server = Server::start(ORDERS);
    let file = || std::fs::read(server.folder().join("sekali.db")).unwrap();
    let before = file();
    send(&server, "first", 1);
    sleep(Duration::from_millis(300));
    assert!(file() == before, "a few pages stay in the log");
    for version in 2..150 {
        send(&server, &format!("e-{version}"), version);
    }
    eventually("the log is copied", || file() != before);
}

#[test]
fn an_event_takes_two_commits_on_sqlite() {
    let server = Server::start(ORDERS);
    // The index of the log counts commits. Closing it here would drop this process's locks, so no connection is open meanwhile.
    let commits = || {
        let index = std::fs::read(server.folder().join("sekali.db-shm")).unwrap();
        u32::from_ne_bytes(index[8..12].try_into().unwrap())
    };
    let mut sent = 0;
    eventually("a round has no other commit", || {
        let before = commits();
        sent += 1;
        send(&server, &format!("e-{sent}"), sent);
        server.wait_applied();
        commits() - before == 2
    });
}
