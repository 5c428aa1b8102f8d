//! Missing and overlong event ids.

use crate::support::{ORDERS, Server, hook, order};

fn answer(server: &Server, id: &str) -> String {
    hook(id, order("o-1", 1, "paid")).send(server).says()
}

#[test]
fn deliveries_without_an_id_are_refused_and_share_no_key() {
    const REFUSED: &str = "400 rejected_malformed event_id_missing";
    let server = Server::start(ORDERS);
    for entity in ["o-1", "o-1", "o-2"] {
        let body = order(entity, 1, "paid");
        let missing = hook("e", &body).without("X-Webhook-Id");
        assert_eq!(missing.send(&server).says(), REFUSED);
        for id in ["", "   ", " \t "] {
            assert_eq!(hook(id, &body).send(&server).says(), REFUSED, "{id:?}");
        }
    }
    assert_eq!(server.count("select count(*) from webhook_inbox", &[]), 0);
}

#[test]
fn ids_have_a_limit_and_are_never_truncated() {
    let server = Server::start(ORDERS);
    let longest = "i".repeat(255);
    assert_eq!(answer(&server, &longest), "202 accepted");
    assert_eq!(answer(&server, &longest), "200 duplicate");
    for len in [256, 300, 3000, 7000] {
        let says = answer(&server, &"i".repeat(len));
        assert_eq!(says, "400 rejected_malformed event_id_too_long", "{len}");
    }
    for end in ["a", "b"] {
        let id = format!("{longest}{}", end.repeat(45));
        assert_eq!(
            answer(&server, &id),
            "400 rejected_malformed event_id_too_long"
        );
    }
    assert_eq!(
        server.column("select event_id from webhook_inbox", &[]),
        [longest]
    );
}
