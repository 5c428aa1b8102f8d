//! Stall detection: events are due, but none is being applied.

use sekali_engine::store::{Stall, read_stalls};

use crate::support::{Options, Rig, docs, sources, update};

async fn stalls(rig: &Rig) -> Vec<Stall> {
    read_stalls(rig.engine.store()).await.unwrap()
}

#[tokio::test]
async fn a_stall_reports_the_database_error_and_ends_with_its_cause() {
    for table in ["webhook_entities", "webhook_attempts"] {
        let rig = Rig::start(&docs("")).await;
        rig.script(&format!("alter table {table} rename to hidden"))
            .await
            .unwrap();
        rig.accept("docs", update("e", "d", 1)).await;
        assert_eq!(stalls(&rig).await, []);
        rig.until("the error is recorded", async || {
            rig.advance(100);
            stalls(&rig).await.iter().any(|stall| {
                stall
                    .error
                    .as_ref()
                    .is_some_and(|error| error.contains(table))
            })
        })
        .await;
        rig.script(&format!("alter table hidden rename to {table}"))
            .await
            .unwrap();
        rig.settled("e", "processed").await;
        assert_eq!(stalls(&rig).await, []);
        assert_eq!(
            rig.column("select error_message from webhook_inbox").await,
            "-"
        );
    }
}

#[tokio::test]
async fn events_without_a_worker_are_stalled_after_twenty_seconds() {
    let rig = Rig::with(
        sources(&docs("")),
        Options {
            workers: 0,
            ..Options::default()
        },
    )
    .await;
    rig.accept("docs", update("a", "d", 1)).await;
    rig.accept("docs", update("b", "d", 2)).await;
    rig.advance(19_000);
    assert_eq!(stalls(&rig).await, []);
    rig.advance(1_000);
    assert_eq!(
        stalls(&rig).await[0].to_string(),
        "source docs: 2 events are due and none is being applied: check that a worker runs, and read its log"
    );
}

#[tokio::test]
async fn an_event_that_waits_for_its_retry_is_not_a_stall() {
    let rig = Rig::start(&docs("retry = { base = \"1000h\", cap = \"1000h\" }")).await;
    rig.script("create trigger broken before insert on docs begin select fail(); end")
        .await
        .unwrap();
    rig.accept("docs", update("e", "d", 1)).await;
    rig.settled("e", "failed").await;
    rig.advance(60_000);
    assert_eq!(stalls(&rig).await, []);
}
