//! Adding the columns neither rewrites the inbox nor keeps other sessions from it.

use std::io::Write as _;
use std::process::Stdio;

use sekali_testkit::{mysql, postgres};

use crate::released::databases::load;
use crate::support::{Background, Kind, ORDERS, TestStore, eventually};

fn the_inbox_stays_usable_and_in_place(kind: Kind) {
    let store = TestStore::on(kind);
    load("0.1.1", &store);
    let (mut client, file, is_open, is_waiting) = match kind {
        Kind::Postgres => {
            store.run("grant update (processed_at) on webhook_inbox to pg_monitor");
            let sessions =
                "select count(*) from pg_stat_activity where datname = current_database()";
            (
                postgres::client_of(&store.url),
                "select pg_relation_filenode('webhook_inbox')".to_owned(),
                format!(
                    "{sessions} and state = 'idle in transaction' and query like '%from webhook_inbox%'"
                ),
                format!("{sessions} and wait_event_type = 'Lock'"),
            )
        }
        Kind::MySql(flavor) => {
            let tables = match flavor {
                mysql::Flavor::MariaDb => "innodb_sys_tables",
                mysql::Flavor::MySql => "innodb_tables",
            };
            (
                mysql::client_of(&store.url),
                format!("select table_id from information_schema.{tables} where name = concat(database(), '/webhook_inbox')"),
                "select count(is_used_lock(database()))".to_owned(),
                "select count(*) from information_schema.processlist where db = database() and state like '%metadata lock'".to_owned(),
            )
        }
    };
    let before = store.query(&file);

    // A long report holds a lock on the inbox, for which the migration has to wait.
    let mut report = Background(
        client
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let mut input = report.0.stdin.take().unwrap();
    writeln!(input, "begin; select count(*) from webhook_inbox;").unwrap();
    if matches!(kind, Kind::MySql(_)) {
        writeln!(input, "select get_lock(database(), 0);").unwrap();
    }
    eventually("the report runs", || store.query(&is_open) == "1");
    let start = store.receiver(ORDERS, "");
    let mut migrate = Background(
        start
            .command(&["migrate"])
            .stdout(Stdio::null())
            .spawn()
            .unwrap(),
    );
    eventually("the migration waits", || store.query(&is_waiting) == "1");
    std::thread::scope(|scope| {
        // If the migration stayed in the lock's queue, this would wait for the report.
        let write = scope.spawn(|| store.run("update webhook_inbox set attempts = attempts"));
        let _report = input;
        eventually("another session writes", || write.is_finished());
    });

    assert!(migrate.0.wait().unwrap().success());
    assert_eq!(store.query("select count(origin) from webhook_inbox"), "0");
    assert_eq!(store.query(&file), before, "the table was rewritten");
    if matches!(kind, Kind::Postgres) {
        let may_mark =
            "select has_column_privilege('pg_monitor', 'webhook_inbox', 'overtaken_at', 'update')";
        assert_eq!(store.query(may_mark), "t", "a role needs no new grant");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_inbox_stays_usable_and_in_place_on_postgres() {
    the_inbox_stays_usable_and_in_place(Kind::Postgres);
}

#[test]
#[ignore = "needs MariaDB"]
fn the_inbox_stays_usable_and_in_place_on_mariadb() {
    the_inbox_stays_usable_and_in_place(Kind::MARIADB);
}

#[test]
#[ignore = "needs MySQL"]
fn the_inbox_stays_usable_and_in_place_on_mysql() {
    the_inbox_stays_usable_and_in_place(Kind::MYSQL);
}
