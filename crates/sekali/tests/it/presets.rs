//! Preset rules that depend on admission or the workers.

use sekali_engine::admit::identify::restore;
use sekali_model::reason::Outcome;
use sekali_model::reason::Outcome::{Accepted, Duplicate, Replay};
use sekali_repair::corrections::AcceptVariant;

use crate::support::{Rig, sources};

async fn shopify(rig: &Rig, id: &str, topic: &str) -> Outcome {
    let request = rig
        .sign("shop", r#"{"id":7}"#)
        .with("x-shopify-event-id", id)
        .with("x-shopify-topic", topic);
    rig.receive("shop", request).await.unwrap().outcome
}

#[tokio::test]
async fn a_former_id_stays_a_duplicate_and_a_body_repeats_once_for_each_named_type() {
    let config = "[[source]]\nid = 'shop'\npreset = 'shopify'\nrevision = 4\nsecrets = ['test']\n";
    let rig = Rig::start(&format!(
        "{config}map.event_id = 'header:X-Shopify-Event-Id'"
    ))
    .await;
    assert_eq!(shopify(&rig, "a", "orders/create").await, Accepted);
    let rig = rig.restart(sources(config), &[]).await.unwrap();
    for (id, topic, outcome) in [
        ("a", "orders/create", Duplicate),
        ("a", "orders/paid", Accepted),
        ("a", "orders/paid", Duplicate),
        ("b", "orders/paid", Replay),
        ("b", "orders/create", Replay),
        ("a", "orders/delete", Replay),
        ("b", "fulfillment_orders/hold_released", Replay),
    ] {
        assert_eq!(shopify(&rig, id, topic).await, outcome, "{id} {topic}");
    }
}

#[tokio::test]
async fn only_a_restore_undoes_a_deletion_that_has_no_time() {
    let effect = "[[source.effect]]\ntable = 'docs'\nkey.entity = '/id'\n";
    let rig = Rig::start(&format!(
        "[[source]]\nid = 'shop'\npreset = 'woocommerce'\nsecrets = ['test']\n\
         {effect}kind = 'upsert'\ncolumns.title = 'event:type'\n{effect}kind = 'delete'\nwhen = ['*.deleted']"
    )).await;
    for (second, (action, exists)) in [
        ("created", true),
        ("deleted", false),
        ("updated", false),
        ("restored", true),
        ("updated", true),
        ("deleted", false),
    ]
    .into_iter()
    .enumerate()
    {
        let body = match action {
            "deleted" => r#"{"id":7}"#.to_owned(),
            _ => format!(r#"{{"id":7,"date_modified_gmt":"2026-11-30T00:00:0{second}"}}"#),
        };
        let topic = format!("product.{action}");
        let request = rig
            .sign("shop", body)
            .with("x-wc-webhook-topic", &topic)
            .with("x-wc-webhook-delivery-id", &second.to_string());
        assert_eq!(
            rig.receive("shop", request).await.unwrap().outcome,
            Accepted
        );
        rig.drain().await;
        assert_eq!(
            rig.column("select title from docs").await,
            if exists { &*topic } else { "" },
            "{second}"
        );
    }
}

#[tokio::test]
async fn a_variant_of_a_former_id_counts_once_if_it_is_both_accepted_and_sent_again() {
    let config = "[[source]]\nid = 'shop'\npreset = 'shopify'\nrevision = 4\nsecrets = ['test']\n";
    let send = async |rig: &Rig, topic: &str| {
        let request = rig
            .sign("shop", format!(r#"{{"id":7,"note":"{topic}"}}"#))
            .with("x-shopify-event-id", "a")
            .with("x-shopify-topic", topic);
        rig.receive("shop", request).await.unwrap();
    };
    for steps in [
        ["accept", "upgrade", "resend"],
        ["upgrade", "accept", "resend"],
        ["upgrade", "resend", "accept"],
    ] {
        let mut rig = Rig::start(&format!(
            "{config}map.event_id = 'header:X-Shopify-Event-Id'"
        ))
        .await;
        send(&rig, "orders/create").await;
        send(&rig, "orders/paid").await;
        let variant = rig.story("a").await.variants.remove(0);
        for step in steps {
            match step {
                "upgrade" => rig = rig.restart(sources(config), &[]).await.unwrap(),
                "resend" => send(&rig, "orders/paid").await,
                _ => {
                    let event = restore(
                        rig.engine.sources().get("shop").unwrap(),
                        &variant,
                        &rig.clock,
                    )
                    .unwrap()
                    .into();
                    rig.engine
                        .store()
                        .write(AcceptVariant {
                            effects: None,
                            note: "a test".to_owned(),
                            id: variant.id,
                            event,
                        })
                        .await
                        .unwrap();
                }
            }
        }
        assert_eq!(
            rig.column("select count(*) from webhook_inbox").await,
            "2",
            "{steps:?}"
        );
    }
}

#[test]
fn edition_2_without_a_revision_means_the_third() {
    let config = "[[source]]\nid = 'shop'\npreset = 'shopify'\nsecrets = ['test']\nedition = 2";
    let revision = crate::support::sources(config)[0].mapping.rules.revision;
    assert_eq!(revision, sekali_verify::Revision::Third);
}
