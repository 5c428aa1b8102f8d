//! Bulk commands say how many events they affect, and how they ended.

use super::{at_terminal, beside};
use crate::support::{Server, hook, order, orders_with};

fn with_dead_letters() -> Server {
    let server = Server::start(&orders_with(
        "retry = { base = '10ms', cap = '10ms', max_attempts = 1 }",
    ));
    server.break_table("orders");
    for id in ["a", "b"] {
        assert_eq!(hook(id, order(id, 1, "paid")).send(&server).status, 202);
    }
    server.wait_applied();
    server
}

#[test]
fn an_unfiltered_redrive_stops_only_at_a_terminal() {
    let server = with_dead_letters();
    at_terminal(&server, "events redrive").assert(1, "2 dead letters of all sources; add --all");
    assert_eq!(server.count("select count(*) from webhook_audit", &[]), 0);
    at_terminal(&server, "events redrive --all").assert(0, "");
    server.wait_applied();
    let ran = beside(&server, &["events", "redrive", "--json"]);
    ran.assert(0, "add --all");
    assert_eq!(ran.json()["count"], 2);
}

#[test]
fn a_replay_waits_for_its_outcome() {
    let server = with_dead_letters();
    let all = ["events", "replay", "--because", "test", "--wait"];
    beside(&server, &all).assert(1, "0 changed, 0 unchanged, 2 failed");
    beside(&server, &["events", "replay", "a", "--wait"])
        .assert(1, "0 changed, 0 unchanged, 1 failed");
    server.mend_table("orders");
    beside(&server, &all).assert(0, "2 changed, 0 unchanged, 0 failed");
}
