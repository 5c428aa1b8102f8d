//! Rebuilding from partial events loses nothing that the old table has.

use sekali_repair::rebuild::Rebuild;
use sekali_sources::Sources;
use serde_json::json;

use super::{NEEDS_NAME, ROW, apply, config, contacts, event, start};
use crate::support::{Rig, sources};

/// Returns how many entities are incomplete.
async fn rebuild(rig: &Rig, into: &str) -> u64 {
    let sources = Sources::new(sources(&config(""))).unwrap();
    let rebuild = Rebuild::new(rig.engine.store(), &sources, "contacts", into)
        .await
        .unwrap();
    rebuild.pass(None, |_| {}).await.unwrap().incomplete
}

#[tokio::test]
async fn a_row_that_was_emptied_is_repaired() {
    let rig = start(
        &config("").replace("missing = \"keep\"", "optional = true"),
        None,
    )
    .await;
    apply(&rig, 1, "updated", json!({ "email": "a", "plan": "pro" })).await;
    apply(&rig, 3, "updated", json!({ "name": "A" })).await;
    assert_eq!(rig.column(ROW).await, "3 - A free nowhere");
    // The last release did not record origins.
    rig.script("update webhook_entities set origins = null")
        .await
        .unwrap();
    let rig = rig.restart(sources(&config("")), &[]).await.unwrap();
    assert_eq!(rebuild(&rig, "contacts").await, 0);
    assert_eq!(rig.column(ROW).await, "3 a A pro nowhere");
    apply(&rig, 2, "updated", json!({ "email": "b", "name": "B" })).await;
    assert_eq!(rig.column(ROW).await, "3 b A pro nowhere");
}

#[tokio::test]
async fn values_without_a_stored_event_are_copied_from_the_old_table() {
    let numbered = [
        "entity text primary key",
        "n integer primary key, entity varchar(20) unique, own text",
    ];
    let rig = start(&config(""), Some(numbered)).await;
    rig.script(
        "insert into contacts (entity, own) values ('no-events', 'a'), (null, 'b'), ('c', 'c')",
    )
    .await
    .unwrap();
    for entity in ["c", "no-body", "pruned", "b-lost"] {
        for (version, data) in [
            (1, json!({ "email": "old" })),
            (2, json!({ "email": "new" })),
            (3, json!({ "name": "A" })),
        ] {
            rig.accept("app", event(entity, version, "updated", &data))
                .await;
        }
    }
    rig.drain().await;
    let [no_body, pruned] = [
        rig.event("no-body2").await.seq,
        rig.event("pruned2").await.seq,
    ];
    rig.script(&format!(
        "delete from webhook_payloads where seq = {no_body}; delete from webhook_positions where seq = {pruned}; \
         delete from contacts where entity = 'b-lost'; {}",
        contacts::TABLE.replace("contacts", "fresh").replace(numbered[0], numbered[1])
    )).await.unwrap();
    for _ in 0..2 {
        let before = rig.query("select * from contacts order by n").await;
        assert_eq!(rebuild(&rig, "fresh").await, 1);
        let mut after = rig.query("select * from fresh order by n").await;
        assert_eq!(after.pop().unwrap()[1..6], ["b-lost", "-", "3", "new", "A"]);
        assert_eq!(after, before);
        rig.script("update contacts set own = 'changed'")
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn an_accepted_variant_counts_although_equal_versions_are_ignored() {
    let rig = start(&config(""), NEEDS_NAME).await;
    apply(&rig, 1, "updated", json!({ "name": "A" })).await;
    rig.send("app", event("c", 1, "updated", &json!({ "name": "B" })))
        .await;
    apply(&rig, 2, "updated", json!({ "email": "a" })).await;
    contacts::replay_and_accept(
        rig.engine.store(),
        &Sources::new(sources(&config(""))).unwrap(),
        &rig.clock,
    )
    .await;
    rig.drain().await;
    for _ in 0..2 {
        assert_eq!(rig.column(ROW).await, "2 a B free nowhere");
        rig.script("delete from contacts").await.unwrap();
        assert_eq!(rebuild(&rig, "contacts").await, 0);
    }
    // The last event alone cannot create the row.
    let last = rig.event("c2").await.seq;
    rig.script(&format!(
        "delete from contacts; delete from webhook_positions where seq <> {last}; delete from webhook_payloads where seq <> {last}"
    ))
    .await
    .unwrap();
    assert_eq!(rebuild(&rig, "contacts").await, 1);
}

#[tokio::test]
async fn an_older_value_does_not_return_after_a_statement_or_another_key_replaced_it() {
    for effect in [
        "kind = 'sql'\norder = 'none'\nno_row = 'skip'\nstatements = [\"update contacts set email = 'new'\"]",
        "kind = 'upsert'\ntable = 'contacts'\nkey.name = 'literal:A'\ncolumns.email = 'literal:new'",
    ] {
        let config = format!(
            "{}[[source.effect]]\nwhen = ['doc.other']\n{effect}",
            config("")
        );
        let rig = start(&config, Some(["name text", "name varchar(20) unique"])).await;
        apply(&rig, 1, "updated", json!({ "name": "A", "email": "old" })).await;
        apply(&rig, 2, "other", json!({})).await;
        apply(&rig, 3, "updated", json!({ "plan": "pro" })).await;
        contacts::rebuild(
            rig.engine.store(),
            &Sources::new(sources(&config)).unwrap(),
            "contacts",
        )
        .await;
        assert_eq!(rig.column(ROW).await, "3 new A pro nowhere", "{effect}");
    }
}
