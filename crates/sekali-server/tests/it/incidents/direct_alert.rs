//! An outage of the database is reported while it lasts, and is resolved once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::Value;

use crate::support::{
    Application, Database, Kind, Server, Start, TestStore, assert_has, break_writes, eventually,
    hook, mend_writes, order,
};

const SOURCE: &str = "[[source]]\nid = 'orders'\nscheme = 'timestamped'\nsecrets = ['env:ORDERS_SECRET']\nmap.event_id = 'header:X-Webhook-Id'\n";
const TO_FILE: &str = "[[alerts.effect]]\nkind = 'message'\nto = 'log'\n[[destination]]\nid = 'log'\nkind = 'file'\npath = 'alerts.jsonl'\n";
const CHAT_SECRET: &str = "whsec_bm90LWEtcmVhbC1zZWNyZXQtb2YtdGhpcy10ZXN0";
const RAISED: &str = "store_unavailable.raised";
const RESOLVED: &str = "store_unavailable.resolved";

/// Returns a config that sends the alerts about outages to a chat, in the chat's own form.
fn to_chat(chat: &Application) -> String {
    format!(
        "{SOURCE}[[alerts.effect]]\nkind = 'message'\nto = 'chat'\nwhen = ['store_unavailable.*']\ntransform = '{{kind: .type, content: .text}}'\n\
         [[destination]]\nid = 'chat'\nkind = 'http'\n url = 'http://127.0.0.1:{}/'\nsecret = 'file:chat-secret'\n",
        chat.port()
    )
}

/// Lists the types of the alerts that the chat has accepted.
fn accepted(chat: &Application) -> Vec<String> {
    let requests = chat.asked().into_iter();
    let accepted = requests.filter(|request| {
        request
            .get("answered")
            .is_some_and(|status| status == "204")
    });
    let kind = |body: &str| {
        serde_json::from_str::<Value>(body).unwrap()["kind"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    accepted.map(|request| kind(&request["body"])).collect()
}

/// Waits for something while the inbox refuses writes.
/// The node's own probe does not notice this fault, so a sender has to keep trying.
fn while_refused(server: &Server, what: &str, is_true: impl Fn() -> bool) {
    eventually(what, || {
        let reply = hook("e-1", order("o-1", 1, "paid")).send(server);
        assert_eq!(reply.status, 503);
        is_true()
    });
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_crashed_database_is_reported_without_the_queue_on_postgres() {
    let chat = Application::answering(0, |_| 204);
    let mut database = Database::borrow(Kind::Postgres, &["receiver"]);
    let url = format!(
        "url = '{}'\nallow_unsafe_durability = true",
        database.url("receiver")
    );
    let start = Start::new(&to_chat(&chat))
        .store(&url)
        .file("schema.sql", "select 1");
    let _server = start
        .file("chat-secret", CHAT_SECRET)
        .with_short_timings()
        .serve();

    database.crash();
    eventually("the outage is reported", || accepted(&chat) == [RAISED]);
    assert_has(&chat.asked()[0]["body"], "cannot store deliveries");
    assert!(chat.asked()[0].contains_key("webhook-signature"));

    database.resume();
    eventually("its end is reported", || accepted(&chat).len() > 1);
    assert_eq!(accepted(&chat), [RAISED, RESOLVED]);
    let stored = "select event_type from webhook_inbox where event_type like 'store%' order by seq";
    assert_eq!(database.sql(stored).trim(), format!("{RAISED}\n{RESOLVED}"));
}

#[test]
fn a_chat_that_fails_is_tried_again_and_each_outage_is_reported() {
    let answer = Arc::new(AtomicU16::new(500));
    let shared = answer.clone();
    let chat = Application::answering(0, move |_| shared.load(Ordering::SeqCst));
    let store = TestStore::sqlite();
    let server = store
        .receiver(&to_chat(&chat), "")
        .file("chat-secret", CHAT_SECRET)
        .with_short_timings()
        .serve();

    store.run(&break_writes(store.kind, "webhook_inbox"));
    while_refused(&server, "the chat is tried", || {
        server.log().contains("alert.send_failed")
    });
    answer.store(204, Ordering::SeqCst);
    while_refused(&server, "it is tried again", || accepted(&chat) == [RAISED]);
    store.run(&mend_writes(store.kind, "webhook_inbox"));
    eventually("the end is reported", || {
        accepted(&chat) == [RAISED, RESOLVED]
    });

    // The pause between two stored alerts of one condition must not hold back the end of this
    // outage.
    store.run(&break_writes(store.kind, "webhook_inbox"));
    while_refused(&server, "the next outage is reported", || {
        accepted(&chat).len() == 3
    });
    store.run(&mend_writes(store.kind, "webhook_inbox"));
    eventually("its end is reported", || accepted(&chat).len() > 3);
    assert_eq!(accepted(&chat), [RAISED, RESOLVED, RAISED, RESOLVED]);
}

#[test]
fn another_kind_of_destination_learns_of_the_outage_afterwards() {
    let chat = Application::answering(0, |_| 204);
    let store = TestStore::sqlite();
    let config = format!("{}{TO_FILE}", to_chat(&chat));
    let server = store
        .receiver(&config, "")
        .file("chat-secret", CHAT_SECRET)
        .with_short_timings()
        .serve();
    let logged =
        || std::fs::read_to_string(server.folder().join("alerts.jsonl")).unwrap_or_default();

    store.run(&break_writes(store.kind, "webhook_inbox"));
    while_refused(&server, "the outage is reported", || {
        accepted(&chat) == [RAISED]
    });
    assert_eq!(logged(), "");

    store.run(&mend_writes(store.kind, "webhook_inbox"));
    eventually("the end is logged", || logged().contains(RESOLVED));
    assert_has(&logged(), RAISED);
}
