//! A log that is not this endpoint's fills nothing, and counts that are unknown say so.

use serde_json::{Value, json};

use super::senders::{GITHUB, POLAR};
use super::stand_in::{Attempt, reply, time};
use super::{
    MINUTE_MS, RECONCILE, RECORD, START, STRIPE, StandIn, applied, missing, prepare, report, serve,
};
use crate::support::{Server, assert_has, eventually, now_ms};

fn with(mut event: Attempt, name: &str, value: impl Into<Value>) -> Attempt {
    event.body[name] = value.into();
    event
}

fn failure(server: &Server) -> String {
    server.start.fails(&[RECONCILE, &["--fill"]].concat())
}

#[test]
fn the_log_of_the_test_mode_fills_nothing() {
    let (api, server) = serve(&STRIPE, RECORD);
    api.send(&with(api.event(1), "livemode", true));
    api.account().record(with(api.event(2), "livemode", false));
    assert_has(
        &failure(&server),
        "lists test events, but this source has live ones",
    );
    assert_eq!(applied(&server), ["evt_1"]);

    let (api, server) = serve(&STRIPE, &format!("environment = 'live'\n{RECORD}"));
    api.account().record(with(api.event(2), "livemode", false));
    assert_has(&failure(&server), "must be a live key");
}

#[test]
fn a_log_without_the_received_events_fills_nothing() {
    let (api, server) = serve(&POLAR, RECORD);
    let empty = report(&server, &[]);
    assert_has(empty["unknown"].as_str().unwrap(), "the log is empty");
    assert_eq!(empty["listed"], 0);
    assert!(
        !server
            .start
            .succeeds(RECONCILE)
            .contains("events missing: 0")
    );

    api.send(&api.event(1));
    assert_has(&failure(&server), "lists nothing that this source received");
    api.lose(2);
    assert_has(&failure(&server), "Nothing was filled");
    assert_eq!(applied(&server), ["evt_1"]);
    api.lose(1);
    assert_eq!(missing(&server, &["--fill"]), "evt_2 reconciled");
}

const BALANCES: &str = "[[source.effect]]\nkind = 'upsert'\n# accept: mixed_objects\ntable = 'latest'\nkey.id = '/data/object/id'\n";

/// Renders an event as an older version of the API would, without `balance`.
fn outdated(event: Attempt) -> Attempt {
    let mut event = with(event, "api_version", "2019-01-01");
    event.body["data"]["object"]
        .as_object_mut()
        .unwrap()
        .remove("balance");
    event
}

#[test]
fn another_api_version_holds_back_only_events_that_lack_a_field() {
    let (api, server) = serve(
        &STRIPE,
        &format!(
            "{BALANCES}columns.event_id = {{ from = '/data/object/balance', missing = 'keep' }}"
        ),
    );
    api.deliver(1);
    api.account().record(outdated(api.event(2)));
    api.account()
        .record(with(api.event(3), "api_version", "2019-01-01"));
    assert_has(
        report(&server, &[])["other_version"].as_str().unwrap(),
        "2019-01-01",
    );
    assert_eq!(
        missing(&server, &["--fill"]),
        "evt_2 other_version, evt_3 reconciled"
    );
    assert_eq!(
        missing(&server, &["--fill", "--include-other-version"]),
        "evt_2 reconciled"
    );
}

#[test]
fn a_webhook_replaces_a_listed_body_that_could_not_be_applied() {
    let (api, server) = serve(
        &STRIPE,
        &format!("{BALANCES}columns.event_id = '/data/object/balance'\n{RECORD}"),
    );
    api.account().record(outdated(api.event(1)));
    assert_eq!(missing(&server, &["--fill"]), "evt_1 reconciled");
    assert_eq!(applied(&server), [""; 0]);
    assert_eq!(api.send(&api.event(1)).outcome(), "accepted");
    assert_eq!(api.send(&api.event(1)).outcome(), "duplicate");
    server.run(&["events", "redrive", "evt_1"]);
    assert_eq!(missing(&server, &["--fill"]), "");
    assert_eq!(applied(&server), ["evt_1"]);
    assert_eq!(server.column("select event_id from latest", &[]), ["1"]);
    assert_eq!(
        server.column("select last_event_id from webhook_entities", &[]),
        ["evt_1#webhook"]
    );
}

#[test]
fn a_synchronous_webhook_that_replaces_a_listed_body_runs_under_its_stored_id() {
    let (api, server) = serve(
        &STRIPE,
        &format!("mode = 'sync'\n{BALANCES}columns.event_id = '/data/object/balance'\n{RECORD}"),
    );
    api.account().record(outdated(api.event(1)));
    assert_eq!(missing(&server, &["--fill"]), "evt_1 reconciled");
    assert_eq!(applied(&server), [""; 0]);
    assert_eq!(api.send(&api.event(1)).outcome(), "processed");
    assert_eq!(applied(&server), ["evt_1"]);
    assert_eq!(
        server.column("select last_event_id from webhook_entities", &[]),
        ["evt_1#webhook"]
    );
}

#[test]
fn types_match_as_when_does() {
    for (types, found) in [("issues", "evt_1 missing"), ("push", "")] {
        let (api, server) = serve(&GITHUB, &format!("reconcile.types = ['{types}']"));
        api.lose(1);
        assert_eq!(missing(&server, &[]), found);
    }
}

#[test]
fn a_redelivery_of_an_event_from_before_the_start_is_not_new() {
    let api = StandIn::start(&GITHUB);
    let hours_ago = |hours: i64| now_ms() - hours * 60 * MINUTE_MS;
    let server = api.connect(prepare(
        &api.source(&format!("reconcile.start = '{}'", time(hours_ago(20)))),
    ));
    for (number, hours) in [(1, 30), (2, 10)] {
        api.account().record(Attempt {
            at_ms: hours_ago(hours),
            ..api.event(number)
        });
        api.account().record(Attempt {
            is_resend: true,
            ..api.event(number)
        });
    }
    assert_eq!(
        missing(&server, &["--since", "2h", "--fill"]),
        "evt_1 older, evt_2 reconciled"
    );
}

#[test]
fn a_pruned_key_is_not_new_after_retention_is_raised() {
    let short = "tolerance = '2s'\n[retention]\npayloads = '1s'\naudit = '1s'\nkeys = '4s'";
    let (api, server) = serve(&STRIPE, "");
    api.deliver(1);
    // Only the commands get this tolerance, which a slow request would exceed.
    let config = server.start.read("sekali.toml");
    let config = config.replace(START, &format!("{START}{short}\n"));
    std::fs::write(server.folder().join("sekali.toml"), config).unwrap();
    eventually("the key is pruned", || {
        server.start.succeeds(&["prune"]);
        server.count("select count(*) from webhook_inbox", &[]) == 0
    });
    let longer = server.start.read("sekali.toml").replace("'4s'", "'400d'");
    std::fs::write(server.folder().join("sekali.toml"), longer).unwrap();
    assert_eq!(missing(&server, &["--fill"]), "evt_1 older");
}

#[test]
fn connected_accounts_are_read_one_by_one() {
    let (api, server) = serve(
        &STRIPE,
        &format!("reconcile.tenants = ['acct_b']\n{RECORD}"),
    );
    let events = [(1, "acct_a"), (2, "acct_a"), (3, "acct_b"), (4, "")]
        .map(|(number, account)| (account, api.event(number)));
    api.send(&with(events[0].1.clone(), "account", "acct_a"));
    api.intercept(move |request| {
        let own = events
            .iter()
            .rev()
            .filter(|(account, _)| *account == request.header("stripe-account"));
        let data: Vec<_> = own.map(|(_, event)| &event.body).collect();
        Some(reply(200, json!({ "data": data, "has_more": false })))
    });
    assert_eq!(
        missing(&server, &["--fill"]),
        "evt_2 reconciled, evt_3 reconciled"
    );
    assert_eq!(
        server.column("select scope from webhook_inbox order by event_id", &[]),
        ["acct_a", "acct_a", "acct_b"]
    );
}

#[test]
fn a_run_that_reaches_its_limit_is_continued() {
    let (api, server) = serve(&STRIPE, RECORD);
    (1..=7).for_each(|number| api.lose(number));
    api.deliver(8);
    let limited = ["--fill", "--max-pages", "1"];
    for count in [3, 6] {
        let report = report(&server, &limited);
        assert_eq!(report["continues"], true);
        assert_has(report["unknown"].as_str().unwrap(), "limit");
        assert_eq!(applied(&server).len(), count);
    }
    assert_eq!(report(&server, &limited)["continues"], false);
    assert_eq!(applied(&server).len(), 8);
}

#[test]
fn endless_empty_pages_are_an_error() {
    let api = StandIn::start(&STRIPE);
    let source = api.source("
api.description.url = 'https://localhost'
api.description.keeps = '1d'
api.description.interval = '1ms'
api.description.log = { request.path = '/events', next = { by = 'cursor', parameter = 'after', at = '/next' }, items = '/data', time = '/created' }");
    let (server, mut number) = (api.connect(prepare(&source)), 0);
    api.intercept(move |_| {
        number += 1;
        Some(reply(
            200,
            json!({ "data": [], "next": format!("page-{number}") }),
        ))
    });
    assert_has(&failure(&server), "empty pages");
}
