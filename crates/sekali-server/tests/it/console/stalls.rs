//! A receiver that stores events and applies none says so everywhere.

use super::Console;
use crate::support::{ORDERS, assert_has, eventually, hook, order};

#[test]
fn a_stall_is_shown_with_the_databases_error_within_a_minute() {
    const METRIC: &str = "sekali_inbox_stalled{source=\"orders\"}";
    const STALL: &str = "1 event is due and none is being applied";
    assert!(sekali_model::timings::STALLED_AFTER.ms() < 60_000);
    let console = Console::start(ORDERS);
    let server = &console.server;
    server.edit("alter table webhook_entities rename to hidden");
    assert_eq!(hook("e", order("o-1", 1, "paid")).send(server).status, 202);
    eventually("the stall is logged", || server.log().contains(STALL));
    let cookie = console.log_in(&console.token("ops", "operator"));
    for shown in [
        server.log(),
        server.start.fails(&["doctor"]),
        console.page("/", &cookie).text(),
    ] {
        let line = shown.lines().find(|line| line.contains(STALL));
        assert_has(line.unwrap(), "no such table: webhook_entities");
    }
    server.wait_for_metric(METRIC, 1.0);
    assert_eq!(server.internal("/readyz").status, 200);

    server.edit("alter table hidden rename to webhook_entities");
    eventually("the end is logged", || {
        server.log().contains("events are being applied again")
    });
    server.wait_for_metric(METRIC, 0.0);
    assert_eq!(server.writes("e"), 1);
    server.start.succeeds(&["doctor"]);
}
