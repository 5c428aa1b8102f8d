//! Delivery to destinations. A message written with an event's effects arrives despite failures, in
//! order if configured.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use sekali_db::error::{Error, Result};
use sekali_model::retry::Retry;
use sekali_repair::corrections::Erase;
use sekali_repair::messages::{ChangeMessages, MessageAction};
use sekali_repair::pauses::{PauseDestination, ResumeDestination};
use sekali_sources::outbox::{Answer, Destination, Message, Publisher, Sending};
use sekali_status::reports::ReadDepth;
use sekali_status::reports::messages::ListMessages;

use super::support::{Options, Rig, docs, sources, titled, update};

/// A publisher that answers as the test says and records the messages that it accepts.
pub(super) struct FakePublisher<F> {
    answer: F,
    taken: Mutex<Vec<Message>>,
    calls: AtomicUsize,
}

impl<F: Fn(&Message) -> Answer + Send + Sync> FakePublisher<F> {
    pub(super) fn new(answer: F) -> Arc<Self> {
        Arc::new(Self {
            answer,
            taken: Mutex::default(),
            calls: AtomicUsize::new(0),
        })
    }

    pub(super) fn taken(&self) -> Vec<Message> {
        self.taken.lock().unwrap().clone()
    }

    fn calls(&self) -> usize {
        self.calls.load(Ordering::SeqCst)
    }
}

impl<F: Fn(&Message) -> Answer + Send + Sync> Publisher for FakePublisher<F> {
    fn send<'a>(&'a self, message: &'a Message) -> Sending<'a> {
        Box::pin(async move {
            self.calls.fetch_add(1, Ordering::SeqCst);
            tokio::task::yield_now().await;
            let answer = (self.answer)(message);
            if answer.failure.is_none() {
                self.taken.lock().unwrap().push(message.clone());
            }
            answer
        })
    }
}

pub(super) fn accept_all(_: &Message) -> Answer {
    Answer::taken(None)
}

pub(super) fn destination(id: &str, publisher: Arc<dyn Publisher>) -> Destination {
    let ms = Duration::from_millis;
    Destination {
        retry: Retry {
            base: ms(100),
            cap: ms(100),
            max_attempts: 3,
        },
        ..Destination::new(id, publisher)
    }
}

/// Returns the `docs` source with an extra effect that delivers its events to the destination
/// `there`.
pub(super) fn delivering_source(more: &str) -> String {
    format!(
        "{}[[source.effect]]\nkind = \"message\"\nto = \"there\"\n{more}\n",
        docs("")
    )
}

pub(super) async fn rig(text: &str, destinations: Vec<Destination>) -> Rig {
    let options = Options {
        destinations,
        ..Options::default()
    };
    Rig::with(sources(text), options).await
}

/// Advances the clock until the outbox has no pending message.
pub(super) async fn sent(rig: &Rig) {
    rig.drain().await;
    rig.until("nothing waits in the outbox", async || {
        rig.advance(200);
        let depth = rig.engine.store().read(ReadDepth).await.unwrap();
        depth.destinations.values().all(|depth| depth.pending == 0)
    })
    .await;
}

async fn change(rig: &Rig, act: MessageAction) -> Result<usize> {
    let store = rig.engine.store();
    let list = ListMessages {
        destination: "there".into(),
        dead: true,
        after: 0,
        limit: 100,
    };
    let seqs = store.read(list).await?.iter().map(|row| row.seq).collect();
    store.write(ChangeMessages { seqs, act }).await
}

#[tokio::test]
async fn an_event_is_delivered_once_it_is_applied() {
    let publisher = FakePublisher::new(accept_all);
    let more = "topic = \"docs.{event:type}.{/entity}\"";
    let rig = rig(
        &delivering_source(more),
        vec![destination("there", publisher.clone())],
    )
    .await;
    let body = update("e", "d", 1);
    rig.accept("docs", body.clone()).await;
    rig.send("docs", body.clone()).await;
    sent(&rig).await;
    let taken = publisher.taken();
    assert_eq!(taken.len(), 1, "{taken:?}");
    let message = &taken[0];
    assert_eq!(message.body, body, "as it was received");
    assert_eq!(message.topic.as_deref(), Some("docs.doc.updated.d"));
    assert_eq!((message.event_id.as_str(), message.attempt), ("e", 1));
    assert!(!message.is_stale);
    let story = rig.story("e").await;
    assert_eq!(story.messages[0].id, message.id);
    assert_eq!(story.messages[0].status, "processed");
    // A late event is delivered too, marked as stale.
    rig.accept("docs", update("late", "d", 0)).await;
    sent(&rig).await;
    assert!(publisher.taken()[1].is_stale);
    // A forced redrive creates a new message.
    let seqs = vec![rig.event("e").await.seq];
    rig.redrive(seqs, true).await;
    rig.engine.wake();
    sent(&rig).await;
    assert_ne!(publisher.taken()[2].id, message.id);
}

#[tokio::test]
async fn an_event_that_is_not_applied_is_not_delivered() {
    let publisher = FakePublisher::new(accept_all);
    let text = format!(
        "{}[[source.effect]]\nkind = \"sql\"\norder = \"none\"\nstatements = [\"insert into docs (entity) values ('d')\"]\n",
        delivering_source("")
    );
    let rig = rig(&text, vec![destination("there", publisher.clone())]).await;
    rig.accept("docs", update("e", "d", 1)).await;
    rig.settled("e", "dead_letter").await;
    assert_eq!(rig.column("select count(*) from webhook_outbox").await, "0");
    assert_eq!(publisher.calls(), 0);
}

#[tokio::test]
async fn a_transform_sets_the_body_or_fails_only_its_message() {
    let publisher = FakePublisher::new(accept_all);
    let more = "transform = \"{entity, next: (.version + 1)}\"";
    let rig = rig(
        &delivering_source(more),
        vec![destination("there", publisher.clone())],
    )
    .await;
    rig.accept("docs", update("e", "d", 1)).await;
    let odd = r#"{"id":"odd","type":"other","entity":"d","version":"3"}"#;
    rig.accept("docs", odd).await;
    sent(&rig).await;
    assert_eq!(publisher.taken()[0].body, r#"{"entity":"d","next":2}"#);
    assert_eq!(publisher.calls(), 1);
    let message = &rig.story("odd").await.messages[0];
    assert_eq!(message.status, "dead_letter");
    assert_eq!(message.reason.as_deref(), Some("transform_failed"));
    assert_eq!(rig.event("odd").await.status, "processed");
}

#[tokio::test]
async fn a_filter_that_fails_on_a_large_value_fails_only_its_message() {
    let publisher = FakePublisher::new(accept_all);
    let more = "transform = \".note.text\"";
    let rig = rig(
        &delivering_source(more),
        vec![destination("there", publisher.clone())],
    )
    .await;
    // jq's error message quotes the whole value.
    let note = "x".repeat(200_000);
    let body = update("e", "d", 1).replace('}', &format!(r#","note":"{note}"}}"#));
    rig.accept("docs", body).await;
    sent(&rig).await;
    assert_eq!(rig.event("e").await.status, "processed");
    assert_eq!(rig.story("e").await.messages[0].status, "dead_letter");
}

#[tokio::test]
async fn an_unsendable_message_does_not_let_later_ones_overtake() {
    let publisher = FakePublisher::new(|message: &Message| match message.attempt {
        1 => Answer::not_now("once more"),
        _ => Answer::taken(None),
    });
    let destination = Destination {
        in_order: true,
        ..destination("there", publisher.clone())
    };
    let more = "transform = \"if .version == 2 then error(\\\"no\\\") else . end\"";
    let rig = rig(&delivering_source(more), vec![destination]).await;
    for version in 1..=3 {
        let id = format!("v{version}");
        rig.accept("docs", update(&id, "d", version)).await;
        rig.drain().await;
    }
    sent(&rig).await;
    let ids = publisher
        .taken()
        .into_iter()
        .map(|message| message.event_id);
    assert_eq!(ids.collect::<Vec<_>>(), ["v1", "v3"]);
}

#[tokio::test]
async fn an_erased_event_is_no_longer_sent() {
    let publisher = FakePublisher::new(|_: &Message| Answer::not_now("later"));
    let rig = rig(
        &delivering_source("transform = \".title\""),
        vec![destination("there", publisher.clone())],
    )
    .await;
    let seq = rig.accept("docs", titled("e", "d", 1, "private")).await;
    rig.until("it was tried", async || {
        rig.story("e")
            .await
            .messages
            .iter()
            .any(|message| message.status == "failed")
    })
    .await;
    rig.engine.store().write(Erase { seq }).await.unwrap();
    let tries = publisher.calls();
    sent(&rig).await;
    assert_eq!(publisher.calls(), tries);
    let left = "select count(*) from webhook_outbox where body is not null";
    assert_eq!(rig.column(left).await, "0");
}

#[tokio::test]
async fn a_message_is_retried_under_the_same_id_until_it_is_a_dead_letter() {
    let ids = Arc::new(Mutex::new(Vec::new()));
    let seen = ids.clone();
    let publisher = FakePublisher::new(move |message: &Message| {
        seen.lock().unwrap().push(message.id.clone());
        Answer::not_now("not today")
    });
    let rig = rig(
        &delivering_source(""),
        vec![destination("there", publisher.clone())],
    )
    .await;
    rig.accept("docs", update("e", "d", 1)).await;
    sent(&rig).await;
    let unique: HashSet<String> = ids.lock().unwrap().iter().cloned().collect();
    assert_eq!((publisher.calls(), unique.len()), (3, 1));
    let message = &rig.story("e").await.messages[0];
    assert_eq!(
        (message.status.as_str(), message.attempts),
        ("dead_letter", 3)
    );
    assert_eq!(message.message.as_deref(), Some("not today"));
    let tries = "select count(*) from webhook_outbox_attempts where reason = 'message_refused'";
    assert_eq!(rig.column(tries).await, "3");
    assert_eq!(change(&rig, MessageAction::Redrive).await.unwrap(), 1);
    sent(&rig).await;
    assert_eq!(publisher.calls(), 6, "a redrive resets the attempts");
    assert_eq!(change(&rig, MessageAction::Discard).await.unwrap(), 1);
    assert_eq!(rig.story("e").await.messages[0].status, "discarded");
    let refused = change(&rig, MessageAction::Discard).await;
    assert!(matches!(refused, Ok(0)), "{refused:?}");
}

#[tokio::test]
async fn messages_of_one_entity_stay_in_order_despite_failures() {
    const ENTITIES: usize = 8;
    const EACH: i64 = 25;
    let rng = Mutex::new(fastrand::Rng::with_seed(11));
    let publisher = FakePublisher::new(move |_: &Message| match rng.lock().unwrap().u8(0..5) {
        0 => Answer::not_now("once more"),
        _ => Answer::taken(None),
    });
    let destination = Destination {
        in_order: true,
        retry: Retry {
            max_attempts: 50,
            ..destination("there", publisher.clone()).retry
        },
        ..destination("there", publisher.clone())
    };
    let rig = rig(&delivering_source(""), vec![destination]).await;
    for version in 1..=EACH {
        for entity in 0..ENTITIES {
            let id = format!("e-{entity}-{version}");
            rig.accept("docs", update(&id, &format!("d{entity}"), version))
                .await;
        }
    }
    sent(&rig).await;
    let mut by_entity: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for message in publisher.taken() {
        let of = by_entity.entry(message.entity_id).or_default();
        of.push(message.event_id);
    }
    assert_eq!(by_entity.len(), ENTITIES);
    for (entity, ids) in by_entity {
        let number = entity.trim_start_matches('d');
        let expected = (1..=EACH).map(|version| format!("e-{number}-{version}"));
        assert_eq!(ids, expected.collect::<Vec<_>>(), "{entity}");
    }
}

#[tokio::test]
async fn a_dead_letter_blocks_later_messages_only_if_configured() {
    for blocks in [false, true] {
        let publisher = FakePublisher::new(|message: &Message| match message.event_id.as_str() {
            "v2" => Answer::refused("never"),
            _ => Answer::taken(None),
        });
        let destination = Destination {
            in_order: true,
            blocks_on_dead: blocks,
            ..destination("there", publisher.clone())
        };
        let rig = rig(&delivering_source(""), vec![destination]).await;
        for version in 1..=4 {
            let id = format!("v{version}");
            rig.accept("docs", update(&id, "d", version)).await;
        }
        let ids = || {
            publisher
                .taken()
                .into_iter()
                .map(|message| message.event_id)
        };
        if blocks {
            rig.drain().await;
            rig.until("the second is given up", async || {
                rig.advance(200);
                rig.story("v2").await.messages[0].status == "dead_letter"
            })
            .await;
            rig.advance(3_600_000);
            rig.steps.after_polls().await;
            assert_eq!(ids().collect::<Vec<_>>(), ["v1"]);
            assert_eq!(change(&rig, MessageAction::Discard).await.unwrap(), 1);
        }
        sent(&rig).await;
        assert_eq!(ids().collect::<Vec<_>>(), ["v1", "v3", "v4"]);
    }
}

/// A destination that never answers.
struct HangingPublisher;

impl Publisher for HangingPublisher {
    fn send<'a>(&'a self, _: &'a Message) -> Sending<'a> {
        Box::pin(std::future::pending())
    }
}

#[tokio::test]
async fn a_hanging_destination_does_not_block_others() {
    let publisher = FakePublisher::new(accept_all);
    let text = format!(
        "{}[[source.effect]]\nkind = \"message\"\nto = \"nowhere\"\n",
        delivering_source("")
    );
    let both = vec![
        destination("there", publisher.clone()),
        destination("nowhere", Arc::new(HangingPublisher)),
    ];
    let rig = rig(&text, both).await;
    for number in 0..100 {
        let id = format!("e{number}");
        rig.accept("docs", update(&id, &id, 1)).await;
    }
    rig.until("the other one has them all", async || {
        publisher.taken().len() == 100
    })
    .await;
}

#[tokio::test]
async fn an_outage_uses_up_few_attempts() {
    const EVENTS: usize = 200;
    static IS_BACK: AtomicBool = AtomicBool::new(false);
    let publisher = FakePublisher::new(|_: &Message| {
        if IS_BACK.load(Ordering::SeqCst) {
            Answer::taken(None)
        } else {
            Answer::unavailable("nobody is there")
        }
    });
    let rig = rig(
        &delivering_source(""),
        vec![destination("there", publisher.clone())],
    )
    .await;
    let ids = Vec::from_iter((0..EVENTS).map(|number| format!("e{number}")));
    join_all(ids.iter().map(|id| rig.accept("docs", update(id, id, 1)))).await;
    rig.drain().await;

    // A probe shows that a pause has passed, in which all messages could have been tried.
    rig.steps.after_polls().await;
    let before_probe = publisher.calls();
    assert!(before_probe < 60, "{before_probe} tries failed");
    rig.until("the destination is probed", async || {
        publisher.calls() > before_probe
    })
    .await;

    IS_BACK.store(true, Ordering::SeqCst);
    sent(&rig).await;
    assert_eq!(publisher.taken().len(), EVENTS, "nothing was given up");
    let tries = publisher.calls() - EVENTS;
    assert!(tries < 60, "{tries} tries failed");
}

#[tokio::test]
async fn a_paused_destination_gets_nothing_until_it_is_resumed() {
    let publisher = FakePublisher::new(accept_all);
    let rig = rig(
        &delivering_source(""),
        vec![destination("there", publisher.clone())],
    )
    .await;
    let (store, id) = (rig.engine.store(), || "there".to_owned());
    let reason = Some("they move".to_owned());
    let pause = PauseDestination { id: id(), reason };
    store.write(pause).await.unwrap();
    rig.steps.next("list paused destinations").await;
    rig.accept("docs", update("e", "d", 1)).await;
    rig.drain().await;
    rig.steps.after_polls().await;
    assert_eq!(publisher.calls(), 0);
    store.write(ResumeDestination { id: id() }).await.unwrap();
    sent(&rig).await;
    assert_eq!(publisher.taken().len(), 1);
    let again = store.write(ResumeDestination { id: id() }).await;
    assert!(matches!(again, Err(Error::Conflict { .. })), "{again:?}");
}

#[tokio::test]
async fn messages_to_a_removed_destination_block_startup_unless_it_is_retired() {
    for retired in [&["there"][..], &[]] {
        let publisher = FakePublisher::new(|_: &Message| Answer::unavailable("nobody is there"));
        let mut rig = rig(
            &delivering_source(""),
            vec![destination("there", publisher)],
        )
        .await;
        rig.accept("docs", update("e", "d", 1)).await;
        rig.drain().await;
        rig.destinations.clear();
        match rig.restart(sources(&docs("")), retired).await {
            Ok(rig) => {
                assert_eq!(retired, ["there"]);
                sent(&rig).await;
                let message = &rig.story("e").await.messages[0];
                assert_eq!(message.reason.as_deref(), Some("destination_retired"));
            }
            Err(error) => {
                assert!(retired.is_empty());
                assert!(error.to_string().contains("there has pending messages"));
            }
        }
    }
}

#[tokio::test]
async fn a_first_attempt_from_memory_equals_a_retry_from_the_database() {
    let seen = Arc::new(Mutex::new(BTreeMap::<String, Vec<String>>::new()));
    let publisher = FakePublisher::new({
        let seen = seen.clone();
        move |message: &Message| {
            let shown = format!(
                "{:?}",
                Message {
                    attempt: 0,
                    ..message.clone()
                }
            );
            seen.lock()
                .unwrap()
                .entry(message.id.clone())
                .or_default()
                .push(shown);
            if message.attempt == 1 {
                Answer::refused("once")
            } else {
                Answer::taken(None)
            }
        }
    });
    let unordered = |id| Destination {
        in_order: false,
        ..destination(id, publisher.clone())
    };
    let second = "[[source.effect]]\nkind = \"message\"\nto = \"other\"\ntransform = \"{title}\"";
    let rig = rig(
        &delivering_source(second),
        vec![unordered("there"), unordered("other")],
    )
    .await;
    for (id, version) in [("a", 2), ("b", 3), ("late", 1), ("c", 4), ("d", 5)] {
        rig.accept("docs", update(id, "d", version)).await;
        rig.drain().await;
    }
    sent(&rig).await;
    let again = "update webhook_outbox set processing_status = 'failed', next_attempt_at = 1 where processing_status = 'dead_letter'";
    rig.script(again).await.unwrap();
    let rig = rig
        .restart(sources(&delivering_source(second)), &[])
        .await
        .unwrap();
    sent(&rig).await;
    let seen = seen.lock().unwrap();
    assert!(seen.len() >= 8, "{seen:?}");
    for attempts in seen.values() {
        assert_eq!(attempts.len(), 2);
        assert_eq!(attempts[0], attempts[1]);
    }
}

#[tokio::test]
async fn a_stop_at_any_moment_leaves_no_lease_and_repeats_no_message() {
    let publisher = FakePublisher::new(accept_all);
    let unordered = Destination {
        in_order: false,
        ..destination("there", publisher.clone())
    };
    let config = delivering_source("");
    let mut rig = rig(&config, vec![unordered]).await;
    let mut events = 0;
    // Hand-overs begin once ten commits have shown how quick they are. No lease expires here.
    for round in 0..8 {
        for number in 0..22 + round {
            events += 1;
            let id = format!("e-{events}");
            rig.accept("docs", update(&id, &id, 1)).await;
            if number < 10 {
                rig.drain().await;
            }
        }
        rig = rig.restart(sources(&config), &[]).await.unwrap();
    }
    sent(&rig).await;
    assert_eq!(publisher.calls(), events);
    let once = "select count(*) from webhook_outbox where processing_status = 'processed' and attempts = 1";
    assert_eq!(rig.column(once).await, events.to_string());
}
