//! Each fact about an event has a column.

use sekali_model::event::Delivery;
use sekali_model::facts::{AllowedEffects, EventOrigin, IdempotencyKeyForm};
use sekali_model::reason::Outcome;
use sekali_repair::corrections::Erase;
use sekali_repair::import_keys::{ImportKeys, ImportedKey};
use sekali_repair::messages::RetryMessages;
use sekali_repair::prune::{Cursor, Prune, Retention};
use sekali_repair::rebuild::Rebuild;
use sekali_repair::retry::RetryReceipt;
use sekali_sources::Sources;
use sekali_sources::outbox::{Answer, Message};

use crate::outbox::{FakePublisher, accept_all, delivering_source, destination, rig, sent};
use crate::support::{Rig, docs, sources, titled, update};

const FACTS: &str = "select origin, allowed_effects, key_form from webhook_inbox order by seq";

/// Builds a reconciled event that may only write rows.
fn marked(rig: &Rig, body: String) -> Delivery {
    let mut delivery = rig.delivery("docs", rig.sign("docs", body)).unwrap();
    delivery.event.origin = EventOrigin::Reconciled;
    delivery.event.allowed_effects = AllowedEffects::Rows;
    delivery.event.key_form = IdempotencyKeyForm::Scoped;
    delivery.event.replay_key = None;
    delivery
}

async fn prune_all(rig: &Rig) {
    rig.clock.advance(10_000);
    let prune = Prune {
        retention: Retention {
            payloads_ms: Some(1),
            audit_ms: Some(1),
            keys_ms: None,
        },
        of_sources: Default::default(),
        batch_len: 100,
        from: Cursor::default(),
    };
    rig.engine.store().write(prune).await.unwrap();
}

#[tokio::test]
async fn only_an_unusual_event_fills_the_columns() {
    let rig = Rig::start(&docs("")).await;
    let admission = rig.engine.admission();
    let plain = |id| {
        rig.delivery("docs", rig.sign("docs", update(id, id, 1)))
            .unwrap()
    };
    // On PostgreSQL, a single event takes the fast path, and several take the slow one.
    admission.submit(plain("a")).await.unwrap();
    admission
        .submit(marked(&rig, update("b", "b", 1)))
        .await
        .unwrap();
    let mixed = vec![plain("c"), marked(&rig, update("d", "d", 1))];
    admission.submit_all(mixed).await.unwrap();
    rig.drain().await;
    let expected = "- - - reconciled rows scoped - - - reconciled rows scoped";
    assert_eq!(rig.column(FACTS).await, expected);
    for id in ["b", "d"] {
        let story = rig.story(id).await;
        assert_eq!(story.event.signature_valid, Some(false));
        assert_eq!(story.event.origin, EventOrigin::Reconciled);
    }
    assert_eq!(rig.event("c").await.signature_valid, Some(true));

    // The facts belong to the key, which outlives the content.
    let seq = rig.event("b").await.seq;
    rig.engine.store().write(Erase { seq }).await.unwrap();
    prune_all(&rig).await;
    assert_eq!(
        rig.column("select count(*) from webhook_payloads").await,
        "0"
    );
    assert_eq!(rig.column(FACTS).await, expected);
}

#[tokio::test]
async fn another_body_is_a_duplicate_of_a_reconciled_event_or_an_imported_key() {
    let rig = Rig::start(&docs("")).await;
    let listed = marked(&rig, titled("listed", "d", 1, "from the log"));
    rig.engine.admission().submit(listed).await.unwrap();
    let mut key = ImportedKey::default();
    key.event_id = "old".to_owned();
    let import = ImportKeys::new("docs", vec![key]);
    rig.engine.store().write(import).await.unwrap();
    rig.drain().await;
    let both =
        "select origin, signature_valid, length(payload_hash) from webhook_inbox order by seq";
    assert_eq!(rig.column(both).await, "reconciled 0 32 imported 0 0");
    for id in ["listed", "old"] {
        let outcome = rig.send("docs", titled(id, "d", 1, "delivered")).await;
        assert_eq!(outcome, Outcome::Duplicate, "{id}");
    }
    let decisions = rig.column("select decision from webhook_variants").await;
    assert_eq!(decisions, "reconciled");
}

#[tokio::test]
async fn an_event_that_may_only_write_rows_never_sends_a_message() {
    let (text, publisher) = (delivering_source(""), FakePublisher::new(accept_all));
    let rig = rig(&text, vec![destination("there", publisher.clone())]).await;
    let body = update("listed", "d", 1);
    rig.engine
        .admission()
        .submit(marked(&rig, body))
        .await
        .unwrap();
    let seq = rig.settled("listed", "processed").await.seq;

    rig.script("delete from docs").await.unwrap();
    let all = Sources::new(sources(&text)).unwrap();
    let rebuild = Rebuild::new(rig.engine.store(), &all, "docs", "docs").await;
    rebuild.unwrap().pass(None, |_| {}).await.unwrap();
    assert_eq!(rig.column("select event from docs").await, "listed");

    // A replay reads the event back from the database, and would send its message again.
    rig.redrive(vec![seq], true).await;
    rig.engine.wake();
    sent(&rig).await;

    rig.accept("docs", update("delivered", "d", 2)).await;
    sent(&rig).await;
    let ids: Vec<String> = publisher
        .taken()
        .into_iter()
        .map(|message| message.event_id)
        .collect();
    assert_eq!(ids, ["delivered"]);
}

#[tokio::test]
async fn the_note_of_a_retry_is_no_attempt_to_send() {
    const NOTES: &str =
        "select kind, attempt from webhook_outbox_attempts where status = 'received'";
    let publisher = FakePublisher::new(|_: &Message| Answer::not_now("not today"));
    let rig = rig(
        &delivering_source(""),
        vec![destination("there", publisher)],
    )
    .await;
    let (store, seq) = (
        rig.engine.store(),
        rig.accept("docs", update("e", "d", 1)).await,
    );
    sent(&rig).await;
    let mut receipt = RetryReceipt::new(Some("there".to_owned()), rig.clock.now_ms());
    let seqs = vec![rig.story("e").await.messages[0].seq];
    let retry = RetryMessages::new(seqs, &format!("{} for Ada's order", receipt.label()));
    assert_eq!(store.write(retry).await.unwrap(), 1);
    receipt.count = 1;
    sent(&rig).await;
    assert_eq!(rig.column(NOTES).await, "retry_note 0");
    let sends = rig.story("e").await.sends;
    let attempts: Vec<i64> = sends.iter().map(|send| send.attempt).collect();
    assert_eq!(attempts, [1, 2, 3, 1, 2, 3]);
    let mut counter = sekali_engine::store::OutcomeCounter::default();
    let outcome = counter.of_action(store, &receipt.outcome()).await.unwrap();
    assert_eq!((outcome.failed, outcome.unknown), (1, 0));

    store.write(Erase { seq }).await.unwrap();
    let texts = "select count(message), count(*) from webhook_outbox_attempts";
    assert_eq!(rig.column(texts).await, "0 7");
    prune_all(&rig).await;
    assert_eq!(rig.column(texts).await, "0 0");
}
