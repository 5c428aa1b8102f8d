//! `sekali storm` reports what its check cannot see of the handlers.

use super::SECRET;
use super::stack::{App, SCHEMA, Stack, config};
use crate::storm::with_cache;
use crate::support::{Language, Start, TestStore, assert_has, on_each_store};
use crate::test_command::Ended;

on_each_store! {
    a_failing_after_is_a_fault_and_a_mistyped_type_a_note;
}

const EVENTS: &str = r#"
{"id": "evt_1", "type": "pay", "entity": "a", "at": "2026-01-01T00:00:00Z", "amount": 10, "then": ""}
{"id": "evt_2", "type": "plans", "entity": "a", "at": "2026-01-01T00:00:01Z"}
"#;

fn a_failing_after_is_a_fault_and_a_mistyped_type_a_note(store: &TestStore) {
    let database = TestStore::sqlite();
    database.run(SCHEMA);
    let app = App::start(Stack(Language::Python, "dbapi"), &database.url);
    // No retry of the first storm may reach the second.
    let config = config(app.port).replace(r#""100ms", cap = "300ms""#, r#""1h", cap = "1h""#);
    let prepared = |start: Start| with_cache(start).file("events.jsonl", EVENTS);
    let sekali = prepared(store.receiver(&config, ""))
        .env("SEKALI_APP_SECRET", SECRET)
        .serve();
    let url = sekali.url("/hooks/shop");
    let name = database.url.rsplit('/').next().unwrap();
    let storm = |start: &Start| {
        let reset = "delete from balances; insert into balances values ('a', 0)";
        let mut arguments = vec!["storm", &url, "events.jsonl", "--database", &database.url];
        arguments.extend(["--reset", reset, "--check", "select amount from balances"]);
        arguments.extend(["--destroy", name]);
        arguments.extend("--source shop --only duplicates-1 --html storm.html".split(' '));
        Ended::of(start, &arguments)
    };

    let broken = app.set("broken-after");
    storm(&sekali.start).expect(1, &["ok    calm", "FAULT handlers", "notify failed: "]);
    assert_has(&sekali.start.read("storm.html"), "failed the storm");
    drop(broken);

    // The failed messages of the first storm are still there.
    let typo = "a handler names plan, which may be a typo of plans";
    storm(&sekali.start).expect(0, &["ok    handlers", "ok    duplicates", typo]);

    let elsewhere = prepared(Start::new(&config));
    storm(&elsewhere).expect(0, &["skip  handlers", "could not read their answers"]);
}
