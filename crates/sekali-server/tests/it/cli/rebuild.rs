//! `rebuild` swaps in a table with a new column while the server runs.

use super::beside;
use crate::support::{ORDERS, Server, hook, order};

#[test]
fn a_new_column_is_filled_from_old_events() {
    let mut server = Server::start(ORDERS);
    let send = |server: &Server, id: &str, version, status| {
        let reply = hook(id, order(id, version, status)).send(server);
        assert_eq!(reply.says(), "202 accepted");
        server.wait_applied();
    };
    for id in ["a", "b"] {
        send(&server, id, 1, "paid");
    }
    server.edit(
        "create table orders_new (entity_id text primary key, status text, occurred text, version bigint, last_event_id text)",
    );
    let columns = "columns = { status";
    let more = "columns = { occurred = { from = \"/occurred_at\", optional = true }, status";
    let config = ORDERS.replacen(columns, more, 1);
    // The new effect needs the column, so it is in both until the swap.
    server.edit("alter table orders add column occurred text");
    server.reconfigure(&config);
    server.restart();
    let rebuild = ["rebuild", "orders", "--into", "orders_new"];
    beside(&server, &["rebuild", "orders", "--into", "nowhere"]).assert(1, "nowhere");
    beside(&server, &rebuild).assert(0, "the rows of 2 entities");
    let occurred = |table: &str| {
        let sql = format!("select occurred from {table} order by entity_id");
        server.column(&sql, &[]).join(" ")
    };
    assert_eq!(occurred("orders"), "- -");
    assert_eq!(
        occurred("orders_new"),
        "2026-01-02T03:04:05Z 2026-01-02T03:04:05Z"
    );
    beside(&server, &[&rebuild[..], &["--swap"]].concat()).assert(0, "orders_old");
    assert!(occurred("orders").starts_with("2026"));
    assert_eq!(occurred("orders_old"), "- -");
    server.edit("update orders set status = 'broken'");
    beside(&server, &["rebuild", "orders"]).assert(0, "the rows of 2 entities");
    assert_eq!(
        server.column("select status from orders", &[]),
        ["paid", "paid"]
    );
    send(&server, "c", 1, "new");
    assert_eq!(
        server.column("select status from orders where entity_id = 'c'", &[]),
        ["new"]
    );
}
