//! `send` and `storm` run a stand-in of the API for a source with `fetch_customers`.

use std::net::{TcpListener, TcpStream};
use std::process::Stdio;

use sekali_testkit::free_port;

use super::faults;
use crate::support::{Group, Language, Server, Start, TestStore, eventually, on_each_store};
use crate::test_command::Ended;

on_each_store! {
    #[ignore = "needs Python"]
    sends_add_up_and_fill_an_empty_database_again: rule;
}

const APP_SECRET: &str = "fake-secret-of-the-application-0123456789";
const SCHEMA: &str = "create table accounts (id text primary key, plan text, credits integer);
    create table grants (id text primary key, credits integer)";
const RESET: &str = "delete from grants; delete from accounts;
    insert into accounts values ('cus_42', 'free', 0)";
const CHECK: &str = "select plan, credits from accounts";

#[derive(Clone, Copy)]
struct Provider {
    /// The preset, which is also the source's id.
    name: &'static str,
    /// The customer of its scenarios.
    customer: &'static str,
}

const STRIPE: Provider = Provider {
    name: "stripe",
    customer: "cus_Example1",
};
const PADDLE: Provider = Provider {
    name: "paddle",
    customer: "ctm_01example00000000000000001",
};

/// Production's file. No retry of a failed handler may reach a later command.
const CONFIG: &str = r#"
[[source]]
id = "PROVIDER"
preset = "PROVIDER"
secrets = ["env:WEBHOOK_SECRET"]
environment = "env:ENVIRONMENT"
fetch_customers = true
api.key = "env:API_KEY"
api.url = "env:API_URL"
effect = [{ kind = "message", to = "app" }]

[[destination]]
id = "app"
kind = "app"
 url = "env:APP_URL"
secret = "env:SEKALI_APP_SECRET"
retry = { base = "1h", cap = "1h" }
timeout = "2m"
"#;

fn loopback(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

fn receiver(store: &TestStore, provider: Provider, app_port: u16) -> Start {
    store
        .receiver(&CONFIG.replace("PROVIDER", provider.name), "")
        .env("WEBHOOK_SECRET", super::SECRET)
        .env("ENVIRONMENT", "live")
        .env("API_KEY", "fake")
        .env("API_URL", &loopback(free_port()))
        .env("APP_URL", &loopback(app_port))
        .env("SEKALI_APP_SECRET", APP_SECRET)
}

/// Runs a command with a scenario. `variables` replace those that the server has.
fn run(
    sekali: &Server,
    provider: Provider,
    arguments: &[&str],
    scenario: &str,
    variables: &[(&str, &str)],
) -> Ended {
    let mut command = sekali.start.command(arguments);
    command
        .args(["--config", sekali.config_with_address()])
        .args(["--source", provider.name, "--scenario", scenario])
        .args(["--set", &format!("{}=cus_42", provider.customer)])
        .envs(variables.iter().copied());
    Ended::from(command.output().unwrap())
}

/// Sekali in front of `customers.py`, which has a database of its own.
struct Laptop {
    provider: Provider,
    sekali: Server,
    database: TestStore,
    _app: Group,
}

impl Laptop {
    fn start(store: &TestStore, provider: Provider, environment: &str) -> Self {
        let database = TestStore::sqlite();
        database.run(SCHEMA);
        database.run(RESET);

        let port = free_port();
        let start = receiver(store, provider, port)
            .env("ENVIRONMENT", environment)
            .file("fault", "");
        let mut python = Language::Python.interpreter(start.folder.path(), &database.url);
        python
            .arg(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/tests/it/storm/customers.py"
            ))
            .env("SOURCE", provider.name)
            .env("PORT", port.to_string())
            .env("SEKALI_APP_SECRET", APP_SECRET)
            .stderr(Stdio::null());
        let app = Group::start(&mut python);
        eventually("the application listens", || {
            TcpStream::connect(("127.0.0.1", port)).is_ok()
        });

        Self {
            provider,
            sekali: start.serve(),
            database,
            _app: app,
        }
    }

    fn plant(&self, fault: &str) {
        std::fs::write(self.sekali.folder().join("fault"), fault).unwrap();
    }

    fn send(&self, scenario: &str, more: &[&str]) -> Ended {
        run(
            &self.sekali,
            self.provider,
            &[&["send"], more].concat(),
            scenario,
            &[],
        )
    }

    fn storm(&self, scenario: &str, more: &[&str]) -> Ended {
        let url = self.sekali.url(&format!("/hooks/{}", self.provider.name));
        let data = ["--database", &self.database.url, "--destroy", "shop.db"];
        let sql = ["--reset", RESET, "--check", CHECK, "--within", "2s"];
        let arguments = [&["storm", &url][..], &data, &sql, more].concat();
        run(&self.sekali, self.provider, &arguments, scenario, &[])
    }
}

fn sends_add_up_and_fill_an_empty_database_again(store: &TestStore) {
    let laptop = Laptop::start(store, STRIPE, "live");
    let account = || laptop.database.query(CHECK);

    let sent = laptop.send("billing", &["--shuffle", "3", "--duplicates", "1"]);
    sent.expect(0, &["customer cus_42: ran derive\n  credits: +100"]);
    assert_eq!(account(), "basic|100");

    laptop.send("pack-refund", &[]).expect(0, &["credits: +50"]);
    assert_eq!(account(), "basic|150");

    let disputed = laptop.send("pack-dispute", &["--json"]);
    let state = &disputed.expect(0, &[]).json()["customers"]["states"][0];
    assert_eq!(state["changes"][0], "credits: +100");
    assert_eq!(account(), "basic|250");

    let again = laptop.send("billing", &[]);
    again.expect(0, &["duplicate", "No customer was read"]);

    // No stand-in runs now. The reset also empties the library's tables.
    laptop.database.run(RESET);
    laptop
        .database
        .run("delete from sekali_receipts; delete from sekali_positions");
    let refresh = ["refresh", "stripe", "--all", "--stored", "--yes"];
    laptop.sekali.start.succeeds(&refresh);
    assert_eq!(account(), "basic|250");
}

#[test]
#[ignore = "needs Python"]
fn a_scenario_follows_a_test_environment_and_a_failing_handler_fails_the_send() {
    let store = TestStore::sqlite();
    let laptop = Laptop::start(&store, STRIPE, "test");
    let printed = laptop.send("checkout", &["--print"]);
    assert!(
        !printed.text.contains("livemode\\\":true"),
        "{}",
        printed.text
    );
    laptop.send("checkout", &[]).expect(0, &["credits: +100"]);

    laptop.plant("fails");
    let failed = laptop.send("pack-refund", &[]);
    failed.expect(1, &["customer cus_42: derive failed", "planted"]);
}

#[test]
fn nothing_is_sent_unless_the_server_reads_the_stand_in() {
    let store = TestStore::sqlite();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken_url = loopback(taken.local_addr().unwrap().port());
    let sekali = receiver(&store, STRIPE, free_port())
        .env("API_URL", &taken_url)
        .serve();

    let url = sekali.url("/hooks/stripe");
    let sql = [
        "--reset",
        "select 1",
        "--check",
        "select 1",
        "--destroy",
        "shop.db",
    ];
    let storm = [&["storm", &url, "--database", &store.url][..], &sql].concat();
    let other_port = loopback(free_port());
    for (variable, value, advice) in [
        (
            "API_URL",
            "https://api.invalid",
            "write api.url = \"env:NAME\"",
        ),
        ("API_URL", &other_port, "restart it with the api.url"),
        ("API_KEY", "rk_live_fake", "has a live api.key"),
        ("API_URL", &taken_url, "cannot listen at 127.0.0.1"),
    ] {
        for (command, code) in [(&["send"][..], 1), (&storm, 2)] {
            run(&sekali, STRIPE, command, "checkout", &[(variable, value)]).expect(code, &[advice]);
        }
    }
    assert_eq!(store.query("select count(*) from webhook_inbox"), "0");
}

#[test]
#[ignore = "needs Python"]
fn a_handler_with_a_ledger_passes_although_the_number_of_states_differs() {
    let store = TestStore::sqlite();
    let laptop = Laptop::start(&store, STRIPE, "live");
    let only = ["duplicates-2", "order-4", "burst-1", "rollback", "forged"];
    let only = only.map(|case| ["--only", case]).concat();
    laptop.storm("pack-refund", &only).expect(
        0,
        &[
            "credits = 50",
            "ok    states",
            "ok    order",
            "ok    rollback",
        ],
    );
}

#[test]
#[ignore = "needs Python"]
fn a_handler_without_a_ledger_fails_even_with_one_event_that_causes_a_read() {
    let store = TestStore::sqlite();
    let laptop = Laptop::start(&store, STRIPE, "live");
    laptop.plant("no-ledger");
    let failed = laptop.storm("checkout", &[]);
    failed.expect(
        1,
        &[
            "sent once more",
            "credits = 200",
            "book only the difference",
        ],
    );
    assert_eq!(faults(&failed), "states");
}

#[test]
#[ignore = "needs Python"]
fn a_handler_that_never_takes_a_refund_back_fails() {
    let store = TestStore::sqlite();
    let laptop = Laptop::start(&store, STRIPE, "live");
    laptop.plant("never-corrects");
    let failed = laptop.storm("pack-refund", &[]);
    failed.expect(1, &["the last state alone gives another result"]);
    assert_eq!(faults(&failed), "states");
}

#[test]
#[ignore = "needs Python"]
fn paddles_scenarios_add_up_in_both_environments() {
    for environment in ["live", "test"] {
        let store = TestStore::sqlite();
        let laptop = Laptop::start(&store, PADDLE, environment);
        laptop.send("pack-refund", &[]).expect(0, &["credits: +50"]);
        laptop
            .send("pack-dispute", &["--shuffle", "3"])
            .expect(0, &["credits: +100"]);
        assert_eq!(laptop.database.query(CHECK), "free|150");
    }
}

#[test]
#[ignore = "needs Python"]
fn a_storm_of_paddle_passes_a_ledger_and_fails_one_that_never_corrects() {
    let store = TestStore::sqlite();
    let laptop = Laptop::start(&store, PADDLE, "live");
    let only = ["duplicates-2", "order-4", "forged"];
    let only = only.map(|case| ["--only", case]).concat();
    let passed = laptop.storm("pack-dispute", &only);
    passed.expect(0, &["credits = 100", "ok    states", "ok    order"]);

    laptop.plant("never-corrects");
    assert_eq!(faults(&laptop.storm("pack-dispute", &[])), "states");
}
