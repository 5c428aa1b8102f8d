//! Work reaches a worker without a poll, and a poller that backs off still finds it.

use std::time::Duration;

use sekali::store::Redrive;
use sekali::{Clock, Engine, EngineOptions, Limits, Sources};

use super::support::{Options, Rig, docs, sources, store_name, update};

async fn never_polling(settings: &str) -> Rig {
    let limits = Limits {
        poll: Duration::from_secs(3600),
        ..Limits::default()
    };
    Rig::with(
        sources(&docs(settings)),
        Options {
            workers: 2,
            limits,
            ..Options::default()
        },
    )
    .await
}

#[tokio::test]
async fn an_in_memory_handover_does_not_overtake_queued_events() {
    let rig = never_polling("worker = { concurrency = 1 }").await;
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
    let rig = never_polling("order = { contiguous = true, first_version = 1 }").await;
    rig.accept("docs", update("1", "d", 1)).await;
    rig.drain().await;
    rig.accept("docs", update("3", "d", 3)).await;
    rig.until("it waits", async || {
        rig.status_and_reason("3").await.1 == "waiting_for_version"
    })
    .await;
    rig.accept("docs", update("2", "d", 2)).await;
    rig.settled("3", "processed").await;
}

#[tokio::test]
async fn a_command_reaches_the_workers() {
    let is_notified = store_name() == "postgres" && !super::support::is_pooled();
    let rig = if is_notified {
        never_polling("").await
    } else {
        Rig::start(&docs("")).await
    };
    rig.accept("docs", update("e", "d", 1)).await;
    rig.drain().await;
    // Lets the workers fall asleep.
    tokio::time::sleep(Duration::from_millis(300)).await;
    let seqs = vec![rig.event("e").await.seq];
    rig.engine
        .store()
        .write(Redrive {
            seqs,
            force: true,
            note: None,
        })
        .await
        .unwrap();
    rig.drain().await;
    assert_eq!(rig.status_and_reason("e").await.1, "already_applied");
}

#[tokio::test]
async fn an_idle_node_takes_over_an_expired_lease_without_a_notification() {
    let rig = Rig::with(
        sources(&docs("")),
        Options {
            workers: 0,
            ..Options::default()
        },
    )
    .await;
    rig.accept("docs", update("e", "d", 1)).await;
    rig.script("update webhook_parcels set lease_token = 'gone', lease_until = 99999999999999")
        .await
        .unwrap();
    let options = EngineOptions {
        // With the system's clock, the poller backs off.
        clock: Clock::System,
        limits: Options::default().limits,
        ..EngineOptions::new(Sources::new(sources(&docs(""))).unwrap())
    };
    let _idle = Engine::start(rig.engine.store().clone(), options)
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    rig.script("update webhook_parcels set lease_until = 1")
        .await
        .unwrap();
    assert_eq!(rig.settled("e", "processed").await.attempts, 2);
}

#[tokio::test]
async fn a_failing_poll_hides_no_work() {
    let rig = Rig::start(&docs("")).await;
    rig.accept("docs", update("e", "d", 1)).await;
    rig.drain().await;
    rig.script("alter table webhook_replays rename to hidden")
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_millis(300)).await;
    rig.script(
        "update webhook_inbox set processing_status = 'received', next_attempt_at = received_at",
    )
    .await
    .unwrap();
    rig.settled("e", "processed").await;
}
