//! What a wrong secret has refused is owed, and forgeries are not.

use super::{SHOP, event, receiver, send};
use crate::support::{Shop, TestStore, assert_has, eventually, hook, on_each_store};

on_each_store! {
    refusals_that_were_not_kept_stay_in_the_verdict_until_they_are_settled;
}

const PROVIDERS_SECRET: &str = "fake-secret-that-the-provider-has";

fn serve(store: &TestStore, keep: usize) -> Shop<'_> {
    let config = SHOP.replace("map = ", &format!("keep_rejected = {keep}\nmap = "));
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
    shop.wait_for_status("refused 8 deliveries while its secret was wrong");
    shop.succeeds("refusals settle orders");
    shop.server.reload();
    assert_has(&shop.succeeds("status"), "All is well");
}

#[test]
fn without_kept_requests_a_reload_that_ends_the_refusals_counts_them() {
    let store = TestStore::sqlite();
    let shop = serve(&store, 0);
    refuse(&shop, 3);
    correct_secret(&shop);
    assert_eq!(pay(&shop, 3), 202);
    shop.wait_for_status("refused 3 deliveries while its secret was wrong");
}

#[test]
fn nothing_is_owed_if_every_refusal_was_kept() {
    let store = TestStore::sqlite();
    let shop = serve(&store, 9);
    refuse(&shop, 3);
    correct_secret(&shop);
    shop.succeeds("refusals admit --all");
    assert_eq!(shop.settled("select count(*) from ledger"), "3");
    assert_has(&shop.succeeds("status"), "All is well");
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
