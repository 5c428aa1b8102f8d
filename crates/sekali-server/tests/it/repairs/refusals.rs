//! What a wrong secret has refused is owed, and forgeries are not.

use super::{SHOP, event, receiver, send};
use crate::support::{Shop, TestStore, assert_has, eventually, hook, on_each_store};

on_each_store! {
    refusals_that_were_not_kept_stay_in_the_verdict_until_they_are_settled;
    a_refusal_is_owed_until_its_body_arrives;
}

const PROVIDERS_SECRET: &str = "fake-secret-that-the-provider-has";

/// Makes the node look at its deliveries every second.
const ALERTS: &str = "[alerts]
    every = '1s'
    effect = [{ kind = 'message', to = 'ops' }]
    [[destination]]
    id = 'ops'
    kind = 'file'
    path = 'alerts.jsonl'";

fn serve(store: &TestStore, keep: usize) -> Shop<'_> {
    let config = SHOP.replace("map = ", &format!("keep_rejected = {keep}\nmap = "));
    let config = format!("{config}{ALERTS}");
    let start = receiver(store, &config).env("CORRECTED", PROVIDERS_SECRET);
    Shop::serve(store, start)
}

fn pay(shop: &Shop<'_>, order: usize) -> u16 {
    let event = event(&format!("o{order}-"), 1, "paid");
    let hook = hook(event["id"].as_str().unwrap(), event.to_string());
    hook.secret(PROVIDERS_SECRET).send(&shop.server).status
}

/// Sends payments, each of them twice, and waits until their refusals are recorded.
fn refuse(shop: &Shop<'_>, count: usize) {
    let keeps = !shop
        .server
        .start
        .read("sekali.toml")
        .contains("keep_rejected = 0");
    for sent in 0..2 * count {
        assert_eq!(pay(shop, sent / 2), 401);
        // Requests are kept in the background, and could otherwise overtake each other.
        eventually("the request is kept", || {
            !keeps || shop.count(&format!("webhook_rejected_requests where id > {sent}")) == 1
        });
    }
    eventually("the refusals are recorded", || {
        shop.count("webhook_deliveries where http_status = 401") == 2 * count
    });
}

fn correct_secret(shop: &Shop<'_>) {
    shop.edit_config("env:ORDERS_SECRET", "env:CORRECTED");
    shop.server.reload();
}

fn refusals_that_were_not_kept_stay_in_the_verdict_until_they_are_settled(store: &TestStore) {
    let mut shop = serve(store, 4);
    refuse(&shop, 10);
    assert_has(&shop.fails("refusals admit --all"), "still does not verify");
    correct_secret(&shop);

    let kept = &shop.json("refusals list")["kept"][0];
    assert_eq!([&kept["event_id"], &kept["event_type"]], ["o9-1", "paid"]);
    assert_has(
        &shop.succeeds("refusals admit --all --because corrected"),
        "admitted 4 requests",
    );
    assert_eq!(pay(&shop, 10), 202);
    assert_eq!(shop.settled("select count(*) from ledger"), "3");

    let story = shop.json("events show o9-1");
    assert_eq!(story["deliveries"][0]["http_status"], 401);
    let note = story["attempts"][0]["message"].as_str().unwrap();
    assert!(
        note.starts_with("refused at") && note.ends_with(": corrected"),
        "{note}"
    );
    let listed = shop.json("refusals list");
    let stored = listed["refused"].as_array().unwrap().iter();
    assert_eq!(stored.filter(|row| !row["event_seq"].is_null()).count(), 4);

    shop.server.restart();
    shop.wait_for_status("refused 8 deliveries with a wrong signature");
    shop.succeeds("refusals settle orders");
    shop.server.reload();
    assert_has(&shop.succeeds("status"), "All is well");
}

fn a_refusal_is_owed_until_its_body_arrives(store: &TestStore) {
    let shop = serve(store, 0);
    refuse(&shop, 3);
    correct_secret(&shop);
    assert_eq!(pay(&shop, 0), 202);
    shop.wait_for_status("refused 2 deliveries with a wrong signature");

    for (order, status) in [(1, "refused 1 delivery"), (2, "All is well")] {
        assert_eq!(pay(&shop, order), 202);
        shop.wait_for_status(status);
    }
}

#[test]
fn one_refusal_is_owed_if_its_sender_does_not_retry() {
    let store = TestStore::sqlite();
    let config = SHOP.replace("map = ", "sender_retries = false\nmap = ");
    let start = receiver(&store, &config).env("CORRECTED", PROVIDERS_SECRET);
    let shop = Shop::serve(&store, start);
    for version in 1..=3 {
        send(&shop, &event("genuine", version, "created"));
    }
    assert_eq!(pay(&shop, 0), 401);
    eventually("the refusal is recorded", || {
        shop.count("webhook_deliveries where http_status = 401") == 1
    });

    correct_secret(&shop);
    shop.wait_for_status("refused 1 delivery with a wrong signature");
}

#[test]
fn kept_requests_are_owed_until_they_are_admitted() {
    let store = TestStore::sqlite();
    let shop = serve(&store, 9);
    refuse(&shop, 3);
    correct_secret(&shop);
    assert_eq!(pay(&shop, 3), 202);
    shop.wait_for_status("refused 3 deliveries with a wrong signature");

    shop.succeeds(&shop.remedy("refusals admit"));
    assert_eq!(shop.settled("select count(*) from ledger"), "4");
    assert_has(&shop.succeeds("status"), "All is well");
}

#[test]
fn a_kept_request_is_still_owed_when_it_is_gone() {
    let store = TestStore::sqlite();
    let shop = serve(&store, 2);
    refuse(&shop, 1);
    correct_secret(&shop);
    shop.wait_for_status("refused 1 delivery with a wrong signature");

    store.run("delete from webhook_rejected_requests; delete from webhook_deliveries");
    assert_eq!(pay(&shop, 1), 202);
    shop.server.reload();
    assert_has(&shop.fails("status"), "refused 1 delivery");
}

#[test]
fn a_long_run_of_refusals_is_owed_if_it_ends_at_the_provider() {
    let store = TestStore::sqlite();
    let shop = serve(&store, 2);
    refuse(&shop, 3);
    shop.wait_for_status("6 of 6 deliveries had a wrong signature");

    // Once two rounds of the history have begun after the refusals, one of them has ended.
    for count in [7, 8] {
        assert_eq!(pay(&shop, 0), 401);
        let summed_up = "webhook_deliveries where http_status = 401 \
            and id <= (select last_id from webhook_cursors where name = 'webhook_deliveries')";
        eventually("a round has begun", || shop.count(summed_up) == count);
    }

    store.run("update webhook_deliveries set received_at = received_at - 600000 where id = 1");
    send(&shop, &event("genuine", 1, "paid"));
    shop.wait_for_status("refused 3 deliveries with a wrong signature");
}

#[test]
fn five_forgeries_in_a_row_are_reported_and_never_owed() {
    let store = TestStore::sqlite();
    let shop = serve(&store, 2);
    for version in 1..=15 {
        send(&shop, &event("genuine", version, "created"));
    }
    refuse(&shop, 3);
    shop.wait_for_status("6 of 20 deliveries had a wrong signature");

    shop.fails("refusals admit --all");
    send(&shop, &event("genuine", 16, "paid"));
    assert_has(&shop.succeeds("status"), "All is well");
}
