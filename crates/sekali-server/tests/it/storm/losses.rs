//! The storm does not pass what it did not check: events that Sekali lost in a calm round, and
//! cases that it skipped.

use serde_json::json;

use super::itself::storm;
use crate::support::{Server, TestStore, at_once};
use crate::test_command::Ended;

const CONFIG: &str = "
    [[source]]
    id = 'shop'
    preset = 'shopify'
    revision = 4
    secrets = ['env:ORDERS_SECRET']
    [[source.effect]]
    kind = 'sql'
    when = ['shop/update']
    order = 'none'
    statements = ['insert into changes values (:name)']
    parameters.name = '/name'
    [[source.effect]]
    kind = 'update'
    when = ['orders/updated']
    table = 'orders'
    no_row = 'wait'
    key.id = '/id'
    columns.name = '/name'";
const SCHEMA: &str = "create table changes (name text not null check (name <> 'forbidden'));
    create table orders (id text primary key, name text)";

/// Serves a source whose events are given as their id, topic and name.
fn serve(store: &TestStore, events: &[(&str, &str, &str)]) -> Server {
    let line = |(day, (id, topic, name)): (u8, &(&str, &str, &str))| {
        let headers = json!({
            "X-Shopify-Topic": topic, "X-Shopify-Event-Id": id, "X-Shopify-Triggered-At": format!("2026-02-0{day}T10:00:00Z"),
        });
        let body = json!({ "id": 7, "name": name, "updated_at": "2026-01-01T10:00:00Z" });
        format!("{}\n", json!({ "headers": headers, "body": body }))
    };
    let lines: String = (1..).zip(events).map(line).collect();
    let start = store.receiver(CONFIG, SCHEMA);
    start.file("events.jsonl", lines).serve()
}

fn play(server: &Server, store: &TestStore, more: &[&str]) -> Ended {
    let sql = ["delete from changes", "select count(*) from changes"];
    let options = [&["events.jsonl", "--only", "duplicates-1"], more].concat();
    storm(server, store, "shop", sql, &options)
}

fn last_line(ended: &Ended) -> &str {
    ended.stdout.lines().last().unwrap()
}

#[test]
fn each_kind_of_loss_is_a_fault_as_in_the_test() {
    let first = ("first", "shop/update", "A shop");
    let losses = [
        (
            ("second", "shop/update", "A shop"),
            "second (shop/update) is dropped as a replay",
        ),
        (
            ("first", "shop/update", "Another name"),
            "first (shop/update) is dropped, because an event with other content has the same id",
        ),
        (
            ("second", "shop/update", "forbidden"),
            "second (shop/update) becomes a dead letter",
        ),
        (("second", "orders/updated", "#1"), " for a row"),
    ];
    at_once(losses.len(), |index| {
        let (second, verdict) = losses[index];
        let store = TestStore::sqlite();
        let server = serve(&store, &[first, second]);
        let stormed = play(&server, &store, &[]);
        stormed.expect(1, &["FAULT calm", verdict, "remedy: "]);
        assert!(last_line(&stormed).ends_with("; skipped: all further cases"));

        let test = ["test", "--database", "sqlite:test.db", "events.jsonl"];
        Ended::of(&server.start, &test).expect(1, &[verdict]);
    });
}

#[test]
fn a_duplicate_and_an_unmatched_event_are_no_loss_and_the_last_line_names_a_skipped_case() {
    let store = TestStore::sqlite();
    let first = ("first", "shop/update", "A shop");
    let server = serve(&store, &[first, first, ("third", "themes/update", "Dawn")]);
    let ended = play(&server, &store, &["--only", "expired"]);
    ended.expect(0, &["ok    calm", "skip  expired"]);
    let line = last_line(&ended);
    assert!(
        line.starts_with("passed: 3 events") && line.ends_with("; skipped: expired"),
        "{line}"
    );
}

#[test]
fn an_event_that_sekali_knows_from_an_earlier_round_is_a_fault() {
    let store = TestStore::sqlite();
    let server = serve(&store, &[("first", "shop/update", "A shop")]);
    play(&server, &store, &["--as-written"]).expect(
        1,
        &["first (shop/update) is dropped, because Sekali knows its id or its body"],
    );
}
