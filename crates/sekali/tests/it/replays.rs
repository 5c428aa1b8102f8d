//! Replays apply or deliver each stored event once more, however many processes run.
//! They never undo newer state.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use sekali_db::error::Error;
use sekali_engine::engine::{Engine, EngineOptions};
use sekali_engine::store::{ChangeReplay, EventFilter, ListReplays, ReplayRow, ReplayScope};
use sekali_model::event::EntityKey;
use sekali_model::limits::Limits;
use sekali_model::reason::ReplayStatus;
use sekali_repair::corrections::ResetEntity;
use sekali_repair::replays::StartReplay;
use sekali_sources::Sources;
use sekali_status::reports::ReplayPreview;
use sekali_testkit::PATIENCE;

use super::outbox::{FakePublisher, accept_all, delivering_source, destination, rig, sent};
use super::support::{Rig, docs, limits, sources, titled, update};

fn replay(filter: EventFilter) -> StartReplay {
    StartReplay {
        filter,
        payload_filter: None,
        scope: ReplayScope::AllEffects,
        may_repeat: true,
        end_seq: i64::MAX,
        total: 0,
        per_second: 100_000,
        started_by: "ana".into(),
        reason: "the table was lost".into(),
    }
}

async fn start(rig: &Rig, replay: StartReplay) -> String {
    rig.engine.store().write(replay).await.unwrap()
}

async fn row(rig: &Rig, id: &str) -> ReplayRow {
    let list = ListReplays {
        status: None,
        limit: 100,
    };
    rig.engine
        .store()
        .read(list)
        .await
        .unwrap()
        .into_iter()
        .find(|row| row.id == id)
        .unwrap()
}

async fn done(rig: &Rig, id: &str) -> ReplayRow {
    let is_done = async || {
        rig.advance(10);
        row(rig, id).await.status == ReplayStatus::Done
    };
    rig.until("the replay is done", is_done).await;
    rig.drain().await;
    row(rig, id).await
}

#[tokio::test]
async fn old_events_are_applied_again_and_undo_nothing() {
    let rig = Rig::start(&docs("")).await;
    for version in 1..=3 {
        let title = format!("title {version}");
        rig.accept("docs", titled(&format!("e{version}"), "d", version, &title))
            .await;
        rig.drain().await;
    }
    rig.accept("docs", update("other", "x", 1)).await;
    rig.drain().await;
    let filter = EventFilter {
        entity_id: Some("d".into()),
        ..EventFilter::default()
    };
    let id = start(&rig, replay(filter)).await;
    let row = done(&rig, &id).await;
    assert_eq!((row.replayed, row.passed_over), (3, 0), "{row:?}");
    let title = rig
        .column("select title from docs where entity = 'd'")
        .await;
    assert_eq!(title, "title 3");
    let attempts = rig.story("e1").await.attempts;
    let note = format!("replay {id} by ana: the table was lost");
    let notes = attempts.iter().filter_map(|row| row.message.as_deref());
    assert_eq!(notes.collect::<Vec<_>>(), [note]);
    assert_eq!(rig.story("other").await.attempts.len(), 1);
}

#[tokio::test]
async fn finished_events_are_skipped_without_force() {
    let rig = Rig::start(&docs("retry = { max_attempts = 1 }")).await;
    rig.accept("docs", update("done", "d", 1)).await;
    rig.drain().await;
    rig.script("create trigger broken before insert on docs begin select fail(); end")
        .await
        .unwrap();
    rig.accept("docs", update("dead", "x", 1)).await;
    rig.settled("dead", "dead_letter").await;
    rig.script("drop trigger broken").await.unwrap();
    let careful = StartReplay {
        scope: ReplayScope::Failed,
        ..replay(EventFilter::default())
    };
    let id = start(&rig, careful).await;
    let row = done(&rig, &id).await;
    assert_eq!((row.replayed, row.passed_over), (1, 1), "{row:?}");
    rig.settled("dead", "processed").await;
}

#[tokio::test]
async fn a_replay_to_a_destination_delivers_past_events_in_order() {
    let publisher = FakePublisher::new(accept_all);
    let ordered = sekali_sources::outbox::Destination {
        in_order: true,
        ..destination("there", publisher.clone())
    };
    let rig = rig(&delivering_source(""), vec![ordered]).await;
    for version in 1..=5 {
        for entity in ["a", "b"] {
            let id = format!("{entity}{version}");
            let body = titled(
                &id,
                entity,
                version,
                if version == 4 { "no" } else { "yes" },
            );
            rig.accept("docs", body).await;
        }
    }
    sent(&rig).await;
    let before: BTreeSet<String> = publisher.taken().into_iter().map(|one| one.id).collect();
    assert_eq!(before.len(), 10);
    let redelivery = StartReplay {
        scope: ReplayScope::Destination("there".into()),
        payload_filter: Some(".title != \"no\"".into()),
        ..replay(EventFilter::default())
    };
    let id = start(&rig, redelivery).await;
    let row = done(&rig, &id).await;
    assert_eq!((row.replayed, row.passed_over), (8, 0), "{row:?}");
    sent(&rig).await;
    let mut by_entity: BTreeMap<String, Vec<(String, bool)>> = BTreeMap::new();
    for message in &publisher.taken()[10..] {
        assert!(!before.contains(&message.id), "it is another message");
        let events = by_entity.entry(message.entity_id.clone()).or_default();
        events.push((message.event_id.clone(), message.is_stale));
    }
    for (entity, events) in by_entity {
        let expected = [1, 2, 3, 5].map(|version| (format!("{entity}{version}"), version != 5));
        assert_eq!(events, expected, "only the newest is what counts");
    }
    assert_eq!(
        rig.event("a1").await.status,
        "processed",
        "nothing was applied"
    );
}

#[tokio::test]
async fn a_replay_is_paused_resumed_and_cancelled() {
    let rig = Rig::start(&docs("")).await;
    for number in 0..20 {
        let id = format!("e{number}");
        rig.accept("docs", update(&id, &id, 1)).await;
    }
    rig.drain().await;
    let slow = StartReplay {
        per_second: 5,
        ..replay(EventFilter::default())
    };
    let id = start(&rig, slow).await;
    let replayed = async |count| row(&rig, &id).await.replayed == count;
    rig.until("the first are done", async || replayed(5).await)
        .await;
    let change = async |to| {
        let change = ChangeReplay { id: id.clone(), to };
        rig.engine.store().write(change).await
    };
    change(ReplayStatus::Paused).await.unwrap();
    assert!(matches!(
        change(ReplayStatus::Paused).await,
        Err(Error::Conflict { .. })
    ));
    rig.advance(10_000);
    rig.steps.after_polls().await;
    assert_eq!(row(&rig, &id).await.replayed, 5);
    change(ReplayStatus::Running).await.unwrap();
    rig.until("it goes on", async || replayed(10).await).await;
    change(ReplayStatus::Cancelled).await.unwrap();
    assert!(change(ReplayStatus::Running).await.is_err());
    assert!(row(&rig, &id).await.ended_at.is_some());
}

#[tokio::test]
async fn two_processes_replay_each_event_once() {
    let rig = Rig::start(&docs("")).await;
    for number in 0..700 {
        let id = format!("e{number}");
        rig.accept("docs", update(&id, &id, 1)).await;
    }
    rig.drain().await;
    let others = EngineOptions {
        limits: Limits {
            poll: std::time::Duration::from_millis(1),
            ..limits()
        },
        clock: rig.engine.clock().clone(),
        ..EngineOptions::new(Sources::new(sources(&docs(""))).unwrap())
    };
    let other = Engine::start(rig.engine.store().clone(), others)
        .await
        .unwrap();
    let id = start(&rig, replay(EventFilter::default())).await;
    let row = done(&rig, &id).await;
    assert_eq!((row.replayed, row.passed_over), (700, 0), "{row:?}");
    let replayed = "select count(*) from webhook_attempts where reason = 'replayed'";
    assert_eq!(rig.column(replayed).await, "700");
    other.stop(PATIENCE).await;
}

/// An ordered SQL effect. A replay repeats it only for the newest event of an entity.
const ORDERED_LOG: &str = r#"
[[source.effect]]
name = "log"
kind = "sql"
when = ["doc.updated"]
order = "latest_wins"
no_row = "skip"
statements = ["update docs set event = :event where entity = :entity"]
parameters = { entity = "/entity", event = "event:id" }
"#;

#[tokio::test]
async fn a_preview_of_several_batches_counts_each_repetition_once() {
    let config = docs("") + ORDERED_LOG;
    let rig = Rig::start(&config).await;
    for version in 1..=2 {
        let body = |number| {
            update(
                &format!("e{number}v{version}"),
                &format!("d{number}"),
                version,
            )
        };
        join_all((0..550).map(|number| rig.accept("docs", body(number)))).await;
        rig.drain().await;
    }
    let deletion = r#"{"id":"last","type":"doc.deleted","entity":"other","version":1}"#;
    rig.accept("docs", deletion.to_owned()).await;
    rig.drain().await;

    let store = rig.engine.store();
    let entity = EntityKey {
        source: "docs".into(),
        scope: String::new(),
        entity_type: String::new(),
        entity_id: "d7".into(),
    };
    store.write(ResetEntity { entity }).await.unwrap();

    let sources = Sources::new(sources(&config)).unwrap();
    let filter = EventFilter::default();
    let preview = async |scope| {
        ReplayPreview::of_filter(store, &sources, &filter, &scope, i64::MAX)
            .await
            .unwrap()
    };

    // Unless it is named, the effect runs again only for the two events of the reset entity.
    let all = preview(ReplayScope::AllEffects).await;
    let counts = all
        .effects
        .iter()
        .map(|one| (&*one.name, one.events, one.repeats));
    assert_eq!(
        Vec::from_iter(counts),
        [
            ("upsert docs", 1100, 0),
            ("log", 1100, 2),
            ("delete docs", 1, 0)
        ]
    );
    assert_eq!((all.replayed, all.total()), (1101, 1101));

    // If it is named, it also runs for the newest event of each of the 549 other entities.
    let named = preview(ReplayScope::Effects(vec!["log".into()])).await;
    assert_eq!(named.repeats(), ["log, for 551 events"]);
    assert_eq!(
        named.omissions(),
        ["1 event: no chosen effect handles them"]
    );
}
