//! A table that several effects fill from partial events, and its expected final rows.

use std::collections::BTreeMap;

use sekali_db::Store;
use sekali_model::clock::Clock;
use sekali_repair::corrections::AcceptVariant;
use sekali_repair::rebuild::Rebuild;
use sekali_sources::Sources;
use sekali_status::reports::ShowEvent;
use serde_json::{Value, json};

use crate::fixtures::differences;
use crate::support::query;

pub(crate) const TABLE: &str = "create table contacts (entity text primary key, version bigint, \
    email text, name text, plan varchar(20) not null default 'free', \
    city varchar(20) default 'nowhere', bio text);";

pub(crate) const EFFECTS: &str = r#"
[[source.effect]]
kind = "upsert"
when = ["doc.updated", "doc.deleted"]
table = "contacts"
key = { entity = "/entity" }
version_column = "version"
columns.email = { from = "/data/email", missing = "keep" }
columns.name = { from = "/data/name", missing = "keep" }
columns.plan = { from = "/data/plan", missing = "keep" }
[[source.effect]]
kind = "upsert"
name = "profile"
condition = ".data.has_profile"
table = "contacts"
key = { entity = "event:entity_id" }
version_column = "version"
columns.name = { from = "/data/nickname", missing = "keep" }
columns.city = { from = "/data/city", missing = "keep" }
columns.bio = { from = "/data/bio", missing = "null" }
[[source.effect]]
kind = "delete"
when = ["doc.deleted"]
table = "contacts"
key = { entity = "/entity" }
version_column = "version"
"#;

/// Returns random fields for an event. Each is absent, null or set.
pub(crate) fn data(rng: &mut fastrand::Rng) -> Value {
    let mut data = json!({ "has_profile": rng.u8(..3) == 0 });
    for name in ["email", "name", "plan", "nickname", "city", "bio"] {
        match rng.u8(..8) {
            0 => data[name] = Value::Null,
            1 | 2 => data[name] = format!("{name} {}", rng.u16(..)).into(),
            _ => {}
        }
    }
    data
}

/// Compares a table with the result of applying the stored events one by one, in the order of
/// versions and ids.
pub(crate) async fn mismatches(store: &Store, table: &str) -> Vec<String> {
    let sql = "select source_version, event_id, cast(body as text) from webhook_inbox i \
        join webhook_payloads p on p.seq = i.seq where processing_status <> 'dead_letter'";
    let mut events = query(store, sql).await;
    events.sort_by_key(|event| (event[0].parse::<i64>().unwrap(), event[1].clone()));

    let mut rows = BTreeMap::new();
    for event in events {
        let body: Value = serde_json::from_str(&event[2]).unwrap();
        let entity = body["entity"].as_str().unwrap();
        let data = &body["data"];
        let is_update = body["type"] == "doc.updated";
        let has_profile = data["has_profile"] == true;

        if body["type"] == "doc.deleted" {
            rows.remove(entity);
        } else if is_update || has_profile {
            let row = rows.entry(entity.to_owned()).or_insert(
                ["", "-", "-", "free", "nowhere", "-"]
                    .map(String::from)
                    .to_vec(),
            );
            row[0].clone_from(&event[0]);
            for (column, runs, value, null) in [
                (1, is_update, data.get("email"), "-"),
                (2, is_update, data.get("name"), "-"),
                (3, is_update, data.get("plan"), "free"),
                (2, has_profile, data.get("nickname"), "-"),
                (4, has_profile, data.get("city"), "-"),
                (5, has_profile, Some(&data["bio"]), "-"),
            ] {
                if runs && let Some(value) = value {
                    row[column] = value.as_str().unwrap_or(null).into();
                }
            }
        }
    }

    differences(
        table,
        &rows,
        query(store, &format!("select * from {table}")).await,
    )
}

pub(crate) async fn rebuild(store: &Store, sources: &Sources, into: &str) {
    let rebuild = Rebuild::new(store, sources, "contacts", into)
        .await
        .unwrap()
        .events_only();
    assert_eq!(rebuild.pass(None, |_| {}).await.unwrap().incomplete, 0);
}

/// Replays every event that was applied, and accepts every variant.
pub(crate) async fn replay_and_accept(store: &Store, sources: &Sources, clock: &Clock) {
    let applied = "select seq from webhook_inbox where processing_status <> 'dead_letter'";
    let seqs = query(store, applied).await.concat();
    let seqs = seqs.iter().map(|seq| seq.parse().unwrap()).collect();
    let replay = crate::support::requeue(store, sources, seqs, true);
    replay.await.unwrap();

    let with_variants = "select distinct event_id from webhook_variants";
    let ids = query(store, with_variants).await.concat();
    assert!(!ids.is_empty());

    let source = sources.iter().next().unwrap();
    for id in ids {
        let story = store.read(ShowEvent { id, source: None }).await.unwrap();
        for variant in story.variants {
            let event = sekali_engine::admit::identify::restore(source, &variant, clock).unwrap();
            let accept = AcceptVariant {
                effects: None,
                note: "a test".to_owned(),
                id: variant.id,
                event: event.into(),
            };
            store.write(accept).await.unwrap();
        }
    }
}
