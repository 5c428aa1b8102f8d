//! Foreign keys: a child waits for its parent, and a parent's deletion waits for its children.

use crate::support::{Options, Rig, START_MS, docs, sources, store_name, titled, update};

const HOUR_MS: i64 = 3_600_000;

/// Returns the foreign key options that this run's store supports.
fn declarations() -> &'static [&'static str] {
    match store_name().as_str() {
        "mariadb" | "mysql" => &[""],
        _ => &["", "on delete restrict", "deferrable initially deferred"],
    }
}

/// Starts a rig in which a document's title names its parent.
/// `events` are stored before a worker runs, so they share a batch.
async fn start(declaration: &str, settings: &str, events: &[String]) -> Rig {
    let mut rig = Rig::with(
        sources(&docs("")),
        Options {
            setup: "",
            workers: 0,
            ..Options::default()
        },
    )
    .await;
    let table = format!(
        "create table docs (entity varchar(9) primary key, version bigint, title varchar(9), event text, \
         foreign key (title) references docs (entity) {declaration}); insert into docs (entity) values ('root')"
    );
    rig.script(&table).await.unwrap();
    for event in events {
        rig.accept("docs", event.clone()).await;
    }
    rig.workers = 1;
    rig.restart(sources(&docs(settings)), &[]).await.unwrap()
}

async fn waits_until(rig: &Rig, id: &str, at_ms: i64) {
    let sql = format!(
        "select processing_status, status_reason, attempts, next_attempt_at from webhook_inbox where event_id = '{id}'"
    );
    let expected = format!("received waiting_for_row 0 {at_ms}");
    rig.until(&expected, async || rig.column(&sql).await == expected)
        .await;
}

#[tokio::test]
async fn the_order_of_arrival_does_not_decide_whether_a_row_exists() {
    for declaration in declarations() {
        let rig = start(
            declaration,
            "",
            &[
                titled("child", "c", 1, "p"),
                titled("other", "o", 1, "root"),
            ],
        )
        .await;
        rig.settled("other", "processed").await;
        waits_until(&rig, "child", START_MS + 1000).await;
        rig.accept("docs", titled("parent", "p", 1, "root")).await;
        rig.settled("parent", "processed").await;
        rig.advance(1000);
        assert_eq!(rig.settled("child", "processed").await.attempts, 1);

        let delete = |id, entity| update(id, entity, 2).replace("doc.updated", "doc.deleted");
        rig.accept("docs", delete("no-parent", "p")).await;
        waits_until(&rig, "no-parent", START_MS + 2000).await;
        rig.accept("docs", delete("no-child", "c")).await;
        rig.settled("no-child", "processed").await;
        rig.advance(1000);
        rig.drain().await;
        assert_eq!(
            rig.column("select entity from docs order by 1").await,
            "o root"
        );
    }
}

#[tokio::test]
async fn the_backoff_doubles_up_to_a_minute_and_ends_after_a_day() {
    let rig = start("", "", &[titled("child", "c", 1, "never")]).await;
    for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
        waits_until(&rig, "child", rig.clock.now_ms() + seconds * 1000).await;
        rig.advance(seconds * 1000);
    }
    waits_until(&rig, "child", rig.clock.now_ms() + 60_000).await;
    rig.advance(24 * HOUR_MS);
    let seq = rig.settled("child", "dead_letter").await.seq;
    assert_eq!(
        rig.column("select reason from webhook_attempts order by id")
            .await,
        "waiting_for_row constraint"
    );

    // A redrive restarts the waiting period.
    let redrive = sekali_engine::store::Redrive {
        seqs: vec![seq],
        note: None,
    };
    rig.engine.store().write(redrive).await.unwrap();
    waits_until(&rig, "child", rig.clock.now_ms() + 1000).await;
}

#[tokio::test]
async fn a_zero_wait_makes_an_orphan_a_dead_letter_at_once() {
    for declaration in declarations() {
        let rig = start(
            declaration,
            "wait_for_row = \"0s\"",
            &[titled("child", "c", 1, "never")],
        )
        .await;
        assert_eq!(
            rig.settled("child", "dead_letter").await.reason.as_deref(),
            Some("constraint")
        );
    }
}

#[tokio::test]
async fn without_an_order_a_waiting_event_does_not_overwrite_a_later_one() {
    let unordered = docs("").replace("version_column = \"version\"", "order = \"none\"");
    let rig = start("", "", &[])
        .await
        .restart(sources(&unordered), &[])
        .await
        .unwrap();
    rig.accept("docs", titled("first", "c", 1, "p")).await;
    waits_until(&rig, "first", START_MS + 1000).await;
    for (id, entity) in [("parent", "p"), ("second", "c")] {
        rig.accept("docs", titled(id, entity, 2, "root")).await;
        rig.settled(id, "processed").await;
    }
    rig.advance(1000);
    rig.settled("first", "ignored_out_of_order").await;
    assert_eq!(
        rig.column("select title from docs where entity = 'c'")
            .await,
        "root"
    );
}
