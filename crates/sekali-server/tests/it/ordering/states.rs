//! A row with `states` shows its best payment attempt, whatever happens to the events afterwards.

use serde_json::json;

use crate::support::{Server, TestStore, assert_has, eventually, hook, on_each_store};

on_each_store! {
    every_order_of_arrival_shows_the_best_attempt: rule;
    a_second_provider_does_not_undo_a_payment;
    a_rule_that_is_added_later_learns_from_stored_events;
    an_attempt_without_its_payload_is_loud;
}

const STATES: &str = "
states.state = '/state'
states.order = ['pending', 'expired', 'paid', 'cancelled', 'refunded']
states.attempt = '/attempt'
states.paid = ['paid']
states.refunded = ['refunded']
states.failed = ['expired', 'cancelled']
states.keep_after_payment = false
";

const TABLE: &str = "create table if not exists orders (id varchar(40) primary key, state varchar(20), attempt varchar(20), receipt varchar(20))";

fn source(id: &str, settings: &str, states: &str) -> String {
    format!(
        "
[[source]]
id = '{id}'
scheme = 'timestamped'
secrets = ['env:ORDERS_SECRET']
map = {{ event_id = '/id', event_type = '/state', entity_id = '/order', occurred_at = '/at', time_unit = 'seconds' }}
{settings}
[[source.effect]]
kind = 'upsert'
table = 'orders'
key = {{ id = '/order' }}
columns = {{ state = '/state', attempt = '/attempt', receipt = {{ from = '/receipt', missing = 'keep' }} }}
{states}"
    )
}

/// Sends the event of a step such as `a paid 3`: the attempt, its state and its second.
/// Only a payment has a receipt.
fn send(server: &Server, source: &str, order: &str, step: &str) {
    let [attempt, state, second] = step.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{step}")
    };
    let id = format!("{order}-{attempt}-{state}");
    let at = 1_767_225_600 + second.parse::<i64>().unwrap();
    let mut body =
        json!({ "id": id, "order": order, "attempt": attempt, "state": state, "at": at });
    if state == "paid" {
        body["receipt"] = json!(format!("r{attempt}"));
    }
    let reply = hook(&id, body.to_string()).to(source).send(server);
    assert_eq!(reply.says(), "202 accepted");
}

fn play(store: &TestStore, server: &Server, source: &str, steps: &[&str]) -> String {
    for step in steps {
        send(server, source, "o", step);
        store.wait_applied();
    }
    store.query("select state, attempt, receipt from orders")
}

fn permutations<'s>(steps: &[&'s str]) -> Vec<Vec<&'s str>> {
    if steps.is_empty() {
        return vec![Vec::new()];
    }
    let starting_with = |index: usize| {
        let rest = [&steps[..index], &steps[index + 1..]].concat();
        let first = steps[index];
        permutations(&rest)
            .into_iter()
            .map(move |rest| [vec![first], rest].concat())
    };
    (0..steps.len()).flat_map(starting_with).collect()
}

fn every_order_of_arrival_shows_the_best_attempt(store: &TestStore) {
    let stories: [(&[&str], &str); 6] = [
        (
            &["a pending 1", "b pending 2", "a paid 3", "b expired 4"],
            "paid|a|ra",
        ),
        (
            &["a pending 1", "a paid 2", "a refunded 3", "b expired 4"],
            "refunded|a|ra",
        ),
        (&["a paid 1", "b paid 2", "b refunded 3"], "paid|a|ra"),
        (&["b pending 1", "a paid 2", "a cancelled 3"], "pending|b|"),
        (
            &["a pending 1", "a paid 1", "a refunded 1"],
            "refunded|a|ra",
        ),
        (&["a expired 1", "b expired 2", "c expired 3"], "expired|c|"),
    ];
    let config = source("shop", "", STATES);
    let mut nodes = vec![store.receiver(&config, TABLE).serve()];
    nodes.extend(store.kind.map(|_| store.receiver(&config, TABLE).serve()));
    // One round sends a step of every order, so that some are applied alone and some together.
    for round in 0..4 {
        for (story, (steps, _)) in stories.iter().enumerate() {
            for (number, steps) in permutations(steps).iter().enumerate() {
                if let Some(step) = steps.get(round) {
                    send(
                        &nodes[(number + round) % nodes.len()],
                        "shop",
                        &format!("{story}-{number}"),
                        step,
                    );
                }
            }
        }
        if round % 2 == 0 {
            store.wait_applied();
        }
    }
    let check = |when: &str| {
        store.wait_applied();
        for (story, (steps, row)) in stories.iter().enumerate() {
            let rows = format!(
                "select state, attempt, receipt, count(*) from orders where id like '{story}-%' group by state, attempt, receipt"
            );
            assert_eq!(
                store.query(&rows),
                format!("{row}|{}", permutations(steps).len()),
                "{when}: {steps:?}"
            );
        }
    };
    check("applied");
    let start = &nodes[0].start;
    start.succeeds(&[
        "events",
        "replay",
        "--source",
        "shop",
        "--force",
        "--yes",
        "--because",
        "test",
        "--wait",
    ]);
    check("replayed");
    store.run(
        "update orders set state = 'wrong', attempt = 'z', receipt = 'rz' where id not like '5-%'",
    );
    start.succeeds(&["rebuild", "orders", "--yes"]);
    check("rebuilt");
}

fn a_second_provider_does_not_undo_a_payment(store: &TestStore) {
    let config = source("one", "", STATES) + &source("two", "", STATES);
    let server = store.receiver(&config, TABLE).serve();
    assert_eq!(play(store, &server, "one", &["a paid 1"]), "paid|a|ra");
    assert_eq!(
        play(store, &server, "two", &["a pending 2", "a expired 3"]),
        "paid|a|ra"
    );
    assert_eq!(play(store, &server, "two", &["b pending 4"]), "paid|a|ra");
    assert_eq!(
        play(store, &server, "one", &["a cancelled 5"]),
        "pending|b|"
    );
}

fn a_rule_that_is_added_later_learns_from_stored_events(store: &TestStore) {
    let server = store.receiver(&source("shop", "", ""), TABLE).serve();
    assert_eq!(
        play(store, &server, "shop", &["a paid 1", "b expired 2"]),
        "expired|b|ra"
    );
    let config = server.start.read("sekali.toml").replacen(
        "kind = 'upsert'",
        &format!("kind = 'upsert'{STATES}"),
        1,
    );
    std::fs::write(server.folder().join("sekali.toml"), config).unwrap();
    server.reload();
    assert_eq!(play(store, &server, "shop", &["c pending 3"]), "paid|a|ra");
}

fn an_attempt_without_its_payload_is_loud(store: &TestStore) {
    let config = format!(
        "retention = {{ payloads = '1s', audit = '1s' }}\n{}",
        source("shop", "", STATES)
    );
    let server = store.receiver(&config, TABLE).serve();
    assert_eq!(
        play(store, &server, "shop", &["a paid 1", "b paid 2"]),
        "paid|b|rb"
    );
    eventually("the payloads are pruned", || {
        server.start.succeeds(&["prune"]);
        store.query("select count(*) from webhook_payloads") == "0"
    });
    assert_eq!(
        play(store, &server, "shop", &["c expired 3"]),
        "paid|b|rb",
        "the states outlive their payloads"
    );
    assert_eq!(play(store, &server, "shop", &["b refunded 4"]), "paid|b|rb");
    assert_has(
        &server.start.succeeds(&["events", "show", "o-b-refunded"]),
        "payload_missing",
    );
}

#[test]
fn an_explicit_rank_comes_before_the_states() {
    for (settings, row) in [
        ("", "paid|a|ra"),
        ("rank = ['paid', 'pending']", "pending|a|ra"),
    ] {
        let store = TestStore::sqlite();
        let server = store
            .receiver(&source("shop", settings, STATES), TABLE)
            .serve();
        assert_eq!(
            play(&store, &server, "shop", &["a paid 1", "a pending 1"]),
            row
        );
    }
}

#[test]
fn an_erasure_leaves_no_attempt_behind() {
    let store = TestStore::sqlite();
    let server = store.receiver(&source("shop", "", STATES), TABLE).serve();
    send(&server, "shop", "order-of-jane", "janes-card paid 1");
    store.wait_applied();
    server
        .start
        .succeeds(&["entities", "erase", "shop", "order-of-jane", "--yes"]);
    for table in store
        .query("select name from sqlite_schema where type = 'table' and name like 'webhook%'")
        .lines()
    {
        for column in store
            .query(&format!("select name from pragma_table_info('{table}')"))
            .lines()
        {
            let found = format!(
                "select count(*) from {table} where cast(\"{column}\" as text) like '%jane%'"
            );
            assert_eq!(store.query(&found), "0", "{table}.{column}");
        }
    }
}
