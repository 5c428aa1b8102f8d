//! Tables as ORMs name them: upper case, reserved words, other schemas.

use sekali_db::ReadTable;
use sekali_repair::rebuild::{Rebuild, SwapTables};

use crate::support::{Rig, docs, sources, store_name, update};

/// Quotes a name for this run's store.
fn quoted(name: &str) -> String {
    let quote = if matches!(store_name().as_str(), "mariadb" | "mysql") {
        '`'
    } else {
        '"'
    };
    format!(
        "{quote}{}{quote}",
        name.replace('.', &format!("{quote}.{quote}"))
    )
}

fn config(table: &str, states: &str) -> String {
    let rows = docs("")
        .replace("table = \"docs\"", &format!("table = \"{table}\""))
        .replace("{ entity =", "{ key =")
        .replace("column = \"version\"", "column = \"rowVersion\"")
        .replace("event = \"event:id\"", "from = \"event:id\"");
    format!(
        r#"{rows}
        [[source.effect]]
        kind = "transition"
        state = "/type"
        values = {{ "doc.updated" = "seen" }}
        initial = "new"
        transitions = {{ new = ["seen"] }}
        when = ["doc.updated"]
        table = "{states}"
        key = {{ key = "/entity" }}
        column = "from""#
    )
}

#[tokio::test]
async fn every_kind_of_write_keeps_names_as_they_are_written() {
    let [key, version, from] = ["key", "rowVersion", "from"].map(quoted);
    let other = if store_name() == "sqlite" {
        "main."
    } else {
        "Shop."
    };
    for (schema, name) in [("", "Order"), (other, "Order"), ("", "v")] {
        let [table, fresh, states] =
            [name, "select", "Group"].map(|name| format!("{schema}{name}"));
        let rig = Rig::start(&docs("")).await;
        if schema == "Shop." {
            rig.script(&format!("create schema {}", quoted("Shop")))
                .await
                .unwrap();
        }
        for name in [&table, &fresh, &states] {
            let columns =
                format!("{key} text primary key, {version} bigint, title text, {from} text");
            rig.script(&format!("create table {} ({columns})", quoted(name)))
                .await
                .unwrap();
        }
        rig.script(&format!(
            "insert into {} ({key}) values ('kept'), ('gone')",
            quoted(&states)
        ))
        .await
        .unwrap();
        let rig = rig
            .restart(sources(&config(&table, &states)), &[])
            .await
            .unwrap();
        let deleted = update("c", "gone", 2).replace("doc.updated", "doc.deleted");
        for event in [update("a", "kept", 1), update("b", "gone", 1), deleted] {
            rig.accept("docs", event).await;
            rig.drain().await;
        }
        let rows = format!("select {key}, {version}, {from} from {}", quoted(&table));
        assert_eq!(rig.column(&rows).await, "kept 1 a", "{table}");
        assert_eq!(
            rig.column(&format!("select {from} from {}", quoted(&states)))
                .await,
            "seen seen"
        );

        let store = rig.engine.store();
        let found = store.read(ReadTable::new(&table)).await.unwrap();
        let columns = found.unwrap().columns;
        assert_eq!(columns[1].name, "rowVersion");
        let rebuild = Rebuild::new(store, rig.engine.sources(), &table, &fresh)
            .await
            .unwrap();
        rebuild.pass(None, |_| {}).await.unwrap();
        let old = format!("{table}_old");
        store.write(SwapTables { table, fresh, old }).await.unwrap();
        assert_eq!(rig.column(&rows).await, "kept 1 a");
    }
}
