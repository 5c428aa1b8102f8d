//! Delivery to real destinations, including brokers that restart, lack a queue or reject messages.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use amqprs::channel::{
    BasicAckArguments, BasicGetArguments, QueueBindArguments, QueueDeclareArguments,
};
use amqprs::connection::{Connection as Broker, OpenConnectionArguments};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sekali_testkit::free_port;
use sekali_testkit::nats::Nats;
use sekali_testkit::proxy::{Fault, Proxy};
use sekali_testkit::rabbitmq::RabbitMq;
use sekali_testkit::redis::Redis;
use sha2::Sha256;

use crate::support::{
    Application, ORDERS, Server, Start, assert_has, at_once, eventually, hook, order,
};

mod ordered;
mod settings;
#[cfg(feature = "sqs")]
mod sqs;

const SECRET: &str = "whsec_bm90LWEtcmVhbC1zZWNyZXQtZm9yLXRlc3Rz";

/// Starts a receiver that delivers every order to a destination.
fn start(destination: &str) -> Server {
    receiver(destination).serve()
}

fn receiver(destination: &str) -> Start {
    let effect = "[[source.effect]]\nkind = \"message\"\nto = \"there\"\n";
    let config = format!(
        "{ORDERS}\n{effect}\n[[destination]]\nid = \"there\"\nretry = {{ base = \"200ms\", cap = \"500ms\", \
         max_attempts = 100 }}\n{destination}\n"
    );
    Start::new(&config).env("APPLICATION_SECRET", SECRET)
}

fn send(server: &Server, ids: impl Iterator<Item = usize>) {
    for id in ids.map(|number| format!("e-{number}")) {
        let reply = hook(&id, order(&id, 1, "paid")).send(server);
        assert_eq!(reply.says(), "202 accepted", "{id}");
    }
}

/// Counts the messages with a status.
fn count(server: &Server, status: &str) -> i64 {
    let sql = "select count(*) from webhook_outbox where processing_status = ?1";
    server.count(sql, &[&status])
}

fn wait_sent(server: &Server, messages: i64) {
    eventually("every message is sent", || {
        count(server, "processed") == messages
    });
}

fn http(port: u16) -> String {
    format!(
        "kind = \"http\"\n url = \"http://127.0.0.1:{port}/events\"\nsecret = \"env:APPLICATION_SECRET\""
    )
}

#[test]
fn an_application_gets_signed_messages_and_the_same_one_after_a_crash() {
    let gate = Arc::new(Mutex::new(()));
    let closed = gate.lock().unwrap();
    let application = Application::answering(0, {
        let gate = gate.clone();
        move |_| gate.lock().map_or(500, |_| 204)
    });
    let mut server = start(&http(application.port()));
    send(&server, 0..1);
    eventually("the application was asked", || {
        application.asked().len() == 1
    });
    // The application has the message but has not answered yet.
    server.kill9();
    drop(closed);
    server.restart();
    wait_sent(&server, 1);
    let asked = application.asked();
    assert_eq!(asked.len(), 2, "{asked:?}");
    assert_eq!(asked[0]["webhook-id"], asked[1]["webhook-id"]);
    assert_eq!(asked[0]["idempotency-key"], asked[0]["webhook-id"]);
    assert_eq!(asked[0]["x-sekali-event-id"], "e-0");
    for asked in &asked {
        let (id, at, body) = (
            &asked["webhook-id"],
            &asked["webhook-timestamp"],
            &asked["body"],
        );
        assert_eq!(*body, order("e-0", 1, "paid"), "as it was received");
        let secret = STANDARD
            .decode(SECRET.trim_start_matches("whsec_"))
            .unwrap();
        let mut mac = Hmac::<Sha256>::new_from_slice(&secret).unwrap();
        mac.update(format!("{id}.{at}.{body}").as_bytes());
        let signature = STANDARD.encode(mac.finalize().into_bytes());
        assert_eq!(asked["webhook-signature"], format!("v1,{signature}"));
    }
}

#[test]
fn operators_can_inspect_and_resolve_pending_messages() {
    // A retry that came due before the pause could leave the message queued, and then it cannot be
    // discarded.
    let start = receiver(&http(free_port()));
    let config = start.read("sekali.toml");
    let config = config.replace("\"200ms\", cap = \"500ms\"", "\"1h\", cap = \"1h\"");
    let server = start.file("sekali.toml", config).serve();
    send(&server, 0..3);
    let says = |arguments: &[&str]| {
        let output = server.run(arguments);
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8(text).unwrap();
        (output.status.code().unwrap(), text)
    };
    let first = "select processing_status from webhook_outbox where seq = 1";
    eventually("the first failed", || {
        server.column(first, &[]) == ["failed"]
    });
    let pause = ["destinations", "pause", "there", "--because", "they move"];
    assert_eq!(says(&pause).0, 0);
    let (code, listed) = says(&["destinations", "list"]);
    assert_eq!(code, 0);
    assert!(
        listed.contains("paused") && listed.contains("they move"),
        "{listed}"
    );
    eventually("nobody tries them any more", || {
        count(&server, "processing") == 0
    });
    let (_, listed) = says(&["messages", "list"]);
    assert!(
        listed.contains("e-0") && listed.contains("refused"),
        "{listed}"
    );
    eventually("one is discarded", || {
        says(&["messages", "discard", "1"])
            .1
            .contains("1 message was discarded")
    });
    assert_eq!(count(&server, "discarded"), 1);
    for (arguments, code) in [
        (&["messages", "redrive"][..], 2),
        (&["messages", "list", "--to", "nobody"], 3),
        (&["destinations", "pause", "nobody"], 3),
        (&["destinations", "resume", "there"], 0),
        (&["destinations", "resume", "there"], 4),
    ] {
        assert_eq!(says(arguments).0, code, "{arguments:?}");
    }
    let pending = server.metric("sekali_outbox_pending{destination=\"there\"} ");
    assert!((1.0..=2.0).contains(&pending), "{pending}");
}

#[test]
fn a_file_has_a_line_for_each_message() {
    let server = start("kind = \"file\"\npath = \"events.jsonl\"");
    send(&server, 0..30);
    wait_sent(&server, 30);
    let file = std::fs::read_to_string(server.folder().join("events.jsonl")).unwrap();
    let ids = file.lines().map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        assert_eq!(line["body"]["entity_id"], line["entity_id"]);
        line["event_id"].as_str().unwrap().to_owned()
    });
    assert_eq!(ids.collect::<BTreeSet<_>>().len(), 30);
}

#[test]
#[ignore = "needs RabbitMQ"]
fn messages_wait_for_rabbitmq_and_for_a_queue() {
    let broker = RabbitMq::start();
    let destination = format!(
        "kind = \"rabbitmq\"\n url = \"{}\"\nexchange = \"amq.topic\"\ntimeout = \"5s\"",
        broker.url()
    );
    let server = start(&destination);
    send(&server, 0..20);
    // Without a queue, no message counts as sent.
    eventually("messages come back", || count(&server, "failed") > 0);
    assert_eq!(count(&server, "processed"), 0);
    let id = server
        .column("select destination from webhook_outbox", &[])
        .remove(0);
    let test = ["destinations", "test", &id];
    assert_has(
        &server.start.fails(&test),
        "no queue is bound for the routing key sekali.test",
    );
    assert_has(
        &start(&destination.replace("amq.topic", "new"))
            .start
            .fails(&test),
        "declare the exchange",
    );
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(listen(&broker.url()));
    wait_sent(&server, 20);
    let (folder, port) = broker.kill();
    send(&server, 20..60);
    let broker = RabbitMq::resume(folder, port);
    wait_sent(&server, 60);
    let taken = runtime.block_on(take(&broker.url()));
    let ids: BTreeSet<&String> = taken.iter().map(|(id, _)| id).collect();
    assert_eq!(ids.len(), 60, "{ids:?}");
}

#[test]
#[ignore = "needs RabbitMQ"]
fn silently_dropped_rabbitmq_connections_are_replaced() {
    let broker = RabbitMq::start();
    let proxy = Proxy::start(broker.port());
    let destination = format!(
        "kind = \"rabbitmq\"\n url = \"amqp://guest:guest@127.0.0.1:{}\"\nexchange = \"amq.topic\"\ntimeout = \"2s\"",
        proxy.port()
    );
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(listen(&broker.url()));
    let server = start(&destination);
    send(&server, 0..10);
    wait_sent(&server, 10);
    proxy.cut();
    send(&server, 10..20);
    wait_sent(&server, 20);
    // The connection stays open, and nothing comes over it any more.
    proxy.spoil(Fault::BlackHole);
    send(&server, 20..30);
    eventually("nobody confirms", || count(&server, "failed") > 0);
    proxy.resume();
    wait_sent(&server, 30);
    let taken = runtime.block_on(take(&broker.url()));
    let events: BTreeSet<&String> = taken.iter().map(|(_, body)| body).collect();
    assert_eq!(events.len(), 30);
    // A broker takes seconds to start, so these share it.
    settings::an_alarm_makes_no_duplicates(&broker);
    settings::rabbitmq_takes_encoded_logins_over_tls(&broker);
}

/// Declares a durable queue that receives every message.
async fn listen(url: &str) {
    let broker = Broker::open(&OpenConnectionArguments::try_from(url).unwrap())
        .await
        .unwrap();
    let channel = broker.open_channel(None).await.unwrap();
    let queue = QueueDeclareArguments::durable_client_named("orders");
    channel.queue_declare(queue).await.unwrap();
    let bind = QueueBindArguments::new("orders", "amq.topic", "#");
    channel.queue_bind(bind).await.unwrap();
}

/// Drains the queue, and returns the id and body of each message.
async fn take(url: &str) -> Vec<(String, String)> {
    let mut taken = Vec::new();
    while !take_some(url, &mut taken).await {
        // Unacknowledged messages are requeued when the connection closes.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    taken
}

/// Takes messages until the queue is empty, or until this client misses an answer, which it does
/// now and then.
async fn take_some(url: &str, taken: &mut Vec<(String, String)>) -> bool {
    let broker = Broker::open(&OpenConnectionArguments::try_from(url).unwrap())
        .await
        .unwrap();
    let channel = broker.open_channel(None).await.unwrap();

    let is_empty = loop {
        let get = BasicGetArguments::new("orders");
        let (found, properties, body) = match channel.basic_get(get).await {
            Ok(Some(found)) => found,
            Ok(None) => break true,
            Err(_) => break false,
        };
        assert_eq!(
            properties.delivery_mode(),
            Some(2),
            "it survives the broker"
        );
        let ack = BasicAckArguments::new(found.delivery_tag(), false);
        channel.basic_ack(ack).await.unwrap();
        let id = properties.message_id().unwrap().clone();
        taken.push((id, String::from_utf8(body).unwrap()));
    };

    let _ = broker.close().await;
    is_empty
}

/// Creates the JetStream stream for orders if it is missing, and returns the ids of its messages.
#[tokio::main(flavor = "current_thread")]
async fn stored(url: String) -> Vec<String> {
    let client = async_nats::connect(url).await.unwrap();
    let context = async_nats::jetstream::new(client);
    let config = async_nats::jetstream::stream::Config {
        name: "orders".into(),
        // The type of an event that has none.
        subjects: vec!["unknown".into()],
        ..Default::default()
    };
    let mut stream = context.get_or_create_stream(config).await.unwrap();
    let mut ids = Vec::new();
    for number in 1..=stream.info().await.unwrap().state.last_sequence {
        let message = stream.get_raw_message(number).await.unwrap();
        ids.push(message.headers.get("Nats-Msg-Id").unwrap().to_string());
    }
    ids
}

#[test]
#[ignore = "needs NATS"]
fn a_replay_passes_nats_deduplication_and_runs_once_if_requested_repeatedly() {
    let nats = Nats::start();
    stored(nats.url());
    let server = start(&format!("kind = \"nats\"\n url = \"{}\"", nats.url()));
    send(&server, 0..1);
    wait_sent(&server, 1);
    // Keep the server from starting the first replay before the others are requested.
    server.signal("STOP");
    let replay = |_| {
        server
            .run(&["events", "replay", "e-0", "--force", "--yes"])
            .status
    };
    let mut codes: Vec<_> = at_once(6, replay)
        .into_iter()
        .map(|status| status.code())
        .collect();
    server.signal("CONT");
    codes.sort_unstable();
    assert_eq!(codes, [0, 4, 4, 4, 4, 4].map(Some));
    wait_sent(&server, 2);
    let ids = stored(nats.url());
    assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), 2, "{ids:?}");
}

#[test]
#[ignore = "needs NATS"]
fn a_message_that_nats_rejects_is_given_up_and_the_rest_outlast_an_outage() {
    let nats = Nats::start();
    let destination = format!(
        "kind = \"nats\"\n url = \"{}\"\ntimeout = \"2s\"",
        nats.url()
    );
    let server = start(&destination);
    send(&server, 0..10);
    eventually("no stream takes them", || count(&server, "failed") > 0);
    stored(nats.url());
    wait_sent(&server, 10);
    // NATS accepts at most a megabyte. Later messages are not delayed.
    let large = order("large", 1, &"x".repeat(1_200_000));
    let reply = hook("large", large).send(&server);
    assert_eq!(reply.says(), "202 accepted");
    send(&server, 10..20);
    wait_sent(&server, 20);
    eventually("the large one is given up", || {
        count(&server, "dead_letter") == 1
    });
    let (folder, port) = nats.kill();
    send(&server, 20..50);
    let nats = Nats::resume(folder, port);
    wait_sent(&server, 50);
    assert_eq!(stored(nats.url()).len(), 50, "each once");
}

#[test]
#[ignore = "needs Redis"]
fn redis_gets_an_entry_for_each_message() {
    let redis = Redis::start(&["--appendonly", "yes", "--appendfsync", "always"]);
    let destination = format!(
        "kind = \"redis\"\n url = \"{}\"\ntimeout = \"2s\"",
        redis.url()
    );
    let server = start(&destination);
    send(&server, 0..20);
    wait_sent(&server, 20);
    let (folder, port) = redis.kill();
    send(&server, 20..40);
    let redis = Redis::resume(folder, port, &["--appendonly", "yes"]);
    wait_sent(&server, 40);
    let stream = redis.run(&["keys", "*"]);
    let entries = redis.run(&["xrange", &stream, "-", "+"]);
    let ids = entries.lines().filter(|line| line.starts_with("msg_"));
    assert_eq!(ids.collect::<BTreeSet<_>>().len(), 40);
    assert!(entries.contains("e-39"));
}
