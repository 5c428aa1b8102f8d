//! Scheduled runs, and how operators see their results.

use super::senders::GITHUB;
use super::{
    ADMIN, ALERTS, EVERY_SECOND, FAILED, MISSING, RECORD, SCHEMA, START, STRIPE, StandIn, alerts,
    console, missing, serve, with_secrets,
};
use crate::support::{Server, TestStore, assert_has, eventually, now_ms, on_each_store};

on_each_store! {
    the_command_and_the_schedule_fill;
}

fn the_command_and_the_schedule_fill(store: &TestStore) {
    let api = StandIn::start(&STRIPE);
    let receiver = |more: &str| {
        with_secrets(store.receiver(&api.source(&format!("{START}{more}{RECORD}")), SCHEMA))
    };
    let server = api.connect(receiver(""));
    api.deliver(1);
    api.lose(2);
    assert_eq!(missing(&server, &[]), "evt_2 missing");
    server.wait_for_metric(MISSING, 1.0);
    assert_eq!(missing(&server, &["--fill"]), "evt_2 reconciled");
    store.wait_applied();
    drop(server);

    api.lose(3);
    let server = api.connect(receiver(EVERY_SECOND));
    eventually("a run has ended", || {
        server.log().contains("compared the inbox")
    });
    assert_eq!(api.send(&api.event(3)).outcome(), "duplicate");
    store.wait_applied();
    assert_eq!(
        store.query("select event_id from applied order by event_id"),
        "evt_1\nevt_2\nevt_3"
    );
    assert_has(&server.internal("/metrics").text(), &format!("{MISSING} 0"));
}

#[test]
fn without_fill_a_missing_event_is_reported_until_it_arrives() {
    let (api, server) = serve(
        &STRIPE,
        &format!("reconcile.every = '1s'\nreconcile.fill = false\n{ALERTS}{ADMIN}"),
    );
    let within_the_margin = STRIPE.event(2, now_ms());
    api.account().record(within_the_margin);
    api.lose(1);
    eventually("the alert is sent", || {
        alerts(&server).contains("events_missing.raised")
    });
    assert_has(&alerts(&server), "source shop is missing 1 event");
    server.wait_for_metric(MISSING, 1.0);
    let get = console(&server);
    assert_has(&get("/").text(), "events missing: 1");
    assert_eq!(
        get("/api/v1/overview").json()["completeness"]["shop"]["missing"],
        1
    );

    assert_eq!(api.send(&api.event(1)).outcome(), "accepted");
    server.wait_for_metric(MISSING, 0.0);
    assert_has(&get("/").text(), "events missing: 0");
    eventually("the alert is resolved", || {
        alerts(&server).contains("events_missing.resolved")
    });
}

#[test]
fn a_gap_that_is_longer_than_the_log_is_a_warning() {
    const WARNING: &str = "log only goes back to";
    let (api, mut server) = serve(&GITHUB, "");
    let since = |age: &str| {
        server
            .start
            .succeeds(&["reconcile", "shop", "--since", age])
    };
    assert!(!since("3d").contains(WARNING));
    assert_has(&since("4d"), WARNING);

    server.edit("update webhook_reconciliations set checked_until = compared_at - 4 * 86400000");
    server.reconfigure(&api.source("reconcile.every = '1h'"));
    server.restart();
    eventually("the gap is logged", || server.log().contains(WARNING));
    server.wait_for_metric(FAILED, 1.0);
}

#[test]
fn pages_commands_and_json_show_the_origin() {
    let (api, server) = serve(&STRIPE, ADMIN);
    api.deliver(1);
    api.lose(2);
    assert_eq!(missing(&server, &["--fill"]), "evt_2 reconciled");
    let get = console(&server);
    for (id, origin) in [("evt_1", "webhook"), ("evt_2", "reconciled")] {
        let story = get(&format!("/api/v1/events/{id}")).json();
        assert_eq!(story["event"]["origin"], origin, "{story}");
        let page = get(&format!("/events/{}", story["event"]["seq"])).text();
        for text in [page, server.start.succeeds(&["events", "show", id])] {
            assert_eq!(
                text.contains("origin = reconciled"),
                origin == "reconciled",
                "{text}"
            );
        }
    }
    for list in [
        get("/events").text(),
        server.start.succeeds(&["events", "list"]),
    ] {
        assert_eq!(list.matches("(reconciled)").count(), 1, "{list}");
    }
}

#[test]
fn a_reconcile_of_their_time_settles_lost_deliveries() {
    let (api, server) = serve(&STRIPE, "");
    api.deliver(1);
    api.lose(2);
    let at = api.event(2).at_ms;
    server.edit(&format!(
        "insert into webhook_outages (kind, subject, first_at, node_id, last_at, refused, cause) \
        values ('deliveries_lost', 'shop', {at}, 'node', {at}, 1, null)"
    ));
    let verdict = server.start.fails(&["status"]);
    let advice: Vec<&str> = verdict
        .split('`')
        .nth(1)
        .expect(&verdict)
        .split(' ')
        .skip(1)
        .collect();
    server
        .start
        .succeeds(&["reconcile", "shop", "--since", "6m"]);
    assert_has(
        &server.start.fails(&["status"]),
        "answered 503 to 1 delivery",
    );
    server.start.succeeds(&advice);
    assert_has(&server.start.succeeds(&["status"]), "All is well");
}

#[test]
fn a_reconcile_settles_what_a_wrong_secret_has_refused() {
    for is_scheduled in [false, true] {
        let (api, server) = serve(&STRIPE, RECORD);
        api.deliver(1);
        let mistyped = api.source(START).replace("env:SECRET", "env:BASE64_SECRET");
        server.reconfigure(&mistyped);
        server.reload();
        for number in [2, 3] {
            api.lose(number);
            assert_eq!(api.send(&api.event(number)).status, 401);
        }
        let refused = "select count(*) from webhook_deliveries where http_status = 401";
        eventually("the refusals are recorded", || {
            server.count(refused, &[]) == 2
        });

        // The refusals began long before the window of the next scheduled run.
        server.edit(&format!(
            "update webhook_deliveries set received_at = {} where id = 2",
            api.event(2).at_ms
        ));
        server.reconfigure(&api.source(&format!("{START}{RECORD}")));
        server.reload();
        api.deliver(4);
        let status = |server: &Server| String::from_utf8(server.run(&["status"]).stdout).unwrap();
        eventually("they are owed", || {
            status(&server).contains("refused 2 deliveries")
        });

        if is_scheduled {
            server.edit(&format!(
                "insert into webhook_reconciliations (source, api_host, checked_until) \
                 values ('shop', '', {})",
                now_ms() - 2000
            ));
            let schedule = format!("{START}{EVERY_SECOND}reconcile.overlap = '1m'\n{RECORD}");
            server.reconfigure(&api.source(&schedule));
            server.reload();
        } else {
            let verdict = status(&server);
            let mut commands = verdict.split('`');
            let advice = commands.find_map(|text| text.strip_prefix("sekali reconcile"));
            let flags = Vec::from_iter(advice.unwrap().split_whitespace());
            server
                .start
                .succeeds(&[&["reconcile"], &flags[..]].concat());
        }
        eventually("they are settled", || {
            status(&server).starts_with("All is well")
        });
        server.wait_applied();
        assert_eq!(server.count("select count(*) from applied", &[]), 4);
    }
}

#[test]
fn a_log_of_deliveries_needs_no_first_webhook() {
    let (api, server) = serve(
        &GITHUB,
        &format!("{EVERY_SECOND}# accept: ignored_key\nreconcile.resend = false\n{RECORD}"),
    );
    api.lose(1);
    eventually("it is filled in", || {
        server.count("select count(*) from webhook_inbox", &[]) == 1
    });
}
