//! Events that the application refuses, or that it accepts while their effects fail.

use super::{APPLICATION_SECRET, CACHING, PATIENT, answer, event, scripted};
use crate::payments::{SECRET, send};
use crate::support::{Server, TestStore, assert_has, on_each_store};

on_each_store! {
    only_listed_refusals_are_final_and_those_can_be_redriven: rule;
    a_success_is_kept_although_effects_fail: rule;
    a_final_refusal_is_not_asked_again_while_its_event_waits: rule;
}

fn serve(store: &TestStore, port: u16, finals: &str) -> Server {
    const EFFECT: &str = "[[source.effect]]\nkind = 'sql'\norder = 'none'\nstatements = ['insert into ledger values (:id)']\nparameters.id = '/id'";
    let config = CACHING
        .replace(
            "url = \"http://127.0.0.1:8000",
            &format!(" url = \"http://127.0.0.1:{port}"),
        )
        .replace("mode = \"sync\"", &format!("mode = \"sync\"\n{PATIENT}"))
        .replace("# final = [422]", finals);
    store
        .receiver(
            &(config + EFFECT),
            "create table if not exists ledger (id varchar(9) primary key)",
        )
        .env("GATEWAY_WEBHOOK_SECRET", SECRET)
        .env("APPLICATION_SECRET", APPLICATION_SECRET)
        .serve()
}

fn only_listed_refusals_are_final_and_those_can_be_redriven(store: &TestStore) {
    let answers = [
        ("400 Bad", "bug"),
        ("200 OK", "mended"),
        ("422 No", "refused"),
        ("200 OK", "after all"),
    ];
    let (port, application) = scripted(answers.map(|(status, body)| answer(status, body)).into());
    let server = serve(store, port, "final = [422]");
    assert_eq!(
        send(&server, &event("a")).says(),
        "503 failed forward_failed"
    );
    assert_eq!(send(&server, &event("a")).text(), "mended");
    for _ in 0..2 {
        assert_eq!(send(&server, &event("evt_b")).text(), "refused");
    }
    assert_has(
        &server
            .start
            .succeeds(&["events", "list", "--reason", "message_refused"]),
        "evt_b",
    );
    assert_has(
        &server
            .start
            .succeeds(&["events", "redrive", "--reason", "message_refused"]),
        "1 event",
    );
    store.wait_applied();
    // A second run of the effect would have violated the primary key.
    assert_eq!(send(&server, &event("evt_b")).text(), "after all");
    assert_eq!(store.query("select id from ledger order by 1"), "a\nevt_b");
    application.join().unwrap();
}

fn a_success_is_kept_although_effects_fail(store: &TestStore) {
    let (port, application) = scripted(vec![answer("200 OK", "first"), answer("200 OK", "second")]);
    let server = serve(store, port, "");
    store.run("insert into ledger values ('e')");
    assert_eq!(send(&server, &event("e")).outcome(), "dead_letter");
    store.run("delete from ledger");
    assert_eq!(send(&server, &event("e")).text(), "first");
    assert_eq!(store.query("select id from ledger"), "e");

    store.run("delete from ledger");
    server.start.succeeds(&[
        "events",
        "replay",
        "e",
        "--force",
        "--yes",
        "--because",
        "a replay asks again",
    ]);
    store.wait_applied();
    assert_eq!(send(&server, &event("e")).text(), "second");
    application.join().unwrap();
}

fn a_final_refusal_is_not_asked_again_while_its_event_waits(store: &TestStore) {
    store.run("create table accounts (id varchar(9) primary key); \
         create table ledger (id varchar(9) primary key, foreign key (id) references accounts (id))");
    // A second call would find no application.
    let (port, application) = scripted(vec![answer("422 No", "refused")]);
    let server = serve(store, port, "final = [422]");
    send(&server, &event("a"));
    application.join().unwrap();
    store.run("insert into accounts values ('a')");
    store.wait_applied();
    assert_eq!(store.query("select id from ledger"), "a");
    assert_eq!(send(&server, &event("a")).text(), "refused");
}
