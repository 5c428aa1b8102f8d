//! Reports for operators and alerts: alert conditions, gaps, latency and column changes.
//! Also idempotent admin requests.

use sekali_access::idempotency::{FindRequest, Finished, IdempotentChange, RequestKey};
use sekali_access::{AuditEntry, Person};
use sekali_db::error::Error;
use sekali_model::reason::{Outcome, Role};
use sekali_status::reports::{
    AlertCondition, ListGaps, ReadAlertConditions, ReadDepth, ReadLatency, ReadLatest, changes,
};

use super::operators::conflict;
use super::support::{Options, Recorded, Rig, START_MS, docs, sources, titled, update};

#[tokio::test]
async fn a_repeated_admin_request_is_applied_once() {
    let rig = Rig::start(&docs("")).await;
    let store = rig.engine.store();
    let request = |key: &str, request_hash| RequestKey {
        token_id: "a".to_owned(),
        key: key.to_owned(),
        request_hash,
    };
    let change = |key: &str, hash, count| IdempotentChange {
        request: Some(request(key, [hash; 32])),
        change: Recorded {
            act: AuditEntry {
                person: Person {
                    token_id: "a".to_owned(),
                    name: "ada".to_owned(),
                    role: Role::Operator,
                    reads_bodies: true,
                },
                action: "test",
                subject: String::new(),
                why: None,
            },
            change: Finished(count),
        },
    };
    assert_eq!(store.write(change("one", 1, 7)).await.unwrap(), 7);
    assert_eq!(store.write(change("one", 1, 8)).await.unwrap(), 7);
    let other = store.write(change("one", 2, 8)).await;
    assert!(conflict(other).contains("a different request"));
    let find = |key| FindRequest::<i32> {
        request: request(key, [1; 32]),
        of: std::marker::PhantomData,
    };
    assert_eq!(store.read(find("one")).await.unwrap(), Some(7));
    assert_eq!(store.read(find("two")).await.unwrap(), None);
    // Concurrent duplicates either get the same result, or one gets a conflict.
    let results = tokio::join!(
        store.write(change("two", 1, 1)),
        store.write(change("two", 1, 2))
    );
    let done = [results.0, results.1].map(|result| match result {
        Ok(count) => Some(count),
        Err(Error::Conflict { .. }) => None,
        Err(error) => panic!("{error}"),
    });
    let known = store.read(find("two")).await.unwrap();
    assert!(known.is_some() && done.iter().flatten().all(|count| Some(*count) == known));
    assert_eq!(rig.column("select count(*) from webhook_audit").await, "2");
    rig.clock.advance(25 * 3600 * 1000);
    assert_eq!(
        store.write(change("one", 1, 9)).await.unwrap(),
        9,
        "a day later it is new"
    );
}

#[tokio::test]
async fn version_gaps_are_listed_until_they_are_filled() {
    let settings = "order = { contiguous = true, gap_wait = \"60s\", first_version = 1 }";
    let rig = Rig::start(&docs(settings)).await;
    let list = async |source: Option<&str>| {
        let source = source.map(str::to_owned);
        rig.engine
            .store()
            .read(ListGaps { source, limit: 10 })
            .await
            .unwrap()
            .into_iter()
            .map(|gap| {
                (
                    gap.entity_id,
                    gap.stands_at,
                    gap.lowest_waiting,
                    gap.waiting,
                    gap.since,
                )
            })
            .collect::<Vec<_>>()
    };
    rig.accept("docs", update("a1", "a", 1)).await;
    for (id, version) in [("a3", 3), ("a4", 4)] {
        rig.accept("docs", update(id, "a", version)).await;
    }
    rig.until("both wait", async || {
        list(None).await == [("a".to_owned(), Some(1), 3, 2, START_MS)]
    })
    .await;
    assert_eq!(list(Some("docs")).await.len(), 1);
    assert_eq!(list(Some("others")).await, []);
    rig.accept("docs", update("a2", "a", 2)).await;
    rig.drain().await;
    assert_eq!(list(None).await, []);
}

#[tokio::test]
async fn reports_show_alert_conditions_latest_events_and_latency() {
    let rig = Rig::start(&docs("retry = { max_attempts = 1 }")).await;
    let store = rig.engine.store();
    assert_eq!(
        store.read(ReadAlertConditions).await.unwrap(),
        Default::default()
    );
    rig.accept("docs", titled("e", "d", 1, "one")).await;
    assert_eq!(
        rig.send("docs", titled("e", "d", 1, "two")).await,
        Outcome::InconsistentDuplicate
    );
    rig.drain().await;
    rig.script("create trigger broken before insert on docs begin select fail(); end")
        .await
        .unwrap();
    for id in ["x", "y"] {
        rig.advance(60_000);
        rig.accept("docs", update(id, id, 1)).await;
        rig.settled(id, "dead_letter").await;
    }
    let depth = &store.read(ReadDepth).await.unwrap().sources["docs"];
    let last_dead_at = Some(START_MS + 2 * 60_000);
    assert_eq!((depth.dead_letters, depth.last_dead_at), (2, last_dead_at));
    let variants = store.read(ReadAlertConditions).await.unwrap().variants;
    let one = AlertCondition {
        count: 1,
        latest_at: START_MS,
    };
    assert_eq!(variants["docs"], one);
    let source = "docs".to_owned();
    let latest = store.read(ReadLatest { source }).await.unwrap();
    let newest = |id: &str| {
        latest
            .iter()
            .find(|((_, entity), _)| entity == id)
            .unwrap()
            .1
    };
    assert_eq!(newest("d").version, Some(1));
    assert!(String::from_utf8_lossy(newest("d").body.as_ref().unwrap()).contains("one"));
    assert_eq!(newest("x").version, Some(1), "whatever became of it");
    let answered = &store.read(ReadLatency).await.unwrap()["docs"];
    assert_eq!((answered.deliveries, answered.duplicates), (4, 0));
    assert!(answered.half_within_us <= answered.p95_within_us);
    assert!(answered.p95_within_us <= answered.p99_within_us);
}

#[tokio::test]
async fn entity_history_shows_what_each_event_changed() {
    // With this unordered effect, a stale event is `processed` although it leaves the `docs` row
    // unchanged.
    let log = "[[source.effect]]\nkind = \"upsert\"\ntable = \"seen\"\nkey = { event = \"event:id\" }\norder = \"none\"\n";
    let options = Options {
        setup: "create table docs (entity text primary key, version bigint, title text, event text); \
            create table seen (event text primary key);",
        ..Options::default()
    };
    let rig = Rig::with(sources(&format!("{}{log}", docs(""))), options).await;
    let mut seqs = Vec::new();
    for (id, version, title) in [
        ("v1", 1, "one"),
        ("v3", 3, "two"),
        ("v2", 2, "late"),
        ("v4", 4, "two"),
    ] {
        seqs.push(rig.accept("docs", titled(id, "d", version, title)).await);
        rig.drain().await;
    }
    let deleted =
        r#"{"id":"v5","type":"doc.deleted","entity":"d","version":5,"at":"2026-12-01T10:00:00Z"}"#;
    seqs.push(rig.accept("docs", deleted).await);
    rig.drain().await;
    let source = rig.engine.sources().get("docs").unwrap().clone();
    let title_changes = async |edit: fn(&[u8]) -> Vec<u8>| {
        let titles = changes(rig.engine.store(), &source, seqs.clone(), edit)
            .await
            .unwrap()
            .into_iter()
            .filter(|change| change.column == "title");
        let pair = |change: sekali_status::reports::ColumnChange| {
            let text = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
            format!("{} {}", text(change.before), text(change.after))
        };
        titles.map(pair).collect::<Vec<_>>()
    };
    assert_eq!(
        title_changes(<[u8]>::to_vec).await,
        ["- one", "one two", "two -"]
    );
    let hidden = title_changes(|_| b"nothing that can be read".to_vec()).await;
    assert_eq!(
        hidden,
        ["- •••", "••• •••", "••• -"],
        "that it changed is seen"
    );
}
