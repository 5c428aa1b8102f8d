//! The App Store's signed notifications, from the request to the row.

use super::vector;
use crate::support::{Connection, Start};

#[test]
fn rows_are_read_from_the_signed_objects() {
    let genuine = vector("app-store-001");
    let config = format!(
        "
[[source]]
id = 'apple'
preset = 'app-store'
settings = {{ bundle_id = 'com.example.app', root_sha256 = {} }}
[[source.effect]]
kind = 'upsert'
when = ['SUBSCRIBED']
table = 'purchases'
key.id = '/data/signedTransactionInfo/originalTransactionId'
columns.app = '/data/signedTransactionInfo/bundleId'
",
        genuine["params"]["root_sha256"]
    );
    let server = Start::new(&config)
        .file(
            "schema.sql",
            "create table purchases (id text primary key, app text)",
        )
        .serve();
    let post = |body: &str| {
        Connection::open(server.address()).ask(
            "POST /hooks/apple",
            &[("Content-Type", "application/json")],
            body,
        )
    };
    let body = |id: &str| vector(id)["body"].as_str().unwrap().to_owned();
    for forged in [
        "app-store-002",
        "app-store-003",
        "app-store-006",
        "app-store-007",
    ] {
        assert_eq!(post(&body(forged)).status, 401, "{forged}");
    }
    assert_eq!(post(&body("app-store-001")).says(), "200 accepted");
    assert_eq!(post(&body("app-store-001")).says(), "200 duplicate");
    server.wait_applied();
    let rows = || server.column("select id || ' ' || app from purchases", &[]);
    assert_eq!(rows(), ["1001 com.example.app"]);
    server.edit("update purchases set app = null");
    server.start.succeeds(&["rebuild", "purchases", "--yes"]);
    assert_eq!(rows(), ["1001 com.example.app"]);
}
