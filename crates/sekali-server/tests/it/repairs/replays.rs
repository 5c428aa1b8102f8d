//! What a replay runs, what it leaves out, and what it reports.

use std::time::Duration;

use super::{add, event, receiver, send, send_orders, serve};
use crate::handlers::model::{Model, settle};
use crate::support::{
    Application, Shop, TestStore, assert_has, at_terminal, eventually, on_each_store,
};

on_each_store! {
    every_outcome_matches_the_rows_that_were_written;
    a_failed_replay_leaves_a_finished_event_as_it_was;
    a_dismissed_event_is_replayed_only_by_its_id: rule;
    a_failed_repeat_of_a_handler_leaves_nothing_to_retry;
}

const STATES: &str = "[[source.effect]]
    kind = 'upsert'
    name = 'states'
    table = 'states'
    key.id = '/order'
    columns.status = '/type'
    columns.note = { from = '/note', missing = 'keep' }";

fn add_states(shop: &Shop<'_>, more: &str) {
    shop.store.run(
        "create table states (id varchar(64) primary key, status varchar(64), note varchar(64))",
    );
    add(shop, &format!("{STATES}\n{more}"));
}

fn replay(shop: &Shop<'_>, options: &str) -> (i32, String) {
    shop.run(&format!("events replay --because test --wait {options}"))
}

fn every_outcome_matches_the_rows_that_were_written(store: &TestStore) {
    let shop = serve(store);
    send_orders(&shop, &["a", "b", "c"]);
    add_states(&shop, "");
    let statuses = "select event_id, processing_status from webhook_inbox";
    let statuses_before = shop.settled(statuses);

    // Each step has its options, and the outcome that it must report.
    let rows = || {
        let tables = ["purchases", "states", "ledger"];
        let text =
            tables.map(|table| store.query(&format!("select '{table}', t.* from {table} t")));
        Vec::from_iter(text.iter().flat_map(|text| text.lines()).map(str::to_owned))
    };
    let check = |options: &str, changed: usize, unchanged: usize| {
        let mut before = rows();
        let (code, said) = replay(&shop, options);
        assert_eq!(code, 0, "{said}");
        assert_has(
            &said,
            &format!("{changed} changed, {unchanged} unchanged, 0 failed"),
        );

        let is_new = |row: &String| match before.iter().position(|old| old == row) {
            Some(index) => before.swap_remove(index).is_empty(),
            None => true,
        };
        assert_eq!(
            rows().into_iter().filter(is_new).count(),
            changed,
            "{options}"
        );
    };

    check("--effect states --type paid", 0, 3);
    // The note of a late event waits for its row.
    check("--effect states --type created", 0, 3);
    check("--effect states --type shipped", 3, 0);
    check("--effect states", 0, 9);
    let filled = shop.settled("select id, status, note from states");
    assert_eq!(
        filled,
        shop.settled("select id, status, note from purchases")
    );
    assert_eq!(
        shop.count("states where status = 'shipped' and note = 'gift'"),
        3
    );
    assert_eq!(shop.count("ledger"), 3);
    assert_eq!(shop.settled(statuses), statuses_before);

    // Only an effect that is named overwrites what the application has written.
    store.run("update states set status = 'mine' where id = 'a'");
    check("--force --type shipped", 0, 3);
    check("--effect states --type shipped", 1, 2);
    check("--effect ledger", 3, 0);
    check("--force --yes --entity b", 1, 2);
}

#[test]
fn a_new_table_is_filled_although_the_newest_event_does_not_write_it() {
    for options in ["--effect states", "--force --yes"] {
        let store = TestStore::sqlite();
        let shop = serve(&store);
        send_orders(&shop, &["a", "b"]);
        add_states(&shop, "when = ['created', 'paid']");
        assert_eq!(replay(&shop, options).0, 0);
        assert_eq!(
            shop.settled("select id || status || note from states"),
            "apaidgift bpaidgift"
        );

        // The order of the new table holds for what arrives later.
        let mut late = event("a", 0, "created");
        late["note"] = "old".into();
        send(&shop, &late);
        assert_eq!(
            shop.count("states where status = 'paid' and note = 'gift'"),
            2
        );
    }
}

#[test]
fn a_new_table_is_completed_after_a_live_event_has_written_a_part_of_its_row() {
    let store = TestStore::sqlite();
    let shop = serve(&store);
    send_orders(&shop, &["a"]);
    add_states(&shop, "");
    send(&shop, &event("a", 4, "delivered"));

    assert_has(
        &replay(&shop, "--effect states").1,
        "1 changed, 3 unchanged",
    );
    assert_eq!(
        shop.settled("select status || note from states"),
        "deliveredgift"
    );
}

#[test]
fn a_new_table_gets_the_columns_of_events_that_arrived_late() {
    let store = TestStore::sqlite();
    let shop = serve(&store);
    let mut created = event("a", 1, "created");
    created["note"] = "gift".into();
    for event in [event("a", 3, "shipped"), created] {
        send(&shop, &event);
    }
    add_states(&shop, "");
    assert_has(&replay(&shop, "--effect states").1, "2 changed");
    assert_eq!(
        shop.settled("select status || note from states"),
        "shippedgift"
    );
}

#[test]
fn a_repeat_needs_a_yes_or_the_name_of_its_effect() {
    let store = TestStore::sqlite();
    let shop = serve(&store);
    send_orders(&shop, &["a", "b"]);

    for (options, events) in [("--force", "2 events"), ("a2 --force", "1 event")] {
        let (code, said) = replay(&shop, options);
        assert_eq!(code, 1, "{said}");
        assert_has(&said, &format!("repeats ledger, for {events}"));
        assert_has(&said, "--yes");
    }
    assert_has(
        &shop.succeeds("events replay --force --dry-run"),
        "repeats ledger",
    );
    assert_has(
        &shop.fails("events replay a2 --effect legder"),
        "the effects are: ledger",
    );
    assert_eq!(shop.count("ledger") + shop.count("webhook_replays"), 2);

    let ask = |keys| {
        let arguments = ["events", "replay", "a2", "--effect", "ledger", "--wait"];
        let ran = at_terminal(shop.server.start.command(&arguments), keys);
        assert_has(
            &String::from_utf8_lossy(&ran.stdout),
            "repeats ledger, for 1 event",
        );
        ran.status.success()
    };
    assert!(!ask("n\n") && !ask("y\n \n"));
    assert_eq!(shop.count("ledger"), 2);
    assert!(ask("y\nbooked too little\n"));
    assert_eq!(shop.count("ledger"), 3);
    assert_eq!(
        shop.count("webhook_audit where why = 'booked too little'"),
        1
    );
}

#[test]
fn an_effect_that_has_never_run_is_no_repeat_unless_it_may_have_been_renamed() {
    let store = TestStore::sqlite();
    let shop = serve(&store);
    send_orders(&shop, &["a"]);
    shop.edit_config("when = ['paid']", "when = ['paid', 'shipped']");
    shop.server.reload();
    assert_eq!(replay(&shop, "--force --type shipped").0, 0);
    assert_eq!(shop.count("ledger"), 2);

    shop.edit_config("name = 'ledger'", "name = 'books'");
    shop.server.reload();
    assert_has(&replay(&shop, "--force").1, "repeats books, for 2 events");
    assert_eq!(shop.count("ledger"), 2);
}

const FEES: &str = "[[source.effect]]
    kind = 'sql'
    name = 'fees'
    when = ['paid']
    order = 'none'
    statements = ['insert into ledger values (:id, :fee)']
    parameters = { id = '/order', fee = '/fee' }";

fn a_failed_replay_leaves_a_finished_event_as_it_was(store: &TestStore) {
    let shop = serve(store);
    send_orders(&shop, &["a", "b"]);
    let states = "select event_id, processing_status, status_reason, processed_at, attempts from webhook_inbox";
    let before = shop.settled(states);
    add(&shop, FEES);

    let (code, said) = replay(&shop, "--force --yes --type paid");
    assert_eq!(code, 1, "{said}");
    assert_has(&said, "0 changed, 0 unchanged, 2 failed");
    assert_eq!(shop.settled(states), before);
    assert_has(&shop.succeeds("events show a2"), "/fee");

    shop.edit_config("fee = '/fee'", "fee = '/amount'");
    shop.server.reload();
    assert_has(&shop.succeeds("events redrive --result failed"), "0 events");
    assert_has(&shop.fails("events redrive a2"), "nothing to retry");
    assert_eq!(shop.count("ledger"), 2);

    assert_has(&replay(&shop, "--effect fees").1, "2 changed");
    assert_eq!(shop.count("ledger"), 4);

    // The first outcome stays, also when the attempts are gone from which it was read.
    eventually("the outcomes are stored", || {
        shop.count("webhook_replays where outcome is not null") == 2
    });
    store.run("delete from webhook_attempts");
    assert_eq!(shop.json("replays list")[1]["outcome"]["failed"], 2);
}

fn a_dismissed_event_is_replayed_only_by_its_id(store: &TestStore) {
    let shop = serve(store);
    let mut junk = event("a", 2, "paid");
    junk.as_object_mut().unwrap().remove("amount");
    send(&shop, &junk);
    assert_has(
        &replay(&shop, "--effect ledger").1,
        "leaves out 1 event: failed",
    );
    shop.succeeds("events dismiss a2 --because junk");
    let result = || shop.json("events show a2")["event"]["result"].clone();
    assert_eq!(result(), "dismissed");
    assert_eq!(
        shop.json("events list --result dismissed")[0]["event_id"],
        "a2"
    );

    let (code, said) = replay(&shop, "--force --yes");
    assert_has(&said, "leaves out 1 event: dismissed");
    assert_eq!(code, 0, "{said}");
    assert_has(&replay(&shop, "a2 --force").1, "1 failed");
    assert_eq!(result(), "dismissed");

    shop.edit_config("amount = '/amount'", "amount = '/version'");
    shop.server.reload();
    assert_has(&replay(&shop, "a2 --force").1, "1 changed");
    assert_eq!((result(), shop.count("ledger")), ("done".into(), 1));
}

#[test]
fn a_cancelled_replay_counts_what_it_has_left_undone() {
    let store = TestStore::sqlite();
    let shop = serve(&store);
    send_orders(&shop, &["a", "b"]);
    add_states(&shop, "");
    shop.stop_workers();
    shop.succeeds("events replay --effect states --because test");
    let id = shop.json("replays list")[0]["id"].clone();
    shop.succeeds(&format!("replays cancel {}", id.as_str().unwrap()));
    shop.start_workers();
    assert_has(
        &shop.succeeds("replays list"),
        "0 changed, 0 unchanged, 0 failed, 6 cancelled",
    );
}

#[test]
fn a_replay_of_one_effect_calls_no_forward_and_keeps_the_stored_answer() {
    let application = Application::start(Duration::ZERO);
    let store = TestStore::sqlite();
    let forward = format!(
        "id = 'orders'\nmode = 'sync'\nforward.url = 'http://127.0.0.1:{}/'\nforward.secret = 'env:APP_SECRET'",
        application.port()
    );
    let config = super::SHOP.replace("id = 'orders'", &forward);
    let shop = Shop::serve(&store, receiver(&store, &config));
    send(&shop, &event("a", 2, "paid"));
    let answers = "select hex(response), http_status from webhook_inbox";
    let before = shop.settled(answers);

    add_states(&shop, "");
    assert_has(&replay(&shop, "--effect states").1, "1 changed");
    assert_eq!(
        (application.asked().len(), shop.settled(answers)),
        (1, before)
    );

    assert_has(&replay(&shop, "--force").1, "repeats forward, for 1 event");
    assert_has(&replay(&shop, "--effect forward").1, "1 changed");
    assert_eq!((application.asked().len(), shop.count("ledger")), (2, 1));
}

#[test]
fn a_replay_has_failed_if_its_message_has() {
    let store = TestStore::sqlite();
    let shop = serve(&store);
    send(&shop, &event("a", 2, "paid"));
    add(
        &shop,
        "[[source.effect]]
        kind = 'message'
        name = 'mail'
        to = 'mail'
        [[destination]]
        id = 'mail'
        kind = 'http'
        url = 'http://127.0.0.1:1/'
        secret = 'env:APP_SECRET'
        retry.max_attempts = 1",
    );
    let (code, said) = replay(&shop, "a2 --effect mail");
    assert_eq!(code, 1, "{said}");
    assert_has(&said, "0 changed, 0 unchanged, 1 failed");
}

/// Adds a destination with its message effect.
fn add_destination(shop: &Shop<'_>, kind: &str, port: u16) {
    let text = format!(
        "[[source.effect]]
        kind = 'message'
        to = 'out'
        [[destination]]
        id = 'out'
        kind = '{kind}'
        url = 'http://127.0.0.1:{port}/'
        secret = 'env:APP_SECRET'
        retry.max_attempts = 1"
    );
    add(shop, &text);
}

fn a_failed_repeat_of_a_handler_leaves_nothing_to_retry(store: &TestStore) {
    let (shop, model) = (serve(store), Model::start());
    add_destination(&shop, "app", model.port());
    model.script("b2", "reject", "the handler is broken");
    for order in ["a", "b"] {
        send(&shop, &event(order, 2, "paid"));
    }
    settle(store);

    model.script("a2", "reject", "the handler is broken");
    let arguments = ["--effect", "message out", "--because", "test", "--wait"];
    let replayed = shop
        .server
        .run(&[&["events", "replay"], &arguments[..]].concat());
    assert_has(
        &String::from_utf8_lossy(&replayed.stdout),
        "0 changed, 0 unchanged, 2 failed",
    );
    let result = |id: &str| shop.json(&format!("events show {id}"))["event"]["result"].clone();
    assert_eq!([result("a2"), result("b2")], ["done", "failed"]);
    assert_has(&shop.succeeds("events show a2"), "the handler is broken");

    model.mend();
    shop.succeeds("events redrive --result failed");
    settle(store);
    let counted = model.counted();
    let runs = |id: &str| counted.iter().filter(|one| one.starts_with(id)).count();
    assert_eq!([runs("a2"), runs("b2")], [1, 1], "{counted:?}");
    assert_eq!(shop.json("replays list")[0]["outcome"]["failed"], 2);
}

#[test]
fn a_destination_gets_an_event_a_second_time_only_with_a_yes() {
    let store = TestStore::sqlite();
    let (shop, application) = (serve(&store), Application::start(Duration::ZERO));
    send(&shop, &event("a", 1, "created"));
    add_destination(&shop, "http", application.port());
    assert_has(&replay(&shop, "--to out").1, "1 changed");

    for options in ["--to out", "--force"] {
        let (code, said) = replay(&shop, options);
        assert_has(&said, "repeats message out, for 1 event");
        assert_eq!((code, application.asked().len()), (1, 1), "{said}");
    }
    assert_has(&replay(&shop, "--to out --yes").1, "1 changed");
    assert_eq!(application.asked().len(), 2);
}

#[test]
fn a_rebuild_of_some_columns_needs_a_yes_too() {
    let store = TestStore::sqlite();
    let shop = serve(&store);
    send_orders(&shop, &["a"]);
    store.run("update purchases set note = 'mine'");
    for options in ["", "--columns note", "--max-changes 5"] {
        let (code, said) = shop.run(&format!("rebuild purchases {options}"));
        assert_eq!(code, 1, "{said}");
        assert_has(&said, "add --yes");
    }
    assert_eq!(shop.settled("select note from purchases"), "mine");
    shop.succeeds("rebuild purchases --columns note --yes");
    assert_eq!(shop.settled("select note from purchases"), "gift");
}
