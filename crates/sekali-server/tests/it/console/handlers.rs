//! An event's row and page say what its handlers did.

use serde_json::json;

use super::Console;
use crate::customers::{charge, stripe_event};
use crate::handlers::model::{Model, Route};
use crate::handlers::operations::{SOURCE, event};
use crate::handlers::order::send_as_stripe;
use crate::handlers::post;
use crate::support::{assert_has, eventually};

#[test]
fn rows_and_pages_show_whether_handlers_ran_waited_or_failed() {
    let model = Model::start();
    let stories = [
        ("fine", "", "good", "done", "ran count, keep"),
        (
            "unwanted",
            "done",
            "quiet",
            "nothing to do",
            "no handler matched",
        ),
        (
            "early",
            "wait",
            "accent",
            "waiting",
            "count waits: &lt;b&gt;why",
        ),
        (
            "broken",
            "failed",
            "odd",
            "retrying",
            "count failed: &lt;b&gt;why",
        ),
        (
            "wrong",
            "reject",
            "bad",
            "failed",
            "count rejected the event: &lt;b&gt;why",
        ),
    ];
    let console = Console::start(&model.config(Route::Message, SOURCE));
    let cookie = console.log_in(&console.token("viewer", "reader"));
    for (version, (id, result, class, label, text)) in (1..).zip(stories) {
        if !result.is_empty() {
            model.script(id, result, "<b>why");
        }
        post(&console.server, "shop", &event(id, version));
        let row = || {
            let list = console.page("/events", &cookie).text();
            list.split("<tr")
                .find(|row| row.contains(&format!(">{id}<")))
                .unwrap()
                .to_owned()
        };
        eventually(&format!("the row of {id} says {label}"), || {
            row().contains(&format!(">{label}</span>")) && row().contains(text)
        });
        for html in [
            row(),
            console.page(&format!("/events/{version}"), &cookie).text(),
        ] {
            let (before, _) = html.split_once(&format!(">{label}</span>")).unwrap();
            assert_has(before.rsplit_once('<').unwrap().1, class);
            assert_has(&html, text);
            assert!(result != "reject" || !html.contains(">applied<"), "{html}");
        }
        assert_eq!(console.server.status(id), "processed");
    }
}

#[test]
fn a_forwarded_event_names_its_handlers() {
    let console = Console::start(&Model::start().config(Route::Forward, SOURCE));
    let cookie = console.log_in(&console.token("viewer", "reader"));
    post(&console.server, "shop", &event("fine", 1));
    console.server.wait_applied();
    for path in ["/events", "/events/1"] {
        assert_has(&console.page(path, &cookie).text(), "ran count, keep");
    }
}

#[test]
fn an_event_without_a_handler_has_a_detail_code_on_both_routes() {
    for (route, place) in [
        (Route::Message, "/messages/0/status_detail"),
        (Route::Forward, "/event/status_detail"),
    ] {
        let model = Model::start();
        model.script("unwanted", "done", "");
        let console = Console::start(&model.config(route, SOURCE));
        post(&console.server, "shop", &event("unwanted", 1));
        eventually(place, || {
            let shown = console
                .server
                .run(&["events", "show", "unwanted", "--json"]);
            let shown: serde_json::Value = serde_json::from_slice(&shown.stdout).unwrap();
            shown
                .pointer(place)
                .is_some_and(|code| code == "no_handler")
        });
    }
}

#[test]
fn the_destinations_list_their_handlers_and_the_types_without_one() {
    let model = Model::start();
    let handlers = json!([{ "name": "<b>pay", "kind": "each", "source": "shop", "types": ["paid", "<i>refundet"] }]);
    model.answer(
        "a",
        json!({ "result": "done", "ran": ["<b>pay"], "handlers": handlers }),
    );
    model.answer("b", json!({ "result": "done", "types": ["<i>refundet"] }));
    let console = Console::start(&model.config(Route::Message, SOURCE));
    let cookie = console.log_in(&console.token("viewer", "reader"));
    post(&console.server, "shop", &event("a", 1));
    post(
        &console.server,
        "shop",
        &json!({ "id": "b", "type": "<i>refunded", "entity": "order", "version": 2 }),
    );
    for path in ["/destinations", "/destinations/app"] {
        let page = || console.page(path, &cookie).text();
        eventually("both events are known", || {
            page().contains("&lt;b&gt;pay") && page().contains("which may be a typo<")
        });
        let html = page();
        let row = html
            .split("<tr")
            .find(|row| row.contains("<strong>&lt;b&gt;pay"));
        assert_has(row.unwrap(), "<time");
        assert_has(
            row.unwrap(),
            "&lt;i&gt;refundet</span> <span class=\"about\">(never matched)",
        );
        assert_has(&html, ">&lt;i&gt;refunded</span></a>");
        assert!(!html.contains("<b>") && !html.contains("<i>"), "{html}");
    }
}

#[test]
fn a_customers_page_says_first_what_ran_however_long_the_error_is() {
    let model = Model::start();
    let config = model.config(
        Route::Message,
        "preset = 'stripe'\nsecrets = ['env:ORDERS_SECRET']",
    );
    let console = Console::start_with(&config, &[("SEKALI_TEST_SPEED", "10")]);
    let cookie = console.log_in(&console.token("viewer", "reader"));
    let page = |path: &str| console.page(path, &cookie).text();
    let customer = || page("/customer?source=shop&id=cus_1");

    let error = json!({ "handler": "send_receipt", "message": "no such mailbox; ".repeat(200) });
    let answer = json!({ "result": "failed", "ran": ["add_credits"], "error": error });
    model.answer("evt_1", answer);
    let paid = stripe_event("evt_1", "charge.succeeded", &charge("ch_1", "cus_1"));
    send_as_stripe(&console.server, &paid);
    eventually("the task has failed", || {
        customer().contains("send_receipt")
    });
    assert_has(&customer(), "ran add_credits; failed at app");
    assert_has(&page("/events/1"), "19.90 EUR");
    eventually("the banner has its command as code", || {
        page("/verdict").contains("<code>")
    });
    assert!(!page("/verdict").contains('`'));

    // A later error need not name what ran.
    model.answer(
        "evt_1",
        json!({ "result": "unavailable", "error": { "message": "out of order" } }),
    );
    eventually("the application is down", || {
        customer().contains("out of order")
    });
    assert_has(&customer(), "ran add_credits; failed at app");
}
