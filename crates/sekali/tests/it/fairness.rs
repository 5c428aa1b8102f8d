//! Fairness and isolation. Slow or failing events do not hold up other sources or the rest of their
//! batch.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use sekali_model::event::StoredAnswer;
use sekali_model::limits::Limits;
use sekali_sources::Source;
use sekali_sources::handler::{Event, Handled, Handler, HandlerError, Tx};

use super::faults::{REFUSES_POISON, SLOW};
use super::outbox::{self, FakePublisher, accept_all, destination, sent};
use super::support::steps::APPLY;
use super::support::{NEVER, Options, Rig, docs, limits, sources, store_name, titled, update};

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
    id: String,
    takes_ms: u64,
    #[serde(default)]
    fails: bool,
}

/// Records each event, sleeps for as long as the event says, then fails if the event says so.
#[derive(Clone, Default)]
struct SleepingHandler(Arc<Mutex<Vec<String>>>);

impl SleepingHandler {
    /// Returns the ids of the events that have begun, in order.
    fn begun(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

impl Handler for SleepingHandler {
    type Payload = Work;

    async fn handle(&self, event: Event<Work>, _: &mut Tx<'_>) -> Handled {
        self.0.lock().unwrap().push(event.payload.id);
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

/// Returns the bodies of this many events that take no time.
fn quick(prefix: &str, len: usize) -> Vec<String> {
    let body = |number| work(&format!("{prefix}-{number}"), 0);
    (0..len).map(body).collect()
}

/// Starts an engine and warms it up, so that the scheduler considers both sources fast.
///
/// It never polls. A retry that is due is thus claimed together with the next events that are
/// queued.
async fn rig(lease: Duration) -> (Rig, SleepingHandler) {
    let handler = SleepingHandler::default();
    let handled = |source: Source| source.handled_by(&["work"], handler.clone());
    let limits = Limits {
        lease,
        poll: NEVER,
        ..limits()
    };
    let options = Options {
        limits,
        ..Options::default()
    };
    let rig = Rig::with(sources(SOURCES).into_iter().map(handled).collect(), options).await;

    for round in 0..5 {
        for source in ["changing", "other"] {
            send(&rig, &[(source, quick(&format!("{source}{round}"), 50))]).await;
        }
        rig.drain().await;
    }
    rig.steps.idle().await;
    (rig, handler)
}

/// Waits until every event has been tried.
async fn tried(rig: &Rig) {
    let open = "select count(*) from webhook_inbox \
        where processing_status in ('received', 'processing')";
    rig.until_stored("all were tried", async || rig.column(open).await == "0")
        .await;
}

/// Stores events of one or more sources in one transaction, so that a worker finds them together.
async fn send(rig: &Rig, requests: &[(&str, Vec<String>)]) {
    let mut group = Vec::new();
    for (source, events) in requests {
        let request = rig.sign(source, format!("[{}]", events.join(",")));
        group.extend(rig.deliveries(source, request).unwrap());
    }
    rig.engine.admission().submit_all(group).await.unwrap();
}

#[tokio::test]
async fn a_source_whose_effects_turn_slow_yields_to_others() {
    // A claim ends after a third of a lease, and so after five slow events at most. On a slow
    // machine, it ends after fewer.
    const TAKES_MS: u64 = 50;
    const IN_ONE_CLAIM: usize = 5;
    let (rig, handler) = rig(Duration::from_millis(12 * TAKES_MS)).await;
    let slow = (0..20).map(|number| work(&format!("slow{number}"), TAKES_MS));
    send(&rig, &[("changing", slow.collect())]).await;
    rig.steps.running(APPLY).await;

    send(&rig, &[("other", vec![work("quick", 0)])]).await;
    let begun_before = handler.begun().len();
    rig.drain().await;

    // The handler of the quick event may have run before its sender had the answer.
    let order = handler.begun();
    let place = order.iter().position(|id| id == "quick").unwrap();
    let waited_for = place.saturating_sub(begun_before);
    assert!(waited_for <= IN_ONE_CLAIM, "it waited for {waited_for}");
    let again = "select count(*) from webhook_inbox where attempts > 1";
    assert_eq!(rig.column(again).await, "0");
}

/// Applies updates until the scheduler has learned their cost, and waits until the worker is idle.
async fn warm_up(rig: &Rig) {
    for round in ["a", "b", "c", "d", "e"] {
        let ids = (0..50).map(|number| format!("{round}{number}"));
        send(
            rig,
            &[("docs", ids.map(|id| update(&id, &id, 1)).collect())],
        )
        .await;
        rig.drain().await;
    }
    rig.steps.idle().await;
}

/// Returns updates of 40 documents. The one in the middle, `last20`, has the body `faulty`.
fn last(faulty: String) -> Vec<String> {
    let ids = (0..40).map(|number| format!("last{number}"));
    let mut bodies = Vec::from_iter(ids.map(|id| update(&id, &id, 1)));
    bodies[20] = faulty;
    bodies
}

#[tokio::test]
async fn a_hanging_event_rolls_its_batch_back_at_most_once() {
    // Only events of this type have a timeout that they can reach.
    const IMPATIENT: &str = "[[source.effect]]\nkind = 'upsert'\nwhen = ['doc.hangs']\n\
        timeout = '100ms'\ntable = 'docs'\nkey.entity = '/entity'\ncolumns.title = '/title'\n";
    let rig = Rig::start(&(docs("batch = [\"/*\"]") + IMPATIENT)).await;
    warm_up(&rig).await;
    rig.script(SLOW).await.unwrap();

    let hanging = titled("last20", "last20", 1, "slow").replace("doc.updated", "doc.hangs");
    let mut events = last(hanging);
    if store_name() != "sqlite" {
        // A server gets the rows of a batch together, under the longest timeout of their effects.
        for event in &mut events {
            *event = event.replace("doc.updated", "doc.hangs");
        }
    }
    send(&rig, &[("docs", events)]).await;
    tried(&rig).await;

    assert_eq!(rig.status_and_reason("last20").await.1, "effect_timeout");
    assert_eq!(rig.batches.rolled_back(), [40]);
    let processed = "select count(*) from webhook_inbox \
        where event_id like 'last%' and processing_status = 'processed'";
    let processed: usize = rig.column(processed).await.parse().unwrap();
    // On a busy server, some of the others may reach that timeout by themselves.
    let least = if store_name() == "sqlite" { 39 } else { 1 };
    assert!(processed >= least, "{processed}");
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

    let before = rig.batches.applied().len();
    let poison = titled("last20", "last20", 1, "poison");
    send(&rig, &[("docs", last(poison))]).await;
    sent(&rig).await;
    rig.steps.idle().await;

    assert_eq!(rig.status_and_reason("last20").await.0, "dead_letter");
    assert_eq!(rig.batches.rolled_back(), [40]);
    assert_eq!(rig.batches.applied()[before..], [39]);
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
    let (rig, _) = rig(limits().lease).await;
    send(&rig, &[("changing", vec![failing("first")])]).await;
    rig.settled("first", "failed").await;

    for round in 0..5 {
        let failing = ("changing", vec![failing(&format!("failing{round}"))]);
        let others = ("other", quick(&format!("quick{round}"), 30));
        send(&rig, &[failing, others]).await;
        tried(&rig).await;
    }
    assert_eq!(rig.batches.rolled_back(), [0; 0]);
}

#[tokio::test]
async fn a_retried_event_runs_separately_from_new_ones() {
    const DAY_MS: i64 = 24 * 3_600_000;
    let (rig, _) = rig(limits().lease).await;
    send(&rig, &[("changing", vec![failing("failing")])]).await;
    rig.settled("failing", "failed").await;

    for attempt in 2..6 {
        rig.steps.idle().await;
        rig.clock.advance(DAY_MS);

        // Events of two sources are not handed to the worker in memory, so a claim follows.
        let new = ("changing", quick(&format!("quick{attempt}"), 30));
        send(
            &rig,
            &[new, ("other", quick(&format!("other{attempt}"), 1))],
        )
        .await;
        rig.until_stored("it was tried again", async || {
            rig.event("failing").await.attempts == attempt
        })
        .await;
        tried(&rig).await;
    }
    assert_eq!(rig.batches.rolled_back(), [0; 0]);
}
