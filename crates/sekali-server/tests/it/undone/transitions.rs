//! Transitions that time out, or that the shop's own writes have closed.

use serde_json::json;

use super::problems;
use crate::handlers::post;
use crate::support::{Shop, TestStore, assert_has, eventually, on_each_store};

const SOURCE: &str = "
[[source]]
id = 'gateway'
unsigned = true
map = { event_id = '/id', event_type = '/status', entity_id = '/order' }
[[source.effect]]
kind = 'transition'
state = '/status'
values = { capture = 'PAID', settlement = 'PAID', deny = 'FAILED', expire = 'EXPIRED', refund = 'REFUNDED' }
initial = 'PENDING'
# accept: transition_race
transitions = { PENDING = ['PAID', 'FAILED', 'EXPIRED'], FAILED = ['PAID'], PAID = ['REFUNDED'] }
wait = '300ms'
# accept: transition_race
table = 'orders'
key = { id = '/order' }
column = 'status'
";
const LEDGER: &str = "
[[source.effect]]
kind = 'sql'
order = 'none'
statements = ['insert into ledger (id) values (:id)']
parameters.id = 'event:id'
";
const SCHEMA: &str =
    "create table if not exists orders (id varchar(20) primary key, status varchar(20));
    create table if not exists parcels (id varchar(20) primary key, status varchar(20));
    create table if not exists ledger (id varchar(64) not null)";

/// The three ways in which a source can name its entities, which decide how the events of a row are
/// found.
const ENTITIES: [&str; 3] = [", entity_id = '/order'", ", entity_id = '/attempt'", ""];

on_each_store! {
    a_missed_transition_is_reported_until_the_row_is_corrected_and_the_event_replayed;
}

fn start<'s>(store: &'s TestStore, config: &str) -> Shop<'s> {
    let shop = Shop::serve(store, store.receiver(config, SCHEMA));
    store.run("insert into orders values ('A', 'PENDING'), ('B', 'PENDING'), ('C', 'PENDING')");
    shop
}

/// Sends an event whose id is its order, the number of the payment attempt and its status, as in
/// `A1-capture`.
fn notify(shop: &Shop<'_>, id: &str) {
    let (attempt, status) = id.split_once('-').unwrap();
    let event = json!({ "id": id, "status": status, "order": attempt[..1], "attempt": attempt });
    post(&shop.server, "gateway", &event);
}

fn send(shop: &Shop<'_>, ids: &str) {
    ids.split(' ').for_each(|id| notify(shop, id));
    eventually("the events have finished", || {
        shop.count("webhook_inbox where processed_at is null") == 0
    });
}

fn set(shop: &Shop<'_>, order: &str, status: &str) {
    shop.store.run(&format!(
        "update orders set status = '{status}' where id = '{order}'"
    ));
}

fn replay_oldest(shop: &Shop<'_>) {
    let command = shop.remedy("events replay").replace('\'', "");
    shop.succeeds(&format!("{command} --wait"));
}

fn a_missed_transition_is_reported_until_the_row_is_corrected_and_the_event_replayed(
    store: &TestStore,
) {
    let shop = start(store, SOURCE);
    set(&shop, "A", "EXPIRED");
    send(&shop, "A1-settlement B1-refund");
    let status = shop.fails("status");
    assert_has(&status, "1 timed out waiting for an earlier state");
    assert_has(
        &status,
        "1 found a row in a state that was not set by an event",
    );
    assert_has(&status, "correct the row");
    assert_has(&shop.succeeds("events show #1"), "from EXPIRED to PAID");
    shop.succeeds("doctor");

    // A replay alone does not end it.
    replay_oldest(&shop);
    assert_eq!(problems(&shop), "transition_ignored 2");
    set(&shop, "A", "PENDING");
    replay_oldest(&shop);
    send(&shop, "B1-settlement");
    assert_eq!(problems(&shop), "transition_ignored 1");
    replay_oldest(&shop);

    let rows = shop.settled("select id, status from orders");
    assert_eq!(rows, "A|PAID B|REFUNDED C|PENDING");
    assert_eq!(problems(&shop), "");
}

#[test]
fn only_a_transition_that_the_shops_own_write_has_closed_is_reported() {
    for entity in ENTITIES {
        let store = TestStore::sqlite();
        let restock = "on.EXPIRED = [\"insert into ledger values ('restocked')\"]";
        let shop = start(&store, &(SOURCE.replace(ENTITIES[0], entity) + restock));

        // A capture settles, an abandoned attempt expires, and a failure comes late, before and
        // after the shop has shipped.
        send(&shop, "A2-capture");
        send(&shop, "A2-settlement A1-expire");
        set(&shop, "A", "SHIPPED");
        send(&shop, "A3-settlement A4-expire A5-deny");
        // The shop and the provider both expire an order.
        set(&shop, "B", "EXPIRED");
        send(&shop, "B1-expire");
        send(&shop, "C1-deny");
        assert_eq!(problems(&shop), "", "{entity}");

        // The shop's state is news in both cases, although an event wrote the column before.
        set(&shop, "C", "EXPIRED");
        send(&shop, "A2-refund C2-settlement");
        let marked = "select event_id from webhook_inbox where status_detail = 'closed_by_other'";
        assert_eq!(shop.settled(marked), "A2-refund C2-settlement", "{entity}");
        assert_eq!(problems(&shop), "transition_ignored 2", "{entity}");
    }
}

#[test]
fn a_state_that_the_shop_wrote_and_an_event_agreed_with_excuses_no_payment() {
    let store = TestStore::sqlite();
    let shop = start(&store, SOURCE);
    // The shop marks an order as paid when its buyer returns, which is before the first webhook.
    set(&shop, "A", "PAID");
    send(&shop, "A2-capture");
    send(&shop, "A1-expire A3-deny");
    set(&shop, "A", "SHIPPED");
    send(&shop, "A2-settlement");

    set(&shop, "B", "EXPIRED");
    send(&shop, "B1-expire");
    send(&shop, "B2-settlement");
    let marked = "select event_id from webhook_inbox where status_detail = 'closed_by_other'";
    assert_eq!(shop.settled(marked), "B2-settlement");
}

#[test]
fn a_state_that_another_source_gave_counts_and_one_in_another_table_does_not() {
    let store = TestStore::sqlite();
    let second = SOURCE
        .replace("'gateway'", "'second'")
        .replace(ENTITIES[0], ENTITIES[1]);
    let of_parcels = SOURCE
        .replace("'gateway'", "'parcels'")
        .replace("'orders'", "'parcels'");
    let shop = start(&store, &format!("{SOURCE}{second}{of_parcels}"));
    store.run("insert into parcels values ('B', 'PENDING')");
    for (source, order) in [("second", "A"), ("parcels", "B")] {
        let event = json!({ "id": source, "status": "capture", "order": order, "attempt": "x" });
        post(&shop.server, source, &event);
    }
    store.wait_applied();

    set(&shop, "B", "EXPIRED");
    send(&shop, "A1-expire B1-settlement");
    let marked = "select event_id from webhook_inbox where status_detail = 'closed_by_other'";
    assert_eq!(shop.settled(marked), "B1-settlement");
}

#[test]
fn a_state_that_an_event_of_the_same_commit_gave_is_not_reported() {
    let store = TestStore::sqlite();
    let batched = SOURCE.replace("unsigned = true", "unsigned = true\nbatch = ['/events/*']");
    let shop = start(&store, &batched);
    let event = |status| json!({ "id": status, "status": status, "order": "A" });
    let events = json!({ "events": [event("capture"), event("expire")] });
    post(&shop.server, "gateway", &events);

    let reasons = "select status_reason from webhook_inbox where event_id = 'expire'";
    assert_eq!(shop.settled(reasons), "state_closed");
    assert_eq!(problems(&shop), "");
}

#[test]
fn a_missed_transition_is_reported_although_the_other_effects_have_run() {
    let store = TestStore::sqlite();
    let shop = start(&store, &format!("{SOURCE}{LEDGER}"));
    set(&shop, "A", "EXPIRED");
    send(&shop, "A1-settlement B1-refund");
    assert_eq!(shop.count("ledger"), 2);
    assert_eq!(problems(&shop), "transition_ignored 2");
    assert_has(&shop.fails("status"), "a replay sends its messages again");
}

#[test]
fn a_dismissal_does_not_cover_an_older_event_that_times_out_later() {
    let store = TestStore::sqlite();
    let shop = start(&store, &SOURCE.replace("300ms", "1h"));
    notify(&shop, "A1-refund");
    notify(&shop, "B1-refund");
    let waiting = "webhook_inbox where status_reason = 'waiting_for_transition'";
    eventually("both wait", || shop.count(waiting) == 2);
    assert_eq!(problems(&shop), "");

    for id in ["B1-refund", "A1-refund"] {
        store.run(&format!(
            "update webhook_inbox set received_at = received_at - 7200000, next_attempt_at = 1 where event_id = '{id}'"
        ));
        shop.server.reload();
        shop.wait_for_status(id);
        assert_eq!(problems(&shop), "transition_ignored 1");
        shop.succeeds("sources dismiss gateway transition_ignored");
        assert_eq!(problems(&shop), "");
    }
}
