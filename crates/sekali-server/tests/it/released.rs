//! The interfaces of the last release still work, and the databases of every release open.
//! `fixtures/released` describes them.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use crate::examples;
use crate::reconcile::{READ_KEY, STRIPE, StandIn};
use crate::support::{
    CA, Connection, ORDERS, Server, Start, TestStore, eventually, hook, order, orders_with,
};

pub(crate) mod databases;
mod files;
mod rows;
mod soak;
pub(crate) mod upgrade;

/// The folders of `fixtures/released`.
const RELEASES: [&str; 6] = ["0.1.0", "0.1.1", "0.1.2", "0.1.3", "0.1.4", "0.1.5"];

/// The release whose interfaces are recorded.
const LAST: &str = RELEASES[RELEASES.len() - 1];

/// What has gone since then. The changelog has the step for each.
const GONE: [&str; 15] = [
    "--edition=…",
    "--finish",
    "entities erase orders o-1 --yes --json: .customer_ids_left",
    "cannot_import",
    "implicit_final",
    "implicit_header_encoding",
    "implicit_no_row",
    "implicit_order",
    "missing_column_grant",
    "missing_grant",
    "old_revision",
    "unfinished_upgrade",
    "unreadable_path",
    "unwatched_handlers",
    "unwatched_sources",
];

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fixtures/released");

type Lines = BTreeSet<String>;

pub(crate) fn released(release: &str, file: &str) -> String {
    let text = std::fs::read_to_string(format!("{FOLDER}/{release}/{file}")).unwrap();
    assert!(!text.is_empty(), "{release}/{file} is empty");
    text
}

/// Lists the releases that have a recording of their own.
/// The others lacked that interface, or left it as it was.
pub(crate) fn releases_with(file: &str) -> Vec<&'static str> {
    let mut releases = RELEASES.to_vec();
    releases.retain(|release| Path::new(FOLDER).join(release).join(file).exists());
    assert!(!releases.is_empty(), "no release has {file}");
    releases
}

/// Fails if a line of the last release is missing today.
fn assert_kept(file: &str, today: &Lines) {
    let text: String = today.iter().flat_map(|line| [line, "\n"]).collect();
    std::fs::write(format!("{}/{file}", env!("CARGO_TARGET_TMPDIR")), text).unwrap();
    let released = released(LAST, file);
    let is_lost = |line: &&str| !today.contains(*line) && !GONE.contains(line);
    let lost = Vec::from_iter(released.lines().filter(is_lost));
    assert!(lost.is_empty(), "{LAST}/{file} has what is gone: {lost:#?}");
}

#[test]
fn the_version_tells_this_build_from_the_releases() {
    let printed = Start::new("").succeeds(&["--version"]);
    let version = printed.trim_end().strip_prefix("sekali ").unwrap();
    assert!(!RELEASES.contains(&version), "{printed}");
}

#[test]
fn commands_and_flags_are_still_accepted() {
    let start = Start::new("");
    // The parser is asked, not the help text: that may hide an old name.
    // `--help` keeps the command from running.
    let is_accepted = |command: &str, flag: &str| {
        let line = format!("{command} {flag} --help");
        let output = start
            .command(&line.split_whitespace().collect::<Vec<_>>())
            .output()
            .unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        output.status.success()
            || error.contains("invalid value '…'")
            || error.contains("values required")
    };
    assert!(
        !is_accepted("serve", "--never")
            && !is_accepted("never", "")
            && !is_accepted("serve", "--role=never")
    );
    let list = released(LAST, "commands.txt");
    let uses: BTreeSet<(&str, &str)> = list
        .lines()
        .map(|line| line.split_once(':').unwrap())
        .flat_map(|(command, flags)| flags.split(' ').map(move |flag| (command, flag)))
        .collect();
    for (command, flag) in uses {
        assert!(
            GONE.contains(&flag) || is_accepted(command, flag),
            "sekali {command} {flag}"
        );
    }
}

#[test]
fn warning_codes_can_still_be_accepted() {
    let accepting =
        |codes: &[&str]| Start::new(&format!("{ORDERS}\n[check]\naccept = {codes:?}\n"));
    accepting(&["never"]).fails(&["check"]);
    let codes = released(LAST, "warnings.txt");
    let kept = codes.lines().filter(|code| !GONE.contains(code));
    accepting(&Vec::from_iter(kept)).succeeds(&["check"]);
}

#[test]
fn the_api_has_its_routes_and_fields() {
    let server = Server::start("[admin]\n listen = \"127.0.0.1:0\"\n");
    let token = server.run(&["token", "create", "ops"]).stdout;
    let bearer = format!("Bearer {}", String::from_utf8_lossy(&token).trim());
    let reply = Connection::open(&server.admin_address()).ask(
        "GET /api/v1/openapi.json",
        &[("Authorization", &bearer)],
        "",
    );
    let api: Value = serde_json::from_str(&reply.text()).unwrap();
    let mut lines = Lines::new();
    for (path, methods) in api["paths"].as_object().unwrap() {
        for (method, route) in methods.as_object().unwrap() {
            let name = format!("{method} {path}");
            for parameter in route["parameters"].as_array().into_iter().flatten() {
                let at = format!("{name} ?{}", parameter["name"].as_str().unwrap());
                schema_fields(&api, &parameter["schema"], &at, &mut lines);
            }
            let answers = route["responses"]
                .as_object()
                .unwrap()
                .iter()
                .map(|(status, body)| (status.as_str(), body));
            for (part, body) in answers.chain([("body", &route["requestBody"])]) {
                for (_, content) in body["content"].as_object().into_iter().flatten() {
                    schema_fields(
                        &api,
                        &content["schema"],
                        &format!("{name} {part}"),
                        &mut lines,
                    );
                }
            }
            lines.insert(name);
        }
    }
    assert_kept("api.txt", &lines);
}

/// Adds a line for each field of a JSON schema.
/// The names of schemas are left out, since no request or answer has them.
fn schema_fields(api: &Value, schema: &Value, at: &str, lines: &mut Lines) {
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        match (keyword.as_str(), value) {
            ("$ref", Value::String(to)) => {
                schema_fields(api, api.pointer(&to[1..]).unwrap(), at, lines)
            }
            ("properties", Value::Object(fields)) => {
                for (name, field) in fields {
                    schema_fields(api, field, &format!("{at}.{name}"), lines);
                }
            }
            ("items" | "additionalProperties", _) => {
                schema_fields(api, value, &format!("{at}[]"), lines)
            }
            ("anyOf" | "oneOf" | "allOf", Value::Array(all)) => all
                .iter()
                .for_each(|one| schema_fields(api, one, at, lines)),
            ("enum", Value::Array(words)) => {
                lines.extend(words.iter().map(|word| format!("{at} {word}")))
            }
            ("type" | "const", _) if value != "object" => {
                lines.insert(format!("{at} {value}"));
            }
            _ => {}
        }
    }
}

/// Starts a receiver and makes everything happen that has a metric.
pub(crate) fn receiver_with_a_history() -> (Server, StandIn) {
    let source = orders_with("equal_version = \"tie_break\"").replace(
        "\"env:ORDERS_SECRET\"",
        "{ from = 'env:ORDERS_SECRET', until = '2200-01-01T00:00:00Z' }",
    );
    let api = StandIn::start(&STRIPE);
    let server = Start::new(&format!(
        "{source}[[source.effect]]\nkind = 'message'\nto = 'log'\n[[destination]]\nid = 'log'\nkind = 'file'\npath = 'log.jsonl'\n\
         # accept: ignored_key\n[lock]\n url = 'redis://127.0.0.1:{}'\n\
         [[source]]\nid = 'shop'\npreset = 'stripe'\nsecrets = ['env:ORDERS_SECRET']\nreconcile.start = '2020-01-01T00:00:00Z'\n\
         api = {{ url = '{}', key = 'file:api.key', ca_file = 'ca.pem' }}\n",
        sekali_testkit::free_port(),
        api.url()
    ))
    .file("api.key", READ_KEY)
    .file("ca.pem", CA)
    .with_real_timeouts() // `doctor` waits for the Redis, which never answers
    .serve();
    api.lose(1);
    server.start.succeeds(&["reconcile", "shop"]);
    for (id, body) in [
        ("first", order("o-1", 3, "new")),
        ("first", order("o-1", 3, "variant")),
        ("same-version", order("o-1", 3, "paid")),
        ("regressed", order("o-1", 1, "paid").replace("T03", "T04")),
    ] {
        hook(id, body).send(&server);
        server.wait_applied();
    }
    hook("lost", "{}").to("nowhere").send(&server);
    let wait_for =
        |name: &str| eventually(name, || server.internal("/metrics").text().contains(name));
    wait_for("sekali_received_to_sent_seconds_count");
    wait_for("sekali_problem{kind=\"events_missing\"");
    server.break_table("orders");
    server.edit("alter table webhook_entities rename to no_entities");
    hook("fails", order("o-2", 1, "new")).send(&server);
    wait_for("sekali_store_errors_total");
    server.edit("alter table no_entities rename to webhook_entities");
    wait_for("sekali_worker_retries_total");
    (server, api)
}

#[test]
fn metrics_have_their_names_and_labels() {
    let (server, _api) = receiver_with_a_history();
    let text = server.internal("/metrics").text();
    let without_values = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| {
            line.rsplit_once(' ')
                .unwrap()
                .0
                .split('"')
                .step_by(2)
                .collect::<String>()
                .replace('=', "")
        });
    assert_kept("metrics.txt", &without_values.collect());
}

#[test]
fn answers_and_commands_have_their_json_fields() {
    let (server, _api) = receiver_with_a_history();
    let mut lines = Lines::new();
    let mut add = |name: &str, json: &[u8]| {
        for value in serde_json::Deserializer::from_slice(json).into_iter() {
            json_fields(&value.unwrap(), &format!("{name}: "), &mut lines);
        }
    };
    // The node answers with its next report, so the other commands run meanwhile.
    let reload = server.start.command(&["reload", "--json"]).spawn().unwrap();
    server.edit("create table handled (event_id text); insert into handled values ('old')");
    server.start.succeeds(&["token", "create", "ops"]);
    // Their exit codes say whether they found a problem.
    for command in [
        "status --json",
        "doctor --json",
        "entities erase --matching o-2 --json",
    ] {
        let output = server.run(&command.split(' ').collect::<Vec<_>>());
        add(command, &output.stdout);
    }
    for command in [
        "events list --json",
        "events show first --json",
        "events export --source orders",
        "entities list orders --json",
        "entities show orders o-1 --json",
        "entities search o-1 --json",
        "refusals list --json",
        "providers stripe --json",
        "destinations list --json",
        "messages list --json",
        "prune --json",
        "check --json",
        "token list --json",
        "reconcile shop --json",
        "import-keys orders --table handled --json",
        "events redrive --all --dry-run --json",
        "messages redrive --to log --all --dry-run --json",
        "messages discard --to log --all --dry-run --json",
        "sources types --json",
        "entities erase orders o-1 --yes --json",
    ] {
        let output = server.run(&command.split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{command}: {output:?}");
        add(command, &output.stdout);
    }
    server.mend_table("orders");
    server.edit("insert into orders (entity_id, last_event_id) values ('o-5', 'old')");
    std::fs::write(
        server.folder().join("objects.jsonl"),
        order("o-5", 9, "imported"),
    )
    .unwrap();
    for command in [
        "rebuild orders --dry-run --json",
        "import orders order.updated --file objects.jsonl --json",
    ] {
        let output = server.run(&command.split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{command}: {output:?}");
        add(command, &output.stdout);
    }
    let events = server.folder().join("events.jsonl");
    std::fs::write(events, order("o-4", 1, "new")).unwrap();
    let storm = format!(
        "{} --reset-command true --destroy nothing --check-command true --within 100ms --only forged",
        server.url("/hooks/orders")
    );
    for (command, arguments) in [("test", "--database sqlite:test.db"), ("storm", &storm)] {
        let line = format!("{command} {arguments} --source orders --json events.jsonl");
        let output = server.run(&line.split(' ').collect::<Vec<_>>());
        assert_ne!(output.status.code(), Some(2), "{line}: {output:?}");
        add(&format!("{command} --json"), &output.stdout);
    }
    let new = hook("new", order("o-3", 1, "new"));
    for delivery in [
        new.clone(),
        new.clone(),
        new.header("X-Webhook-Signature", "v1=00"),
    ] {
        let reply = delivery.send(&server);
        add(&reply.says(), reply.text().as_bytes());
    }
    add("reload --json", &reload.wait_with_output().unwrap().stdout);
    assert_kept("output.txt", &lines);
}

fn json_fields(value: &Value, at: &str, lines: &mut Lines) {
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                let at = format!("{at}.{name}");
                json_fields(field, &at, lines);
                lines.insert(at);
            }
        }
        Value::Array(items) => items
            .iter()
            .for_each(|item| json_fields(item, &format!("{at}[]"), lines)),
        _ => {}
    }
}

#[test]
#[ignore = "needs PHP"]
fn the_example_configurations_still_work() {
    let folder = format!("{FOLDER}/{LAST}/examples");
    // Today's examples have a test of their own.
    if examples::lines_in(&folder) != examples::lines_in(examples::CURRENT) {
        examples::run_all(&TestStore::sqlite(), &folder);
    }
}
