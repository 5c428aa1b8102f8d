//! What API clients rely on: the OpenAPI document, paging, errors and large numbers.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{ADMIN, Console, orders, some_events};
use crate::support::{ORDERS, TestStore, eventually, hook, on_each_store, order, orders_with};

const ANALYTICS: &str =
    "[[destination]]\nid = 'analytics'\nkind = 'file'\npath = 'analytics.jsonl'\n";

on_each_store! {
    pages_of_one_row_add_up_to_each_list;
}

fn get(console: &Console, token: &str, path: &str) -> Value {
    let reply = console.api(&format!("GET /api/v1{path}"), token, &Value::Null);
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    reply.json()
}

/// Returns whether a value fits a schema.
/// Unlike JSON Schema, it refuses fields that are not described.
fn fits(api: &Value, schema: &Value, value: &Value) -> bool {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let fields = || value.as_object().into_iter().flatten();

    let mut rules = schema.as_object().into_iter().flatten();
    rules.all(|(keyword, rule)| match (keyword.as_str(), rule) {
        ("$ref", Value::String(to)) => fits(api, api.pointer(&to[1..]).unwrap(), value),
        ("anyOf" | "oneOf", Value::Array(all)) => all.iter().any(|one| fits(api, one, value)),
        ("type", Value::Array(kinds)) => kinds.contains(&json!(kind)),
        ("type", _) => rule == kind,
        ("enum", Value::Array(words)) => words.contains(value),
        ("const", _) => rule == value,
        ("required", Value::Array(names)) => names
            .iter()
            .all(|name| value.get(name.as_str().unwrap()).is_some()),
        ("items", _) => value
            .as_array()
            .into_iter()
            .flatten()
            .all(|item| fits(api, rule, item)),
        ("properties", _) => {
            fields().all(|(name, field)| rule.get(name).is_some_and(|rule| fits(api, rule, field)))
        }
        ("additionalProperties", _) => fields().all(|(_, field)| fits(api, rule, field)),
        _ => true,
    })
}

/// Fills a path and its query with the examples of an operation's parameters.
fn example_url(path: &str, operation: &Value) -> String {
    let mut url = format!("/api/v1{path}?");
    for parameter in operation["parameters"].as_array().unwrap() {
        let Some(example) = parameter.get("example") else {
            continue;
        };
        let name = parameter["name"].as_str().unwrap();
        let value = example.to_string().replace('"', "");
        url = if parameter["in"] == "path" {
            url.replace(&format!("{{{name}}}"), &value)
        } else {
            format!("{url}{name}={value}&")
        };
    }
    url
}

#[test]
fn operations_have_unique_ids_and_examples_that_work() {
    let console = Console::start(&format!("{ORDERS}{ANALYTICS}"));
    for status in ["paid", "shipped", "cancelled"] {
        hook("evt_1042", order("o-1042", 3, status)).send(&console.server);
    }
    console.server.wait_applied();
    let token = console.token("ada", "operator");
    let api = get(&console, "", "/openapi.json");
    let wrapped_in_source = "`late`, `dismissed`, `waiting`, `retrying` or `failed`.";
    assert!(api.to_string().contains(wrapped_in_source));

    let mut ids = BTreeSet::new();
    for (path, methods) in api["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let id = operation["operationId"].as_str().unwrap();
            assert!(ids.insert(id), "{id} is used twice");
            let check = |content: &Value, value: &Value| {
                assert!(fits(&api, &content["schema"], value), "{id}: {value:#}");
            };
            let body = &operation["requestBody"]["content"]["application/json"];
            let success = &operation["responses"]["200"]["content"]["application/json"];
            let failure = &operation["responses"]["default"]["content"]["application/problem+json"];
            check(body, &body["example"]);
            for content in [success, failure] {
                assert!(!fits(&api, &content["schema"], &json!({})), "{id}");
                for example in content["examples"].as_object().unwrap().values() {
                    check(content, &example["value"]);
                }
            }
            let request = format!("{} {}", method.to_uppercase(), example_url(path, operation));
            let reply = console.api(&request, &token, &body["example"]);
            let (status, content) = match id {
                // A replay's id is random, and no request was kept.
                "changeReplay" | "admitKeptRequest" => (404, failure),
                // There is neither a dead letter nor an outage.
                "dismissEvent" | "dismissSourceProblem" | "settleRefusals" => (409, failure),
                _ => (200, success),
            };
            assert_eq!(reply.status, status, "{request}: {}", reply.text());
            check(content, &reply.json());
        }
    }
}

/// Follows the `next` of a list, and returns the rows of all pages.
fn read_pages(console: &Console, token: &str, list: &str) -> Vec<Value> {
    let mut next = Some(format!("/api/v1{list}&limit=1&envelope=true"));
    let mut rows = Vec::new();
    while let Some(url) = next {
        let reply = console.api(&format!("GET {url}"), token, &Value::Null);
        assert_eq!(reply.status, 200, "{url}: {}", reply.text());
        let page = reply.json();
        rows.extend_from_slice(page["items"].as_array().unwrap());
        assert!(rows.len() < 50, "{url} never ends");
        next = page["next"].as_str().map(str::to_owned);
        let link = next.as_ref().map(|url| format!("<{url}>; rel=\"next\""));
        assert_eq!(reply.header("link"), link.as_deref());
    }
    rows
}

fn pages_of_one_row_add_up_to_each_list(store: &TestStore) {
    store.run("create table orders (entity_id varchar(40) primary key, status text, last_event_id text, version bigint)");
    let source = orders_with("order = { contiguous = true, gap_wait = '1h', first_version = 1 }");
    let archive = ANALYTICS.replace("analytics", "archive");
    let start = store.receiver(&format!("{source}{ANALYTICS}{archive}{ADMIN}"), "");
    start.succeeds(&["migrate"]);
    let server = start.serve();
    let console = Console {
        address: server.admin_address(),
        server,
    };
    let token = console.token("ada", "operator");
    for number in 0..3 {
        let replay = json!({ "which": { "entity": "none" }, "why": "paging" });
        assert_eq!(
            console.api("POST /api/v1/replays", &token, &replay).status,
            200
        );
        for (version, status) in [(1, "new"), (1, "variant"), (3, "paid")] {
            let body = order(&format!("o&é>{number}"), version, status);
            hook(&format!("e{number}-{version}"), body).send(&console.server);
        }
    }
    eventually("three entities wait", || {
        get(&console, &token, "/gaps")[2]["stands_at_str"] == "1"
    });
    // Rows with the same time must not be skipped.
    store.run("update webhook_replays set started_at = 4000000000000");
    for (list, key) in [
        ("/events?source=orders", "seq"),
        ("/entities?source=orders", "entity_id"),
        ("/gaps?source=orders", "entity_id"),
        ("/destinations?", "id"),
        ("/replays?", "id"),
        ("/variants?", "id"),
        ("/audit?", "id"),
    ] {
        let keys = |rows: &[Value]| rows.iter().map(|row| row[key].clone()).collect::<Vec<_>>();
        let whole = get(&console, &token, list);
        let whole = whole.get("events").unwrap_or(&whole).as_array().unwrap();
        assert_eq!(
            keys(&read_pages(&console, &token, list)),
            keys(whole),
            "{list}"
        );
        let plain = console.api(&format!("GET /api/v1{list}&limit=1"), &token, &Value::Null);
        assert!(plain.header("link").is_some(), "{list}");
    }
}

#[test]
fn wrong_methods_and_paging_parameters_are_problems() {
    let console = Console::start(ORDERS);
    let token = console.token("eve", "viewer");
    for (request, status, allow) in [
        ("DELETE /api/v1/events", 405, Some("GET,HEAD")),
        ("GET /api/v1/events/redrive", 405, Some("POST")),
        ("PUT /api/v1/replays", 405, Some("GET,HEAD,POST")),
        ("GET /api/v1/audit?envelope=yes", 400, None),
        ("GET /api/v1/status?envelope=true", 400, None),
        ("GET /api/v1/gaps?cursor=1.x", 400, None),
        ("GET /api/v1/replays?cursor=1.%00", 400, None),
        ("GET /api/v1/sources?after=gone", 400, None),
    ] {
        let reply = console.api(request, &token, &Value::Null);
        assert_eq!(
            (reply.status, reply.header("allow")),
            (status, allow),
            "{request}"
        );
        assert_eq!(
            reply.header("content-type"),
            Some("application/problem+json")
        );
    }
}

#[test]
fn large_integers_have_twins_that_javascript_can_hold() {
    const VERSION: i64 = (1 << 53) + 1;
    let console = Console::start(ORDERS);
    for (id, version) in [("older", VERSION - 2), ("newer", VERSION)] {
        hook(id, order("o-1", version, "paid")).send(&console.server);
    }
    console.server.wait_applied();
    let token = console.token("eve", "viewer");
    for (path, pointer, field) in [
        ("/events", "/events/0", "source_version"),
        ("/events/newer", "/entity", "version"),
        ("/entities?source=orders", "/0", "version"),
        ("/entity?source=orders&id=o-1", "", "version"),
    ] {
        let answer = get(&console, &token, path);
        let row = answer.pointer(pointer).unwrap();
        assert_eq!(row[field], VERSION, "{path}");
        assert_eq!(row[format!("{field}_str")], "9007199254740993", "{path}");
        assert_eq!(row["occurred_at_ms"], 1_767_323_045_000_i64, "{path}");
    }
    let entity = get(&console, &token, "/entity?source=orders&id=o-1");
    assert_eq!(entity["gaps"][0]["to_str"], "9007199254740992");
}

#[test]
fn the_status_names_the_problems() {
    let console = Console::start(&orders());
    let token = console.token("eve", "viewer");
    assert_eq!(
        get(&console, &token, "/status"),
        json!({ "ok": true, "problems": [], "notes": [], "coverage": [] })
    );
    some_events(&console.server);
    let status = get(&console, &token, "/status");
    assert_eq!(status["ok"], false);
    assert_eq!(status["problems"][0]["kind"], "event_dead_letter");
}
