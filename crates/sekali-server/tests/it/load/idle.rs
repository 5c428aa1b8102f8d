//! The database work of a lightly loaded node on SQLite.

use crate::support::steps::POLL;
use crate::support::{ORDERS, Server, eventually, hook, order};

fn send(server: &Server, id: &str, version: i64) {
    assert_eq!(
        hook(id, order("o", version, "paid")).send(server).says(),
        "202 accepted"
    );
}

#[test]
fn sqlite_checkpoints_only_after_its_log_has_grown() {
    let server = Server::start(ORDERS);
    let file = || std::fs::read(server.folder().join("sekali.db")).unwrap();
    let before = file();
    send(&server, "first", 1);
    server.steps.wait_for_next(POLL);
    assert!(file() == before, "a few pages stay in the log");

    for version in 2..150 {
        send(&server, &format!("e-{version}"), version);
    }
    eventually("the log is copied", || file() != before);
}
