//! A live shop that is deployed with `environment = "test"`.

use serde_json::json;

use super::problems;
use crate::handlers::order::send_as_stripe;
use crate::support::{Kind, Shop, TestStore, assert_has, at_once, eventually, now, on_each_store};

const SOURCE: &str = "
[[source]]
id = 'shop'
preset = 'stripe'
secrets = ['env:ORDERS_SECRET']
environment = 'live'
[[source.effect]]
kind = 'sql'
when = ['charge.succeeded']
order = 'none'
statements = ['insert into ledger (id) values (:id)']
parameters.id = 'event:id'
";

on_each_store! {
    a_copy_of_production_does_not_send_its_live_messages;
    an_ignored_test_event_is_not_blamed_on_the_effects;
    the_printed_replay_pays_the_ignored_live_events_and_no_others;
}

fn start(store: &TestStore) -> Shop<'_> {
    let schema = "create table if not exists ledger (id varchar(64) not null)";
    Shop::serve(store, store.receiver(SOURCE, schema))
}

fn send(shop: &Shop<'_>, id: &str, event_type: &str, is_live: bool) {
    let object = json!({ "id": format!("ch_{id}"), "object": "charge" });
    let event = json!({ "id": id, "type": event_type, "created": now(), "livemode": is_live, "data": { "object": object } });
    send_as_stripe(&shop.server, &event);
    shop.store.wait_applied();
}

fn pay(shop: &Shop<'_>, id: &str) {
    send(shop, id, "charge.succeeded", true);
}

fn change(shop: &Shop<'_>, old: &str, new: &str) {
    shop.edit_config(old, new);
    shop.server.reload();
}

fn ledger(shop: &Shop<'_>) -> String {
    shop.settled("select id from ledger")
}

/// Runs the command that `status` prints, and waits for it.
fn replay(shop: &Shop<'_>) -> String {
    shop.succeeds(&format!("{} --wait", shop.remedy("events replay")))
}

fn an_ignored_test_event_is_not_blamed_on_the_effects(store: &TestStore) {
    let shop = start(store);
    send(&shop, "test", "charge.succeeded", false);
    send(&shop, "other", "charge.failed", true);

    let shown = shop.succeeds("events show test");
    assert_has(&shown, "environment");
    assert!(!shown.contains("No effect matches"), "{shown}");
    assert_has(&shop.succeeds("events show other"), "No effect matches");
}

fn the_printed_replay_pays_the_ignored_live_events_and_no_others(store: &TestStore) {
    let shop = start(store);
    pay(&shop, "a");
    // An earlier handler pays for this type, and a connected account sends test events.
    send(&shop, "elsewhere", "charge.captured", true);
    send(&shop, "trial", "charge.succeeded", false);
    assert_eq!(problems(&shop), "");

    change(&shop, "'live'", "'test'");
    pay(&shop, "b");
    send(&shop, "between", "charge.captured", false);
    pay(&shop, "c");
    assert_eq!(problems(&shop), "wrong_environment 2");
    assert_has(&shop.succeeds("doctor"), "has ignored 2 live events");
    let stored = "select event_id from webhook_inbox where status_detail = 'live_ignored'";
    assert_eq!(shop.settled(stored), "b c");

    // A replay before the correction changes nothing, and the correction alone does not end the
    // problem.
    assert_has(&replay(&shop), "ignores these events again");
    change(&shop, "'test'", "'any'");
    change(&shop, "'charge.succeeded'", "'charge.*'");
    pay(&shop, "d");
    assert_eq!(problems(&shop), "wrong_environment 2");

    let printed = replay(&shop);
    assert_has(&printed, "leaves out 1 event: not ignored because");
    assert!(!printed.contains("skipped"), "{printed}");
    // Without `--since`, it still leaves out what was ignored for another reason.
    shop.fails("events replay --source shop --status ignored_unmatched --because again");
    assert_eq!(ledger(&shop), "a b c d");
    assert_eq!(problems(&shop), "");
}

#[test]
fn a_dismissal_covers_the_events_so_far_and_keeps_them_out_of_the_next_replay() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    change(&shop, "'live'", "'test'");
    pay(&shop, "by-hand");
    shop.succeeds("sources dismiss shop wrong_environment");
    assert_eq!(problems(&shop), "");

    pay(&shop, "next");
    assert_eq!(problems(&shop), "wrong_environment 1");
    change(&shop, "'test'", "'live'");
    replay(&shop);
    assert_eq!(ledger(&shop), "next");
    assert_eq!(problems(&shop), "");
}

#[test]
fn the_problem_outlasts_the_count_of_its_events_and_ends_with_their_erasure() {
    let store = TestStore::sqlite();
    let mut shop = start(&store);
    pay(&shop, "a");
    change(&shop, "'live'", "'test'");
    pay(&shop, "b");

    // Events are counted once they have settled. After that, only the statistics name them.
    store.run("update webhook_inbox set received_at = received_at - 60000");
    shop.server.terminate();
    shop.server.wait_ended();
    shop.server.restart();
    eventually("the events are counted", || {
        shop.count("webhook_cursors where name = 'webhook_inbox' and last_id = 2") == 1
    });
    assert_eq!(problems(&shop), "wrong_environment 1");

    shop.succeeds("events erase b --yes");
    assert_eq!(problems(&shop), "");
}

#[test]
fn the_remedy_for_a_live_source_with_only_test_events_works_as_printed() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    send(&shop, "trial", "charge.succeeded", false);
    let remedy = shop.remedy("events replay");
    shop.succeeds("sources dismiss shop wrong_environment");
    send(&shop, "again", "charge.succeeded", false);
    assert_eq!(problems(&shop), "");

    change(&shop, "'live'", "'test'");
    shop.succeeds(&format!("{remedy} --wait"));
    assert_eq!(ledger(&shop), "again trial");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn two_replays_on_two_nodes_pay_each_event_once_on_postgres() {
    let store = TestStore::on(Kind::Postgres);
    let shop = start(&store);
    change(&shop, "'live'", "'test'");
    let ids = Vec::from_iter((10..40).map(|number| format!("e{number}")));
    ids.iter().for_each(|id| pay(&shop, id));
    change(&shop, "'test'", "'live'");
    let _second = store.receiver(SOURCE, "").serve();

    // The later command may find nothing left to do, and then fails.
    let command = format!("{} --wait", shop.remedy("events replay"));
    at_once(2, |_| shop.run(&command));
    assert_eq!(ledger(&shop), ids.join(" "));
}

fn a_copy_of_production_does_not_send_its_live_messages(store: &TestStore) {
    let to_files = "[[source.effect]]\nkind = 'message'\nto = 'out'\ntransform = '{ id }'\n\
        [[destination]]\nid = 'out'\nkind = 'file'\npath = 'out.jsonl'";
    let schema = "create table if not exists ledger (id varchar(64) not null)";
    let start = store.receiver(&format!("{SOURCE}{to_files}"), schema);
    start.succeeds(&["migrate"]);
    start.succeeds(&["destinations", "pause", "out"]);
    let mut shop = Shop::serve(store, start);
    pay(&shop, "live_1");
    pay(&shop, "live_2");
    let unmarked = json!({ "id": "unmarked", "type": "charge.succeeded", "created": now(), "data": { "object": { "id": "ch" } } });
    send_as_stripe(&shop.server, &unmarked);
    store.wait_applied();

    shop.edit_config("'live'", "'test'");
    shop.server.terminate();
    shop.server.wait_ended();
    shop.server.restart();
    shop.succeeds("destinations resume out");
    let sent =
        || std::fs::read_to_string(shop.server.folder().join("out.jsonl")).unwrap_or_default();
    shop.wait_for_status("out has 2 dead letters: a live event was not sent");
    eventually("the other one is sent", || sent().contains("unmarked"));
    assert_has(&shop.succeeds("events show live_1 --json"), "live_ignored");

    // A redrive in the copy changes nothing. One in production sends the message.
    shop.succeeds("events redrive live_1");
    shop.wait_for_status("out has 2 dead letters");
    assert!(!sent().contains("live_"));
    change(&shop, "'test'", "'live'");
    shop.succeeds("events redrive live_1");
    eventually("it is sent", || sent().contains("live_1"));
    shop.succeeds(&shop.remedy("messages discard"));
    shop.succeeds("status");
    assert!(!sent().contains("live_2"));
}
