//! Despite faults, an entity's messages first arrive in outbox order.
//! A dead letter does not block later ones.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Write as _;
use std::time::Duration;

use sekali_testkit::nats::Nats;
use sekali_testkit::proxy::Proxy;
use sekali_testkit::rabbitmq::RabbitMq;

use super::{SECRET, http, listen, stored, take};
use crate::support::{Application, ORDERS, PATIENCE, Server, Start, asked, within};

const ENTITIES: usize = 200;

/// Returns the number of messages, which `SEKALI_MESSAGES` overrides.
fn messages() -> usize {
    asked("SEKALI_MESSAGES", 1000)
}

/// Starts a receiver with ordered delivery. Orders with the status `poison` cannot be delivered.
fn start(destination: &str) -> Server {
    let config = format!(
        "{ORDERS}\n[[source.effect]]\nkind = \"message\"\nto = \"there\"\n\
         transform = 'if .status == \"poison\" then error(\"it is poison\") else . end'\n\n\
         [[destination]]\nid = \"there\"\norder = \"entity\"\n\
         retry = {{ base = \"100ms\", cap = \"200ms\", max_attempts = 100 }}\n{destination}\n"
    );

    let mut events = String::new();
    for number in 0..messages() {
        let entity = number % ENTITIES;
        let version = number / ENTITIES + 1;
        // The first event of one entity.
        let status = if number == 7 { "poison" } else { "new" };
        let event = format!(
            r#"{{"event_id":"e-{number}","entity_id":"o-{entity}","source_version":{version},"status":"{status}"}}"#
        );
        writeln!(events, "{event}").unwrap();
    }

    Start::new(&config)
        .env("APPLICATION_SECRET", SECRET)
        .file("events.jsonl", events)
        .serve()
}

/// Sends all events, and calls `now_and_then` until all messages are finished.
fn run(server: &Server, mut now_and_then: impl FnMut()) {
    let url = server.url("/hooks/orders");
    let arguments = [
        "send",
        "--url",
        &url,
        "--secret",
        "env:ORDERS_SECRET",
        "--concurrency",
        "8",
    ];
    let sending = server.spawn(&[&arguments[..], &["events.jsonl"]].concat());
    let open = "select count(*) from webhook_outbox where processing_status in ('processed', 'dead_letter')";
    let patience = PATIENCE + Duration::from_secs(messages() as u64 / 50);
    within(patience, "all messages are done", || {
        now_and_then();
        std::thread::sleep(Duration::from_millis(100));
        server.count(open, &[]) == messages() as i64
    });
    drop(sending);
}

/// Compares the order of the received message ids with the outbox.
fn assert_in_order(server: &Server, taken: impl IntoIterator<Item = String>, given_up: usize) {
    let db = server.db();
    let sql = "select message_id, order_key from webhook_outbox \
               where processing_status = 'processed' order by seq";
    let mut statement = db.prepare(sql).unwrap();
    let keys: Vec<(String, i64)> = statement
        .query_map([], |row| {
            Ok((row.get::<_, String>(0)?, row.get::<_, i64>(1)?))
        })
        .unwrap()
        .map(Result::unwrap)
        .collect();
    assert_eq!(keys.len(), messages() - given_up);

    let mut expected: BTreeMap<i64, Vec<&String>> = BTreeMap::new();
    for (id, key) in &keys {
        expected.entry(*key).or_default().push(id);
    }
    let key_of: BTreeMap<&String, i64> = keys.iter().map(|(id, key)| (id, *key)).collect();

    let mut seen = HashSet::new();
    let mut found = BTreeMap::<i64, Vec<String>>::new();
    for id in taken {
        if seen.insert(id.clone()) {
            found.entry(key_of[&id]).or_default().push(id);
        }
    }

    assert_eq!(found.len(), ENTITIES);
    for (key, ids) in found {
        assert_eq!(ids.iter().collect::<Vec<_>>(), expected[&key]);
    }
}

#[test]
fn a_flaky_application_gets_messages_in_order() {
    let application =
        Application::answering(0, |request| match request["x-sekali-event-id"].as_str() {
            // Always refuse the first message of this entity.
            "e-11" => 410,
            _ if fastrand::u8(..) < 8 => 503,
            _ if fastrand::u8(..) < 8 => 409,
            _ => 204,
        });
    let server = start(&http(application.port()));
    run(&server, || {});
    let taken = application
        .asked()
        .into_iter()
        .filter(|request| request["answered"] == "204");
    assert_in_order(
        &server,
        taken.map(|mut one| one.remove("webhook-id").unwrap()),
        2,
    );
}

#[test]
#[ignore = "needs RabbitMQ"]
fn rabbitmq_gets_messages_in_order_over_connections_that_break() {
    let broker = RabbitMq::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(listen(&broker.url()));
    let proxy = Proxy::start(broker.port());
    let destination = format!(
        "kind = \"rabbitmq\"\n url = \"amqp://guest:guest@127.0.0.1:{}\"\nexchange = \"amq.topic\"\ntimeout = \"5s\"",
        proxy.port()
    );
    let server = start(&destination);
    run(&server, sometimes(|| proxy.cut()));
    let taken = runtime.block_on(take(&broker.url())).into_iter();
    assert_in_order(&server, taken.map(|(id, _)| id), 1);
}

#[test]
#[ignore = "needs NATS"]
fn nats_gets_messages_in_order_over_connections_that_break() {
    let nats = Nats::start();
    stored(nats.url());
    let proxy = Proxy::start(nats.port());
    let destination = format!(
        "kind = \"nats\"\n url = \"nats://127.0.0.1:{}\"\ntimeout = \"5s\"",
        proxy.port()
    );
    let server = start(&destination);
    run(&server, sometimes(|| proxy.cut()));
    assert_in_order(&server, stored(nats.url()), 1);
}

/// Cuts connections every 300 ms, for a limited time.
fn sometimes(cut: impl Fn() -> usize) -> impl FnMut() {
    let mut times = 0;
    move || {
        times += 1;
        if times % 3 == 0 && times < 30 {
            cut();
        }
    }
}
