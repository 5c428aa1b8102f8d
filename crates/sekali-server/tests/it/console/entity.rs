//! The pages of an entity and of an event.

use serde_json::{Value, json};

use super::{ADMIN, Console, orders, some_events};
use crate::support::{TestStore, assert_has, eventually, hook, on_each_store};

on_each_store! {
    values_come_from_the_table_and_name_their_events;
    events_are_paged_and_gaps_are_drawn;
}

const PEOPLE: &str = r#"
[[source]]
id = "orders"
scheme = "timestamped"
secrets = ["env:ORDERS_SECRET"]
map = { event_id = "/id", entity_id = "/person", version = "/version" }

[[source.effect]]
kind = "upsert"
table = "people"
key = { id = "/person" }

[source.effect.columns]
name = { from = "/name", missing = "keep" }
state = { from = "/state", missing = "keep" }
amount = { from = "/amount", missing = "keep" }
code = { from = "/status/code", missing = "keep" }

[[source.effect]]
kind = "message"
to = "archive"

[[destination]]
id = "archive"
kind = "file"
path = "archive.jsonl"
"#;

const TABLE: &str = "create table if not exists people \
    (id varchar(40) primary key, name text, state text, amount decimal(8, 2), code text, note text);";

/// Starts a console, and returns it with a viewer's cookie.
pub(super) fn start(store: &TestStore) -> (Console, String) {
    let server = store.receiver(&format!("{PEOPLE}{ADMIN}"), TABLE).serve();
    let address = server.admin_address();
    let console = Console { server, address };
    let cookie = console.log_in(&console.token("eve", "reader"));
    (console, cookie)
}

pub(super) fn send(console: &Console, id: &str, person: &str, version: i64, mut body: Value) {
    body["id"] = id.into();
    body["person"] = person.into();
    body["version"] = version.into();
    assert_eq!(hook(id, body.to_string()).send(&console.server).status, 202);
}

fn between<'p>(page: &'p str, start: &str, end: &str) -> Option<&'p str> {
    Some(page.split_once(start)?.1.split_once(end)?.0)
}

fn values_come_from_the_table_and_name_their_events(store: &TestStore) {
    let (console, cookie) = start(store);
    let first = json!({ "name": "Ann", "amount": 1.2, "status": { "code": "unseen-1" } });
    send(&console, "first", "p", 1, first);
    store.wait_applied();
    send(&console, "second", "p", 2, json!({ "state": "active" }));
    store.wait_applied();
    let page = || {
        let page = console.page("/entity?source=orders&id=p", &cookie).text();
        assert!(!page.contains("unseen"), "{page}");
        page
    };
    let row = |column: &str| {
        between(&page(), &format!("<div>{column}</div>"), "</tr>")
            .unwrap()
            .to_owned()
    };
    assert_has(&page(), "Now in people");
    assert_has(&row("name"), ">first</a>");
    assert_has(&row("state"), ">second</a>");
    assert!(
        !page().contains("differs"),
        "a trailing zero is no difference"
    );

    store.run("update people set name = 'Bea', code = 'unseen-2', note = 'unseen-3'");
    assert_has(&row("name"), "Bea");
    assert_has(&row("name"), "The event has <code>Ann");

    store.run("alter table people rename to away");
    assert_has(&page(), "could not be read");
    assert_has(&row("name"), "Ann");
    store.run("alter table away rename to people");

    let link = row("name");
    let event = between(&link, "href=\"", "\"").unwrap();
    eventually("the timeline ends", || {
        let page = console.page(event, &cookie).text();
        page.contains(">delivered<") && !page.contains("data-refresh")
    });

    store.run("delete from webhook_payloads");
    assert_has(&row("name"), "Bea");
    store.run("delete from people");
    assert_has(&page(), "has no row");
}

fn events_are_paged_and_gaps_are_drawn(store: &TestStore) {
    let (console, cookie) = start(store);
    // The first page ends at version 36, so that one gap lies between two pages.
    for version in (1..=60).filter(|version| ![7, 34, 35].contains(version)) {
        send(
            &console,
            &format!("e{version}"),
            "p",
            version,
            json!({ "state": "active" }),
        );
    }
    store.wait_applied();
    let (mut next, mut pages) = (Some("/entity?source=orders&id=p".to_owned()), String::new());
    while let Some(path) = next {
        let page = console.page(&path, &cookie).text();
        next = between(&page, "rel=\"next\" href=\"", "#").map(|path| path.replace("&amp;", "&"));
        pages += &page;
    }
    for (part, count) in [
        ("data-seq", 57),
        ("class=\"gap\"", 2),
        ("Missing versions 34 to 35", 1),
        ("Missing version 7", 1),
    ] {
        assert_eq!(pages.matches(part).count(), count, "{part}");
    }
    assert_has(&pages, "<strong>active</strong>");
    for (query, status) in [("id=nobody", 404), ("id=%00", 400), ("id=p&before=x", 400)] {
        assert_eq!(
            console
                .page(&format!("/entity?source=orders&{query}"), &cookie)
                .status,
            status
        );
    }
}

#[test]
fn an_event_has_retry_on_top_and_refreshes_while_it_is_pending() {
    let console = Console::start(&orders());
    some_events(&console.server);
    let cookie = console.log_in(&console.token("ada", "operator"));
    let seq = console.server.count(
        "select seq from webhook_inbox where event_id = 'fails'",
        &[],
    );
    let page = |query: &str| {
        console
            .page(&format!("/events/{seq}{query}"), &cookie)
            .text()
    };
    assert!(between(&page(""), ">Retry<", "Attempt 1").is_some());
    assert_has(&page(""), "data-refresh=\"5\"");
    console
        .server
        .edit("update webhook_inbox set processing_status = 'failed' where event_id = 'fails'");
    assert_has(&page(""), "data-refresh");
    assert_has(&page("?body"), &format!("data-from=\"/events/{seq}\""));
}

#[test]
fn an_event_that_changed_no_row_is_not_shown_as_applied() {
    let store = TestStore::sqlite();
    let updating = PEOPLE[..PEOPLE.find("kind =").unwrap()].to_owned()
        + "kind = 'sql'\norder = 'none'\nno_row = 'skip'\nstatements = ['update people set name = null']\n";
    let server = store.receiver(&format!("{updating}{ADMIN}"), TABLE).serve();
    let console = Console {
        address: server.admin_address(),
        server,
    };
    let cookie = console.log_in(&console.token("eve", "reader"));
    send(&console, "first", "p", 1, json!({ "name": "Ann" }));
    store.wait_applied();
    for path in ["/events", "/events/1", "/entity?source=orders&id=p"] {
        let page = console.page(path, &cookie).text();
        assert_has(&page, ">nothing to do</span>");
        assert!(
            !page.contains(">applied</span>") && !page.contains(": applied"),
            "{page}"
        );
    }
    for which in [
        &["first"][..],
        &["--source", "orders", "--because", "a test"],
    ] {
        let output = console
            .server
            .run(&[&["events", "replay", "--force", "--yes", "--wait"], which].concat());
        assert_has(
            &String::from_utf8_lossy(&output.stdout),
            "0 changed, 1 unchanged, 0 failed",
        );
    }
}
