//! Delivery to Amazon SQS, simulated by `moto`.

use std::collections::BTreeSet;

use sekali_testkit::proxy::{Fault, Proxy};
use sekali_testkit::sqs::{LOGIN, Sqs, queue};

use super::{ORDERS, count, send, wait_sent};
use crate::support::{Server, Start, eventually, hook, order};

/// A source that does not read its bodies, so that they may be empty.
const PINGS: &str = "[[source]]
id = 'pings'
scheme = 'timestamped'
secrets = ['env:ORDERS_SECRET']
map.event_id = 'header:X-Webhook-Id'
effect = [{ kind = 'message', to = 'there' }]";

fn start(queue: &str, settings: &str) -> Server {
    let config = format!(
        "{ORDERS}\n[[source.effect]]\nkind = \"message\"\nto = \"there\"\n\n[[destination]]\nid = \"there\"\nkind = \"sqs\"\n \
         url = \"{queue}\"\ntimeout = \"5s\"\nretry = {{ base = \"200ms\", cap = \"500ms\", max_attempts = 100 }}\n{settings}\n"
    );
    let start = LOGIN
        .iter()
        .fold(Start::new(&config), |start, (name, value)| {
            start.env(name, value)
        });
    start.env("AWS_EC2_METADATA_DISABLED", "true").serve()
}

#[test]
#[ignore = "needs a stand-in for SQS"]
fn messages_wait_until_the_queue_exists() {
    let sqs = Sqs::start();
    let server = start(&queue(sqs.port(), "orders"), PINGS);
    send(&server, 0..10);
    eventually("there is no queue", || count(&server, "failed") > 0);
    sqs.create("orders");
    wait_sent(&server, 10);
    // SQS takes no more than a megabyte.
    let large = order("large", 1, &"x".repeat(1_200_000));
    assert_eq!(hook("large", large).send(&server).says(), "202 accepted");
    eventually("it is given up", || count(&server, "dead_letter") == 1);
    assert_eq!(
        hook("empty", "").to("pings").send(&server).says(),
        "202 accepted"
    );
    eventually("the empty one is given up", || {
        count(&server, "dead_letter") == 2
    });
    let taken = sqs.take("orders");
    let ids: BTreeSet<&String> = taken.iter().map(|(id, _)| id).collect();
    assert_eq!((taken.len(), ids.len()), (10, 10));
    assert!(taken[0].1.contains("\"status\":\"paid\""), "{taken:?}");
}

#[test]
#[ignore = "needs a stand-in for SQS"]
fn a_fifo_queue_drops_duplicates_and_accepts_a_replay() {
    let sqs = Sqs::start();
    sqs.create("orders.fifo");
    let proxy = Proxy::start(sqs.port());
    let mut server = start(&queue(proxy.port(), "orders.fifo"), "order = \"entity\"");
    // The queue stores the message, but its answer is lost.
    proxy.spoil(Fault::LoseAnswer(&["SendMessage"]));
    send(&server, 0..1);
    eventually("an answer was lost", || proxy.lost() > 0);
    server.kill9();
    proxy.resume();
    server.restart();
    wait_sent(&server, 1);
    assert_eq!(sqs.take("orders.fifo").len(), 1);
    let replayed = server.run(&["events", "replay", "e-0", "--force", "--yes"]);
    assert!(replayed.status.success(), "{replayed:?}");
    wait_sent(&server, 2);
    assert_eq!(sqs.take("orders.fifo").len(), 1, "it is another message");
}
