//! An event's messages to one application are never in flight together, since each runs its tasks.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::model::{Route, config_at, settle};
use super::order::{AT, STRIPE, send_as_stripe};
use crate::support::{Application, Server, Shop, TestStore, eventually, now, on_each_store};

on_each_store! {
    a_held_event_gets_its_second_message_after_the_first;
    a_failing_message_does_not_hold_back_the_other;
    a_replay_waits_for_the_message_in_flight;
    a_retry_waits_for_the_replay_in_flight;
}

const PAID: &str = "checkout.session.completed";

#[derive(Default)]
struct Requests {
    /// The ids of the events whose request is not answered yet.
    open: BTreeSet<String>,
    /// The ids of the events that had two requests at once.
    overlapped: Vec<String>,
    /// The event id and `latest_only` of each request that was answered with `done`.
    done: Vec<(String, bool)>,
    holds_answers: bool,
    fails_own_messages: bool,
}

/// An application that answers only when the test lets it.
struct SlowApplication {
    server: Application,
    requests: Arc<Mutex<Requests>>,
}

impl SlowApplication {
    fn start() -> Self {
        let requests = Arc::new(Mutex::new(Requests {
            holds_answers: true,
            ..Requests::default()
        }));
        let shared = requests.clone();
        let server = Application::with_bodies(0, move |asked| {
            let head: Value = serde_json::from_str(asked["body"].lines().next().unwrap()).unwrap();
            if head["action"] == "inspect" || head["type"] != PAID {
                return (200, receipt_with_a_running_task(&head).to_string());
            }

            let id = head["id"].as_str().unwrap().to_owned();
            let is_latest_only = head["latest_only"] == true;
            {
                let mut requests = shared.lock().unwrap();
                if !requests.open.insert(id.clone()) {
                    requests.overlapped.push(id.clone());
                }
            }
            eventually("the answer may be sent", || {
                !shared.lock().unwrap().holds_answers
            });

            let mut requests = shared.lock().unwrap();
            requests.open.remove(&id);
            let mut answer = json!({ "sekali": 1, "key": head["key"], "result": "done" });
            if requests.fails_own_messages && !is_latest_only {
                answer["result"] = "failed".into();
                answer["error"] = json!({ "message": "the mail server is down" });
            } else {
                requests.done.push((id, is_latest_only));
            }
            (200, answer.to_string())
        });
        Self { server, requests }
    }

    fn requests(&self) -> std::sync::MutexGuard<'_, Requests> {
        self.requests.lock().unwrap()
    }
}

/// Answers a command as an application does while a task of the handler `credit` runs.
fn receipt_with_a_running_task(head: &Value) -> Value {
    json!({
        "sekali": 1, "key": head["key"], "result": "done",
        "duplicate": true, "ran": ["credit"], "pending": ["mail"],
        "handlers": [{ "name": "credit", "kind": "each", "source": "shop", "types": [PAID] }],
    })
}

/// Starts a shop whose payments go to a table and to the application. A server gets a second node.
fn shop<'s>(store: &'s TestStore, application: &SlowApplication) -> (Shop<'s>, Option<Server>) {
    let source = format!(
        "{STRIPE}\n[[source.effect]]\nkind = 'upsert'\n# accept: mixed_objects\ntable = 'payments'\n\
         key.id = 'event:entity_id'\ncolumns.currency = '/data/object/currency'\n"
    );
    let config = config_at(application.server.port(), Route::Message, &source)
        .replace("to = 'app'\n", "to = 'app'\nfollow_states = true\n")
        + "timeout = '60s'\nretry = { base = '100ms', cap = '300ms', max_attempts = 1000 }";
    store.run("create table payments (id varchar(100) primary key, currency varchar(3))");

    let shop = Shop::serve(store, store.receiver(&config, ""));
    let is_shared = !store.url.starts_with("sqlite");
    let other_node = if is_shared {
        Some(store.receiver(&config, "").serve())
    } else {
        None
    };
    (shop, other_node)
}

fn pay(shop: &Shop<'_>, number: usize) {
    let session = json!({
        "id": format!("cs_{number}"), "object": "checkout.session", "status": "complete",
        "payment_status": "paid", "currency": "usd",
    });
    let event = json!({
        "id": format!("evt_{number}"), "type": PAID, "created": AT,
        "data": { "object": session },
    });
    send_as_stripe(&shop.server, &event);
}

/// Sends payments that are applied only at a later attempt, which gives each a second message.
fn pay_while_a_column_is_missing(shop: &Shop<'_>, payments: usize) {
    let rename = |from: &str, to: &str| {
        let sql = format!("alter table payments rename column {from} to {to}");
        shop.store.run(&sql);
    };
    rename("currency", "gone");
    (0..payments).for_each(|number| pay(shop, number));
    eventually("the payments are held", || {
        shop.count("webhook_inbox where status_reason = 'effect_failed'") == payments
    });
    rename("gone", "currency");
}

fn wait_for_postponed(shop: &Shop<'_>, application: &SlowApplication, count: usize) {
    eventually("the further messages are postponed", || {
        assert_eq!(application.requests().overlapped, [""; 0]);
        shop.count("webhook_outbox where status_reason = 'waiting_for_message'") == count
    });
}

fn a_held_event_gets_its_second_message_after_the_first(store: &TestStore) {
    let application = SlowApplication::start();
    let (shop, _other_node) = shop(store, &application);

    // Each of them may be in a claim of its own, and a relay has only four claims at a time.
    pay_while_a_column_is_missing(&shop, 3);
    wait_for_postponed(&shop, &application, 3);
    application.requests().holds_answers = false;
    settle(store);

    let requests = application.requests();
    assert_eq!(requests.overlapped, [""; 0]);
    for id in (0..3).map(|number| format!("evt_{number}")) {
        let of_event = requests.done.iter().filter(|(done, _)| *done == id);
        let latest_only = Vec::from_iter(of_event.map(|(_, is_latest_only)| *is_latest_only));
        assert_eq!(latest_only, [false, true], "{id}");
    }
    assert_eq!(shop.count("webhook_outbox where attempts = 1"), 6);
}

fn a_failing_message_does_not_hold_back_the_other(store: &TestStore) {
    let application = SlowApplication::start();
    application.requests().fails_own_messages = true;
    application.requests().holds_answers = false;
    let (shop, _other_node) = shop(store, &application);

    pay_while_a_column_is_missing(&shop, 1);
    eventually("the latest handlers get the event", || {
        application.requests().done == [("evt_0".to_owned(), true)]
    });

    application.requests().fails_own_messages = false;
    settle(store);
    assert_eq!(application.requests().done.len(), 2);
    assert_eq!(application.requests().overlapped, [""; 0]);
}

fn a_replay_waits_for_the_message_in_flight(store: &TestStore) {
    let application = SlowApplication::start();
    let (shop, _other_node) = shop(store, &application);
    pay(&shop, 0);
    eventually("the message is in flight", || {
        !application.requests().open.is_empty()
    });

    shop.succeeds("events replay --id evt_0 --to app --because test");
    eventually("the replay has its messages", || {
        shop.count("webhook_outbox") > 1
    });
    wait_for_postponed(&shop, &application, shop.count("webhook_outbox") - 1);
    application.requests().holds_answers = false;
    settle(store);

    assert_eq!(application.requests().overlapped, [""; 0]);
    assert_eq!(
        application.requests().done.len(),
        shop.count("webhook_outbox")
    );
}

fn a_retry_waits_for_the_replay_in_flight(store: &TestStore) {
    let application = SlowApplication::start();
    application.requests().holds_answers = false;
    let (shop, _other_node) = shop(store, &application);
    pay(&shop, 0);
    settle(store);
    let first = store.query("select seq from webhook_outbox");

    application.requests().holds_answers = true;
    shop.succeeds("events replay --id evt_0 --to app --because test");
    eventually("the replay is in flight", || {
        !application.requests().open.is_empty()
    });
    store.run(&format!(
        "update webhook_outbox set processing_status = 'failed', next_attempt_at = {} where seq = {first}",
        (now() + 1) * 1000
    ));
    eventually("the retry is postponed", || {
        assert_eq!(application.requests().overlapped, [""; 0]);
        let postponed = format!("seq = {first} and status_reason = 'waiting_for_message'");
        shop.count(&format!("webhook_outbox where {postponed}")) == 1
    });

    application.requests().holds_answers = false;
    settle(store);
    assert_eq!(application.requests().overlapped, [""; 0]);
    let sent = application.requests().done.len();
    assert_eq!(sent, shop.count("webhook_outbox") + 1);
}

#[test]
fn a_handlers_replay_leaves_a_running_task_to_its_message() {
    let store = TestStore::sqlite();
    let application = SlowApplication::start();
    let (shop, _) = shop(&store, &application);
    pay(&shop, 0);
    eventually("the message is in flight", || {
        !application.requests().open.is_empty()
    });

    let replay = "events replay --id evt_0 --to app --handler credit --yes --because test";
    shop.succeeds(replay);
    application.requests().holds_answers = false;
    settle(&store);
    assert_eq!(application.requests().done.len(), 1);

    // With no message left, the command is what finishes a pending call.
    shop.succeeds(replay);
    assert_eq!(application.requests().done.len(), 2);
}
