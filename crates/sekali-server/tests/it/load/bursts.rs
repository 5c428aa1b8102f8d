//! A burst of events is answered while slow effects are running, and each event is applied once.

use crate::support::{Connection, Server, at_once, eventually, hook, order, orders_with};

/// Keeps the database busy for ever with every order of this status.
const ENDLESS: &str = "create trigger endless before insert on orders when new.status = 'slow' begin \
    select count(*) from (with recursive n(x) as (select 1 union all select x + 1 from n) select x from n); \
    end";

const CONNECTIONS: usize = 50;
const EACH: usize = 10;

/// No effect ends or times out. So an answer that waited for one would never come.
#[test]
fn answers_do_not_wait_for_slow_effects() {
    let source = orders_with("retry = { base = '100ms', cap = '200ms', max_attempts = 100000 }");
    let worker = "[worker]\napply_budget = '20ms'\neffect_timeout = '1h'\nlease = '2h'\n";
    let mut server = Server::start(&format!("{worker}{source}"));
    server.edit(ENDLESS);
    let send = |connection: &mut Connection, id: &str, status: &str| {
        let reply = hook(id, order(id, 1, status)).send_on(connection);
        assert_eq!(reply.expect("an answer").says(), "202 accepted");
    };

    // Once a slow effect has given way, it is known to have run.
    let mut connection = Connection::open(server.address());
    let gave_way = "select count(*) from webhook_attempts a join webhook_inbox i \
        on i.seq = a.inbox_seq where a.reason = 'preempted' and i.event_id glob 'slow-*'";
    let mut slow = 0;
    eventually("a slow effect has given way", || {
        slow += 1;
        send(&mut connection, &format!("slow-{slow}"), "slow");
        server.count(gave_way, &[]) > 0
    });
    at_once(CONNECTIONS, |number| {
        let mut connection = Connection::open(server.address());
        for round in 0..EACH {
            send(&mut connection, &format!("evt-{number}-{round}"), "paid");
        }
    });

    server.kill9();
    server.edit("drop trigger endless");
    server.restart();
    server.wait_applied();
    let once = "select count(*) from (select event_id from order_writes \
        group by event_id having count(*) = 1)";
    assert_eq!(server.count(once, &[]), (CONNECTIONS * EACH + slow) as i64);
}
