//! Leases are released when the process stops.

use crate::support::{Connection, ORDERS, Server, eventually, hook, order};

/// Makes each write of an order take some tens of milliseconds.
const SLOW: &str = "
create trigger order_slow before insert on orders
begin
    select max(i) from (with recursive n(i) as (select 1 union all select i + 1 from n where i < 100000) select i from n);
end;";

#[test]
fn a_stop_in_the_middle_of_a_batch_repeats_nothing() {
    let mut server = Server::start(&format!("[worker]\ncount = 0\n{ORDERS}"));
    server.edit(SLOW);
    let mut connection = Connection::open(server.address());
    for number in 0..200 {
        let id = format!("e{number}");
        let reply = hook(&id, order(&id, 1, "paid")).send_on(&mut connection);
        assert_eq!(reply.expect("an answer").says(), "202 accepted");
    }
    server.reconfigure(ORDERS);
    server.restart();
    let written = "select count(*) from order_writes";
    eventually("work has begun", || server.count(written, &[]) > 0);
    server.terminate();
    assert!(server.wait_ended().success());
    assert!(
        server.count(written, &[]) < 200,
        "everything was done before the stop"
    );
    server.edit("drop trigger order_slow");
    server.restart();
    server.wait_applied();
    assert_eq!(server.count(written, &[]), 200);
    assert_eq!(
        server.count("select max(attempts) from webhook_inbox", &[]),
        1,
        "leases were not released"
    );
}
