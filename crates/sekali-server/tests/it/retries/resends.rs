//! Resending or redriving an event whose effect failed.

use crate::support::{ORDERS, Server, eventually, hook, order, orders_with};

fn start(max_attempts: u32) -> Server {
    let retry =
        format!("retry = {{ base = \"10ms\", cap = \"20ms\", max_attempts = {max_attempts} }}");
    let server = Server::start(&orders_with(&retry));
    server.break_table("orders");
    server
}

fn attempts(server: &Server) -> i64 {
    server.count("select max(attempts) from webhook_inbox", &[])
}

#[test]
fn a_resend_neither_repeats_nor_cancels_a_retry() {
    let server = start(1000);
    let send = || hook("e", order("o-1", 1, "paid")).send(&server).says();
    assert_eq!(send(), "202 accepted");
    for attempt in 1..=3 {
        eventually("the attempt failed", || attempts(&server) >= attempt);
        assert_eq!(send(), "200 duplicate");
    }
    server.mend_table("orders");
    server.wait_applied();
    assert_eq!(server.status("e"), "processed");
    assert_eq!(server.writes("e"), 1);
    assert_eq!(send(), "200 duplicate");
}

#[test]
fn a_resend_does_not_hide_a_dead_letter() {
    let server = start(2);
    let send = || hook("e", order("o-1", 1, "paid")).send(&server).says();
    assert_eq!(send(), "202 accepted");
    eventually("it is given up", || server.status("e") == "dead_letter");
    assert_eq!(send(), "200 duplicate");
    assert_eq!(server.status("e"), "dead_letter", "a resend arms nothing");
    assert_eq!(attempts(&server), 2);
    server.wait_for_metric("sekali_inbox_dead_letters{source=\"orders\"} ", 1.0);
    assert_eq!(
        server.count(
            "select count(*) from webhook_deliveries where outcome = 'duplicate'",
            &[]
        ),
        1
    );
}

#[test]
fn a_redrive_is_not_stopped_as_a_duplicate() {
    let server = Server::start(ORDERS);
    server.edit(
        "create trigger refuse before insert on orders begin select raise(abort, 'not today'); end",
    );
    assert_eq!(
        hook("e", order("o-1", 1, "paid")).send(&server).says(),
        "202 accepted"
    );
    eventually("it is given up", || server.status("e") == "dead_letter");
    server.edit("drop trigger refuse");
    assert!(server.run(&["events", "redrive", "e"]).status.success());
    eventually("it is applied", || server.status("e") == "processed");
    assert_eq!(server.writes("e"), 1);
}
