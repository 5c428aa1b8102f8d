//! Work reaches a worker without a poll, and a poller that backs off still finds it.

use std::time::Instant;

use sekali_engine::engine::{Engine, EngineOptions};
use sekali_model::clock::Clock;
use sekali_model::limits::Limits;
use sekali_sources::Sources;
use sekali_sources::outbox::Destination;
use sekali_testkit::PATIENCE;

use super::outbox::{FakePublisher, accept_all, delivering_source, destination};
use super::support::steps::{APPLY, CLAIM, POLL};
use super::support::{NEVER, Options, Rig, docs, is_pooled, limits, sources, store_name, update};

/// Returns whether the store tells its nodes of work that another process has queued.
fn is_notified() -> bool {
    store_name() == "postgres" && !is_pooled()
}

/// Starts an engine that never polls, and waits until its workers are idle.
async fn never_polling(text: &str, workers: usize, destinations: Vec<Destination>) -> Rig {
    let limits = Limits {
        poll: NEVER,
        ..limits()
    };
    let queues = 1 + usize::from(!destinations.is_empty());
    let options = Options {
        workers,
        limits,
        destinations,
        ..Options::default()
    };
    let rig = Rig::with(sources(text), options).await;

    // Each queue is claimed at the start. A further claim shows that the node now listens.
    let claims = queues + usize::from(is_notified());
    rig.steps.ended(CLAIM, claims).await;
    rig.steps.idle().await;
    rig
}

#[tokio::test]
async fn an_idle_worker_gets_an_event_without_a_claim() {
    let rig = never_polling(&docs(""), 1, Vec::new()).await;
    // The first event of a table also stores who owns its rows.
    rig.accept("docs", update("e-1", "d", 1)).await;
    rig.drain().await;
    rig.steps.idle().await;

    for version in 2..=4 {
        let before = rig.steps.history().len();
        let applied = rig.steps.next(APPLY);
        rig.accept("docs", update(&format!("e-{version}"), "d", version))
            .await;
        applied.await;
        rig.steps.idle().await;

        // A server may admit with one statement, which has a name of its own.
        let mut steps = rig.steps.history().split_off(before);
        steps.retain(|step| *step != "look for altered tables");
        assert!(
            matches!(steps[..], ["admit deliveries" | "store events", APPLY]),
            "{steps:?}"
        );
    }
}

#[tokio::test]
async fn messages_need_no_claim_and_share_their_results() {
    const EVENTS: usize = 5;
    let publisher = FakePublisher::new(accept_all);
    let destinations = vec![destination("there", publisher.clone())];
    let rig = never_polling(&delivering_source(""), 1, destinations).await;
    let claims = rig.steps.count(CLAIM);

    let began = Instant::now();
    for number in 0..EVENTS {
        let id = format!("e-{number}");
        rig.accept("docs", update(&id, &id, 1)).await;
        rig.until("it is sent", async || publisher.taken().len() > number)
            .await;
        rig.steps.idle().await;
    }
    let half_seconds = began.elapsed().as_millis() as usize / 500;
    let recorded = "select count(*) from webhook_outbox where processing_status = 'processed'";
    rig.until_stored("all are recorded", async || {
        rig.column(recorded).await == EVENTS.to_string()
    })
    .await;

    assert_eq!(rig.steps.count(CLAIM), claims);
    // The first result is recorded at once, and the others every half second.
    let transactions = rig.steps.count("settle messages");
    assert!(transactions <= 2 + half_seconds, "{transactions}");
}

#[tokio::test]
async fn an_in_memory_handover_does_not_overtake_queued_events() {
    let rig = never_polling(&docs("worker = { concurrency = 1 }"), 2, Vec::new()).await;
    for version in 1..=100 {
        rig.accept("docs", update(&format!("e-{version}"), "d", version))
            .await;
        if version % 5 == 0 {
            rig.drain().await;
        }
    }
    let in_order =
        "select count(*) from webhook_inbox where processing_status = 'processed' and attempts = 1";
    assert_eq!(rig.column(in_order).await, "100");
}

#[tokio::test]
async fn a_version_that_waited_follows_its_predecessor() {
    let source = docs("order = { contiguous = true, first_version = 1 }");
    let rig = never_polling(&source, 2, Vec::new()).await;
    rig.accept("docs", update("1", "d", 1)).await;
    rig.drain().await;
    rig.accept("docs", update("3", "d", 3)).await;
    rig.until_stored("it waits", async || {
        rig.status_and_reason("3").await.1 == "waiting_for_version"
    })
    .await;
    rig.accept("docs", update("2", "d", 2)).await;
    rig.settled("3", "processed").await;
}

#[tokio::test]
async fn a_command_reaches_the_workers() {
    let rig = if is_notified() {
        never_polling(&docs(""), 1, Vec::new()).await
    } else {
        Rig::start(&docs("")).await
    };
    rig.accept("docs", update("e", "d", 1)).await;
    rig.drain().await;
    rig.steps.idle().await;

    let seqs = vec![rig.event("e").await.seq];
    let replay = crate::support::requeue(rig.engine.store(), rig.engine.sources(), seqs, true);
    replay.await.unwrap();
    rig.drain().await;
    assert_eq!(rig.status_and_reason("e").await.1, "already_applied");
}

#[tokio::test]
async fn an_idle_node_polls_less_and_less_and_still_takes_over_an_expired_lease() {
    let never_polls = Limits {
        poll: NEVER,
        ..limits()
    };
    let only_receives = Options {
        workers: 0,
        limits: never_polls,
        ..Options::default()
    };
    let rig = Rig::with(sources(&docs("")), only_receives).await;
    rig.accept("docs", update("e", "d", 1)).await;
    rig.script("update webhook_parcels set lease_holder = 'gone', lease_until = 99999999999999")
        .await
        .unwrap();

    // With the system's clock, the poller backs off.
    let options = EngineOptions {
        clock: Clock::System,
        limits: limits(),
        ..EngineOptions::new(Sources::new(sources(&docs(""))).unwrap())
    };
    let _idle = Engine::start(rig.engine.store().clone(), options)
        .await
        .unwrap();
    wait_for_long_pauses(&rig).await;

    rig.script("update webhook_parcels set lease_until = 1")
        .await
        .unwrap();
    assert_eq!(rig.settled("e", "processed").await.attempts, 2);
}

/// Waits until three pauses between polls in a row are as long as they get.
async fn wait_for_long_pauses(rig: &Rig) {
    let intervals = match store_name().as_str() {
        // A poll of a file costs next to nothing.
        "sqlite" => 1,
        _ if is_notified() => 30,
        _ => 4,
    };
    let started = Instant::now();
    let mut long_pauses = 0;
    while long_pauses < 3 {
        assert!(started.elapsed() < PATIENCE, "the poller does not back off");
        let paused = Instant::now();
        rig.steps.next(POLL).await;
        let is_long = paused.elapsed() > limits().poll * intervals * 3 / 4;
        long_pauses = if is_long { long_pauses + 1 } else { 0 };
    }
}

#[tokio::test]
async fn a_failing_poll_hides_no_work() {
    let rig = Rig::start(&docs("")).await;
    rig.accept("docs", update("e", "d", 1)).await;
    rig.drain().await;
    rig.script("alter table webhook_replays rename to hidden")
        .await
        .unwrap();
    rig.steps.next(POLL).await;
    rig.script(
        "update webhook_inbox set processing_status = 'received', next_attempt_at = received_at",
    )
    .await
    .unwrap();
    rig.settled("e", "processed").await;
}
