//! `sekali storm` finds the faults of the handlers in `storm/shop.py`, and says how to mend them.

use std::process::Stdio;

use sekali_model::clock::Clock;
use sekali_testkit::free_port;

use crate::handlers::SECRET;
use crate::support::{Group, Language, Server, Start, TestStore, assert_has, at_once, eventually};
use crate::test_command::Ended;

/// The space before `url` keeps [`Start`] from taking that line for the store's.
const CONFIG: &str = r#"
[[source]]
id = "shop"
unsigned = true
map = { event_id = "/id", event_type = "/type", entity_id = "/entity", occurred_at = "/at" }
effect = [{ kind = "message", to = "app", condition = '.entity != "private"' }]

[[source]]
id = "sync"
mode = "sync"
unsigned = true
map = { event_id = "/id", event_type = "/type", entity_id = "/entity", occurred_at = "/at" }
forward = { format = "app", url = "env:APP_URL", secret = "env:SEKALI_APP_SECRET" }

[[destination]]
id = "app"
kind = "app"
 url = "env:APP_URL"
secret = "env:SEKALI_APP_SECRET"
"#;
const ACCOUNTS: [&str; 2] = [
    "delete from accounts; insert into accounts values (0, null)",
    "select credits, status from accounts",
];

/// Sekali in front of the application, which runs in Sekali's folder.
struct StormTarget {
    sekali: Server,
    database: TestStore,
    port: u16,
    _app: Group,
}

/// Writes events, each given as its type, its entity, its second and perhaps a status.
fn events(story: &[&str]) -> String {
    let event = |(number, words): (u8, &&str)| {
        let words: Vec<&str> = words.split(' ').collect();
        let mut event = serde_json::json!({
            "id": format!("evt_{number}"), "type": words[0], "entity": words[1], "at": format!("2026-01-01T00:00:0{}Z", words[2]),
        });
        if let Some(status) = words.get(3) {
            event["status"] = (*status).into();
        }
        format!("{event}\n")
    };
    (1..).zip(story).map(event).collect()
}

impl StormTarget {
    fn start() -> Self {
        let database = TestStore::sqlite();
        let port = free_port();
        database.run("create table accounts (credits integer, status text)");
        let sekali = Start::new(CONFIG)
            .env("SEKALI_APP_SECRET", SECRET)
            .env("APP_URL", &format!("http://127.0.0.1:{port}/"))
            .serve();
        let mirror = rusqlite::Connection::open(sekali.folder().join("mirror.db")).unwrap();
        mirror
            .execute_batch("create table mirror (event text)")
            .unwrap();

        let mut command = Language::Python.interpreter(sekali.folder(), &database.url);
        command
            .arg(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/tests/it/storm/shop.py"
            ))
            .args([
                &port.to_string(),
                database.url.trim_start_matches("sqlite:"),
            ])
            .env("SEKALI_APP_SECRET", SECRET);
        let app = Group::start(command.stderr(Stdio::null()));
        eventually("the application listens", || {
            std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        Self {
            sekali,
            database,
            port,
            _app: app,
        }
    }

    fn write(&self, name: &str, content: &str) {
        std::fs::write(self.sekali.folder().join(name), content).unwrap();
    }

    fn command(&self, source: &str, story: &[&str], only: &str) -> std::process::Command {
        self.write("events.jsonl", &events(story));
        let url = self.sekali.url(&format!("/hooks/{source}"));
        let mut command = self.sekali.start.command(&["storm", &url, "events.jsonl"]);
        command.args(["--source", source, "--within", "3s"]);
        command.args(only.split(' ').flat_map(|case| ["--only", case]));
        command
    }

    /// Runs a storm that checks the accounts, with these variables changed.
    fn storm_with(
        &self,
        source: &str,
        story: &[&str],
        only: &str,
        variables: &[(&str, &str)],
    ) -> Ended {
        let [reset, check] = ACCOUNTS;
        let mut command = self.command(source, story, only);
        command.args(["--database", &self.database.url, "--destroy", "shop.db"]);
        command.args(["--reset", reset, "--check", check]);
        Ended::from(command.envs(variables.iter().copied()).output().unwrap())
    }

    fn storm(&self, story: &[&str], only: &str) -> Ended {
        self.storm_with("shop", story, only, &[])
    }

    /// Runs the case `rollback`, and checks whether the handlers have written to their second
    /// database.
    fn storm_mirror(&self, source: &str, story: &[&str]) -> Ended {
        let reset = format!(
            "attach '{}' as shop; {}; delete from mirror; detach shop",
            self.database.url.trim_start_matches("sqlite:"),
            ACCOUNTS[0]
        );
        let mut command = self.command(source, story, "rollback");
        command.args(["--database", "sqlite:mirror.db", "--destroy", "mirror.db"]);
        command.args([
            "--reset",
            &reset,
            "--check",
            "select count(*) > 0 as copied from mirror",
        ]);
        Ended::from(command.output().unwrap())
    }

    /// Lists the types of the events that the application was asked to roll back.
    fn rolled_back(&self) -> Vec<String> {
        let log = self.sekali.start.read("requests");
        let types = log
            .lines()
            .filter_map(|line| line.strip_prefix("rollback "));
        types.map(str::to_owned).collect()
    }
}

#[test]
#[ignore = "needs Python"]
fn each_fault_of_handlers_gets_its_own_remedy() {
    let cases: [(&[&str], &str, &[&str]); 4] = [
        (
            &["overwrite a 1", "overwrite b 2"],
            "duplicates-1 burst",
            &[
                "leave credits = 20",
                "ok    duplicates",
                "FAULT burst",
                "`lock`",
            ],
        ),
        (
            &[
                "set_status a 1 cancel_at_period_end",
                "set_status a 2 canceled",
            ],
            "order",
            &[
                r#"is "cancel_at_period_end" instead of "canceled""#,
                "with one `latest` function",
            ],
        ),
        (
            &["keep_status a 1 active", "keep_status a 2"],
            "order",
            &["FAULT order", "use `when`, not an early return"],
        ),
        (
            &["open_account a 1", "pay_if_open b 2"],
            "order",
            &["FAULT order", "raise `Wait`", "keep a row for each"],
        ),
    ];
    at_once(cases.len(), |index| {
        let (story, only, parts) = cases[index];
        let ended = StormTarget::start().storm(story, only);
        let remedy = ended
            .expect(1, parts)
            .stdout
            .lines()
            .find(|line| line.contains("remedy:"));
        assert!(!remedy.unwrap().contains("Also"), "{}", ended.text);
    });
}

#[test]
#[ignore = "needs Python"]
fn right_handlers_pass_with_late_and_waiting_events_of_their_own() {
    let shop = StormTarget::start();
    let story = [
        "pay b 1",
        "open_account a 2",
        "keep_status c 5",
        "keep_status c 4 late",
        "keep_status c 5",
        "pay private 6",
        "unknown d 7",
    ];
    let ended = shop.storm(&story, "rollback");
    ended.expect(0, &[r#"credits = 10, status = "open""#, "ok    rollback"]);
    assert!(!ended.text.contains("skipped as late"), "{}", ended.text);
    let mut types = shop.rolled_back();
    types.dedup();
    assert_eq!(types, ["pay", "open_account", "keep_status"]);
}

#[test]
#[ignore = "needs Python"]
fn a_calm_round_overtakes_a_newer_event_or_fails() {
    let shop = StormTarget::start();
    let send = |id: &str, seconds_ahead: i64| {
        let at =
            jiff::Timestamp::from_second(Clock::System.now_ms() / 1000 + seconds_ahead).unwrap();
        let event =
            format!(r#"{{"id": "{id}", "type": "keep_status", "entity": "a", "at": "{at}"}}"#);
        shop.write("newer.json", &event);
        let url = shop.sekali.url("/hooks/shop");
        shop.sekali.start.succeeds(&[
            "send",
            "--preset",
            "stripe",
            "--secret",
            "env:ORDERS_SECRET",
            "--url",
            &url,
            "newer.json",
        ]);
        eventually("the handler has had it", || {
            let open = "select count(*) from webhook_outbox where processing_status <> 'processed'";
            shop.sekali.status(id) == "processed" && shop.sekali.count(open, &[]) == 0
        });
    };
    let story = ["open_account b 1", "keep_status a 2 active"];
    send("recent", 0);
    let overtaken = ["started again with times ahead", r#"status = "active""#];
    shop.storm(&story, "duplicates-1").expect(0, &overtaken);
    send("ahead", 280);
    let failed = [
        "FAULT calm",
        "skipped as late",
        "skipped: evt_2 (keep_status)\n",
    ];
    shop.storm(&story, "duplicates-1").expect(1, &failed);
}

#[test]
#[ignore = "needs Python"]
fn a_change_that_outlasts_a_rollback_is_a_fault_unless_it_is_meant() {
    let after_another: &[&str] = &["open_account a 1", "mirror_if_open b 2"];
    let stays = [
        "FAULT rollback",
        "of evt_2 (mirror_if_open) stays",
        "`strict`",
    ];
    let cases: [(&str, &[&str], i32, &[&str]); 4] = [
        ("shop", after_another, 1, &stays),
        ("sync", after_another, 1, &stays),
        (
            "shop",
            &["mirror_and_wait b 1", "open_account a 2"],
            1,
            &["FAULT rollback", "mirror_and_wait waits"],
        ),
        (
            "shop",
            &["audit a 1"],
            0,
            &["ok    rollback", "note: rollback: ", "audit used `outside`"],
        ),
    ];
    at_once(cases.len(), |index| {
        let (source, story, code, parts) = cases[index];
        StormTarget::start()
            .storm_mirror(source, story)
            .expect(code, parts);
    });
}

#[test]
#[ignore = "needs Python"]
fn a_rollback_is_skipped_with_its_reason_or_believes_the_library() {
    let (shop, story) = (StormTarget::start(), ["open_account a 1"]);
    // This is no loopback address, although a request to it would reach the application.
    let unspecified = format!("http://0.0.0.0:{}/", shop.port);
    for (variable, reason) in [
        (("SEKALI_APP_SECRET", ""), "could not sign its request"),
        (
            ("APP_URL", &*unspecified),
            "0.0.0.0 is not a loopback address",
        ),
    ] {
        let ended = shop.storm_with("shop", &story, "rollback", &[variable]);
        ended.expect(0, &["skip  rollback", reason]);
        assert!(shop.rolled_back().is_empty());
    }
    shop.write("watchful", "");
    let reported = shop.storm(&story, "rollback");
    reported.expect(1, &["open_account wrote beside", "the check does not show"]);
    assert_has(
        &reported.stdout,
        "for open_account, write only in the event's transaction",
    );
    shop.write("old", "");
    shop.storm(&story, "rollback")
        .expect(0, &["skip  rollback", "too old"]);
}
