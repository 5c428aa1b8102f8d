//! Shopify's Events, whose deliveries differ only in their headers when a value returns.

use sekali_model::reason::Outcome;
use sekali_model::reason::Outcome::{Accepted, Duplicate, Replay};
use sekali_repair::import_keys::{ImportKeys, ImportedKey};

use crate::support::{Request, Rig, sources};

const PRICE: &str = "select title from docs";

fn shop(settings: &str) -> String {
    format!(
        "[[source]]\nid = 'shop'\npreset = 'shopify'\nsecrets = ['test']\n{settings}\n\
         [[source.effect]]\nkind = 'upsert'\ntable = 'docs'\nkey.entity = '/data/id'\ncolumns.title = '/data/price'"
    )
}

fn delivery(rig: &Rig, day: u8, body: String) -> Request {
    rig.sign("shop", body)
        .with("shopify-topic", "Product")
        .with("shopify-webhook-id", &format!("delivery-{day}"))
        .with("shopify-triggered-at", &format!("2026-10-0{day}T00:00:00Z"))
}

fn change(rig: &Rig, day: u8, price: u8) -> Request {
    let body = format!(
        r#"{{"topic":"Product","action":"update","data":{{"id":"v","price":"{price}"}},
            "query_variables":{{"variantsId":"gid://shopify/ProductVariant/2","productId":"gid://shopify/Product/1"}}}}"#
    );
    delivery(rig, day, body)
}

async fn apply(rig: &Rig, request: Request) -> Outcome {
    let receipt = rig.receive("shop", request).await.unwrap();
    rig.drain().await;
    receipt.outcome
}

#[tokio::test]
async fn a_price_returns_in_every_revision_and_only_the_fourth_has_its_entity() {
    for revision in 1..=4 {
        let rig = Rig::start(&shop(&format!("revision = {revision}"))).await;
        for (day, price, outcome) in [
            (1, 20, Accepted),
            (2, 15, Accepted),
            (4, 20, Accepted),
            (4, 20, Duplicate),
            (3, 15, Accepted),
        ] {
            assert_eq!(
                apply(&rig, change(&rig, day, price)).await,
                outcome,
                "day {day}"
            );
        }
        assert_eq!(rig.column(PRICE).await, "20", "revision {revision}");
        let entities = rig
            .column("select distinct entity_id from webhook_inbox")
            .await;
        assert_eq!(entities == "gid://shopify/Product/1", revision == 4);
    }
}

#[tokio::test]
async fn a_former_id_makes_a_duplicate_of_a_retry_but_not_of_a_later_change() {
    for former in ["hash:body", "{hash:body}@{header:shopify-topic}"] {
        let rig = Rig::start(&shop(&format!("revision = 1\nmap.event_id = '{former}'"))).await;
        apply(&rig, change(&rig, 1, 20)).await;
        apply(&rig, change(&rig, 3, 15)).await;
        let rig = rig
            .restart(sources(&shop("revision = 4")), &[])
            .await
            .unwrap();
        for (day, outcome, price) in [
            (1, Duplicate, "15"),
            (2, Accepted, "15"),
            (4, Accepted, "20"),
        ] {
            assert_eq!(
                apply(&rig, change(&rig, day, 20)).await,
                outcome,
                "{former}: day {day}"
            );
            assert_eq!(rig.column(PRICE).await, price, "{former}: day {day}");
        }
    }
}

#[tokio::test]
async fn an_imported_delivery_id_makes_a_duplicate() {
    let rig = Rig::start(&shop("revision = 3")).await;
    let mut key = ImportedKey::default();
    key.event_id = "delivery-1".to_owned();
    let import = ImportKeys::new("shop", vec![key]);
    rig.engine.store().write(import).await.unwrap();
    assert_eq!(apply(&rig, change(&rig, 1, 20)).await, Duplicate);
    assert_eq!(apply(&rig, change(&rig, 2, 20)).await, Accepted);
}

#[tokio::test]
async fn the_replay_guard_still_refuses_another_topic_or_shop_and_a_classic_body() {
    let rig = Rig::start(&shop("revision = 3")).await;
    assert_eq!(apply(&rig, change(&rig, 1, 20)).await, Accepted);
    let renamed = change(&rig, 2, 20).with("shopify-topic", "orders/paid");
    assert_eq!(apply(&rig, renamed).await, Replay);
    let moved = change(&rig, 5, 20).with("shopify-shop-domain", "other.example.test");
    assert_eq!(apply(&rig, moved).await, Replay);
    for (day, outcome) in [(3, Accepted), (4, Replay)] {
        let classic = delivery(&rig, day, r#"{"id":7}"#.to_owned())
            .with("x-shopify-topic", "refunds/create")
            .with("x-shopify-event-id", &day.to_string());
        assert_eq!(apply(&rig, classic).await, outcome);
    }
}

/// Returns a classic webhook whose body is the record of the shop `a`.
fn shop_record(rig: &Rig, id: &str, topic: &str, shop: &str) -> Request {
    rig.sign(
        "shop",
        r#"{"id":7,"myshopify_domain":"a.myshopify.com"}"#.to_owned(),
    )
    .with("x-shopify-event-id", id)
    .with("x-shopify-topic", topic)
    .with("x-shopify-shop-domain", &format!("{shop}.myshopify.com"))
    .with("x-shopify-triggered-at", "2026-10-01T00:00:00Z")
}

#[tokio::test]
async fn a_shop_can_uninstall_again_but_its_record_uninstalls_no_other() {
    let rig =
        Rig::start("[[source]]\nid = 'shop'\npreset = 'shopify'\nrevision = 4\nsecrets = ['test']")
            .await;
    for (id, topic, shop, outcome) in [
        ("e1", "shop/update", "a", Accepted),
        ("e2", "app/uninstalled", "a", Accepted),
        ("e3", "app/uninstalled", "a", Accepted),
        ("e3", "app/uninstalled", "a", Duplicate),
        ("e4", "app/uninstalled", "b", Replay),
        ("e5", "shop/redact", "a", Replay),
    ] {
        let request = shop_record(&rig, id, topic, shop);
        assert_eq!(apply(&rig, request).await, outcome, "{id}");
    }

    // Any other body names no shop.
    for (id, topic, outcome) in [
        ("e6", "orders/create", Accepted),
        ("e7", "app/uninstalled", Replay),
    ] {
        let order = rig
            .sign("shop", r#"{"id":8}"#.to_owned())
            .with("x-shopify-event-id", id)
            .with("x-shopify-topic", topic)
            .with("x-shopify-shop-domain", "a.myshopify.com")
            .with("x-shopify-triggered-at", "2026-10-01T00:00:00Z");
        assert_eq!(apply(&rig, order).await, outcome, "{id}");
    }
}
