//! Operator actions (redrive, replay, erase, prune, accept a variant, retire a source) and startup
//! checks.

use std::collections::HashMap;

use sekali_db::error::{Error, Result};
use sekali_model::event::Delivery;
use sekali_model::reason::Outcome;
use sekali_repair::corrections::{AcceptVariant, Erase};
use sekali_repair::prune::{Cursor, Prune, Pruned, Retention};
use sekali_status::reports::{DatabaseWarning, ReadDatabaseWarnings};

use super::support::{Options, Rig, docs, requeue, source, sources, titled, update};

async fn redrive(rig: &Rig, id: &str, force: bool) -> Result<usize> {
    let seqs = vec![rig.event(id).await.seq];
    requeue(rig.engine.store(), rig.engine.sources(), seqs, force).await
}

pub(super) fn conflict<T: std::fmt::Debug>(result: Result<T>) -> String {
    match result {
        Err(Error::Conflict { problem }) => problem,
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test]
async fn a_dead_letter_is_redriven_once_its_cause_is_gone() {
    let rig = Rig::start(&docs("retry = { max_attempts = 1 }")).await;
    rig.script("create trigger broken before insert on docs begin select fail(); end")
        .await
        .unwrap();
    rig.accept("docs", update("e", "d", 1)).await;
    rig.settled("e", "dead_letter").await;
    rig.script("drop trigger broken").await.unwrap();
    assert_eq!(redrive(&rig, "e", false).await.unwrap(), 1);
    rig.engine.wake();
    assert_eq!(rig.settled("e", "processed").await.attempts, 1);
    let attempts = rig.story("e").await.attempts;
    let reasons: Vec<_> = attempts.iter().map(|row| row.reason.as_deref()).collect();
    assert_eq!(reasons, [Some("effect_failed"), Some("redriven"), None]);
    assert_eq!(rig.column("select event from writes").await, "e");
}

#[tokio::test]
async fn a_finished_event_is_applied_again_only_by_force() {
    let rig = Rig::start(&docs("")).await;
    rig.accept("docs", update("e", "d", 1)).await;
    rig.drain().await;
    assert!(conflict(redrive(&rig, "e", false).await).contains("is finished"));
    assert_eq!(redrive(&rig, "e", true).await.unwrap(), 1);
    rig.engine.wake();
    rig.drain().await;
    assert_eq!(
        rig.status_and_reason("e").await,
        ("processed".into(), "already_applied".into()),
        "it is at its entity's position"
    );
    assert_eq!(rig.column("select count(*) from writes").await, "1");
}

#[tokio::test]
async fn a_replayed_old_event_is_stopped_by_the_gate() {
    let rig = Rig::start(&docs("")).await;
    for version in 1..=3 {
        rig.accept("docs", update(&format!("v{version}"), "d", version))
            .await;
        rig.drain().await;
    }
    redrive(&rig, "v1", true).await.unwrap();
    rig.engine.wake();
    rig.drain().await;
    assert_eq!(
        rig.status_and_reason("v1").await,
        ("ignored_out_of_order".into(), "older_version".into())
    );
    assert_eq!(rig.column("select event from docs").await, "v3");
    assert_eq!(rig.column("select count(*) from writes").await, "3");
}

#[tokio::test]
async fn a_pending_event_is_not_redriven() {
    let rig = Rig::start(&docs("unusable = \"store\"")).await;
    rig.accept(
        "docs",
        r#"{"id":"e","type":"doc.updated","entity":"d","at":"2026-12-01T10:00:00Z"}"#,
    )
    .await;
    for force in [false, true] {
        assert!(
            conflict(redrive(&rig, "e", force).await).contains("already queued or being processed")
        );
    }
}

#[tokio::test]
async fn erasing_removes_the_content_and_keeps_the_key() {
    let rig = Rig::start(&docs("")).await;
    let seq = rig.accept("docs", titled("e", "d", 1, "private")).await;
    assert_eq!(
        rig.send("docs", titled("e", "d", 1, "private too")).await,
        Outcome::InconsistentDuplicate
    );
    rig.drain().await;
    rig.script("update webhook_attempts set message = 'there is a document called private'")
        .await
        .unwrap();
    rig.engine.store().write(Erase { seq }).await.unwrap();
    assert_eq!(
        rig.status_and_reason("e").await,
        ("erased".into(), "erased_by_operator".into())
    );
    let story = rig.story("e").await;
    let mut tries = story.attempts.iter().filter(|one| one.attempt > 0);
    assert!(tries.all(|one| one.message.is_none()));
    assert_eq!((story.body, &story.variants[0].body), (None, &None));
    assert_eq!(
        rig.send("docs", titled("e", "d", 1, "private")).await,
        Outcome::Duplicate
    );
    for force in [false, true] {
        assert!(conflict(redrive(&rig, "e", force).await).contains("erased"));
    }
    assert_eq!(
        rig.column("select count(*) from webhook_payloads").await,
        "0"
    );
    assert_eq!(rig.column("select count(*) from webhook_inbox").await, "1");
}

#[tokio::test]
async fn an_erased_event_is_pruned_with_its_key() {
    let rig = Rig::start(&docs("")).await;
    let seq = rig.accept("docs", update("e", "d", 1)).await;
    rig.send("docs", titled("e", "d", 1, "other")).await;
    rig.drain().await;
    rig.engine.store().write(Erase { seq }).await.unwrap();
    rig.clock.advance(10_000);
    let prune = |keys_ms| Prune {
        retention: Retention {
            payloads_ms: Some(5_000),
            audit_ms: None,
            keys_ms,
        },
        of_sources: Default::default(),
        batch_len: 100,
        from: Cursor::default(),
    };
    let store = rig.engine.store();
    let (pruned, _) = store.write(prune(None)).await.unwrap();
    assert_eq!(pruned, Pruned::default());
    let (pruned, _) = store.write(prune(Some(6_000))).await.unwrap();
    assert_eq!((pruned.keys, pruned.variants), (1, 1));
    for table in ["webhook_inbox", "webhook_positions", "webhook_variants"] {
        let left = rig.column(&format!("select count(*) from {table}")).await;
        assert_eq!(left, "0", "{table}");
    }
}

#[tokio::test]
async fn each_source_has_its_own_payload_retention() {
    let rig = Rig::start(&(docs("") + &source("brief", ""))).await;
    for (id, name) in [("a", "docs"), ("b", "brief"), ("c", "docs"), ("d", "brief")] {
        rig.accept(name, update(id, id, 1)).await;
    }
    rig.drain().await;
    rig.advance(10_000);
    let keep = |seconds: i64| Retention {
        payloads_ms: Some(seconds * 1000),
        audit_ms: Some(seconds * 1000),
        keys_ms: None,
    };
    let prune = async |mut from: Cursor| {
        while !from.is_done() {
            let step = Prune {
                retention: keep(60),
                of_sources: [("brief".to_owned(), keep(5))]
                    .into_iter()
                    .collect::<HashMap<_, _>>()
                    .into(),
                batch_len: 1,
                from,
            };
            from = rig.engine.store().write(step).await.unwrap().1;
        }
        from
    };
    let kept = "select event_id from webhook_payloads join webhook_inbox using (seq) order by 1";
    let end = prune(Cursor::default()).await;
    assert_eq!(rig.column(kept).await, "a c");
    let attempts = "select count(*) from webhook_attempts";
    assert_eq!(rig.column(attempts).await, "2");
    // Rows that one pass skipped are pruned by the next full pass.
    rig.advance(60_000);
    prune(end.go_on()).await;
    assert_eq!(rig.column(kept).await, "a c");
    prune(Cursor::default()).await;
    assert_eq!(rig.column(kept).await, "");
}

#[tokio::test]
async fn events_stay_duplicates_after_their_payloads_are_pruned() {
    let rig = Rig::start(&docs("")).await;
    rig.script("create trigger poison before insert on docs when new.title = 'poison' begin select raise(abort, 'x'); end")
        .await
        .unwrap();
    rig.accept("docs", update("old", "d", 1)).await;
    rig.accept("docs", titled("dead", "x", 1, "poison")).await;
    rig.drain().await;
    rig.advance(10_000);
    rig.accept("docs", update("young", "d", 2)).await;
    rig.drain().await;
    let retention = Retention {
        payloads_ms: Some(5_000),
        audit_ms: Some(1_000_000),
        keys_ms: Some(1_000_000),
    };
    let prune = Prune {
        retention,
        of_sources: Default::default(),
        batch_len: 100,
        from: Cursor::default(),
    };
    let (pruned, next) = rig.engine.store().write(prune).await.unwrap();
    assert!(next.is_done(), "young rows do not end the walk");
    assert_eq!(
        pruned,
        Pruned {
            payloads: 1,
            ..Pruned::default()
        }
    );
    let kept = "select event_id from webhook_payloads join webhook_inbox using (seq) order by 1";
    assert_eq!(rig.column(kept).await, "dead young");
    assert_eq!(
        rig.send("docs", update("old", "d", 1)).await,
        Outcome::Duplicate
    );
    assert_eq!(
        rig.send("docs", update("old", "d", 1).replace(',', ", "))
            .await,
        Outcome::Duplicate
    );
    assert_eq!(
        rig.send("docs", titled("old", "d", 1, "z")).await,
        Outcome::InconsistentDuplicate
    );
    assert!(conflict(redrive(&rig, "old", true).await).contains("is gone"));
    rig.drain().await;
    assert_eq!(rig.column("select count(*) from writes").await, "2");
}

#[tokio::test]
async fn an_accepted_variant_is_a_new_event_and_wins_the_tie() {
    let rig = Rig::start(&docs("")).await;
    rig.accept("docs", titled("e", "d", 1, "first")).await;
    let other = titled("e", "d", 1, "second");
    assert_eq!(
        rig.send("docs", other.clone()).await,
        Outcome::InconsistentDuplicate
    );
    rig.drain().await;
    let variant = rig.story("e").await.variants.remove(0);
    let name = format!("e#{}", &variant.payload_hash[..16]);
    let accept = || {
        let mut delivery: Delivery = rig
            .delivery("docs", rig.sign("docs", other.clone()))
            .unwrap();
        delivery.event.event_id = name.clone();
        delivery.event.position.event_id = name.clone();
        AcceptVariant {
            effects: None,
            note: "a test".to_owned(),
            id: variant.id,
            event: Box::new(delivery),
        }
    };
    rig.engine.store().write(accept()).await.unwrap();
    rig.engine.wake();
    rig.settled(&name, "processed").await;
    assert_eq!(rig.column("select title from docs").await, "second");
    assert!(conflict(rig.engine.store().write(accept()).await).contains("already accepted"));
}

#[tokio::test]
async fn pending_events_of_a_retired_source_become_dead_letters() {
    let rig = Rig::start(&docs("unusable = \"store\"")).await;
    rig.accept(
        "docs",
        r#"{"id":"e","type":"doc.updated","entity":"d","at":"2026-12-01T10:00:00Z"}"#,
    )
    .await;
    let rig = rig
        .restart(sources(&source("other", "")), &["docs"])
        .await
        .unwrap();
    rig.advance(36_000_000);
    rig.drain().await;
    assert_eq!(
        rig.status_and_reason("e").await,
        ("dead_letter".into(), "source_retired".into())
    );
    let rig = rig.restart(sources(&source("third", "")), &[]).await;
    assert!(rig.is_ok(), "nothing is pending any more");
}

#[tokio::test]
async fn a_start_without_a_source_that_has_pending_events_is_refused() {
    let rig = Rig::start(&docs("unusable = \"store\"")).await;
    rig.accept(
        "docs",
        r#"{"id":"e","type":"doc.updated","entity":"d","at":"2026-12-01T10:00:00Z"}"#,
    )
    .await;
    let refused = rig
        .restart(sources(&source("other", "")), &[])
        .await
        .err()
        .unwrap();
    assert!(
        matches!(&refused, Error::Config { problem, .. } if problem.contains("docs")),
        "{refused}"
    );
}

#[tokio::test]
async fn a_start_with_an_effect_on_a_missing_column_is_refused() {
    let rig = Rig::start(&docs("")).await;
    let wrong = docs("").replace("title = {", "subject = {");
    let refused = rig.restart(sources(&wrong), &[]).await.err().unwrap();
    assert!(
        matches!(&refused, Error::Config { problem, .. } if problem.contains("subject")),
        "{refused}"
    );
}

#[tokio::test]
async fn a_process_that_only_receives_needs_no_user_table() {
    let options = Options {
        setup: "",
        workers: 0,
        ..Options::default()
    };
    let rig = Rig::with(sources(&docs("")), options).await;
    rig.accept("docs", update("e", "d", 1)).await;
    assert_eq!(rig.event("e").await.status, "received");
}

#[tokio::test]
async fn a_failing_source_does_not_split_the_batches_of_others() {
    let options = Options {
        setup: "create table docs (entity text primary key, version bigint, title text, event text); \
            create table strict (entity text primary key, version bigint check (version < 0), title text, event text);",
        workers: 0,
        ..Options::default()
    };
    let failing = source("failing", "").replace("table = \"docs\"", "table = \"strict\"");
    let text = format!("{}{failing}", docs(""));
    let mut rig = Rig::with(sources(&text), options).await;
    for number in 0..300 {
        let id = format!("e{number}");
        let of = if number % 2 == 0 { "failing" } else { "docs" };
        rig.accept(of, update(&id, &id, 1)).await;
    }
    rig.workers = 1;
    let rig = rig.restart(sources(&text), &[]).await.unwrap();
    rig.drain().await;
    assert_eq!(rig.column("select count(*) from docs").await, "150");
    let applied = rig.batches.applied();
    assert!(applied.len() < 30, "{applied:?}");
    // If the two sources shared transactions, nearly all 300 events would be rolled back once.
    let rolled_back = rig.batches.rolled_back();
    assert!(rolled_back.iter().sum::<usize>() <= 150, "{rolled_back:?}");
}

#[tokio::test]
async fn pruning_skips_dead_letters_and_stops_at_recent_rows() {
    let rig = Rig::start(&docs("")).await;
    rig.script("create trigger refuse before insert on docs when new.entity like 'bad%' begin select raise(abort, 'no'); end")
        .await
        .unwrap();
    for number in 0..5 {
        rig.accept(
            "docs",
            update(&format!("bad{number}"), &format!("bad{number}"), 1),
        )
        .await;
    }
    for number in 0..5 {
        rig.accept(
            "docs",
            update(&format!("old{number}"), &format!("d{number}"), 1),
        )
        .await;
    }
    rig.drain().await;
    rig.clock.advance(10_000);
    rig.accept("docs", update("young", "y", 1)).await;
    rig.drain().await;
    let retention = Retention {
        payloads_ms: Some(5_000),
        audit_ms: Some(5_000),
        keys_ms: Some(8_000),
    };
    let (mut from, mut all) = (Cursor::default(), Pruned::default());
    while !from.is_done() {
        let (pruned, next) = rig
            .engine
            .store()
            .write(Prune {
                retention,
                of_sources: Default::default(),
                batch_len: 2,
                from,
            })
            .await
            .unwrap();
        all.add(pruned);
        from = next;
    }
    assert_eq!((all.payloads, all.deliveries), (5, 10), "{all:?}");
    let left = rig
        .column("select event_id from webhook_inbox order by seq")
        .await;
    assert_eq!(left, "bad0 bad1 bad2 bad3 bad4 young");
    assert_eq!(
        rig.column("select count(*) from webhook_positions").await,
        "6"
    );
}

#[tokio::test]
async fn undersized_database_settings_get_warnings() {
    let rig = Rig::start(&docs("")).await;
    let warnings = rig.engine.store().read(ReadDatabaseWarnings).await.unwrap();
    // The private server of these tests runs with the default sizes.
    let small: Vec<&str> = warnings
        .iter()
        .map(|warning| match warning {
            DatabaseWarning::Small { setting, .. } => *setting,
            DatabaseWarning::OldTransaction { seconds } => panic!("a young server, {seconds} s"),
        })
        .collect();
    match crate::support::store_name().as_str() {
        "mariadb" => assert_eq!(small, ["innodb_log_file_size", "innodb_buffer_pool_size"]),
        "mysql" => assert_eq!(
            small,
            ["innodb_redo_log_capacity", "innodb_buffer_pool_size"]
        ),
        _ => assert!(small.is_empty(), "{small:?}"),
    }
}
