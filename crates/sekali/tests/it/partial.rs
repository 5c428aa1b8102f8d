//! Events that carry some fields only: each column has the newest value that any event gave it.

use std::sync::Arc;

use sekali_sources::Sources;
use serde_json::{Value, json};

use crate::permutations::{deliver_shuffled, seeds};
use crate::support::{Options, Rig, sources};

pub(crate) mod contacts;
mod rebuild;

const SOURCE: &str = r#"
[[source]]
id = "app"
scheme = "timestamped"
secrets = ["test"]
map = { event_id = "/id", event_type = "/type", entity_id = "/entity", version = "/version" }
"#;

/// An effect that advances the entity without writing a contact.
const VIEWS: &str = r#"
[[source.effect]]
kind = "sql"
order = "none"
when = ["doc.viewed"]
statements = ["insert into writes (event) values ('viewed')"]
"#;

fn config(settings: &str) -> String {
    format!("{SOURCE}{settings}{}{VIEWS}", contacts::EFFECTS)
}

/// Starts an engine on `contacts::TABLE`.
/// `change` is a `[from, to]` replacement in the table's definition.
async fn start(config: &str, change: Option<[&str; 2]>) -> Rig {
    let [from, to] = change.unwrap_or_default();
    let setup = (contacts::TABLE.replace(from, to) + crate::support::DOCS).leak();
    Rig::with(
        sources(config),
        Options {
            setup,
            workers: 2,
            ..Options::default()
        },
    )
    .await
}

fn event(entity: &str, version: i64, action: &str, data: &Value) -> String {
    json!({ "id": format!("{entity}{version}"), "type": format!("doc.{action}"), "entity": entity, "version": version, "data": data }).to_string()
}

/// Applies an event about the contact `c`.
async fn apply(rig: &Rig, version: i64, action: &str, data: Value) {
    rig.accept("app", event("c", version, action, &data)).await;
    rig.drain().await;
}

const ROW: &str = "select version, email, name, plan, city from contacts where entity = 'c'";
const NEEDS_NAME: Option<[&str; 2]> = Some(["name text", "name text not null"]);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_order_of_arrival_ends_in_the_same_rows_as_replay_and_rebuild_do() {
    for seed in seeds(1) {
        let config = config("equal_version = 'tie_break'");
        let (rig, mut rng) = (
            Arc::new(start(&config, None).await),
            fastrand::Rng::with_seed(seed),
        );
        let events: Vec<_> = (0..300).map(|number| {
            // Some ids have a variant, and many versions are shared by two ids.
            let id = format!("e{}", number % 280);
            let kind = ["doc.deleted", "doc.viewed", "doc.viewed"].get(rng.usize(..9)).unwrap_or(&"doc.updated");
            let body = json!({
                "id": id, "type": kind, "entity": rng.u8(..50).to_string(), "version": rng.u8(..6), "data": contacts::data(&mut rng),
            });
            (id, body.to_string())
        }).collect();
        let (store, sources) = (rig.engine.store(), Sources::new(sources(&config)).unwrap());
        for half in events.chunks(150) {
            deliver_shuffled(&rig, "app", half, seed).await;
            rig.drain().await;
            assert_eq!(
                contacts::mismatches(store, "contacts").await,
                [""; 0],
                "seed {seed}"
            );
            contacts::rebuild(store, &sources, "contacts").await;
        }
        contacts::replay_and_accept(store, &sources, &rig.clock).await;
        rig.drain().await;
        rig.script(&contacts::TABLE.replace("contacts", "fresh"))
            .await
            .unwrap();
        contacts::rebuild(store, &sources, "fresh").await;
        for table in ["contacts", "fresh"] {
            assert_eq!(
                contacts::mismatches(store, table).await,
                [""; 0],
                "seed {seed}"
            );
        }
        assert_eq!(
            rig.column(
                "select error_message from webhook_inbox where processing_status = 'dead_letter'"
            )
            .await,
            ""
        );
        assert_eq!(rig.batches.rolled_back(), [0; 0]);
    }
}

#[tokio::test]
async fn a_late_delete_resets_only_what_is_older() {
    let rig = start(&config(""), None).await;
    apply(
        &rig,
        1,
        "updated",
        json!({ "email": "a@example.com", "plan": "pro" }),
    )
    .await;
    apply(&rig, 3, "updated", json!({ "name": "A" })).await;
    assert_eq!(rig.column(ROW).await, "3 a@example.com A pro nowhere");
    apply(&rig, 2, "deleted", json!({})).await;
    apply(&rig, 0, "updated", json!({ "email": "older@example.com" })).await;
    assert_eq!(rig.column(ROW).await, "3 - A free nowhere");
    assert_eq!(
        rig.status_and_reason("c2").await,
        ("processed".into(), "older_version".into())
    );
    assert_eq!(
        rig.story("c2").await.attempts[0].decisions[1]["columns"],
        json!(["bio", "city", "email", "plan"])
    );
    assert_eq!(rig.event("c0").await.status, "ignored_out_of_order");
    let seqs = vec![
        rig.event("c1").await.seq,
        rig.event("c3").await.seq,
        rig.event("c2").await.seq,
    ];
    let changes = sekali_status::reports::changes(
        rig.engine.store(),
        &sources(&config(""))[0],
        seqs,
        <[u8]>::to_vec,
    )
    .await
    .unwrap();
    let emptied: Vec<_> = changes
        .iter()
        .filter(|change| change.after.is_none())
        .map(|change| &change.column)
        .collect();
    assert_eq!(emptied, ["email", "plan"]);
}

#[tokio::test]
async fn an_event_waits_for_a_row_that_it_cannot_create() {
    let rig = start(&config(""), NEEDS_NAME).await;
    rig.accept(
        "app",
        event("c", 2, "updated", &json!({ "email": "new@example.com" })),
    )
    .await;
    rig.accept(
        "app",
        event("never", 1, "viewed", &json!({ "has_profile": true })),
    )
    .await;
    for id in ["c2", "never1"] {
        rig.until("it waits", async || {
            rig.status_and_reason(id).await.1 == "waiting_for_row"
        })
        .await;
    }
    rig.accept("app", event("null", 1, "updated", &json!({ "name": null })))
        .await;
    rig.settled("null1", "dead_letter").await;
    rig.accept(
        "app",
        event(
            "c",
            1,
            "updated",
            &json!({ "name": "A", "email": "old@example.com" }),
        ),
    )
    .await;
    rig.settled("c1", "processed").await;
    rig.advance(25 * 3_600_000);
    rig.drain().await;
    assert_eq!(rig.column(ROW).await, "2 new@example.com A free nowhere");
    let error = rig
        .column("select error_message from webhook_inbox where event_id = 'never1'")
        .await;
    assert_eq!(
        error,
        "profile: the row does not exist, and a new one needs a value for name"
    );
    // The name has no default to be reset to.
    apply(&rig, 4, "updated", json!({})).await;
    apply(&rig, 3, "deleted", json!({})).await;
    assert_eq!(rig.column(ROW).await, "4 - A free nowhere");
}

#[tokio::test]
async fn an_existing_row_keeps_columns_that_no_event_sets() {
    let rig = start(
        &config("").replace("/data/email", "/data/emails/0/address"),
        Some(["bio text", "bio text, own text not null"]),
    )
    .await;
    rig.script("insert into contacts values ('c', null, 'a', 'A', 'pro', 'Bandung', null, 'mine')")
        .await
        .unwrap();
    for (version, (emails, expected)) in (1..).zip([
        (json!([{}]), "a"),
        (json!([]), "-"),
        (json!([{ "address": "b" }]), "b"),
        (json!(null), "-"),
    ]) {
        apply(&rig, version, "updated", json!({ "emails": emails })).await;
        assert_eq!(
            rig.column(ROW).await,
            format!("{version} {expected} A pro Bandung")
        );
    }
}

#[tokio::test]
async fn the_version_guards_partial_and_late_writes() {
    let rig = start(&config(""), None).await;
    apply(&rig, 2, "updated", json!({ "name": "A" })).await;
    rig.script("update contacts set version = 9").await.unwrap();
    for version in [1, 3] {
        apply(&rig, version, "updated", json!({ "email": "a" })).await;
        assert_eq!(
            rig.status_and_reason(&format!("c{version}")).await.1,
            "write_guard"
        );
    }
    assert_eq!(rig.column(ROW).await, "9 - A free nowhere");
}

#[tokio::test]
async fn an_older_event_does_not_undo_what_a_statement_or_an_unordered_effect_did() {
    for effect in [
        "kind = 'sql'\norder = 'none'\nno_row = 'skip'\nstatements = ['delete from contacts']",
        "kind = 'delete'\norder = 'none'\ntable = 'contacts'\nkey.entity = '/entity'",
    ] {
        let rig = start(
            &format!(
                "{}[[source.effect]]\nwhen = ['doc.purged']\n{effect}",
                config("")
            ),
            None,
        )
        .await;
        apply(&rig, 2, "purged", json!({})).await;
        apply(&rig, 1, "updated", json!({ "name": "A" })).await;
        assert_eq!(rig.column(ROW).await, "", "{effect}");
    }
}
