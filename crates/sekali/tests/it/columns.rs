//! Column types in users' tables: numbers that do not fit, and collations that treat different ids
//! as equal.

use super::support::{Options, Rig, sources, store_name};

const SOURCE: &str = r#"
[[source]]
id = "pay"
scheme = "timestamped"
secrets = ["test"]
[source.map]
event_id = "/id"
entity_id = "/id"
occurred_at = "/at"
[[source.effect]]
kind = "upsert"
table = "accounts"
key = { id = "/id" }
columns = { whole = { from = "/whole", optional = true }, part = { from = "/part", optional = true } }
"#;

async fn rig(setup: &'static str) -> Rig {
    let options = Options {
        setup,
        ..Options::default()
    };
    Rig::with(sources(SOURCE), options).await
}

#[tokio::test]
async fn a_number_is_stored_exactly_or_refused() {
    let table = "create table accounts (id text primary key, whole bigint, part decimal(40,20))";
    let rig = rig(table).await;
    let has_decimals = store_name() != "sqlite";
    for (id, value, fits) in [
        ("a", r#""whole":9223372036854775807"#, true),
        ("b", r#""whole":9223372036854775808"#, false),
        ("c", r#""part":12345678901234567890.12"#, has_decimals),
        ("d", r#""part":"12345678901234567890.12""#, has_decimals),
        ("e", r#""part":1234567.89"#, true),
    ] {
        let body = format!(r#"{{"id":"{id}","at":"2026-12-01T00:00:00Z",{value}}}"#);
        rig.accept("pay", body).await;
        rig.drain().await;
        let event = rig.event(id).await;
        let expected = if fits {
            ("processed", None)
        } else {
            ("dead_letter", Some("value_out_of_range"))
        };
        let actual = (event.status.as_str(), event.reason.as_deref());
        assert_eq!(actual, expected, "{value}");
    }
    let whole = rig.column("select whole from accounts where id = 'a'");
    assert_eq!(whole.await, "9223372036854775807");
}

#[tokio::test]
async fn a_column_of_text_keeps_every_digit() {
    let rig = rig("create table accounts (id text primary key, whole text, part text)").await;
    let number = "12345678901234567890.1234567890";
    let body = format!(r#"{{"id":"a","at":"2026-12-01T00:00:00Z","part":{number}}}"#);
    rig.accept("pay", body).await;
    rig.drain().await;
    assert_eq!(rig.column("select part from accounts").await, number);
}
