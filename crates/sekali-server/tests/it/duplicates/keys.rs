//! The parts of a deduplication key, and which requests can claim one.

use crate::support::{ORDERS, ORDERS_SECRET, Server, eventually, hook, now, order, orders_with};

const CREATED: &str = r#"{"type":"order.created","entity_id":"o-1","source_version":1}"#;
const UPDATED: &str = r#"{"type":"order.updated","entity_id":"o-1","source_version":2}"#;

#[test]
fn an_id_is_scoped_to_its_source() {
    let second = ORDERS.replace("id = \"orders\"", "id = \"shop\"");
    let server = Server::start(&format!("{ORDERS}{second}"));
    let body = order("o-1", 1, "paid");
    for source in ["orders", "shop"] {
        let hook = hook("e", &body).to(source).secret(ORDERS_SECRET);
        assert_eq!(hook.send(&server).says(), "202 accepted", "{source}");
        assert_eq!(hook.send(&server).says(), "200 duplicate", "{source}");
    }
    assert_eq!(
        server.column("select source from webhook_inbox order by 1", &[]),
        ["orders", "shop"]
    );
}

#[test]
fn another_event_under_a_known_id_is_inconsistent_and_counted() {
    let server = Server::start(ORDERS);
    assert_eq!(hook("e", CREATED).send(&server).says(), "202 accepted");
    assert_eq!(
        hook("e", UPDATED).send(&server).says(),
        "200 rejected_inconsistent_duplicate"
    );
    let line =
        "sekali_deliveries_total{source=\"orders\",outcome=\"rejected_inconsistent_duplicate\"}";
    server.wait_for_metric(line, 1.0);
    let warning = "WARN delivery rejected_inconsistent_duplicate";
    eventually("a warning is logged", || server.log().contains(warning));
    server.wait_applied();
    let version = "select cast(version as text) from orders";
    assert_eq!(
        server.column(version, &[]),
        ["1"],
        "only the first is applied"
    );
}

#[test]
fn the_type_can_be_made_part_of_the_key() {
    let server =
        Server::start(&ORDERS.replace("[source.map]\n", "[source.map]\nscope = \"/type\"\n"));
    assert_eq!(hook("e", CREATED).send(&server).says(), "202 accepted");
    assert_eq!(hook("e", UPDATED).send(&server).says(), "202 accepted");
    assert_eq!(hook("e", UPDATED).send(&server).says(), "200 duplicate");
    server.wait_applied();
    assert_eq!(
        server.column("select cast(version as text) from orders", &[]),
        ["2"]
    );
}

#[test]
fn two_ids_for_one_change_are_two_events_and_one_effect() {
    let server = Server::start(ORDERS);
    let body = order("o-1", 1, "paid");
    assert_eq!(
        hook("e1", &body).timestamp(now() - 1).send(&server).says(),
        "202 accepted"
    );
    server.wait_applied();
    assert_eq!(
        hook("e2", &body).timestamp(now()).send(&server).says(),
        "202 accepted"
    );
    server.wait_applied();
    assert_eq!((server.writes("e1"), server.writes("e2")), (1, 0));
    let sql =
        "select processing_status || ' ' || status_reason from webhook_inbox where event_id = 'e2'";
    assert_eq!(
        server.column(sql, &[]),
        ["ignored_out_of_order equal_version"]
    );
}

#[test]
fn an_unverified_request_claims_nothing() {
    let server = Server::start(ORDERS);
    let forged = hook("e", order("o-1", 9, "stolen")).secret("a-secret-of-a-stranger");
    assert_eq!(forged.send(&server).status, 401);
    assert_eq!(
        hook("e", order("o-1", 1, "paid")).send(&server).says(),
        "202 accepted"
    );
    server.wait_applied();
    assert_eq!(server.column("select status from orders", &[]), ["paid"]);
}

#[test]
fn the_same_body_under_two_ids_is_two_events() {
    let server = Server::start(ORDERS);
    let body = r#"{"entity_id":"o-1","occurred_at":"2026-01-02T03:04:05Z","status":"paid"}"#;
    for (id, time) in [("a", now() - 1), ("b", now())] {
        assert_eq!(
            hook(id, body).timestamp(time).send(&server).says(),
            "202 accepted"
        );
    }
}

#[test]
fn joined_fields_cannot_collide() {
    let config = ORDERS.replace("event_type =", "scope = \"header:X-Scope\"\nevent_type =");
    let server = Server::start(&config);
    for (number, (scope, id)) in [("ab", "c"), ("a", "bc"), ("abc", "")]
        .into_iter()
        .enumerate()
    {
        let id = if id.is_empty() { "d" } else { id };
        let delivery = hook(id, order(&format!("o-{number}"), 1, "paid")).header("X-Scope", scope);
        assert_eq!(
            delivery.send(&server).says(),
            "202 accepted",
            "{scope} {id}"
        );
    }
}

#[test]
fn a_source_that_moves_keeps_its_keys() {
    let mut server = Server::start(ORDERS);
    assert_eq!(
        hook("e", order("o-1", 1, "paid")).send(&server).says(),
        "202 accepted"
    );
    server.reconfigure(&orders_with("path = \"moved\""));
    server.restart();
    let again = hook("e", order("o-1", 1, "paid")).to("moved").send(&server);
    assert_eq!(again.says(), "200 duplicate");
    assert_eq!(hook("e", order("o-1", 1, "paid")).send(&server).status, 404);
}

#[test]
fn tenants_and_sources_do_not_share_ids() {
    let scoped = ORDERS.replace("event_type =", "scope = \"header:X-Scope\"\nevent_type =");
    let other = scoped.replace("id = \"orders\"", "id = \"others\"");
    let server = Server::start(&format!("{scoped}\n{other}"));
    for (number, (source, scope)) in [("orders", "a"), ("orders", "b"), ("others", "a")]
        .into_iter()
        .enumerate()
    {
        let delivery = hook("same", order(&format!("o-{number}"), 1, "paid"));
        let reply = delivery.header("X-Scope", scope).to(source).send(&server);
        assert_eq!(reply.says(), "202 accepted", "{source} {scope}");
    }
    server.wait_applied();
    assert_eq!(server.count("select count(*) from orders", &[]), 3);
}
