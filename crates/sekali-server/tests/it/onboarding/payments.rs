//! What `init` writes is right for money: attempts, units and test events.

use sekali_verify::{PayloadObject, Preset};
use serde_json::{Value, json};

use super::init::{init, stripe};
use super::send;
use crate::support::{Server, Start, TestStore, assert_has, at_once, eventually, on_each_store};
use crate::test_command::Ended;

on_each_store! {
    minor_units_are_converted_only_for_decimal_columns: rule;
    test_events_are_stored_and_run_nothing: rule;
}

/// Defines a column for each of an object's fields, other than ids.
fn columns_of(object: &PayloadObject) -> String {
    let names = object
        .fields()
        .filter(|(name, _)| *name != object.id)
        .map(|(name, _)| name.replace(|character: char| !character.is_alphanumeric(), "_"));
    names
        .filter(|name| !name.to_lowercase().ends_with("id"))
        .map(|name| format!(", \"{name}\" text"))
        .collect()
}

/// Adds columns to an effect that show which payment attempt a row has, and its state.
fn showing_the_attempt(effect: &str, object: &PayloadObject) -> String {
    let mut forms = object.forms.iter();
    let states = match forms.find(|form| effect.contains(&format!("({})\"", form.name))) {
        Some(form) => form.states(object).unwrap(),
        None => object.states.clone().unwrap(),
    };
    let value = |paths: &[String]| match paths {
        [filter] if filter.starts_with('.') => {
            let line = Vec::from_iter(filter.lines().map(str::trim)).join(" ");
            format!("{{ jq = {line:?} }}")
        }
        _ => format!("{paths:?}"),
    };
    let columns = format!(
        "\n[source.effect.columns]\nshown_state = {}\nshown_attempt = {}\n",
        value(&states.state),
        value(states.attempt.as_slice())
    );
    effect.replace("\n[source.effect.columns]\n", &columns)
}

/// Runs a preset's payment scenarios on a shop's own table of orders. Returns how many there are.
fn play_payments(preset: &Preset, key: &str) -> usize {
    let folder = Start::new("");
    let described = folder.succeeds(&["providers", preset.name]);
    let has = |name: &str| described.contains(&format!("- scenario `{name}`"));
    let objects = preset.payloads().objects;
    let mut with_attempts = objects
        .iter()
        .filter_map(|(name, object)| Some((name, object.states.as_ref()?)))
        .filter(|(_, states)| states.attempt.is_some())
        .peekable();
    assert_eq!(
        with_attempts.peek().is_some(),
        has("two-attempts"),
        "{}",
        preset.name
    );

    let mut played = 0;
    for (object, states) in with_attempts {
        let store = TestStore::migrated_sqlite();
        store.run(&format!(
            "create table orders ({key} text primary key, shown_state text, shown_attempt text{})",
            columns_of(&objects[object])
        ));
        let file = format!("{object}.toml");
        let printed = folder.succeeds(&[
            "init",
            &file,
            "--preset",
            preset.name,
            "--store",
            &store.url,
            "--table",
            "orders",
            "--object",
            object,
        ]);
        folder.confirm_guesses(&file);
        let written = folder.read(&file);
        // To some providers, an `order_id` is the id of their own object.
        if key == "order_id" && !printed.contains("several payment attempts") {
            return 0;
        }

        let has_refunds = !states.refunded.is_empty();
        assert_eq!(
            printed.contains("a refunded payment stays paid"),
            !has_refunds
        );
        // PayMongo's released scenarios have only the refund's own event, which does not report the
        // payment.
        let has_refunds = has_refunds && preset.name != "paymongo";
        let after_refund = if has_refunds {
            &states.refunded
        } else {
            &states.paid
        };

        let effects = written.split_inclusive("\n[[source.effect]]");
        let showing =
            String::from_iter(effects.map(|effect| showing_the_attempt(effect, &objects[object])));
        std::fs::write(folder.folder.path().join(&file), showing).unwrap();

        for (scenario, expected) in [
            ("two-attempts", &states.paid),
            ("two-payments", &states.paid),
            ("refund", after_refund),
        ] {
            if !has(scenario) {
                continue;
            }
            let line = format!(
                "test --config {file} --database {} --scenario {scenario} --shuffles 6 --json",
                store.url
            );
            let ended = Ended::of(&folder, &Vec::from_iter(line.split(' ')));
            // The scenarios are about one of a provider's objects.
            if scenario == "two-attempts" && ended.text.contains("no effect matches") {
                break;
            }

            let rows = ended.expect(0, &[]).json()["rows"]["orders"].take();
            let text = |column: &str| rows[0][column].as_str().unwrap_or_default();
            let is_expected = expected.iter().any(|pattern| {
                sekali_model::pattern::matches_pattern(pattern, text("shown_state"))
            });
            // If no refund is reported, two payments are equally good.
            let is_first = text("shown_attempt").ends_with('1')
                || (scenario == "two-payments" && !has_refunds);
            assert!(
                is_expected && is_first && rows[1].is_null(),
                "{} {object} {scenario}: {rows}",
                preset.name
            );
            played += 1;
        }
    }

    assert!(played >= 2 || !has("two-attempts"), "{}", preset.name);
    played
}

#[test]
fn paid_stays_paid_for_every_provider() {
    let presets: Vec<&Preset> = Preset::all().collect();
    let played = at_once(4, |part| {
        presets
            .iter()
            .skip(part)
            .step_by(4)
            .map(|preset| {
                play_payments(preset, "order_id") + play_payments(preset, "order_reference")
            })
            .sum::<usize>()
    });
    assert!(played.iter().sum::<usize>() >= 130, "{played:?}");
}

#[test]
fn an_order_is_found_by_its_own_id_and_shows_its_refund() {
    for (preset, columns, status) in [
        (
            "tripay",
            "reference text unique, merchant_ref text unique",
            "REFUND",
        ),
        ("stripe --object charge", "order_id text unique", "refunded"),
        (
            "square --object payment",
            "order_id text unique",
            "REFUNDED",
        ),
    ] {
        let (folder, store) = (Start::new(""), TestStore::sqlite());
        store.run(&format!(
            "create table orders (n integer primary key, {columns}, status text)"
        ));
        let url = &store.url;
        let run = |line: String| Ended::of(&folder, &Vec::from_iter(line.split(' ')));
        run(format!(
            "init shop.toml --preset {preset} --store {url} --table orders"
        ))
        .expect(0, &[]);
        folder.confirm_guesses("shop.toml");
        assert_has(&folder.read("shop.toml"), "states.attempt");
        let ended = run(format!(
            "test --config shop.toml --database {url} --scenario refund --json"
        ));
        assert_eq!(
            ended.expect(0, &[]).json()["rows"]["orders"][0]["status"],
            status
        );
    }
}

fn payment(number: i64, amount: i64, currency: &str, is_live: bool) -> String {
    let object = json!({ "id": format!("pi_{number}"), "object": "payment_intent", "status": "succeeded", "amount": amount, "amount_received": amount, "currency": currency });
    let mut event = stripe(number, "payment_intent.succeeded", &object);
    event["livemode"] = json!(is_live);
    event.to_string()
}

fn init_payments(store: &TestStore) -> (Server, String) {
    store.run("create table payments (id varchar(9) primary key, amount decimal(12,2), amount_received bigint)");
    init(
        store,
        "stripe",
        "--preset stripe --table payments",
        &Value::Null,
    )
}

fn minor_units_are_converted_only_for_decimal_columns(store: &TestStore) {
    let (server, printed) = init_payments(store);
    assert_has(&printed, "/amount (converted from minor units)");
    assert_has(&printed, "/amount_received (kept in minor units)");
    send(&server, "stripe", payment(1, 1999, "usd", true), &[]);
    send(&server, "stripe", payment(2, 1999, "jpy", true), &[]);
    store.wait_applied();
    for (id, amount) in [("pi_1", "19.99"), ("pi_2", "1999")] {
        assert_eq!(
            store.query(&format!(
                "select id from payments where amount = {amount} and amount_received = 1999"
            )),
            id
        );
    }
}

fn test_events_are_stored_and_run_nothing(store: &TestStore) {
    let (server, printed) = init_payments(store);
    assert_has(&printed, "run nothing; while you develop");
    let ids = || {
        store.wait_applied();
        store.query("select id from payments order by id")
    };
    let status = || Ended::of(&server.start, &["status", "--json"]).text;
    let said = send(&server, "stripe", payment(1, 5, "usd", false), &[]);
    assert_has(&said, "warning: ");
    assert_has(&said, "accepted");
    assert_eq!(ids(), "");
    assert_has(
        &server.start.succeeds(&["events", "show", "evt_1"]),
        "environment",
    );
    eventually("the developer is told", || {
        server.log().contains("event.other_environment") && status().contains("wrong_environment")
    });

    // Many test events sort before the live one.
    let tests: Vec<_> = (100..160)
        .map(|number| payment(number, 5, "usd", false))
        .collect();
    std::fs::write(server.folder().join("tests.jsonl"), tests.join("\n")).unwrap();
    server.start.succeeds(&[
        "send",
        "-c",
        "send.toml",
        "--source",
        "stripe",
        "tests.jsonl",
    ]);
    send(&server, "stripe", payment(2, 5, "usd", true), &[]);
    assert_eq!(ids(), "pi_2");
    assert!(!status().contains("wrong_environment"));
    let replay = [
        "events",
        "replay",
        "evt_1",
        "--force",
        "--yes",
        "--because",
        "test",
    ];
    server.start.succeeds(&replay);
    server.start.succeeds(&["rebuild", "payments", "--yes"]);
    assert_eq!(ids(), "pi_2");

    let config = server
        .start
        .read("sekali.toml")
        .replace("\npreset = ", "\nenvironment = \"any\"\npreset = ");
    std::fs::write(server.folder().join("sekali.toml"), config).unwrap();
    server.reload();
    server.start.succeeds(&replay);
    assert_eq!(ids(), "pi_1\npi_2");
}

#[test]
fn a_test_event_is_not_forwarded() {
    // Nothing listens there, so a forward would fail.
    let forward = "environment = 'live'\nmode = 'sync'\nforward = { url = 'http://127.0.0.1:1/', secret = 'env:FORWARD' }";
    let server = super::with_preset("stripe", forward)
        .env(
            "FORWARD",
            "whsec_ZmFrZS1zZWNyZXQtZm9yLXRlc3RzLW9ubHktMDAwMDE=",
        )
        .serve();
    send(&server, "stripe", payment(1, 5, "usd", false), &[]);
    send(&server, "stripe", payment(2, 5, "usd", true), &[]);
    assert_eq!(
        [server.status("evt_1"), server.status("evt_2")],
        ["ignored_unmatched", "failed"]
    );
}
