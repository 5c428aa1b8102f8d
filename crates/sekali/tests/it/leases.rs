//! Leases. A dead process's work is taken over, and work done under a lost lease is rolled back.

use std::time::Duration;

use futures_util::future::join_all;
use sekali_model::clock::Clock;
use sekali_model::event::StoredAnswer;
use sekali_model::limits::Limits;
use sekali_sources::Source;
use sekali_sources::handler::{Event, Handled, Handler, HandlerError, Tx};

use super::support::{LEASE, Options, Rig, START_MS, docs, limits, sources, update};

/// Stores the scheduled event `e` as if a dead worker had leased it for the next 30 s.
pub(super) async fn claim_by_a_dead_worker(rig: &Rig) {
    rig.accept(
        "docs",
        r#"{"id":"e","type":"doc.updated","entity":"d","at":"2026-12-01T10:00:00Z"}"#,
    )
    .await;
    let until = START_MS + 30_000;
    let sql = format!(
        "update webhook_inbox set processing_status = 'processing', lease_holder = 'dead', attempts = 1, \
         status_reason = null, lease_until = {until}, next_attempt_at = {until} where event_id = 'e'"
    );
    rig.script(&sql).await.unwrap();
}

#[tokio::test]
async fn an_expired_lease_is_taken_over_and_counts_as_an_attempt() {
    let rig = Rig::start(&docs("unusable = \"store\"")).await;
    claim_by_a_dead_worker(&rig).await;
    rig.advance(29_999);
    rig.accept("docs", update("mark", "m", 1)).await;
    rig.settled("mark", "processed").await;
    assert_eq!(
        rig.event("e").await.status,
        "processing",
        "the lease still holds"
    );
    rig.advance(1);
    assert_eq!(rig.settled("e", "processed").await.attempts, 2);
    let attempts = rig.story("e").await.attempts;
    let rows: Vec<_> = attempts
        .iter()
        .map(|row| (row.attempt, row.status.as_str(), row.reason.as_deref()))
        .collect();
    assert_eq!(
        rows,
        [(1, "failed", Some("lease_expired")), (2, "processed", None)]
    );
    assert_eq!(
        rig.column("select count(*) from writes where event = 'e'")
            .await,
        "1"
    );
}

#[tokio::test]
async fn an_event_whose_workers_always_die_is_a_dead_letter() {
    let settings = docs("unusable = \"store\"\nretry = { max_attempts = 1 }");
    let rig = Rig::start(&settings).await;
    claim_by_a_dead_worker(&rig).await;
    rig.advance(30_000);
    let dead = rig.settled("e", "dead_letter").await;
    assert_eq!(dead.reason.as_deref(), Some("attempts_exhausted"));
    assert_eq!(rig.column("select count(*) from docs").await, "0");
}

#[tokio::test]
async fn a_holder_whose_lease_was_taken_over_commits_nothing() {
    let rig = Rig::start(&docs("")).await;
    let until = START_MS + 30_000;
    // Simulates another worker taking over the event's chunk.
    let steals = format!(
        "create trigger steals after insert on docs when new.entity = 'stolen' begin \
         update webhook_inbox set processing_status = 'processing', lease_holder = 'other', attempts = 1, \
         lease_until = {until}, next_attempt_at = {until} where event_id = new.event; end"
    );
    rig.script(&steals).await.unwrap();
    // MariaDB cannot find the trigger's table from a statement that was prepared before the trigger
    // existed.
    let rig = rig.restart(sources(&docs("")), &[]).await.unwrap();
    let bodies = (0..10).map(|n| update(&format!("e-{n}"), &format!("d-{n}"), 1));
    for body in bodies.chain([update("s", "stolen", 1), update("after", "after", 1)]) {
        rig.accept("docs", body).await;
    }
    rig.settled("after", "processed").await;
    assert_eq!(rig.column("select count(*) from writes").await, "11");
    let stolen = rig.event("s").await;
    assert_eq!(
        (stolen.status.as_str(), stolen.attempts),
        ("received", 0),
        "{stolen:?}"
    );
    assert_eq!(
        rig.column("select count(*) from docs where entity = 'stolen'")
            .await,
        "0"
    );
    // The entity may have an empty row: a batch creates rows to lock them, even for events that it
    // has no time left for.
    let positions = "select count(last_event_id) from webhook_entities where entity_id = 'stolen'";
    assert_eq!(rig.column(positions).await, "0");
    rig.script("drop trigger steals").await.unwrap();
    rig.advance(LEASE.as_millis().try_into().unwrap());
    assert_eq!(rig.settled("s", "processed").await.attempts, 2);
    assert_eq!(
        rig.column("select event from writes where entity = 'stolen'")
            .await,
        "s"
    );
}

/// Takes 50 ms by the test's clock, and at least as long in real time. Fails if its lease is over.
struct Ticking(Clock);

impl Handler for Ticking {
    type Payload = serde_json::Value;

    async fn handle(&self, _: Event<Self::Payload>, tx: &mut Tx<'_>) -> Handled {
        std::thread::sleep(Duration::from_millis(50));
        self.0.advance(50);

        let expired = "select seqs from webhook_parcels where lease_until < ?";
        let now_ms = self.0.now_ms();
        if tx
            .fetch(expired, &[now_ms.into()], |_| Ok(()))
            .await?
            .is_empty()
        {
            Ok(StoredAnswer::ok())
        } else {
            Err(HandlerError::dead("a lease has expired"))
        }
    }
}

#[tokio::test]
async fn a_lease_does_not_expire_while_its_worker_is_busy() {
    let limits = Limits {
        lease: Duration::from_millis(600),
        ..limits()
    };
    let only_receives = Options {
        workers: 0,
        limits,
        ..Options::default()
    };
    let mut rig = Rig::with(sources(&docs("")), only_receives).await;

    // Together, the events take more than two leases.
    let ids = Vec::from_iter((0..30).map(|number| format!("e{number}")));
    join_all(ids.iter().map(|id| rig.accept("docs", update(id, id, 1)))).await;
    let ticking = |source: Source| source.handled_by(&[], Ticking(rig.clock.clone()));
    let sources = sources(&docs("")).into_iter().map(ticking).collect();
    rig.workers = 1;
    let rig = rig.restart(sources, &[]).await.unwrap();
    rig.drain().await;

    let results = "select distinct processing_status, attempts from webhook_inbox";
    assert_eq!(rig.column(results).await, "processed 1");
}
