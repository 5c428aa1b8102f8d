//! Ten incidents under load. `status`, `doctor`, the console, the gauge and an alert name each
//! cause, and return to healthy.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use crate::outages::disk::SmallDisk;
use crate::reconcile::{READ_KEY, STRIPE, StandIn};
use crate::support::{
    Application, Database, Kind, Start, TestStore, asked, assert_has, break_writes, eventually,
    hook, mend_writes, on_each_server, on_each_store, order,
};

mod causes;
mod certificate;
mod direct_alert;
mod disagreement;
mod watched;

use watched::{SOURCE, Watched};

#[test]
fn a_destination_is_down() {
    let answer = Arc::new(AtomicU16::new(204));
    let shared = answer.clone();
    let application = Application::answering(0, move |_| shared.load(Ordering::SeqCst));
    let store = TestStore::sqlite();
    let mut watched = Watched::start(&store.url, &to_billing(&application, ""));
    answer.store(503, Ordering::SeqCst);
    watched.expect("destination_unavailable", "billing", "billing unreachable");
    answer.store(204, Ordering::SeqCst);
    watched.expect_recovery("destination_unavailable");
    watched.finish(|sql| store.query(sql));
}

fn to_billing(application: &Application, more: &str) -> String {
    format!(
        "[[source.effect]]\nkind = 'message'\nto = 'billing'\n[[destination]]\nid = 'billing'\nkind = 'http'\n\
         url = 'http://127.0.0.1:{}/'\nsecret = 'env:APP_SECRET'\n{more}\n",
        application.port()
    )
}

#[test]
fn a_secret_is_wrong() {
    let store = TestStore::sqlite();
    let mut watched = Watched::start(&store.url, "");
    watched.load.set_secret("a-fake-secret-that-was-rotated");
    watched.expect("wrong_signatures", "orders", "had a wrong signature");
    std::fs::write(
        watched.server.folder().join("secret"),
        "a-fake-secret-that-was-rotated",
    )
    .unwrap();
    watched.server.start.succeeds(&["reload"]);
    watched.expect_recovery("wrong_signatures");
    watched.finish(|sql| store.query(sql));
}

#[test]
fn a_source_is_silent() {
    let store = TestStore::sqlite();
    let mut watched = Watched::start(
        &store.url,
        "[[source]]\nid = 'quiet'\nscheme = 'timestamped'\nsecrets = ['file:secret']\nmap.event_id = '/entity_id'\n",
    );
    let send = |id: &str| {
        assert_eq!(
            hook(id, order(id, 1, "paid"))
                .to("quiet")
                .send(&watched.server)
                .status,
            202
        )
    };
    // Its history has an event every two minutes, until three hours ago.
    (0..25).for_each(|number| send(&format!("q{number}")));
    store.run("update webhook_deliveries set received_at = received_at - 3 * 3600000 - 120000 * \
        (select count(*) from webhook_deliveries later where later.source = 'quiet' and later.id > webhook_deliveries.id) where source = 'quiet'");
    watched.expect("source_silent", "quiet", "quiet silent for 3 h");
    send("back");
    watched.expect_recovery("source_silent");
    watched.finish(|sql| store.query(sql));
}

on_each_server! {
    a_column_is_dropped: rule;
    no_server_runs: rule;
}

fn a_column_is_dropped(kind: Kind) {
    let store = TestStore::on(kind);
    let mut watched = Watched::start(&store.url, "");
    store.run("alter table orders drop column status");
    watched.expect("stalled", "orders", "no longer fits its table");
    assert_has(&watched.server.start.fails(&["doctor"]), "status");
    store.run("alter table orders add column status varchar(20)");
    watched.expect_recovery("stalled");
    watched.finish(|sql| store.query(sql));
    assert_eq!(store.query("select max(attempts) from webhook_inbox"), "1");
}

fn no_server_runs(kind: Kind) {
    let store = TestStore::on(kind);
    let mut watched = Watched::start(&store.url, "");
    watched.server.kill9();
    watched.expect_from_commands("no_server", "has crashed or cannot reach the database");
    watched.server.restart();
    watched.expect_alert("no_server", "no server ran for");
    watched.expect_recovery("no_server");
    watched.finish(|sql| store.query(sql));
}

#[test]
fn a_stopped_or_crashed_server_is_seen_at_once_on_sqlite() {
    let store = TestStore::sqlite();
    let mut watched = Watched::start(&store.url, "");
    watched.server.terminate();
    watched.server.wait_ended();
    assert_has(&watched.server.start.fails(&["status"]), "was stopped");
    // People start with `doctor && serve`.
    assert_has(
        &watched.server.start.succeeds(&["doctor"]),
        "no server is receiving",
    );
    watched.server.restart();
    assert_has(&watched.server.start.succeeds(&["status"]), "All is well");
    watched.server.kill9();
    assert_has(&watched.server.start.fails(&["status"]), "has crashed");
    watched.server.restart();
    watched.finish(|sql| store.query(sql));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_database_restarts_on_postgres() {
    let mut database = Database::borrow(Kind::Postgres, &["receiver"]);
    let mut watched = Watched::start_with(
        &database.url("receiver"),
        &SOURCE.replace("[source.map]", "sender_retries = false\n[source.map]"),
        Start::with_short_timings,
    );
    database.crash();
    watched.expect_from_commands("store_unavailable", "the database cannot be read");
    watched.expect_from_server("store_unavailable", "sekali", "database");
    watched.load.wait_for_refusals();
    database.resume();
    watched.expect_alert("store_unavailable", "got 503");
    // Its sender is not known to retry, so the problem outlasts the outage.
    watched.expect("deliveries_lost", "orders", "its sender does not retry");
    eventually("each 503 is recorded", || {
        let recorded = "select (select coalesce(sum(count), 0) from webhook_rejections where outcome = 'unavailable') \
            + (select count(*) from webhook_deliveries where outcome = 'unavailable')";
        database.count(recorded) == watched.load.refusals()
    });
    watched.expect_alert("store_unavailable.resolved", "resolved");
    watched.server.start.succeeds(&[
        "refusals",
        "settle",
        "orders",
        "--because",
        "they were resent",
    ]);
    watched.expect_recovery("deliveries_lost");
    watched.finish(|sql| database.sql(sql).trim().to_owned());
    assert!(
        watched
            .server
            .log()
            .matches("could not store deliveries")
            .count()
            <= 20,
        "errors are rate-limited"
    );
}

on_each_store! {
    one_failed_write_is_no_problem_once_the_database_works: rule;
}

fn one_failed_write_is_no_problem_once_the_database_works(store: &TestStore) {
    const WITHOUT_EFFECTS: &str = "[[source]]\nid = 'orders'\nscheme = 'timestamped'\nsecrets = ['env:ORDERS_SECRET']\nmap.event_id = 'header:X-Webhook-Id'\n";
    let server = store
        .receiver(WITHOUT_EFFECTS, "")
        .with_short_timings()
        .serve();
    let status = || String::from_utf8(server.run(&["status"]).stdout).unwrap();
    let delivery = hook("e-1", order("o-1", 1, "paid"));

    store.run(&break_writes(store.kind, "webhook_inbox"));
    eventually("the failure is reported", || {
        assert_eq!(delivery.send(&server).status, 503);
        status().contains("cannot store")
    });

    store.run(&mend_writes(store.kind, "webhook_inbox"));
    assert_eq!(delivery.send(&server).status, 202);
    eventually("the problem ends", || !status().contains("cannot store"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_disk_is_full_on_postgres() {
    let database = Database::start(Kind::Postgres, &["receiver"], &[]);
    let disk = SmallDisk::under(&database);
    let mut watched = Watched::start(&database.url("receiver"), "");
    disk.fill(&database);
    watched.expect_from_commands("store_unavailable", "space");
    watched.expect_from_server("store_unavailable", "sekali", "No space left");
    disk.free(&database);
    watched.expect_alert("store_unavailable", "store deliveries");
    watched.expect_recovery("store_unavailable");
    watched.finish(|sql| database.sql(sql).trim().to_owned());
}

#[test]
#[ignore = "needs root, to mount a small disk"]
fn the_disk_of_a_sqlite_file_is_full() {
    let store = TestStore::sqlite();
    let folder = std::path::Path::new(store.url.trim_start_matches("sqlite:"))
        .parent()
        .unwrap();
    let Some(_disk) = SmallDisk::at(folder) else {
        return println!(
            "no right to mount a disk; the test on PostgreSQL has a trigger for this case"
        );
    };
    let mut watched = Watched::start(&store.url, "");
    SmallDisk::add_ballast(folder);
    watched.load.wait_for_refusals();
    watched.expect_from_commands("store_unavailable", "full");
    watched.expect_from_server("store_unavailable", "sekali", "full");
    std::fs::remove_file(folder.join("ballast")).unwrap();
    watched.expect_alert("store_unavailable", "got 503");
    watched.expect_recovery("store_unavailable");
    watched.finish(|sql| store.query(sql));
}

#[test]
fn a_reload_fails() {
    let store = TestStore::sqlite();
    let mut watched = Watched::start(&store.url, "");
    let (path, good) = (
        watched.server.folder().join("sekali.toml"),
        watched.server.start.read("sekali.toml"),
    );
    // Only the operator's shell has the variable.
    watched.shell_env = Some(("TENANT_SECRET", "whsec_fake_of_a_new_tenant"));
    std::fs::write(
        &path,
        format!(
            "{good}[[source]]\nid = 'tenant'\npreset = 'stripe'\nsecrets = ['env:TENANT_SECRET']\n"
        ),
    )
    .unwrap();
    let (succeeded, said) = watched.run(&["reload"]);
    assert!(!succeeded && said.contains("TENANT_SECRET"), "{said}");
    watched.expect("config_not_loaded", "sekali", "TENANT_SECRET");
    std::fs::write(&path, good).unwrap();
    watched.expect_recovery("config_not_loaded");
    watched.finish(|sql| store.query(sql));
}

#[test]
fn an_event_is_a_dead_letter() {
    let store = TestStore::sqlite();
    let mut watched = Watched::start(&store.url, "");
    store.run("create trigger odd before insert on orders when new.status = 'odd' begin select raise(abort, 'too odd'); end");
    hook("odd", order("odd", 1, "odd")).send(&watched.server);
    watched.expect("event_dead_letter", "orders", "has 1 dead letter");
    store.run("drop trigger odd");
    watched.server.start.succeeds(&["events", "redrive", "odd"]);
    watched.expect_recovery("event_dead_letter");
    watched.finish(|sql| store.query(sql));
}

#[test]
fn an_api_key_has_expired() {
    let (store, api) = (TestStore::sqlite(), StandIn::start(&STRIPE));
    let shop = api.source(
        "reconcile.every = '1s'\nreconcile.margin = '1s'\nreconcile.start = '2020-01-01T00:00:00Z'",
    );
    let mut watched = Watched::start_with(&store.url, &format!("{SOURCE}{shop}"), |start| {
        crate::reconcile::with_secrets(start).with_short_timings()
    });
    api.set_keys(&[]);
    watched.expect("reconcile_failed", "shop", "401");
    api.set_keys(&[READ_KEY]);
    watched.expect_recovery("reconcile_failed");
    watched.finish(|sql| store.query(sql));
}

#[test]
fn events_that_keep_failing_are_a_problem_before_they_are_dead_letters() {
    let store = TestStore::sqlite();
    let mut watched = Watched::start(&store.url, "");
    store.run(&crate::support::break_writes(None, "orders"));
    watched.expect("event_failing", "orders", "keep");
    assert_has(&watched.server.start.fails(&["doctor"]), "integer overflow");
    store.run(&crate::support::mend_writes(None, "orders"));
    watched
        .server
        .start
        .succeeds(&["events", "redrive", "--status", "failed"]);
    watched.expect_recovery("event_failing");
    watched.finish(|sql| store.query(sql));
}

/// `./soak healthy` runs this for an hour.
#[test]
#[ignore = "needs PostgreSQL"]
fn healthy_traffic_with_deploys_and_single_retries_raises_no_alarm_on_postgres() {
    let seen = std::sync::Mutex::new(std::collections::HashSet::new());
    let application = Application::answering(0, move |asked| {
        let mut seen = seen.lock().unwrap();
        if seen.insert(asked["webhook-id"].clone()) && seen.len() % 10 == 0 {
            500
        } else {
            204
        }
    });
    let store = TestStore::on(Kind::Postgres);
    // With this delay, several messages always wait for their retry.
    let billing = to_billing(&application, "retry.base = '10s'");
    // The real timings, because those must raise no alarm.
    let mut watched = Watched::start_with(&store.url, &format!("{SOURCE}{billing}"), |start| start);
    let (path, first) = (
        watched.server.folder().join("sekali.toml"),
        watched.server.start.read("sekali.toml"),
    );
    let end = Instant::now() + Duration::from_secs(asked("SEKALI_HEALTHY_SECONDS", 30) as u64);
    for round in (0..).take_while(|_| Instant::now() < end) {
        match round % 20 {
            3 => {
                store.run("alter table orders add column copy varchar(20)");
                std::fs::write(
                    &path,
                    first.replace("columns = { ", "columns = { copy = '/status', "),
                )
                .unwrap();
                watched.server.start.succeeds(&["reload"]);
            }
            9 => {
                std::fs::write(&path, &first).unwrap();
                watched.server.start.succeeds(&["reload"]);
                store.run("alter table orders drop column copy");
            }
            15 => {
                watched.server.terminate();
                watched.server.wait_ended();
                watched.server.restart();
            }
            _ => std::thread::sleep(Duration::from_secs(1)),
        }
        assert_eq!(
            watched.server.start.succeeds(&["status"]),
            "All is well\n",
            "round {round}"
        );
    }
    watched.finish(|sql| store.query(sql));
    assert_eq!(watched.alerts(), "");
    assert_ne!(
        store.query("select count(*) from webhook_outbox where attempts > 1"),
        "0"
    );
}
