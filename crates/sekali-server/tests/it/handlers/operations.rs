//! Handlers together with waits, replays, variants, erasing, and changes of the configuration.

use serde_json::{Value, json};

use super::model::{Model, Route, settle};
use super::post;
use crate::forwarded::APPLICATION_SECRET;
use crate::support::{
    Application, Connection, Server, Start, TestStore, assert_has, at_once, eventually,
    on_each_store,
};

pub(crate) const SOURCE: &str = "unsigned = true\nmap = { event_id = '/id', event_type = '/type', entity_id = '/entity', version = '/version' }";
const UPSERT: &str =
    "[[source.effect]]\nkind = 'upsert'\ntable = 'kept'\nkey.id = '/entity'\ncolumns.event = '/id'";

on_each_store! {
    only_a_forced_replay_repeats_a_message;
    only_a_forced_replay_repeats_a_forward;
    a_wait_ends_as_a_dead_letter_that_can_be_redriven;
    a_message_does_not_outlive_a_change_of_kind;
    a_forward_catches_up_through_a_destination_of_its_name;
}

pub(crate) fn event(id: &str, version: i64) -> Value {
    json!({ "id": id, "type": "paid", "entity": "order", "version": version })
}

fn run(sekali: &Server, command: &str) -> String {
    sekali
        .start
        .succeeds(&command.split(' ').collect::<Vec<_>>())
}

fn messages(store: &TestStore) -> String {
    store.query(
        "select processing_status, attempts, error_message from webhook_outbox order by inbox_seq",
    )
}

fn only_a_forced_replay_repeats_a_message(store: &TestStore) {
    let (model, sekali) = only_a_forced_replay_repeats(store, Route::Message);
    run(
        &sekali,
        "events replay --source shop --to app --because test --wait",
    );
    settle(store);
    assert_eq!(model.counted(), ["new", "old", "old"]);
}

fn only_a_forced_replay_repeats_a_forward(store: &TestStore) {
    only_a_forced_replay_repeats(store, Route::Forward);
}

fn only_a_forced_replay_repeats(store: &TestStore, route: Route) -> (Model, Server) {
    let model = Model::start();
    let sekali = store.receiver(&model.config(route, SOURCE), "").serve();
    for event in [event("new", 2), event("old", 1), event("old", 1)] {
        post(&sekali, "shop", &event);
        settle(store);
    }
    assert_eq!(model.counted(), ["new", "old"]);
    run(&sekali, "events replay old --force --yes --because test");
    settle(store);
    assert_eq!(model.counted(), ["new", "old", "old"]);
    assert_eq!(model.latest()["order"], "new");
    (model, sekali)
}

fn a_wait_ends_as_a_dead_letter_that_can_be_redriven(store: &TestStore) {
    let model = Model::start();
    model.script("early", "wait", "no customer yet");
    let config = model.config(Route::Message, &format!("{SOURCE}\nwait_for_row = '2s'"))
        + "retry.max_attempts = 1";
    let sekali = store.receiver(&config, "").serve();
    post(&sekali, "shop", &event("early", 1));
    post(&sekali, "shop", &event("other", 2));
    settle(store);
    assert_eq!(
        messages(store),
        "dead_letter|1|count waits: no customer yet\nprocessed|1|ran count, keep"
    );
    assert!(model.heads().len() > 2, "a wait uses up no attempt");
    model.mend();
    run(&sekali, "messages redrive --all --to app");
    settle(store);
    assert_eq!(model.counted(), ["early", "other"]);
    assert_eq!(model.latest()["order"], "other");
}

fn a_message_does_not_outlive_a_change_of_kind(store: &TestStore) {
    let model = Model::start();
    let app = model.config(Route::Message, SOURCE);
    let http = app
        .replace("kind = 'app'", "kind = 'http'")
        .replace("ORDERS_SECRET", "PLAIN_SECRET");
    let serve_http = || {
        store
            .receiver(&http, "")
            .env("PLAIN_SECRET", APPLICATION_SECRET)
            .serve()
    };
    let earlier = serve_http();
    run(&earlier, "destinations pause app");
    drop(earlier);
    let earlier = serve_http();
    post(&earlier, "shop", &event("waiting", 1));
    store.wait_applied();
    drop(earlier);

    let sekali = store.receiver(&app, "").serve();
    run(&sekali, "destinations resume app");
    settle(store);
    assert_has(
        &messages(store),
        "dead_letter|1|the message is from before the destination's kind was changed",
    );
    assert_has(
        &messages(store),
        "`sekali events replay --id waiting --to app",
    );
    run(
        &sekali,
        "events replay --id waiting --to app --because test --wait",
    );
    settle(store);
    assert_eq!(model.counted(), ["waiting"]);
}

fn a_forward_catches_up_through_a_destination_of_its_name(store: &TestStore) {
    let model = Model::start();
    let without = format!("[[source]]\nid = 'shop'\n{SOURCE}");
    let forward = model.config(Route::Forward, SOURCE);
    for (config, event) in [
        (&without, event("missed", 1)),
        (&forward, event("handled", 2)),
    ] {
        let sekali = store.receiver(config, "").serve();
        post(&sekali, "shop", &event);
        settle(store);
    }
    let message = model
        .config(Route::Message, "")
        .replace("to = 'app'", "to = 'forward'")
        .replace("id = 'app'", "id = 'forward'");
    let both = forward + &message[message.find("[[source.effect]]").unwrap()..];
    let sekali = store.receiver(&both, "").serve();
    run(
        &sekali,
        "events replay --source shop --to forward --because test --wait",
    );
    post(&sekali, "shop", &event("meanwhile", 3));
    settle(store);
    assert_eq!(model.counted(), ["handled", "meanwhile", "missed"]);
    assert_eq!(model.latest()["order"], "meanwhile");
}

#[test]
fn imported_keys_and_a_rebuild_run_no_handler() {
    let tables = "create table if not exists kept (id text primary key, event text); \
        create table if not exists seen (event_id text); insert into seen values ('imported');";
    let source = format!("{SOURCE}\n{UPSERT}");
    for route in [Route::Message, Route::Forward] {
        let (store, model) = (TestStore::sqlite(), Model::start());
        let sekali = store
            .receiver(&model.config(route, &source), tables)
            .serve();
        run(&sekali, "import-keys shop --table seen");
        for event in [event("imported", 1), event("new", 3), event("old", 2)] {
            post(&sekali, "shop", &event);
            settle(&store);
        }
        store.run("update kept set event = 'damaged'");
        run(&sekali, "rebuild kept --yes");
        settle(&store);
        assert_eq!(store.query("select event from kept"), "new");
        assert_eq!(model.heads().len(), 2);
        if route == Route::Message {
            run(
                &sekali,
                "events replay --source shop --to app --because test --wait",
            );
            settle(&store);
        }
        assert_eq!(model.counted(), ["new", "old"]);
    }
}

#[test]
fn a_forward_waits_and_is_rejected_as_an_event() {
    let model = Model::start();
    model.script("early", "wait", "no customer yet");
    model.script("wrong", "reject", "unknown plan");
    let sekali =
        Start::new(&model.config(Route::Forward, &format!("{SOURCE}\nretry.max_attempts = 1")))
            .serve();
    for event in [event("early", 1), event("wrong", 2)] {
        Connection::open(sekali.address()).ask("POST /hooks/shop", &[], &event.to_string());
    }
    eventually("one waits, and one is given up", || {
        model.heads().len() > 2 && sekali.status("wrong") == "dead_letter"
    });
    assert_has(
        &run(&sekali, "events show early"),
        "count waits: no customer yet",
    );
    assert_has(
        &run(&sekali, "events show wrong"),
        "count rejected the event: unknown plan",
    );
    model.mend();
    run(&sekali, "events redrive wrong");
    sekali.wait_applied();
    assert_eq!(model.counted(), ["early", "wrong"]);
}

#[test]
fn an_event_is_sent_once_however_many_effects_name_the_application() {
    let (store, model) = (TestStore::sqlite(), Model::start());
    let source =
        format!("{SOURCE}\n[[source.effect]]\nkind = 'message'\nto = 'app'\nwhen = ['paid']");
    let sekali = store
        .receiver(&model.config(Route::Message, &source), "")
        .serve();
    post(&sekali, "shop", &event("one", 1));
    settle(&store);
    assert_eq!(messages(&store), "processed|1|ran count, keep");
}

#[test]
fn an_accepted_variant_runs_and_an_erased_event_does_not() {
    let (store, model) = (TestStore::sqlite(), Model::start());
    let sekali = store
        .receiver(&model.config(Route::Message, SOURCE), "")
        .serve();
    post(&sekali, "shop", &event("same", 1));
    post(&sekali, "shop", &event("same", 2));
    settle(&store);
    assert_eq!(model.counted().len(), 1);
    run(&sekali, "events accept same --variant 1 --yes");
    settle(&store);
    assert_eq!(model.counted().len(), 2);
    assert_eq!(model.heads()[1]["version"], 2);

    model.script("private", "wait", "not yet");
    post(&sekali, "shop", &event("private", 3));
    eventually("it waits", || {
        messages(&store).ends_with("count waits: not yet")
    });
    run(&sekali, "events erase private --yes");
    settle(&store);
    assert!(
        messages(&store)
            .lines()
            .last()
            .unwrap()
            .starts_with("discarded")
    );
    assert_eq!(model.counted().len(), 2);
}

/// The trigger slows admission down until senders queue for it, which makes the relay give way.
#[test]
fn a_reload_and_a_redrive_after_congestion_run_each_handler_once() {
    const SENDERS: usize = 64;
    let (store, model) = (TestStore::sqlite(), Model::start());
    let sekali = store
        .receiver(&model.config(Route::Message, SOURCE), "")
        .serve();
    model.script("0", "reject", "not now");
    post(&sekali, "shop", &event("0", 0));
    settle(&store);
    model.mend();
    store.run("create trigger slow before insert on webhook_inbox begin select hex(randomblob(1000000)); end");
    at_once(SENDERS, |sender| {
        let version = 100 + sender as i64;
        post(&sekali, "shop", &event(&version.to_string(), version))
    });
    sekali.reload();
    run(&sekali, "messages redrive --all --to app");
    settle(&store);
    let versions = std::iter::once(0).chain(100..100 + SENDERS);
    let ids = Vec::from_iter(versions.map(|version| version.to_string()));
    assert_eq!(model.counted(), ids);
    assert_eq!(model.latest()["order"], ids[SENDERS]);
}

#[test]
fn a_reload_can_add_handlers() {
    let model = Model::start();
    let sekali = Start::new(&format!("[[source]]\nid = 'shop'\n{SOURCE}")).serve();
    sekali.reconfigure(&model.config(Route::Message, SOURCE));
    sekali.reload();
    post(&sekali, "shop", &event("new", 2));
    post(&sekali, "shop", &event("old", 1));
    eventually("both are handled", || model.counted() == ["new", "old"]);
    assert_eq!(model.latest()["order"], "new");
}

#[test]
fn a_form_arrives_parsed() {
    for route in [Route::Message, Route::Forward] {
        let (store, model) = (TestStore::sqlite(), Model::start());
        let source = "unsigned = true\nmap.event_id = 'form:id'";
        let sekali = store.receiver(&model.config(route, source), "").serve();
        let form = [("Content-Type", "application/x-www-form-urlencoded")];
        Connection::open(sekali.address()).ask(
            "POST /hooks/shop",
            &form,
            "id=one&text=two%0Alines",
        );
        settle(&store);
        let head = &model.heads()[0];
        assert_eq!(
            head["document"],
            json!({ "id": "one", "text": "two\nlines" })
        );
        assert_eq!(
            (&head["entity"], &head["time"]),
            (&Value::Null, &Value::Null)
        );
    }
}

#[test]
fn a_destination_can_be_tested() {
    let model = Model::start();
    Start::new(&model.config(Route::Message, SOURCE)).succeeds(&["destinations", "test", "app"]);
    assert_eq!(model.heads()[0]["type"], "sekali.test");
}

#[test]
fn sekali_test_stands_in_for_the_handlers() {
    let model = Model::start();
    for route in [Route::Message, Route::Forward] {
        let config = model.config(route, &format!("{SOURCE}\n{UPSERT}"));
        let start = Start::new(&config).file(
            "schema.sql",
            "create table kept (id text primary key, event text);",
        );
        start
            .file("events", format!("{}\n{}", event("a", 1), event("b", 2)))
            .succeeds(&["test", "--database", "sqlite:test.db", "events"]);
    }
    assert!(model.heads().is_empty());
}

#[test]
fn a_plain_forward_marks_a_late_event() {
    let application = Application::answering(0, |_| 200);
    let forward = format!(
        "forward = {{ url = 'http://127.0.0.1:{}/', secret = 'env:PLAIN_SECRET' }}",
        application.port()
    );
    let sekali = Start::new(&format!(
        "[[source]]\nid = 'shop'\nmode = 'sync'\n{SOURCE}\n{forward}"
    ))
    .env("PLAIN_SECRET", APPLICATION_SECRET)
    .serve();
    for version in [2, 1, 3] {
        post(&sekali, "shop", &event(&version.to_string(), version));
    }
    let asked = application.asked();
    let marks = Vec::from_iter(
        asked
            .iter()
            .map(|request| request.get("x-sekali-stale").map(String::as_str)),
    );
    assert_eq!(marks, [None, Some("true"), None]);
}

#[test]
fn settings_that_handlers_cannot_honour_are_refused() {
    let model = Model::start();
    let [message, forward] =
        [Route::Message, Route::Forward].map(|route| model.config(route, SOURCE));
    let effect_with = |line: &str| message.replace("to = 'app'", &format!("to = 'app'\n{line}"));
    for (config, problem) in [
        (
            effect_with("transform = '{id}'"),
            "transform: does not apply to a destination with kind = \"app\"",
        ),
        (effect_with("topic = 'orders'"), "topic: does not apply"),
        (
            message.clone() + "order = 'entity'",
            "order: does not apply",
        ),
        (
            forward.clone() + "final = [422]",
            "a handler raises Reject instead",
        ),
        (message.replace("ORDERS_SECRET", "EMPTY"), "empty"),
        (forward.replace("ORDERS_SECRET", "EMPTY"), "empty"),
    ] {
        assert_has(
            &Start::new(&config).env("EMPTY", " ").fails(&["check"]),
            problem,
        );
    }
}

#[test]
fn the_fourth_revision_is_written_by_init_and_not_demanded_by_check() {
    let shopify = "preset = 'shopify'\nrevision = 4\nsecrets = ['env:ORDERS_SECRET']";
    let start = Start::new(&Model::start().config(Route::Message, shopify));
    assert!(!start.succeeds(&["check"]).contains("old_revision"));
    assert_has(
        &start.succeeds(&["init", "--preset", "shopify", "-"]),
        "\nrevision = 4",
    );
}
