//! Rebuilding a table from stored events produces the same rows as the workers did, even while they
//! keep running.

use sekali_db::error::Error;
use sekali_repair::rebuild::{Rebuild, SwapTables};
use sekali_sources::Sources;

use super::support::{Rig, docs, sources, update};

const FRESH: &str =
    "create table fresh (entity text primary key, version bigint, title text, event text)";

fn delete(id: &str, entity: &str, version: i64) -> String {
    update(id, entity, version).replace("doc.updated", "doc.deleted")
}

async fn rebuild(rig: &Rig, table: &str, into: &str) -> sekali_db::error::Result<Rebuild> {
    rebuild_with(rig, &docs(""), table, into).await
}

async fn rebuild_with(
    rig: &Rig,
    text: &str,
    table: &str,
    into: &str,
) -> sekali_db::error::Result<Rebuild> {
    let sources = Sources::new(sources(text)).unwrap();
    Rebuild::new(rig.engine.store(), &sources, table, into).await
}

async fn rows(rig: &Rig, table: &str) -> Vec<Vec<String>> {
    let sql = format!("select entity, version, title, event from {table} order by entity");
    rig.query(&sql).await
}

/// Sends random updates and deletes.
async fn stream(rig: &Rig, rng: &mut fastrand::Rng, events: usize) {
    for _ in 0..events {
        let (entity, version) = (format!("d{}", rng.u8(0..40)), rng.i64(1..30));
        let id = format!("e{:08x}", rng.u32(..));
        let body = match rng.u8(0..5) {
            0 => delete(&id, &entity, version),
            _ => update(&id, &entity, version),
        };
        rig.accept("docs", body).await;
    }
}

#[tokio::test]
async fn a_rebuilt_table_matches_and_replaces_the_old_one() {
    let rig = Rig::start(&docs("")).await;
    let mut rng = fastrand::Rng::with_seed(7);
    stream(&rig, &mut rng, 400).await;
    rig.drain().await;
    rig.script(FRESH).await.unwrap();
    let into_fresh = rebuild(&rig, "docs", "fresh").await.unwrap();
    let whole = into_fresh.pass(None, |_| {}).await.unwrap();
    assert_eq!((whole.entities, whole.incomplete), (40, 0));
    assert!(rows(&rig, "docs").await.len() > 10);
    assert_eq!(rows(&rig, "fresh").await, rows(&rig, "docs").await);
    // More events arrive before the swap. Only the next pass sees them.
    stream(&rig, &mut rng, 200).await;
    rig.drain().await;
    let expected = rows(&rig, "docs").await;
    assert_ne!(rows(&rig, "fresh").await, expected);
    let swap = SwapTables {
        table: "docs".into(),
        fresh: "fresh".into(),
        old: "docs_old".into(),
    };
    rig.engine.store().write(swap).await.unwrap();
    let again = rebuild(&rig, "docs", "docs").await.unwrap();
    again.pass(Some(whole.began_ms), |_| {}).await.unwrap();
    assert_eq!(rows(&rig, "docs").await, expected);
    assert_eq!(rows(&rig, "docs_old").await, expected);
    rig.accept("docs", update("last", "d1", 1000)).await;
    rig.settled("last", "processed").await;
    let last = "select event from docs where entity = 'd1'";
    assert_eq!(rig.column(last).await, "last");
}

#[tokio::test]
async fn invalid_targets_and_incomplete_entities_are_reported() {
    let rig = Rig::start(&docs("")).await;
    rig.accept("docs", update("e", "d", 1)).await;
    rig.drain().await;
    for (table, into) in [
        ("nothing", "fresh"),
        ("docs", "not there"),
        ("docs", "webhook_inbox"),
    ] {
        let refused = rebuild(&rig, table, into).await.err();
        assert!(matches!(refused, Some(Error::Config { .. })), "{refused:?}");
    }
    rig.script(FRESH).await.unwrap();
    // The effect now needs a field that old events lack.
    let needs_more = docs("").replace("from = \"/title\", optional = true", "from = \"/missing\"");
    let into_fresh = rebuild_with(&rig, &needs_more, "docs", "fresh")
        .await
        .unwrap();
    let pass = into_fresh.pass(None, |_| {}).await.unwrap();
    assert_eq!((pass.entities, pass.incomplete), (1, 1));
    rig.script("delete from webhook_payloads").await.unwrap();
    let into_fresh = rebuild(&rig, "docs", "fresh").await.unwrap();
    let pass = into_fresh.pass(None, |_| {}).await.unwrap();
    assert_eq!((pass.entities, pass.incomplete), (1, 1));
}
