//! Rules that apply only to SQLite, where a single process serves the file.

use sekali_db::{Store, StoreSettings};
use sekali_repair::corrections::Erase;

use super::leases::claim_by_a_dead_worker;
use super::operators::conflict;
use super::support::{Rig, docs, source, sources, update};

mod lists;

#[tokio::test]
async fn the_process_that_starts_takes_leases_over_at_once() {
    let rig = Rig::start(&docs("unusable = \"store\"")).await;
    claim_by_a_dead_worker(&rig).await;
    let rig = rig
        .restart(sources(&docs("unusable = \"store\"")), &[])
        .await
        .unwrap();
    assert_eq!(rig.settled("e", "processed").await.attempts, 2);
}

#[tokio::test]
async fn only_one_process_serves_a_file_but_others_can_write() {
    let rig = Rig::start(&docs("")).await;
    let open = |exclusive| {
        Store::open(StoreSettings {
            clock: rig.clock.clone(),
            exclusive,
            ..StoreSettings::serving(rig.engine.store().database().clone())
        })
    };
    assert!(conflict(open(true).await.map(drop)).contains("already served"));
    let seq = rig.accept("docs", update("e", "d", 1)).await;
    rig.drain().await;
    open(false)
        .await
        .unwrap()
        .write(Erase { seq })
        .await
        .unwrap();
    assert_eq!(rig.event("e").await.status, "erased");
}

#[tokio::test]
async fn a_recent_event_is_not_read_back_and_yet_not_applied_if_it_has_changed() {
    let rig = Rig::start(&(docs("") + &source("more", ""))).await;
    let meanwhile = "create trigger meanwhile after insert on webhook_parcels begin
        delete from webhook_payloads;
        update webhook_inbox set processing_status = 'erased' where event_id = 'erased';
    end";
    rig.script(meanwhile).await.unwrap();
    // A batch of two sources is never handed over.
    let deliveries = [("docs", "erased"), ("more", "kept")].map(|(source, id)| {
        rig.delivery(source, rig.sign(source, update(id, id, 1)))
            .unwrap()
    });
    rig.engine
        .admission()
        .submit_all(deliveries.into())
        .await
        .unwrap();
    rig.until("the queue is empty", async || {
        rig.column("select id from webhook_parcels")
            .await
            .is_empty()
    })
    .await;
    assert_eq!(rig.column("select entity from docs").await, "kept");
}
