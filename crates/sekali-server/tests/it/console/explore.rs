//! What makes the console quick to explore: an event's rows, the recent entities, the tabs' counts
//! and the filters. `browser` tests what needs a script.

use regex_lite::Regex;
use serde_json::{Value, json};

use super::{ADMIN, Console};
use crate::support::{TestStore, assert_has, eventually, hook, on_each_store};

on_each_store! {
    an_event_names_its_rows_whatever_becomes_of_it;
    entities_begin_with_the_last_change_and_tabs_count_their_lists;
}

/// `/status` is private. A person's events are ordered by their versions.
const PEOPLE: &str = r#"
[[source]]
id = "orders"
wait_for_row = "0s"
scheme = "timestamped"
secrets = ["env:ORDERS_SECRET"]
retry = { base = "10ms", cap = "10ms", max_attempts = 1 }
map = { event_id = "/id", event_type = "/type", entity_id = "/person", version = "/version" }

[[source.effect]]
kind = "upsert"
when = ["saved"]
table = "people"
key = { id = "/person" }
columns = { name = "/name" }

[[source.effect]]
kind = "delete"
when = ["deleted"]
table = "people"
key = { id = "/person" }

[[source.effect]]
name = "rename"
kind = "sql"
when = ["renamed"]
order = "none"
no_row = "skip"
statements = ["update people set name = 'renamed' where name = :name or name = :secret"]
parameters = { name = "/name", secret = "/status" }

[[source.effect]]
kind = "transition"
when = ["paid"]
state = "/type"
values = { paid = "PAID" }
initial = "OPEN"
transitions.OPEN = ["PAID"]
on.PAID = ["update people set name = 'payer' where id = 'nobody'"]

[[source.effect]]
kind = "message"
when = ["saved"]
to = "archive"

[[destination]]
id = "archive"
kind = "file"
path = "archive.jsonl"
"#;
const PRIVATE: &str = "unseen@example.test";
const TABLE: &str =
    "create table if not exists people (id varchar(40) primary key, name varchar(40) unique)";

struct People<'s> {
    store: &'s TestStore,
    console: Console,
    cookie: String,
}

impl<'s> People<'s> {
    fn start(store: &'s TestStore) -> Self {
        let server = store.receiver(&format!("{PEOPLE}{ADMIN}"), TABLE).serve();
        let address = server.admin_address();
        let console = Console { server, address };
        let cookie = console.log_in(&console.token("eve", "reader"));
        Self {
            store,
            console,
            cookie,
        }
    }

    /// Sends an event whose id is `e-{person}{version}`, and waits until it is applied or has
    /// failed.
    fn send(&self, kind: &str, person: &str, version: i64, name: Value) {
        let id = format!("e-{}{version}", person.replace(['<', '>'], ""));
        let body = json!({
            "id": id, "type": kind, "person": person, "version": version, "name": name, "status": PRIVATE,
        });
        let reply = hook(&id, body.to_string()).send(&self.console.server);
        assert_eq!(reply.status, 202);
        self.store.wait_applied();
    }

    fn page(&self, path: &str) -> String {
        let reply = self.console.page(path, &self.cookie);
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
        reply.text()
    }

    fn event_page(&self, id: &str) -> String {
        let list = self.page(&format!("/events?id={id}"));
        self.page(&format!(
            "/events/{}",
            found(r#"data-seq="(\d+)""#, &list)[0]
        ))
    }

    fn rows_of(&self, id: &str) -> Vec<String> {
        table_rows(&self.event_page(id), "Rows")
    }

    fn run(&self, command: &str) {
        let arguments = Vec::from_iter(command.split(' '));
        self.console.server.start.succeeds(&arguments);
    }
}

/// Returns the first group of each match of a pattern.
fn found(pattern: &str, text: &str) -> Vec<String> {
    let pattern = Regex::new(pattern).unwrap();
    Vec::from_iter(pattern.captures_iter(text).map(|found| found[1].to_owned()))
}

/// Returns the text of each row in the table with this caption.
fn table_rows(page: &str, caption: &str) -> Vec<String> {
    let bodies = found(
        &format!("<caption>{caption}</caption>.*?<tbody>(.*?)</tbody>"),
        page,
    );
    let tag = Regex::new("<[^>]*>").unwrap();
    let text =
        |row: &String| Vec::from_iter(tag.replace_all(row, " ").split_whitespace()).join(" ");
    found("<tr>(.*?)</tr>", &bodies.concat())
        .iter()
        .map(text)
        .collect()
}

fn an_event_names_its_rows_whatever_becomes_of_it(store: &TestStore) {
    let people = People::start(store);
    people.send("saved", "<p>", 2, json!("Ann"));
    people.send("saved", "<p>", 1, json!("Anne"));
    people.send("saved", "q", 1, json!("Ann"));
    people.send("renamed", "r", 1, json!("Ann"));
    people.send("renamed", "r", 2, json!("nobody"));

    let written = ["people id &lt;p&gt; written"];
    assert_eq!(people.rows_of("e-p2"), written);
    assert_eq!(
        people.rows_of("e-p1"),
        ["people id &lt;p&gt; left alone, because the event is late"]
    );
    assert_eq!(people.rows_of("e-q1"), ["people id q not applied"]);
    assert_eq!(
        people.rows_of("e-r1"),
        ["rename name Ann secret ••• changed 1 row"]
    );
    assert_eq!(
        people.rows_of("e-r2"),
        ["rename name nobody secret ••• changed no row"]
    );
    assert!(!people.event_page("e-r1").contains(PRIVATE));
    assert_has(&people.event_page("e-p2"), "href=\"/events?key=%3Cp%3E\"");

    people.send("paid", "s", 1, Value::Null);
    assert_has(
        &people.rows_of("e-s1")[0],
        "moved to its next state; its statement changed 0 rows",
    );

    // The name is free now.
    people.run("events redrive --result failed");
    store.wait_applied();
    assert_eq!(people.rows_of("e-q1"), ["people id q written"]);

    people.send("deleted", "<p>", 3, Value::Null);
    assert_eq!(people.rows_of("e-p3"), ["people id &lt;p&gt; deleted"]);
    people.run("events replay e-p2 --force --yes");
    store.wait_applied();
    assert_eq!(
        people.rows_of("e-p2"),
        written,
        "a late replay undoes nothing"
    );

    let path = found(r#"href="(/events/\d+)\?body"#, &people.event_page("e-r1")).remove(0);
    people.run("events erase e-r1 --yes");
    assert!(!people.page(&path).contains("Ann"));

    store.run("delete from webhook_payloads");
    assert_eq!(people.rows_of("e-q1"), ["upsert people written"]);
}

fn entities_begin_with_the_last_change_and_tabs_count_their_lists(store: &TestStore) {
    let people = People::start(store);
    let count = |page: &str, tab: &str| {
        let pattern = format!(r#"data-count="{tab}">([^<]*)<"#);
        found(&pattern, &people.page(page)).remove(0)
    };
    assert_has(&people.page("/events"), "No event is stored yet");
    assert_has(&people.page("/entities"), "An entity is the thing");
    assert_has(&people.page("/failures"), "It then appears here");
    assert_eq!(count("/", "/events"), "0");

    for (kind, person, version) in [
        ("saved", "a", 1),
        ("saved", "b", 2),
        ("saved", "c", 1),
        ("saved", "a", 2),
        // These change nothing.
        ("saved", "b", 1),
        ("unknown", "c", 2),
    ] {
        people.send(kind, person, version, json!(person));
    }
    people.send("saved", "failed", 1, json!("a"));

    for path in ["/entities", "/entities?source=orders"] {
        let rows = table_rows(&people.page(path), "Recently changed");
        let changes = rows
            .iter()
            .map(|row| row.split(" wrote people").next().unwrap());
        assert_eq!(
            Vec::from_iter(changes),
            [
                "a orders saved e-a2",
                "c orders saved e-c1",
                "b orders saved e-b2"
            ]
        );
    }
    assert_has(&people.page("/entities?type=other"), "that matches");

    let server = &people.console.server;
    let other_content = json!({ "id": "e-a1", "person": "a", "version": 9 }).to_string();
    assert_eq!(hook("e-a1", &*other_content).send(server).status, 200);
    let forged = hook("e-a1", other_content).secret("a-fake-secret-of-a-stranger");
    assert_eq!(forged.send(server).status, 401);
    eventually("it is recorded", || count("/failures", "/refusals") == "1");
    let listed = table_rows(&people.page("/entities?source=orders"), "By type and id").len();
    for (page, tab, expected) in [
        ("/", "/events", 7),
        ("/", "/failures", 1),
        ("/", "/entities", listed),
        ("/failures", "/variants", 1),
        ("/events", "/replays", 0),
        (
            "/",
            "/audit",
            table_rows(&people.page("/audit"), "Newest first").len(),
        ),
    ] {
        assert_eq!(count(page, tab), expected.to_string(), "{tab}");
    }

    let add_events = |numbers: std::ops::Range<i32>| {
        let row = |n| {
            format!("('orders', '', 'x{n}', 'x', '', '', 0, '', '', 1, 1, 'ignored_unmatched', 0)")
        };
        store.run(&format!(
            "insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, \
             type_rank, payload_hash, fingerprint, received_at, processed_at, processing_status, attempts) \
             values {}",
            Vec::from_iter(numbers.map(row)).join(", ")
        ));
    };
    add_events(7..1000);
    assert_eq!(count("/", "/events"), "1,000");
    add_events(1000..1001);
    assert_eq!(count("/", "/events"), "1,000+");
}

#[test]
fn a_typed_filter_wins_over_the_menu_of_the_same_name() {
    let console = Console::start(&super::orders());
    super::some_events(&console.server);
    let cookie = console.log_in(&console.token("eve", "reader"));
    let page = |query: &str| console.page(&format!("/events?{query}"), &cookie).text();

    for (query, listed) in [
        ("type=unknown&since=1h&type=&since=", 3),
        ("type=unknown&type=order.*", 0),
        ("type=&type=unk*", 3),
        ("since=1h&since=2999-01-01T00:00:00Z", 0),
    ] {
        assert_eq!(page(query).matches("data-seq").count(), listed, "{query}");
    }
    assert_has(&page("type=unknown"), "<option value=\"unknown\" selected>");
    assert_has(&page("type=unk*"), "name=\"type\" value=\"unk*\"");
    assert_has(
        &page("type=unknown&limit=1"),
        "/events?type=unknown&amp;limit=1&amp;before=",
    );
}

#[test]
fn a_replay_for_a_new_effect_adds_its_row_to_those_that_were_written() {
    let store = TestStore::sqlite();
    let people = People::start(&store);
    people.send("saved", "p", 1, json!("Ann"));

    store.run("create table teams (id text primary key, name text)");
    let teams = "[[source.effect]]\nkind = 'upsert'\norder = 'none'\ntable = 'teams'\nkey = { id = '/name' }\n\
        columns = { name = '/name' }\n[[destination]]";
    let start = &people.console.server.start;
    let config = start.read("sekali.toml").replace("[[destination]]", teams);
    std::fs::write(start.folder.path().join("sekali.toml"), config).unwrap();
    people.run("reload");
    start.succeeds(&["events", "replay", "e-p1", "--effect", "upsert teams"]);
    store.wait_applied();

    assert_eq!(
        people.rows_of("e-p1"),
        ["people id p written", "teams id Ann written"]
    );
}

#[test]
fn a_copy_of_a_private_value_is_hidden_in_keys_and_columns() {
    let store = TestStore::sqlite();
    let people = People::start(&store);
    people.send("saved", "p", 1, json!(PRIVATE));
    people.send("renamed", "r", 1, json!(PRIVATE));

    assert_eq!(
        people.rows_of("e-r1"),
        ["rename name ••• secret ••• changed 1 row"]
    );
    let search = people.page(&format!("/events?key={PRIVATE}"));
    assert_has(&search, "No event matches");
    store.run(&format!("update people set name = '{PRIVATE}'"));
    let entity = people.page("/entity?source=orders&id=p");
    assert_has(&table_rows(&entity, "Now in people")[1], "name •••");
    for page in [entity, people.event_page("e-r1")] {
        assert!(!page.contains(PRIVATE));
    }
}

#[test]
fn a_tenant_s_entities_are_listed() {
    let config = super::orders().replace("[source.map]", "[source.map]\nscope = 'literal:shop-1'");
    let console = Console::start(&config);
    super::some_events(&console.server);
    let cookie = console.log_in(&console.token("eve", "reader"));
    let page = |query: &str| console.page(&format!("/entities?{query}"), &cookie).text();

    assert_eq!(table_rows(&page(""), "Recently changed").len(), 2);
    assert_has(&page("source=orders"), "If this source has tenants");
    assert_has(&page("source=orders&scope=shop-1"), ">By type and id<");
    assert_has(&page("scope=shop-2"), "that matches");
}
