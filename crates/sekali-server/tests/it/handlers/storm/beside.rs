//! The library for Go cannot see other connections, so only the storm finds a write outside the
//! event's transaction.

use crate::handlers::conformance::receiver;
use crate::handlers::stack::{App, SCHEMA, Stack};
use crate::support::{Kind, Language, TestStore};
use crate::test_command::Ended;

const RESET: &str =
    "delete from ledger; delete from balances; insert into balances values ('a', 0)";
const CHECK: &str = "select amount, (select count(*) from ledger) as entries from balances";

#[test]
#[ignore = "needs Go and PostgreSQL"]
fn a_write_through_the_global_connection_in_go_is_a_fault() {
    let stack = Stack(Language::Go, "database/sql");
    let database = TestStore::on(Kind::Postgres);
    database.run(SCHEMA);
    let app = App::start(stack, &database.url);
    let sekali = receiver(&stack.config(app.port)).serve();

    let storm = |then: &str| {
        let event = serde_json::json!({
            "id": "evt_1", "type": "save", "entity": "a", "at": "2026-01-01T00:00:00Z", "amount": 10, "then": then,
        });
        std::fs::write(sekali.folder().join("events.jsonl"), event.to_string()).unwrap();
        let url = sekali.url("/hooks/shop");
        let name = database.url.rsplit('/').next().unwrap();
        let mut arguments = vec!["storm", &url, "events.jsonl", "--source", "shop"];
        arguments.extend(["--database", &database.url, "--only", "rollback"]);
        arguments.extend(["--destroy", name.split('?').next().unwrap()]);
        arguments.extend(["--reset", RESET, "--check", CHECK]);
        Ended::of(&sekali.start, &arguments)
    };
    storm("").expect(0, &["ok    rollback"]);
    let remedy = "write only in the event's transaction";
    storm("beside").expect(1, &["FAULT rollback", "stays after a rollback", remedy]);
}
