//! Finding and filling webhooks that never came, against stand-ins for the providers' APIs.
//!
//! `stand_in` is what all providers share. `apis` and `senders` have what differs.

use serde_json::Value;

use crate::support::{CA, Connection, Reply, Server, Start};

mod apis;
mod balance;
mod duplicates;
mod effects;
mod evidence;
mod faults;
mod keys;
mod not_arriving;
mod obstacles;
mod providers;
mod rate_limits;
mod schedule;
mod senders;
mod settings;
mod stand_in;

use senders::{BASE64_SECRET, Provider};
pub(crate) use senders::{SECRET, STRIPE};
pub(crate) use stand_in::{READ_KEY, StandIn};

const MINUTE_MS: i64 = 60_000;
const RECONCILE: &[&str] = &["reconcile", "shop"];
/// Lets a source fill an empty inbox.
const START: &str = "reconcile.start = '2020-01-01T00:00:00Z'\n";
const EVERY_SECOND: &str = "reconcile.every = '1s'\nreconcile.margin = '1s'\n";
// The space before `listen` keeps `Start` from removing that line.
const ADMIN: &str = "\n[admin]\n listen = '127.0.0.1:0'\n";
const ALERTS: &str = "
[alerts]
every = '1s'
effect = [{ kind = 'message', to = 'ops' }]

[[destination]]
id = 'ops'
kind = 'file'
path = 'alerts.jsonl'
";

const SCHEMA: &str = "
create table if not exists applied (event_id varchar(200) not null);
create table if not exists latest (id varchar(200) primary key, event_id varchar(200));
";
/// Adds a row each time that an event is applied.
const RECORD: &str = "
[[source.effect]]
kind = 'sql'
order = 'none'
statements = ['insert into applied (event_id) values (:id)']
parameters.id = 'event:id'
";

const MISSING: &str = "sekali_missing_events{source=\"shop\"}";
const FAILED: &str = "sekali_reconcile_failed{source=\"shop\"}";

/// Adds the secrets, a read-only key and the stand-ins' CA.
pub(crate) fn with_secrets(start: Start) -> Start {
    start
        .env("SECRET", SECRET)
        .env("BASE64_SECRET", BASE64_SECRET)
        .file("ca.pem", CA)
        .file("api.key", READ_KEY)
}

fn prepare(config: &str) -> Start {
    with_secrets(Start::new(config)).file("schema.sql", SCHEMA)
}

/// Starts a stand-in and its receiver. `more` continues the source's table.
fn serve(provider: &'static Provider, more: &str) -> (StandIn, Server) {
    let api = StandIn::start(provider);
    let server = api.connect(prepare(&api.source(&format!("{START}{more}"))));
    (api, server)
}

fn set_key(server: &Server, key: &str) {
    std::fs::write(server.folder().join("api.key"), key).unwrap();
}

/// Reconciles, and returns the report.
#[track_caller]
fn report(server: &Server, flags: &[&str]) -> Value {
    let output = server.run(&[RECONCILE, &["--json"], flags].concat());
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Reconciles, and returns the events that the inbox lacked, as in `evt_1 older, evt_2 resent`.
#[track_caller]
fn missing(server: &Server, flags: &[&str]) -> String {
    let report = report(server, flags);
    let events: Vec<_> = report["missing"]
        .as_array()
        .unwrap()
        .iter()
        .map(|event| {
            let state = event["recovery"].as_str().or(event["obstacle"].as_str());
            let id = event["event_id"].as_str().unwrap();
            format!("{id} {}", state.unwrap_or("missing"))
        })
        .collect();
    events.join(", ")
}

/// Waits for the workers, and returns the rows of [`RECORD`].
fn applied(server: &Server) -> Vec<String> {
    server.wait_applied();
    server.column("select event_id from applied order by event_id", &[])
}

fn alerts(server: &Server) -> String {
    std::fs::read_to_string(server.folder().join("alerts.jsonl")).unwrap_or_default()
}

/// Logs in, and returns a function that gets a path of the console or its API.
fn console(server: &Server) -> impl Fn(&str) -> Reply {
    let created = server.run(&["token", "create", "ada", "--role", "operator"]);
    let token = String::from_utf8(created.stdout).unwrap().trim().to_owned();
    let address = server.admin_address();
    let login = Connection::open(&address).ask("POST /login", &[], &format!("token={token}"));
    let bearer = format!("Bearer {token}");

    move |path: &str| {
        let (cookie, _) = login.header("set-cookie").unwrap().split_once(';').unwrap();
        let header = if path.starts_with("/api/") {
            ("Authorization", bearer.as_str())
        } else {
            ("Cookie", cookie)
        };
        let reply = Connection::open(&address).ask(&format!("GET {path}"), &[header], "");
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
        reply
    }
}
