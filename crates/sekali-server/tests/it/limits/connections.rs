//! Request heads and idle connections use a bounded amount of memory and file descriptors.

use super::unfinished_head;
use crate::support::{Connection, ORDERS, Server, Start, assert_lives, eventually, hook, order};

#[test]
fn a_head_has_a_limit_that_can_be_raised() {
    for (setting, is_taken) in [("", false), ("max_head = '256KiB'", true)] {
        let server = Server::start(&format!("[server]\n{setting}\n{ORDERS}"));
        let reply = hook("e", order("o", 1, "new"))
            .header("X-Big", "a".repeat(100_000))
            .send_to(server.address());
        // The answer to a refused head can be lost when the connection is reset.
        assert_eq!(
            reply.map_or(431, |reply| reply.status),
            if is_taken { 202 } else { 431 }
        );
    }
}

#[test]
fn unfinished_heads_count_against_the_budget_and_keep_no_usual_delivery_out() {
    let server = Server::start(&format!(
        "[server]\nmax_in_flight = '1MiB'\nmax_body = '512KiB'\nheader_timeout = '1h'\n{ORDERS}"
    ));
    let large = hook("large", order("o", 1, &"x".repeat(400_000)));
    let is_taken = || {
        large
            .send_to(server.address())
            .is_some_and(|reply| reply.status < 300)
    };
    let heads: Vec<_> = (0..100).map(|_| unfinished_head(&server, 24_000)).collect();
    eventually("the heads have used up the budget", || !is_taken());
    assert_lives(&server, "small");
    drop(heads);
    eventually("it is free again", is_taken);
}

#[test]
fn idle_connections_leave_descriptors_for_everything_else() {
    let start = Start::new(&format!("[server]\nheader_timeout = '1h'\n{ORDERS}"));
    let server = start.with_open_files(128).serve();
    let mut idle: Vec<_> = (0..140)
        .map(|_| Connection::open(server.address()))
        .collect();
    assert_eq!(
        hook("e", order("o", 1, "new"))
            .send_on(&mut idle[0])
            .unwrap()
            .status,
        202
    );
    server.wait_applied();
    assert_eq!(server.internal("/readyz").status, 200);
    assert_eq!(
        server.log().matches("max_connections is lowered").count(),
        1
    );
    assert!(!server.log().contains("could not be accepted"));
}
