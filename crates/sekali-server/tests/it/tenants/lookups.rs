//! When the query runs, what it may do, and what happens if it fails.

use std::time::{Duration, Instant};

use super::{
    ACCEPTED, QUERY, TABLES, WRONG, assert_no_secret, config, pay, payment, platform, receiver,
    secret_of, sign_up,
};
use crate::support::steps::POLL;
use crate::support::{
    Connection, Database, Kind, Shop, Start, TestStore, assert_has, at_once, eventually, hook,
    now_ms, on_each_server, on_each_store,
};

on_each_store! {
    a_failing_query_asks_for_a_retry_and_shows_only_its_code;
    the_query_cannot_write;
    a_slow_query_is_ended;
    the_number_of_rows_is_limited;
}

on_each_server! {
    nothing_is_lost_if_the_database_stops_during_a_look_up;
}

const RETRY: &str = "503 unavailable key_unavailable";

/// Chooses a text by the kind of database.
fn pick<'t>(store: &TestStore, [sqlite, postgres, mysql]: [&'t str; 3]) -> &'t str {
    match store.kind {
        None => sqlite,
        Some(Kind::Postgres) => postgres,
        Some(Kind::MySql(_)) => mysql,
    }
}

fn with_query(start: Start, query: &str) -> Start {
    let config = start.read("sekali.toml").replace(QUERY, query);
    start.file("sekali.toml", config)
}

fn a_failing_query_asks_for_a_retry_and_shows_only_its_code(store: &TestStore) {
    // While a shop has `active = 2`, the query fails.
    // The messages of SQLite and PostgreSQL quote its secret.
    let quoting = pick(
        store,
        [
            "json_extract('{}', secret)",
            "secret::integer::text",
            "(select secret from shops)",
        ],
    );
    let query =
        format!("select id, case when active = 2 then {quoting} else secret end from shops");
    let shop = Shop::serve(store, with_query(receiver(store, &["a"], ""), &query));
    assert_eq!(pay(&shop.server, "a", "o1"), ACCEPTED);

    store.run(&format!(
        "insert into shops values ('b', '{}', null, 2)",
        secret_of("b")
    ));
    assert_eq!(pay(&shop.server, "b", "o1"), RETRY);
    // A shop that the kept result has needs no run.
    assert_eq!(pay(&shop.server, "a", "o2"), ACCEPTED);

    let code = format!(
        "failed with the error code {}:",
        pick(store, ["1", "22P02", "1242"])
    );
    shop.wait_for_status(&code);
    assert_eq!(
        shop.json("status")["problems"][0]["kind"],
        "secrets_query_failed"
    );
    let commands = [
        "status",
        "check",
        "doctor",
        "send --source shops --tenant a",
    ];
    for printed in commands
        .map(|command| shop.fails(command))
        .into_iter()
        .chain([shop.server.log()])
    {
        assert_has(&printed, &code);
        assert_no_secret(&printed);
    }

    store.run("update shops set active = 1");
    assert_eq!(pay(&shop.server, "b", "o1"), ACCEPTED);
    shop.wait_for_status("All is well");
}

fn the_query_cannot_write(store: &TestStore) {
    let start = receiver(store, &["a"], "");
    start.succeeds(&["migrate"]);
    let query = pick(
        store,
        [
            "delete from shops returning id, secret",
            "with gone as (delete from shops returning id, secret) select * from gone",
            "delete from shops",
        ],
    );
    assert_has(
        &with_query(start, query).fails(&["check"]),
        "it may not write",
    );
    assert_eq!(store.query("select count(*) from shops"), "1");
}

fn a_slow_query_is_ended(store: &TestStore) {
    let start = receiver(store, &["a"], "").with_real_timeouts();
    start.succeeds(&["migrate"]);
    let query = pick(
        store,
        [
            "with recursive n (i) as (select 1 union all select i + 1 from n) select max(i), 'x' from n",
            "select id, pg_sleep(600) from shops",
            "select id, sleep(60) from shops",
        ],
    );
    assert_has(
        &with_query(start, query).fails(&["check"]),
        "secrets_query: ran longer than 5 s",
    );
}

fn the_number_of_rows_is_limited(store: &TestStore) {
    let start = receiver(store, &[], "");
    start.succeeds(&["migrate"]);
    store.run("create table digits (d integer); insert into digits values (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)");
    store.run(
        "create view many as select a.d + 10 * b.d + 100 * c.d + 1000 * d.d + 10000 * e.d + 100000 * f.d as id \
         from digits a, digits b, digits c, digits d, digits e, digits f where f.d < 3",
    );

    let start = with_query(
        start,
        "select id, 'fake-secret-of-all' from many where id < 100000",
    );
    assert_has(
        &start.succeeds(&["check"]),
        "secrets_query returns 100000 tenants\n",
    );
    let config = start.read("sekali.toml").replace("100000", "200001");
    assert_has(
        &start.file("sekali.toml", config).fails(&["check"]),
        "returns more than 200000 rows",
    );
}

fn nothing_is_lost_if_the_database_stops_during_a_look_up(kind: Kind) {
    let mut database = Database::borrow(kind, &["node"]);
    database.sql(&format!("{TABLES} {}", sign_up(&["a"])));
    if kind == Kind::Postgres {
        database.sql("alter table shops owner to owners; alter table payments owner to owners");
    }
    let settings = format!(
        "url = {:?}\nallow_unsafe_durability = true",
        database.url("node")
    );
    let server = Start::new(&config(""))
        .store(&settings)
        .file("schema.sql", "select 1")
        .serve();
    assert_eq!(pay(&server, "a", "o1"), ACCEPTED);

    // The look-up for a new shop waits for a lock, and the server crashes under it.
    database.sql(&sign_up(&["b"]));
    let lock = database.session(database.pick(
        "begin; lock table shops;\nselect 1;\n",
        "lock tables shops write;\nselect 1;\n",
    ));
    let waiting = database.pick(
        "select count(*) from pg_stat_activity where query like 'select id, secret%' and wait_event_type = 'Lock'",
        "select count(*) from information_schema.processlist where info like 'select id, secret%'",
    );
    std::thread::scope(|scope| {
        let answer = scope.spawn(|| payment("b", "b", "o1").send(&server));
        eventually("the query waits", || database.count(waiting) > 0);
        database.crash();
        let answer = answer.join().unwrap();
        assert_eq!(answer.status, 503, "{}", answer.says());
        assert!(answer.header("retry-after").is_some());
    });
    drop(lock);
    for shop in ["a", "b", "nobody"] {
        assert_eq!(
            payment(shop, shop, "o2").send(&server).status,
            503,
            "{shop}"
        );
    }

    // The provider retries until it gets another answer, which must not be a refusal.
    database.resume();
    for (shop, order) in [("b", "o1"), ("b", "o2"), ("a", "o2")] {
        eventually("the retry is stored", || {
            let answer = payment(shop, shop, order).send(&server);
            assert!(
                matches!(answer.status, 200 | 202 | 503),
                "{}",
                answer.says()
            );
            answer.status != 503
        });
    }
    eventually("all are applied", || {
        database.count("select count(*) from payments where paid_by = shop_id") == 4
    });
    assert_eq!(database.count("select count(*) from webhook_inbox"), 4);
}

#[test]
fn a_removed_tenant_stops_although_no_request_fails() {
    let store = TestStore::sqlite();
    let shop = platform(&store, &["a"], "");
    assert_eq!(pay(&shop.server, "a", "o1"), ACCEPTED);

    store.run("update shops set active = 0");
    let removed = Instant::now();
    eventually("the shop is refused", || {
        let age = removed.elapsed();
        let answer = payment("a", "a", "o1").send(&shop.server);
        // This counts from before the request, so a busy machine cannot fail it.
        assert!(answer.status == 401 || age < Duration::from_secs(30));
        std::thread::sleep(Duration::from_millis(200));
        answer.status == 401
    });
}

#[test]
fn requests_that_wait_for_the_query_leave_memory_for_the_others() {
    let store = TestStore::sqlite();
    let start = receiver(&store, &["a"], "");
    let limits = "[server]\nmax_in_flight = '4MiB'\nmax_body = '1MiB'\n";
    let config = start.read("sekali.toml").replace("[server]\n", limits);
    let shop = Shop::serve(&store, start.file("sekali.toml", config));
    let large = |tenant: &str, order: &str| {
        let body = serde_json::json!({ "order": order, "by": "a", "version": 1, "text": "x".repeat(300_000) });
        hook(order, body.to_string())
            .to(&format!("shops/{tenant}"))
            .secret(&secret_of("a"))
    };
    assert_eq!(pay(&shop.server, "a", "o0"), ACCEPTED);

    // The forged requests come one after another, and none is read.
    // Together they are more than the whole budget.
    let mut waiting = Vec::new();
    for number in 1..=20 {
        let forged = large("nobody", "o1");
        let mut connection = Connection::open(shop.server.address());
        connection.write(&[forged.head(), forged.content()].concat());
        waiting.push(connection);
        assert_eq!(
            large("a", &format!("o{number}")).send(&shop.server).says(),
            ACCEPTED
        );
    }
    for mut connection in waiting {
        assert!(matches!(connection.read().unwrap().status, 401 | 503));
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_slow_query_still_finds_a_new_tenant_and_is_not_logged_on_postgres() {
    let store = TestStore::on(Kind::Postgres);
    let start = receiver(&store, &["a"], "");
    store.run(
        "create function decrypt(secret text, key text) returns text language plpgsql as $$ \
         begin raise warning 'decrypting %', secret; return secret; end $$",
    );
    let query = "select id, decrypt(secret, 'fake-secret-of-the-column') from shops, pg_sleep(2)";
    let shop = Shop::serve(&store, with_query(start, query));
    assert_eq!(pay(&shop.server, "a", "o1"), ACCEPTED);

    store.run(&sign_up(&["b"]));
    assert_eq!(pay(&shop.server, "b", "o1"), ACCEPTED);
    assert_no_secret(&shop.server.log());
}

#[test]
fn a_shutdown_closes_the_file_even_after_a_reload() {
    let store = TestStore::sqlite();
    let mut shop = platform(&store, &["a"], "");
    shop.server.reload();
    assert_eq!(pay(&shop.server, "a", "o1"), ACCEPTED);

    shop.server.terminate();
    assert!(shop.server.wait_ended().success());
    let log = format!("{}-wal", store.url.trim_start_matches("sqlite:"));
    assert!(!std::path::Path::new(&log).exists());
}

#[test]
fn a_reload_waits_until_its_new_query_runs() {
    let store = TestStore::sqlite();
    let shop = platform(&store, &["a"], "");
    shop.edit_config(QUERY, "select id, secret from stores");
    shop.server.signal("HUP");
    shop.wait_for_status("secrets_query: failed with the error code");
    assert_eq!(pay(&shop.server, "a", "o1"), ACCEPTED);

    store.run(&format!(
        "create table stores as select 'b' as id, '{}' as secret",
        secret_of("b")
    ));
    eventually("it has reloaded", || {
        shop.server.log().contains("configuration reloaded")
    });
    assert_eq!(pay(&shop.server, "a", "o2"), WRONG);
    assert_eq!(pay(&shop.server, "b", "o1"), ACCEPTED);
}

#[test]
fn a_tenant_costs_no_query_and_a_flood_one_run_a_second() {
    const QUERY_STEP: &str = "read secrets";
    let store = TestStore::sqlite();
    let shop = platform(&store, &["a"], "");
    let steps = &shop.server.steps;
    assert_eq!(pay(&shop.server, "a", "first"), ACCEPTED);

    // The query runs again if its result is older than half a minute.
    let (began, began_ms) = (Instant::now(), now_ms());
    for number in 0..20 {
        assert_eq!(pay(&shop.server, "a", &format!("o{number}")), ACCEPTED);
    }
    steps.wait_for_next(POLL);
    let runs = steps.count_after(began_ms, QUERY_STEP);
    assert!(
        runs as u64 <= began.elapsed().as_secs().div_ceil(30),
        "{runs}"
    );

    let (began, began_ms) = (Instant::now(), now_ms() - 1);
    at_once(100, |sender| {
        for round in 0..3 {
            let name = format!("unknown-{sender}-{round}");
            let status = payment(&name, &name, "o1").send(&shop.server).status;
            assert!(matches!(status, 401 | 429));
        }
    });
    let runs = steps.count_after(began_ms, QUERY_STEP) as u64;
    assert!(
        (1..=began.elapsed().as_secs() + 1).contains(&runs),
        "{runs}"
    );
}
