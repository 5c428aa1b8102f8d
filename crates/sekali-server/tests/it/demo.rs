//! `sekali demo`, and what `--keep` leaves running.

use std::io::{BufRead as _, BufReader};

use regex_lite::Regex;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::console::form_key;
use crate::support::{Connection, Group, Reply, Start, assert_has, eventually, now_ms};
use crate::test_command::Ended;

/// Runs a query for one number in the database of the demo in the folder `demo`.
fn number(start: &Start, sql: &str) -> i64 {
    let db = rusqlite::Connection::open(start.folder.path().join("demo/demo.db")).unwrap();
    db.query_row(sql, [], |row| row.get(0)).unwrap()
}

#[test]
fn the_demo_proves_three_systems_on_one_screen() {
    let start = Start::new("");
    let said = start.succeeds(&["demo", "--folder", "demo", "--seed", "3"]);

    assert!(said.lines().count() <= 23, "{said}");
    assert!(said.lines().all(|line| line.len() <= 80), "{said}");
    let words = Vec::from_iter(said.split_whitespace()).join(" ");
    for part in [
        "Stripe are simulated",
        "expected 12 of 12 2200 Sekali 12 of 12 2200 plain handler 8 of 12 2700",
        "400 real events",
        "Sekali has 43 of 43 documents right",
        r#"stored response {"ticket":1}"#,
        "are exactly the expected ones",
    ] {
        assert_has(&words, part);
    }

    let readme = crate::docs::read("README.md");
    let shown = readme.split("```text\n").nth(1).unwrap();
    assert_has(&said, shown.split("```").next().unwrap());

    for (sql, expected) in [
        ("select sum(credits) from accounts", 2200),
        (
            "select count(*) from stripe_invoices where status = 'paid'",
            22,
        ),
        (
            "select count(*) from stripe_subscriptions where status = 'canceled'",
            2,
        ),
        (
            "select count(*) from webhook_inbox where origin = 'reconciled'",
            1,
        ),
        (
            "select count(*) from webhook_inbox where source = 'research'",
            400,
        ),
        (
            "select count(*) from webhook_outbox where processing_status = 'processed'",
            22,
        ),
    ] {
        assert_eq!(number(&start, sql), expected, "{sql}");
    }
    let overtaken = "select count(*) from webhook_inbox a where exists (select 1 from webhook_inbox b \
        where b.entity_id = a.entity_id and b.seq < a.seq and b.source_version > a.source_version)";
    assert!(
        number(&start, overtaken) <= 20,
        "only the delayed ones arrive late"
    );
    start.succeeds(&["check", "--strict=all", "--config", "demo/sekali.toml"]);

    assert_each_paid_invoice_earns_credits_once(start);
}

/// Tests the demo's file with a trial's invoice, and with a paid one under two event ids.
fn assert_each_paid_invoice_earns_credits_once(start: Start) {
    let mut events = String::new();
    for (number, id, total) in [(1, "in_1", 0), (2, "in_2", 900), (3, "in_2", 900)] {
        let invoice = json!({ "id": id, "object": "invoice", "customer": "cus_1", "status": "paid", "currency": "usd", "total": total });
        let event = json!({ "id": format!("evt_{number}"), "type": "invoice.paid", "created": 1_767_225_600 + number, "livemode": true, "data": { "object": invoice } });
        events += &format!("{event}\n");
    }

    let start = start.file("invoices.jsonl", events);
    let line = "test --config demo/sekali.toml --source stripe --database sqlite:test.db --json \
        invoices.jsonl";
    let ended = Ended::of(&start, &Vec::from_iter(line.split(' ')));
    let accounts = &ended.expect(0, &[]).json()["rows"]["accounts"];
    assert_eq!(accounts[0]["credits"], "100");
}

#[test]
fn the_demo_overwrites_nothing() {
    let start = Start::new("");
    let config = start.read("sekali.toml");
    let refusal = start.fails(&["demo", "--folder", "."]);
    assert_has(&refusal, "already contains sekali.toml");
    assert_eq!(start.read("sekali.toml"), config);

    let start = start.file("demo.db", "");
    let refusal = start.fails(&["demo", "--folder", "."]);
    assert_has(&refusal, "already contains a demo");
}

/// A running `demo --keep`.
pub(crate) struct KeptDemo {
    start: Start,
    group: Group,
    /// What it has printed, up to its last line.
    said: String,
    pub(crate) address: String,
    pub(crate) token: String,
}

impl KeptDemo {
    pub(crate) fn start() -> Self {
        let start = Start::new("");
        let mut group = Group::start(&mut start.command(&["demo", "--keep", "--folder", "demo"]));
        let mut output = BufReader::new(group.process().stdout.take().unwrap());
        let mut said = String::new();
        while !said.contains("sqlite3 ") {
            assert_ne!(output.read_line(&mut said).unwrap(), 0, "{said}");
        }

        let login = Regex::new(r"open http://(\S+) and log in with\n +(\S+)").unwrap();
        let (_, [address, token]) = login.captures(&said).unwrap().extract();
        Self {
            address: address.to_owned(),
            token: token.to_owned(),
            start,
            group,
            said,
        }
    }

    fn ask(&self, request: &str, header: (&str, &str), body: &str) -> Reply {
        Connection::open(&self.address).ask(request, &[header], body)
    }

    fn status(&self) -> Value {
        let token = format!("Bearer {}", self.token);
        self.ask("GET /api/v1/status", ("Authorization", &token), "")
            .json()
    }
}

#[test]
fn a_kept_demo_has_one_announced_failure_and_is_well_after_its_retry() {
    let started_ms = now_ms();
    let mut demo = KeptDemo::start();
    let number = |sql: &str| number(&demo.start, sql);

    let (before_address, _) = demo.said.split_once("open http://").unwrap();
    for part in ["failed on purpose", "open Failures", "\"Retry 1\""] {
        assert_has(before_address, part);
    }
    let problems = &demo.status()["problems"];
    assert_eq!(problems.as_array().unwrap().len(), 1, "{problems}");
    assert_eq!(problems[0]["kind"], "message_dead_letter");

    // Follow the demo's instructions.
    let login = demo.ask(
        "POST /login",
        ("Accept", "*/*"),
        &format!("token={}", demo.token),
    );
    let cookie = login.header("set-cookie").unwrap().split(';').next();
    let cookie = ("Cookie", cookie.unwrap());
    let page = demo.ask("GET /failures", cookie, "").text();
    assert_has(&page, ">Retry 1<");
    let seqs = Regex::new(r#"name="seqs" value="(\d+)""#).unwrap();
    let seqs = &seqs.captures(&page).unwrap()[1];
    let form = format!("form={}&destination=mailer&seqs={seqs}", form_key(&page));
    assert_eq!(demo.ask("POST /events/redrive", cookie, &form).status, 303);

    let unsent = "select count(*) from webhook_outbox where processing_status <> 'processed'";
    eventually("the receipt is sent", || number(unsent) == 0);
    eventually("all is well", || demo.status()["ok"] == true);
    let credits = "select credits from accounts where customer = 'cus_florist'";
    assert_eq!(number(credits), 300, "the florist has paid three invoices");

    let count = "select count(*) from webhook_inbox";
    let stored = number(count);
    eventually("more events arrive", || number(count) > stored);

    for first_time in [
        "select min(received_at) from webhook_deliveries",
        "select min(received_at) from webhook_inbox",
        "select min(occurred_at) / 1000000 + 999 from webhook_inbox where source = 'stripe'",
    ] {
        assert!(number(first_time) >= started_ms, "{first_time}");
    }

    let process = demo.group.process();
    kill_process(Pid::from_child(process), Signal::INT).unwrap();
    assert!(process.wait().unwrap().success());
}
