//! Failures, bulk actions and destinations, used through the forms that the pages show.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use super::{ADMIN, Console};
use crate::support::{
    Application, ORDERS, TestStore, assert_has, eventually, hook, now_ms, on_each_store, order,
};

const SCHEMA: &str = "create table if not exists orders (entity_id varchar(50) primary key, status varchar(50), \
    version bigint, last_event_id varchar(50)";
const CHECKS: &str =
    ", constraint is_known check (status not like 'odd%'), constraint is_early check (version < 9)";

on_each_store! {
    a_retry_takes_exactly_what_was_counted;
    messages_are_listed_retried_and_replayed;
}

/// An operator's session with a receiver that delivers every order to an application.
struct Operator {
    console: Console,
    cookie: String,
    answer: Arc<AtomicU16>,
}

impl Operator {
    fn start(store: &TestStore, answer: u16) -> Self {
        Self::with_headers(store, answer, "")
    }

    /// Starts with header lines that every answer of the application has.
    fn with_headers(store: &TestStore, answer: u16, headers: &'static str) -> Self {
        let answer = Arc::new(AtomicU16::new(answer));
        let shared = answer.clone();
        let status = move |_: &_| (shared.load(Ordering::SeqCst), String::new());
        let port = Application::with_headers(0, headers, status).port();

        let config = format!(
            "{ORDERS}\n[[source.effect]]\nkind = \"message\"\nto = \"there\"\n[[destination]]\nid = \"there\"\n\
             retry = {{ base = \"24h\", cap = \"24h\", max_attempts = 5 }}\nkind = \"http\"\n \
             url = \"http://127.0.0.1:{port}/\"\nsecret = \"env:APPLICATION_SECRET\"\n{ADMIN}"
        );
        let server = store
            .receiver(&config, &format!("{SCHEMA}{CHECKS});"))
            .env(
                "APPLICATION_SECRET",
                "whsec_bm90LWEtcmVhbC1zZWNyZXQtZm9yLXRlc3Rz",
            )
            .serve();

        let console = Console {
            address: server.admin_address(),
            server,
        };
        let cookie = console.log_in(&console.token("ada", "operator"));
        Self {
            console,
            cookie,
            answer,
        }
    }

    fn send(&self, id: &str, version: i64, status: &str) {
        assert_eq!(
            hook(id, order(id, version, status))
                .send(&self.console.server)
                .status,
            202
        );
    }

    /// Returns a page once it has a text.
    fn wait_for(&self, path: &str, text: &str) -> String {
        let mut page = String::new();
        eventually(&format!("{path} says {text}"), || {
            let reply = self.console.page(path, &self.cookie);
            page = reply.text();
            assert_eq!(reply.status, 200, "{page}");
            page.contains(text)
        });
        page
    }

    /// Sends the form that has a button, and returns the path that follows.
    fn press(&self, page: &str, label: &str) -> String {
        let (before, _) = page.split_once(&format!(">{label}</button>")).expect(page);
        let (_, form) = before.rsplit_once("<form").unwrap();
        let mut body = form_urlencoded::Serializer::new(String::new());
        for input in form.split("type=\"hidden\"").skip(1) {
            body.append_pair(attribute(input, "name"), attribute(input, "value"));
        }
        let request = format!("POST {}", attribute(form, "action"));
        let reply = self.console.ask(
            &request,
            &[("Cookie", &self.cookie)],
            &body.append_pair("why", "fixed").finish(),
        );
        if reply.status == 200 {
            return self.press(&reply.text(), "Run them again");
        }
        assert_eq!(reply.status, 303, "{}", reply.text());
        reply.header("location").unwrap().to_owned()
    }
}

fn attribute<'h>(html: &'h str, name: &str) -> &'h str {
    let (_, rest) = html.split_once(&format!(" {name}=\"")).unwrap();
    rest.split('"').next().unwrap()
}

fn a_retry_takes_exactly_what_was_counted(store: &TestStore) {
    let mut ada = Operator::start(store, 204);
    for (id, version, status) in [
        ("a", 1, "oddly"),
        ("b", 2, "oddest"),
        ("c", 9, "paid"),
        ("gone", 9, "paid"),
    ] {
        ada.send(id, version, status);
    }
    store.wait_applied();
    store.run("delete from webhook_payloads where seq in (select seq from webhook_inbox where event_id = 'gone')");
    let groups = ada.wait_for("/failures?source=orders", "4 events, 2 causes");
    assert_has(&groups, "1 cannot be retried");
    assert!(!groups.contains("oddest"), "{groups}");
    let odd = groups
        .split("href=\"")
        .find(|link| link.contains("group="))
        .unwrap();
    let odd = odd.split('"').next().unwrap().replace("&amp;", "&");
    let listed = ada.wait_for(&odd, "Newest first");
    assert_ne!(listed.contains(">b</a>"), listed.contains(">c</a>"));
    let list = ada.wait_for("/events?status=dead_letter&since=1h", "Retry 3");
    ada.send("late", 1, "odder");
    store.wait_applied();
    ada.wait_for(
        &ada.press(&list, "Retry 3"),
        "0 changed, 0 unchanged, 3 failed",
    );

    store.run(&format!("drop table orders; {SCHEMA})"));
    let outcome = ada.press(&groups, "Retry 2");
    assert_eq!(ada.press(&groups, "Retry 2"), outcome, "a double click");
    ada.wait_for(&outcome, "2 changed, 0 unchanged, 0 failed");
    ada.wait_for("/replays?source=orders", "2 events can be replayed");

    ada.console.server.restart();
    ada.console.address = ada.console.server.admin_address();
    assert!(
        !ada.wait_for(&outcome, "2 changed, 0 unchanged, 0 failed")
            .contains("data-refresh")
    );
}

fn messages_are_listed_retried_and_replayed(store: &TestStore) {
    let ada = Operator::start(store, 503);
    ada.wait_for("/destinations", "nothing sent yet");
    for id in ["a", "b", "c"] {
        ada.send(id, 1, "paid");
    }
    let page = ada.wait_for(
        "/destinations/there?status=received",
        "Try 3 failed messages now",
    );
    assert_has(&ada.wait_for("/destinations", ">unreachable<"), "503");
    ada.answer.store(410, Ordering::SeqCst);
    ada.wait_for(
        &ada.press(&page, "Try 3 failed messages now"),
        "0 changed, 0 unchanged, 3 failed",
    );
    assert_has(
        &ada.wait_for("/failures", "3 events, 1 cause"),
        "Destination <a",
    );
    ada.answer.store(204, Ordering::SeqCst);
    for (label, outcome) in [
        ("Try now", "1 changed, 0 unchanged, 0 failed"),
        ("Retry 2 dead letters", "2 changed, 0 unchanged, 0 failed"),
    ] {
        let page = ada.wait_for("/destinations/there", label);
        ada.wait_for(&ada.press(&page, label), outcome);
    }
    assert_has(
        &ada.wait_for("/destinations/there", ">reachable<"),
        ">c</a>",
    );

    let preview = ada.wait_for("/replays?source=orders&destination=there", "3 events will");
    ada.send("late", 1, "paid");
    store.wait_applied();
    assert_has(
        &ada.wait_for(&ada.press(&preview, "Replay"), ">finished<"),
        "3 changed, 0 unchanged, 0 failed",
    );
}

#[test]
fn try_now_does_not_wait_for_the_circuit_breaker() {
    let store = TestStore::sqlite();
    let ada = Operator::with_headers(&store, 503, "Retry-After: 60\r\n");
    // Five failures start a pause of a minute.
    let mut pause_ends_ms = 0;
    for count in 1..=5 {
        pause_ends_ms = now_ms() + 60_000;
        ada.send(&format!("e-{count}"), 1, "paid");
        ada.wait_for("/destinations/there", &format!("Try {count} failed"));
    }
    ada.answer.store(204, Ordering::SeqCst);
    ada.press(&ada.wait_for("/destinations/there", "Try now"), "Try now");
    let delivered = "select count(*) from webhook_outbox where processing_status = 'processed'";
    eventually("the message is delivered", || store.query(delivered) != "0");
    assert!(now_ms() < pause_ends_ms, "it came only after the pause");
}

#[test]
fn a_replay_with_an_unreadable_filter_is_paused() {
    let store = TestStore::sqlite();
    let ada = Operator::start(&store, 204);
    ada.send("a", 1, "paid");
    store.wait_applied();
    store.run(
        "insert into webhook_replays (id, started_by, reason, filter, forced, per_second, status, next_seq, end_seq, \
         started_at, due_at) values ('r', 'ada', 'why', '{\"region\":\"x\"}', 1, 10, 'paused', 0, 9, 0, 0)",
    );
    ada.press(&ada.wait_for("/replays/r", "Resume"), "Resume");
    ada.wait_for("/replays/r", ">paused<");
    assert_eq!(
        store.query("select next_seq, replayed from webhook_replays"),
        "0|0"
    );
}
