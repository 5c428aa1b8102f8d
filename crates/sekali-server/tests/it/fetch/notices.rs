//! What operators and support see of a notice.

use serde_json::json;

use super::thin::{customers, full, set_name, start, thin, update};
use super::{ApiShop, FETCH};
use crate::console::Visit;
use crate::handlers::order::send_as_stripe;
use crate::support::{TestStore, assert_has, eventually, on_each_store};

const ADMIN: &str = "[admin]\n listen = '127.0.0.1:0'\n";

on_each_store! {
    a_waiting_notice_is_found_by_the_providers_id_and_hidden_once_it_is_fetched;
}

/// Returns the text of the first problem, which is also that of its alert.
fn problem(shop: &ApiShop<'_>) -> String {
    let status = shop.json("status");
    status["problems"][0]["text"].as_str().unwrap().to_owned()
}

fn send_about(shop: &ApiShop<'_>, event_id: &str, customer: &str) {
    let event = thin(event_id, "updated").to_string();
    let event = serde_json::from_str(&event.replace("cus_1", customer)).unwrap();
    send_as_stripe(&shop.server, &event);
}

fn a_waiting_notice_is_found_by_the_providers_id_and_hidden_once_it_is_fetched(store: &TestStore) {
    let shop = ApiShop::start(store, "stripe", &format!("{}{ADMIN}", customers()));
    let console = Visit::of(&shop.server);
    update(&shop, "evt_first", "Ada");
    assert_eq!(shop.ledger(), "evt_first");
    shop.api.state().failure = Some(503);
    update(&shop, "evt_second", "Bea");

    // It is found before its first read has failed, and after that.
    for _ in 0..2 {
        let shown = shop.succeeds("events show evt_second");
        assert_has(
            &shown,
            "customer.updated evt_second, about the customer cus_1",
        );
        let listed = shop.succeeds("events list --id evt_ --json");
        assert_has(&listed, "(notice)");
        assert_has(&listed, "evt_first");
        assert_has(&console.page("/search?q=evt_sec"), ">evt_second</a>");
        shop.wait_for_status("answered 503");
    }
    shop.fails("events show evt_second --source other");
    let customer = "/customer?source=shop&id=cus_1";
    assert_has(&console.page(customer), ">1 notice</a>");
    assert_eq!(console.page("/events").matches("(notice)<").count(), 1);

    shop.api.state().failure = None;
    assert_eq!(shop.ledger(), "evt_first evt_second");
    for path in [
        "/events",
        "/search?q=evt_sec",
        "/entity?source=shop&type=customer&id=cus_1",
        customer,
    ] {
        let page = console.page(path);
        assert_has(&page, "evt_second");
        assert!(
            !page.contains("(notice)") && !page.contains("incomplete"),
            "{page}"
        );
    }
    assert_eq!(
        console
            .page("/events?type=notice")
            .matches("(notice)<")
            .count(),
        2
    );
}

#[test]
fn a_notice_without_an_event_stays_in_the_console() {
    let store = TestStore::sqlite();
    let config = customers().replace("'customer.created', ", "");
    let shop = ApiShop::start(&store, "stripe", &format!("{config}{ADMIN}"));
    send_as_stripe(&shop.server, &thin("evt_1", "created"));
    store.wait_applied();
    assert_has(&shop.succeeds("events show evt_1"), "nothing was fetched");
    assert_has(
        &Visit::of(&shop.server).page("/events"),
        "nothing was fetched",
    );
}

#[test]
fn fetched_and_imported_objects_are_not_counted_as_deliveries() {
    let store = TestStore::sqlite();
    let shop = ApiShop::start(&store, "stripe", &format!("{}{ADMIN}", customers()));
    update(&shop, "evt_1", "Ada");
    store.wait_applied();
    let object = json!({ "id": "cus_2", "object": "customer", "name": "Bea", "livemode": true, "created": 1_700_000_000 });
    shop.api.set(
        "/v1/customers",
        json!({ "data": [object], "has_more": false }),
    );
    shop.prints("import shop --yes");
    assert_eq!(shop.rows(), "cus_1|Ada cus_2|Bea");

    let overview = Visit::of(&shop.server).page("/");
    let (_, cell) = overview
        .split_once(r#"data-label="Events in 24 h""#)
        .unwrap();
    let (cell, _) = cell.split_once("</td>").unwrap();
    assert_has(cell, "</svg>1</a>");
    assert!(
        !Visit::of(&shop.server)
            .page("/events/3")
            .contains("Answered")
    );
}

#[test]
fn a_403_uses_up_no_attempts_and_holds_back_no_other_notice() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    let refused = Vec::from_iter((2..8).map(|number| format!("cus_{number}")));
    shop.api.state().forbidden =
        Vec::from_iter(refused.iter().map(|id| format!("GET /v1/customers/{id}")));

    // An outage makes all notices due together, with the good one last.
    shop.api.state().failure = Some(401);
    for customer in &refused {
        send_about(&shop, &format!("evt_{customer}"), customer);
    }
    update(&shop, "evt_good", "Ada");
    shop.wait_for_status("7 events waiting");
    shop.api.state().failure = None;
    eventually("the good one runs", || {
        store.query("select id from ledger") == "evt_good"
    });

    // The source allows two attempts.
    let reads = || {
        shop.api
            .state()
            .requests
            .iter()
            .filter(|route| route.ends_with("cus_2"))
            .count()
    };
    eventually("the key is tried often", || reads() > 2);
    assert_has(
        &problem(&shop),
        "403 Forbidden; api.key is wrong, has expired or lacks a permission",
    );

    // One tenant's permission returns, and the others have left for good.
    shop.api.set(
        "/v1/customers/cus_2",
        json!({ "id": "cus_2", "object": "customer", "name": "Bea" }),
    );
    shop.api.state().forbidden.remove(0);
    for customer in &refused[1..] {
        let dismiss = format!("events dismiss evt_{customer} --because left");
        eventually("it is not being read", || shop.run(&dismiss).0 == 0);
    }
    assert_eq!(shop.ledger(), "evt_cus_2 evt_good");
    shop.assert_well();
    shop.succeeds("events replay evt_cus_3 --force --yes");
}

#[test]
fn a_pause_says_until_when() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    shop.api.state().failure = Some(429);
    shop.api.state().retry_after = Some("1800");
    update(&shop, "evt_1", "Ada");
    shop.wait_for_status("pause");

    let text = problem(&shop);
    let (_, until) = text
        .split_once("has asked for a pause until ")
        .expect(&text);
    let left_ms =
        until.parse::<jiff::Timestamp>().unwrap().as_millisecond() - crate::support::now_ms();
    assert!((1_500_000..1_802_000).contains(&left_ms), "{text}");
    assert_eq!(shop.api.take_requests().len(), 1);
}

#[test]
fn live_notices_that_a_test_source_has_ignored_are_fetched_by_the_printed_replay() {
    let store = TestStore::sqlite();
    let config = format!("environment = 'test'\n{}", customers());
    let shop = ApiShop::start(&store, "stripe", &config);
    update(&shop, "evt_1", "Ada");
    shop.wait_for_status("has ignored 1 live event");

    shop.change("'test'", "'live'");
    shop.succeeds(&format!("{} --wait", shop.remedy("events replay")));
    assert_eq!(shop.ledger(), "evt_1");
    shop.assert_well();
}

#[test]
fn the_calls_to_the_provider_blame_the_setting_and_not_the_live_key() {
    let store = TestStore::sqlite();
    let config = format!("environment = 'test'\n{}", customers().replace(FETCH, ""));
    let shop = ApiShop::start(&store, "stripe", &config);
    let event = full("evt_1", "Ada");
    let page = |item| json!({ "data": [item], "has_more": false });
    set_name(&shop, "Ada");
    shop.api.set("/v1/events", page(&event));
    shop.api
        .set("/v1/customers", page(&event["data"]["object"]));
    let endpoint = json!({ "id": "we_1", "url": "https://localhost/hooks/shop", "status": "enabled", "enabled_events": ["*"], "livemode": true });
    shop.api.set("/v1/webhook_endpoints", page(&endpoint));

    // Without a live event, a staging system has the wrong key.
    let commands = ["doctor", "reconcile shop --since 1h", "import shop"];
    for command in commands {
        assert_has(&shop.prints(command), "key");
        assert!(!shop.prints(command).contains("gets live events"));
    }

    send_as_stripe(&shop.server, &event);
    store.wait_applied();
    for command in commands {
        let printed = shop.prints(command);
        assert_has(
            &printed,
            "source shop gets live events, but has environment = \"test\"",
        );
        assert!(!printed.contains("test key"), "{printed}");
    }
}
