//! A wrong secret is seen at once.

use super::Console;
use crate::support::{ORDERS, assert_has, eventually, hook, order};

#[test]
fn wrong_signatures_are_shown_until_a_delivery_verifies() {
    const SUSPICION: &str = "orders: 5 of 5 deliveries had a wrong signature";
    let console = Console::start(ORDERS);
    let (server, delivery) = (&console.server, hook("e", order("o-1", 1, "paid")));
    for _ in 0..5 {
        assert_eq!(
            delivery
                .clone()
                .secret("a-fake-secret-of-the-test-mode")
                .send(server)
                .status,
            401
        );
    }
    eventually("it is logged", || server.log().contains(SUSPICION));
    let cookie = console.log_in(&console.token("ops", "reader"));
    for shown in [
        server.log(),
        server.start.succeeds(&["doctor"]),
        console.page("/", &cookie).text(),
    ] {
        for part in [SUSPICION, "sekali verify", "keep_rejected"] {
            assert_has(&shown, part);
        }
    }
    assert_eq!(delivery.send(server).status, 202);
    assert!(
        !server
            .start
            .succeeds(&["doctor"])
            .contains("wrong signature")
    );
}
