//! Fairness and isolation. Slow or failing events do not hold up other sources or the rest of their batch.

use std::collections::HashSet;
use std::time::Duration;

use sekali::Source;
use sekali::event::StoredAnswer;
use sekali::handler::{Event, Handled, Handler, HandlerError, Tx};

use super::faults::{REFUSES_POISON, SLOW};
use super::outbox::{self, FakePublisher, accept_all, destination, sent};
use super::support::{Options, Rig, docs, sources, titled, update};

const SOURCES: &str = r#"
[[source]]
id = "changing"
scheme = "timestamped"
secrets = ["test"]
batch = ["/*"]
[source.map]
event_id = "/id"
event_type = "/type"

[[source]]
id = "other"
scheme = "timestamped"
secrets = ["test"]
batch = ["/*"]
[source.map]
event_id = "/id"
event_type = "/type"
"#;

#[derive(serde::Deserialize)]
struct Work {
    takes_ms: u64,
    #[serde(default)]
    fails: bool,
}

/// Sleeps for as long as the event says, then fails if the event says so.
struct SleepingHandler;

impl Handler for SleepingHandler {
    type Payload = Work;

    async fn handle(&self, event: Event<Work>, _: &mut Tx<'_>) -> Handled {
        // On SQLite, a handler may only await its transaction, so this blocks instead.
        std::thread::sleep(Duration::from_millis(event.payload.takes_ms));
        if event.payload.fails {
            Err(HandlerError::retry("the event says so"))
        } else {
            Ok(StoredAnswer::ok())
        }
    }
}

fn work(id: &str, takes_ms: u64) -> String {
    format!(r#"{{"id":"{id}","type":"work","takes_ms":{takes_ms}}}"#)
}

fn failing(id: &str) -> String {
    format!(r#"{{"id":"{id}","type":"work","takes_ms":0,"fails":true}}"#)
}

/// Starts an engine and warms it up, so that the scheduler considers both sources fast.
async fn rig() -> Rig {
    let handled = |source: Source| source.handled_by(&["work"], SleepingHandler);
    let sources = sources(SOURCES).into_iter().map(handled).collect();
    let rig = Rig::with(sources, Options::default()).await;
    for round in ["a", "b", "c", "d", "e"] {
        for source in ["changing", "other"] {
            let quick = (0..50).map(|number| work(&format!("{source}-{round}{number}"), 0));
            send(&rig, source, quick).await;
        }
        rig.drain().await;
    }
    rig
}

/// Waits until every event has been tried.
async fn tried(rig: &Rig) {
    rig.until("all were tried", async || {
        let open = "select count(*) from webhook_inbox where processing_status in ('received', 'processing')";
        rig.column(open).await == "0"
    })
    .await;
}

/// Sends events in one request, so that they are queued together.
async fn send(rig: &Rig, source: &str, events: impl IntoIterator<Item = String>) {
    let events: Vec<String> = events.into_iter().collect();
    let request = rig.sign(source, format!("[{}]", events.join(",")));
    let group = rig.deliveries(source, request).unwrap();
    rig.engine.admission().admit_all(group).await.unwrap();
}

#[tokio::test]
async fn a_source_whose_effects_turn_slow_yields_to_others() {
    const SLOW_ONES: usize = 60;
    let rig = rig().await;
    let slow = (0..SLOW_ONES).map(|number| work(&format!("slow{number}"), 100));
    send(&rig, "changing", slow).await;
    send(&rig, "other", [work("quick", 0)]).await;
    rig.settled("quick", "processed").await;
    let left = "select count(*) from webhook_inbox where processing_status = 'received'";
    let left: usize = rig.column(left).await.parse().unwrap();
    assert!(
        left > SLOW_ONES / 3,
        "the slow ones were done first: {left} are left"
    );
    rig.drain().await;
    let again = "select count(*) from webhook_inbox where attempts > 1";
    assert_eq!(rig.column(again).await, "0");
}

/// Applies updates until the scheduler has learned their cost.
async fn warm_up(rig: &Rig) {
    for round in ["a", "b", "c", "d", "e"] {
        let quick = (0..50).map(|number| format!("{round}{number}"));
        send(rig, "docs", quick.map(|id| update(&id, &id, 1))).await;
        rig.drain().await;
    }
}

/// Returns updates of 40 documents. The document `last20` gets `title`.
fn last(title: &str) -> impl Iterator<Item = String> {
    (0..40)
        .map(|number| format!("last{number}"))
        .map(move |id| match id.as_str() {
            "last20" => titled(&id, &id, 1, title),
            _ => update(&id, &id, 1),
        })
}

#[tokio::test]
async fn a_hanging_event_rolls_its_batch_back_at_most_once() {
    let rig = Rig::start(&docs("batch = [\"/*\"]")).await;
    warm_up(&rig).await;
    rig.script(SLOW).await.unwrap();
    send(&rig, "docs", last("slow")).await;
    rig.settled("last20", "failed").await;
    rig.settled("last39", "processed").await;
    let rollbacks = rig.batches.rolled_back();
    assert!(rollbacks.len() <= 1, "rolled back: {rollbacks:?}");
}

#[tokio::test]
async fn a_failing_event_is_rolled_back_without_splitting_its_batch() {
    const MESSAGE: &str = "[[source.effect]]\nkind = \"message\"\nto = \"there\"\n\n";
    let publisher = FakePublisher::new(accept_all);
    let mut source = docs("batch = [\"/*\"]");
    source.insert_str(source.find("[[source.effect]]").unwrap(), MESSAGE);
    let rig = outbox::rig(&source, vec![destination("there", publisher.clone())]).await;
    warm_up(&rig).await;
    rig.script(REFUSES_POISON).await.unwrap();
    // A worker reports a batch only after its commit.
    let reported = async |events| {
        let has_all = async || rig.batches.applied().iter().sum::<usize>() >= events;
        rig.until("the batches are reported", has_all).await;
    };
    reported(5 * 50).await;
    let before = rig.batches.applied().len();
    send(&rig, "docs", last("poison")).await;
    sent(&rig).await;
    reported(5 * 50 + 39).await;
    assert_eq!(rig.status_and_reason("last20").await.0, "dead_letter");
    let rollbacks = rig.batches.rolled_back();
    assert!(rollbacks.len() <= 1, "rolled back: {rollbacks:?}");
    let applied = &rig.batches.applied()[before..];
    // Transactions have a time limit, so their number depends on the machine's load. A split batch would have 39 alone.
    let alone = applied.iter().filter(|size| **size == 1).count();
    assert!(alone < 20, "applied one by one: {applied:?}");
    assert_eq!(applied.iter().sum::<usize>(), 39);
    let delivered: HashSet<String> = publisher
        .taken()
        .into_iter()
        .map(|of| of.event_id)
        .collect();
    assert_eq!(delivered.len(), 5 * 50 + 39);
    assert!(!delivered.contains("last20"), "it was delivered");
}

#[tokio::test]
async fn a_source_that_fails_costs_others_nothing() {
    let rig = rig().await;
    send(&rig, "changing", [failing("first")]).await;
    rig.settled("first", "failed").await;
    for round in 0..5 {
        // Keep the worker busy while the other events arrive, so that it finds them together.
        send(&rig, "other", [work(&format!("long{round}"), 50)]).await;
        let quick = (0..30).map(|number| work(&format!("quick{round}-{number}"), 0));
        let failing = [failing(&format!("failing{round}"))];
        tokio::join!(send(&rig, "changing", failing), send(&rig, "other", quick));
        tried(&rig).await;
    }
    assert_eq!(rig.batches.rolled_back(), Vec::<usize>::new());
}

#[tokio::test]
async fn a_retried_event_runs_separately_from_new_ones() {
    const DAY_MS: i64 = 24 * 3_600_000;
    let rig = rig().await;
    send(&rig, "changing", [failing("failing")]).await;
    rig.settled("failing", "failed").await;
    for attempt in 2..6 {
        let (long, quick) = (format!("long{attempt}"), 0..30);
        send(&rig, "other", [work(&long, 50)]).await;
        let quick = quick.map(|number| work(&format!("quick{attempt}-{number}"), 0));
        rig.advance(DAY_MS);
        send(&rig, "changing", quick).await;
        rig.until("it was tried again", async || {
            rig.event("failing").await.attempts == attempt
        })
        .await;
        tried(&rig).await;
    }
    assert_eq!(rig.batches.rolled_back(), Vec::<usize>::new());
}
