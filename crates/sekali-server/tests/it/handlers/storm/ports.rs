//! Built-in scenarios find the faults of the ports in `storm/ports.py`, and pass the ports that
//! follow the remedies.

use std::process::Stdio;

use sekali_testkit::free_port;

use crate::handlers::SECRET;
use crate::storm::faults;
use crate::support::{Group, Language, Server, TestStore, at_once, eventually, on_each_store};
use crate::test_command::Ended;

on_each_store! {
    #[ignore = "needs Python"]
    rounds_with_payment_states_do_not_see_each_other: rule;
    #[ignore = "needs Python"]
    a_failure_that_a_newer_event_hides_is_a_fault: rule;
}

/// The space before `url` keeps the receiver from taking that line for the store's.
const CONFIG: &str = r#"
[[source]]
id = "stripe"
preset = "stripe"
secrets = ["env:PROVIDER_SECRET"]
effect = [{ kind = "message", to = "app" }]

[[source]]
id = "forwarded"
# accept: handlers_ignore_states
mode = "sync"
preset = "stripe"
secrets = ["env:PROVIDER_SECRET"]
forward = { format = "app", url = "env:APP_URL", secret = "env:SEKALI_APP_SECRET" }
retry = { base = "1s", cap = "1s", max_attempts = 200 }

[[source]]
id = "charges"
preset = "stripe"
secrets = ["env:PROVIDER_SECRET"]
effect = [{ kind = "message", to = "app", follow_states = true }]

[[source]]
id = "lemon"
preset = "lemon-squeezy"
secrets = ["env:PROVIDER_SECRET"]
effect = [{ kind = "message", to = "app" }]

[[source]]
id = "midtrans"
preset = "midtrans"
revision = 4
fetch = false
secrets = ["env:PROVIDER_SECRET"]
effect = [{ kind = "message", to = "app" }]

[[source]]
id = "stateless"
preset = "midtrans"
revision = 4
fetch = false
secrets = ["env:PROVIDER_SECRET"]
effect = [{ kind = "message", to = "app", follow_states = false }]

[[destination]]
id = "app"
kind = "app"
 url = "env:APP_URL"
secret = "env:SEKALI_APP_SECRET"
retry = { base = "200ms", cap = "200ms", max_attempts = 200 }
"#;
const SCHEMA: &str = "create table users (plan text); create table purchases (id text primary key, plan text, status text)";
const RESET: &str = "delete from purchases; delete from users; insert into users values ('free')";
const PLAN: &str = "select plan from users";
const PURCHASES: &str = "select plan, status from purchases";

const WHOLE_STATE: &str = "a `latest` handler must write the whole state from any one event";
const ROW_FOR_EACH: &str = "keep a row for each of them, and derive the shared value";

/// Sekali in front of one port.
struct Port {
    sekali: Server,
    database: TestStore,
    _app: Group,
}

impl Port {
    fn start(name: &str, store: &TestStore) -> Self {
        let database = TestStore::sqlite();
        let port = free_port();
        database.run(SCHEMA);
        let sekali = store
            .receiver(CONFIG, "")
            .env("PROVIDER_SECRET", "whsec_fake_for_a_port")
            .env("SEKALI_APP_SECRET", SECRET)
            .env("APP_URL", &format!("http://127.0.0.1:{port}/"))
            .serve();

        let mut command = Language::Python.interpreter(sekali.folder(), &database.url);
        command
            .arg(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/tests/it/storm/ports.py"
            ))
            .arg(port.to_string())
            .args([database.url.trim_start_matches("sqlite:"), name])
            .env("SEKALI_APP_SECRET", SECRET);
        let app = Group::start(command.stderr(Stdio::null()));
        eventually("the application listens", || {
            std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        Self {
            sekali,
            database,
            _app: app,
        }
    }

    /// Runs a storm. `words` are the source, the scenario and further options.
    fn storm(&self, check: &str, words: &str) -> Ended {
        let words: Vec<&str> = words.split(' ').collect();
        let url = self.sekali.url(&format!("/hooks/{}", words[0]));
        let mut arguments = vec!["storm", &url, "--source", words[0], "--scenario"];
        arguments.extend(&words[1..]);
        arguments.extend(["--database", &self.database.url, "--destroy", "shop.db"]);
        arguments.extend(["--reset", RESET, "--check", check, "--within", "3s"]);
        Ended::of(&self.sekali.start, &arguments)
    }
}

/// Storms a port that has a store of its own.
fn storm(port: &str, check: &str, words: &str) -> Ended {
    Port::start(port, &TestStore::sqlite()).storm(check, words)
}

#[test]
#[ignore = "needs Python"]
fn a_function_for_each_type_is_found() {
    let story = "stripe subscription --only order";
    at_once(3, |index| match index {
        0 => {
            let advice = [
                "FAULT order",
                WHOLE_STATE,
                "create the row if it is missing",
            ];
            storm("function_for_each_type", PURCHASES, story).expect(1, &advice);
        }
        1 => {
            let advice = ["FAULT order", "with one `latest` function", WHOLE_STATE];
            let ended = storm("function_and_group_for_each_type", PURCHASES, story);
            ended.expect(1, &advice);
            assert!(!ended.text.contains("Also"), "{}", ended.text);
        }
        _ => {
            let passed = [
                "ok    order",
                "it should end: the subscription is cancelled",
            ];
            storm("whole_subscription", PURCHASES, story).expect(0, &passed);
        }
    });
}

#[test]
#[ignore = "needs Python"]
fn a_handler_without_a_branch_for_refunds_is_found() {
    let story = "lemon license --only order";
    let wrong = storm("no_branch_for_refunds", PLAN, story);
    wrong.expect(
        1,
        &[
            r#"the events leave plan = "pro""#,
            "it should end: the order is refunded",
            "FAULT order",
            WHOLE_STATE,
            "including a refund",
        ],
    );
    assert!(!wrong.text.contains("Also"), "{}", wrong.text);

    storm("plan_from_all_orders", PLAN, story).expect(0, &[r#"plan = "free""#, "ok    order"]);
}

#[test]
#[ignore = "needs Python"]
fn several_orders_that_write_one_plan_are_found() {
    let story = "lemon two-orders --only order";
    let ports = [
        ("orders_write_the_plan", "ending order"),
        // Every order of arrival ends with the same wrong plan.
        ("newest_order_writes_the_plan", "ending"),
        ("plan_from_all_orders", ""),
    ];
    at_once(ports.len(), |index| {
        let (port, expected) = ports[index];
        let ended = storm(port, PLAN, story);
        assert_eq!(faults(&ended), expected, "{}", ended.text);
        if expected.is_empty() {
            ended.expect(0, &[r#"the events leave plan = "Pro""#]);
            assert!(!ended.text.contains("NOTE"), "{}", ended.text);
        } else {
            let advice = ["the user has Pro, but ", r#"took back plan = "Pro""#];
            ended.expect(1, &advice).expect(1, &[ROW_FOR_EACH]);
        }
    });
}

fn a_failure_that_a_newer_event_hides_is_a_fault(store: &TestStore) {
    let port = Port::start("fails_unless_cancelled", store);
    let fault = "FAULT handlers    evt_subscription2 (customer.subscription.created): keep failed: KeyError";
    port.storm(PLAN, "stripe subscription --only duplicates-1")
        .expect(1, &[fault, "its retry was skipped as late"]);

    // The storm gets a forward's failure as its answer, and so cannot finish the calm round.
    port.storm(PLAN, "forwarded subscription --only duplicates-1")
        .expect(2, &[fault]);
}

#[test]
#[ignore = "needs Python"]
fn a_failure_that_a_retry_mends_is_a_note() {
    let ended = storm(
        "fails_once",
        PLAN,
        "stripe subscription --only duplicates-1",
    );
    ended.expect(0, &["ok    handlers    none is still failing"]);
    let notes = ended.text.matches("cancel failed: TimeoutError");
    assert_eq!(notes.count(), 1, "{}", ended.text);
}

#[test]
#[ignore = "needs Python"]
fn a_rejection_is_a_fault_if_it_depends_on_the_order() {
    let story = "stripe subscription --only order-2";
    storm("rejects_before_its_row", PURCHASES, story).expect(
        1,
        &[
            "ok    order",
            "FAULT handlers    evt_subscription3 (invoice.paid): thank rejected the event",
            "Raise `Wait`",
        ],
    );
    storm("rejects_unless_cancelled", PLAN, story).expect(
        0,
        &[
            "NOTE  handlers: evt_subscription2 (customer.subscription.created): keep rejected the event: the price is unknown",
        ],
    );
}

#[test]
#[ignore = "needs Python"]
fn a_final_event_without_a_handler_gets_a_note() {
    let story = "stripe subscription --only duplicates-1";
    storm("no_handler_for_the_end", PLAN, story).expect(
        0,
        &[
            "no handler matched, for evt_subscription1 (customer.created), ",
            "NOTE  ending: the subscription is cancelled, but no handler handles evt_subscription6 ",
        ],
    );
}

/// The protocol lets a receiver leave out the handler's name.
#[test]
#[ignore = "needs Python"]
fn a_nameless_wait_does_not_stop_a_burst() {
    let ended = storm("nameless_wait", PLAN, "stripe subscription --only burst-1");
    ended.expect(0, &["ok    burst", "the application waits: no row"]);
}

#[test]
#[ignore = "needs Python"]
fn the_variables_of_other_sources_need_not_be_set() {
    let store = TestStore::sqlite();
    let port = Port::start("whole_subscription", &store);
    let config = port.sekali.start.read("sekali.toml").replace(
        "id = \"charges\"",
        "id = \"charges\"\nenvironment = \"env:NOT_SET\"",
    );
    assert!(config.contains("NOT_SET"));
    std::fs::write(port.sekali.folder().join("sekali.toml"), config).unwrap();
    port.storm(PURCHASES, "stripe subscription --only order-1")
        .expect(0, &["none failed"]);
}

#[test]
#[ignore = "needs Python"]
fn a_burst_that_overtakes_a_prepare_is_awaited() {
    let ended = storm("slow_prepare", PLAN, "stripe subscription --only burst-1");
    ended.expect(0, &[r#"plan = "free++++++""#, "ok    burst", "none failed"]);
}

#[test]
#[ignore = "needs Python"]
fn an_overtaken_prepare_of_any_case_is_not_blamed_on_a_later_attack() {
    let story = "stripe subscription --only unsigned --times 4";
    let ended = storm("overtaken_without_a_change", PLAN, story);
    ended.expect(0, &["ok    unsigned", "none failed"]);
}

fn rounds_with_payment_states_do_not_see_each_other(store: &TestStore) {
    let port = Port::start("payment_status", store);

    // The stories are about one order, so each storm begins with the payments that the one before
    // it has left.
    for (story, status) in [
        ("midtrans two-payments --only order", "settlement"),
        ("midtrans refund --only order-1 --only rollback", "refund"),
        ("midtrans two-attempts --only order-3", "settlement"),
        (
            "charges payment --set /data/object/metadata/order_id=7 --only order-4",
            "charge.refunded",
        ),
    ] {
        let ended = port.storm(PLAN, story);
        let left = format!("the events leave plan = \"{status}\"");
        ended.expect(0, &[&left, "ok    order", "none failed"]);
        assert!(!ended.text.contains("NOTE"), "{}", ended.text);
        assert!(!ended.text.contains("started again"), "{}", ended.text);
    }
}

#[test]
#[ignore = "needs Python"]
fn an_order_that_is_paid_and_ends_as_expired_gets_a_note() {
    let story = "stateless two-attempts --only order-1 --html storm.html";
    let store = TestStore::sqlite();
    let port = Port::start("payment_status", &store);
    port.storm(PLAN, story).expect(
        0,
        &[
            r#"the events leave plan = "expire""#,
            "it should end: the order is paid",
            "NOTE  ending: the order is paid, but ",
            "(settlement) does not change the check's result, but a later event does",
            "without follow_states = false",
        ],
    );
    let page = port.sekali.start.read("storm.html");
    assert!(page.contains("it should end") && page.contains("does not change"));
}

#[test]
#[ignore = "needs Python"]
fn test_says_that_it_ran_no_handler_and_its_storm_does() {
    let store = TestStore::sqlite();
    let port = Port::start("whole_subscription", &store);
    let start = &port.sekali.start;
    let test = "test --source stripe --database sqlite:test.db --scenario subscription --shuffles 1 --set cus_Example1=cus_7";
    let ended = Ended::of(start, &Vec::from_iter(test.split(' ')));
    ended.expect(0, &["skip  handlers    none was run"]);

    // The server of a test listens on a port that the config file does not name.
    let (_, command) = ended
        .text
        .split_once("sekali storm http://localhost:")
        .unwrap();
    let (_, command) = command.lines().next().unwrap().split_once('/').unwrap();
    let (path, options) = command.split_once(' ').unwrap();
    let url = port.sekali.url(&format!("/{path}"));
    let mut arguments = vec!["storm", &url, "--destroy", "shop.db", "--only", "order-1"];
    arguments.extend(options.split(' ').map(|word| match word {
        "URL" => &port.database.url,
        "STATEMENTS" => RESET,
        "QUERY" => PURCHASES,
        word => word.trim_matches('\''),
    }));
    assert!(arguments.contains(&"cus_Example1=cus_7"), "{arguments:?}");
    Ended::of(start, &arguments).expect(0, &[r#"status = "canceled""#]);
}
