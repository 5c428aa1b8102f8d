//! Synchronous sources, which apply an event before they answer. Ordering and deduplication work as
//! for other sources, and a late or duplicate event is not an error.

mod races;

use crate::support::{ORDERS, Server, eventually, hook, now, order, orders_with};

/// Makes the orders source synchronous.
fn waiting(config: &str) -> String {
    config.replace("id = \"orders\"", "id = \"orders\"\nmode = \"sync\"")
}

/// Sends an event that has to be answered with success.
fn send(server: &Server, id: &str, body: impl AsRef<[u8]>) -> String {
    let reply = hook(id, body).send(server);
    assert_eq!(reply.status, 200, "{id}: {}", reply.says());
    reply.says()
}

fn state(server: &Server, entity: &str) -> String {
    let sql = "select status from orders where entity_id = ?";
    server.column(sql, &[&entity]).join(",")
}

#[test]
fn versions_decide_in_every_order_of_arrival() {
    let server = Server::start(&waiting(ORDERS));
    for (entity, events, expected) in [
        (
            "late-create",
            &[("updated", "2"), ("created", "1")][..],
            "v2",
        ),
        (
            "text",
            &[("created", "\"9674\""), ("updated", "\"10008\"")],
            "v\"10008\"",
        ),
        (
            "no-float",
            &[
                ("updated", "9007199254740993"),
                ("created", "9007199254740992"),
            ],
            "v9007199254740993",
        ),
        (
            "deleted",
            &[("created", "1"), ("deleted", "5"), ("updated", "4")],
            "",
        ),
        (
            "back",
            &[
                ("created", "1"),
                ("deleted", "5"),
                ("updated", "4"),
                ("created", "6"),
            ],
            "v6",
        ),
    ] {
        for (number, (event_type, version)) in events.iter().enumerate() {
            let status = version.replace('"', "\\\"");
            let body = format!(
                r#"{{"type":"order.{event_type}","entity_id":"{entity}","source_version":{version},"status":"v{status}"}}"#
            );
            send(&server, &format!("{entity}-{number}"), body);
        }
        assert_eq!(state(&server, entity), expected, "{entity}");
    }
}

#[test]
fn times_decide_if_there_are_no_versions() {
    let server = Server::start(&waiting(
        &ORDERS.replace("version = \"/source_version\"\n", ""),
    ));
    let at = |entity: &str, time: &str, status: &str| {
        format!(r#"{{"entity_id":"{entity}","occurred_at":"{time}","status":"{status}"}}"#)
    };
    // In one second the ids decide, whatever came first.
    for (number, order) in [
        [1, 2, 3],
        [1, 3, 2],
        [2, 1, 3],
        [2, 3, 1],
        [3, 1, 2],
        [3, 2, 1],
    ]
    .iter()
    .enumerate()
    {
        let entity = format!("tick-{number}");
        for place in order {
            let body = at(&entity, "2026-01-02T03:04:05Z", &format!("s{place}"));
            send(&server, &format!("{entity}-{place}"), body);
        }
        assert_eq!(state(&server, &entity), "s3", "{order:?}");
    }
    // Times are compared as instants, whatever their offset.
    let (early, late) = ("2026-01-01T00:30:00+03:00", "2026-01-01T00:00:00Z");
    for (entity, times) in [("a", [early, late]), ("b", [late, early])] {
        for time in times {
            send(
                &server,
                &format!("{entity}-{}", time.len()),
                at(entity, time, time),
            );
        }
        assert_eq!(state(&server, entity), late);
    }
}

#[test]
fn late_and_duplicate_events_are_not_errors() {
    let server = Server::start(&waiting(ORDERS));
    assert_eq!(
        send(&server, "newest", order("o", 100, "paid")),
        "200 processed"
    );
    for number in 0..20 {
        let id = format!("late-{}", number % 7);
        send(&server, &id, order("o", 1 + number % 7, "old"));
    }
    assert_eq!(
        (state(&server, "o").as_str(), server.writes("newest")),
        ("paid", 1)
    );
}

#[test]
fn a_reserialized_retry_gets_the_stored_answer_and_other_content_does_not() {
    const FIRST: &str = r#"{"entity_id":"o-1","source_version":1,"x":1}"#;
    let server = Server::start(&waiting(&orders_with("volatile = [\"/attempt\"]")));
    let first = hook("e", FIRST).send(&server);
    assert_eq!(first.says(), "200 processed");
    for same in [
        FIRST,
        "{ \"x\": 1,\n  \"source_version\": 1, \"entity_id\": \"o-1\" }",
        r#"{"entity_id":"o-1","source_version":1,"x":1,"attempt":2}"#,
    ] {
        assert_eq!(hook("e", same).send(&server).text(), first.text(), "{same}");
    }
    let other = r#"{"entity_id":"o-1","source_version":1,"x":1.0}"#;
    assert_eq!(
        send(&server, "e", other),
        "200 rejected_inconsistent_duplicate"
    );
    assert_eq!(server.writes("e"), 1);
}

#[test]
fn an_id_is_scoped_to_its_source() {
    let second = ORDERS.replace("id = \"orders\"", "id = \"shop\"\nmode = \"sync\"");
    let server = Server::start(&format!("{}{second}", waiting(ORDERS)));
    for (source, version) in [("orders", 1), ("shop", 2)] {
        let hook = hook("e", order("o-1", version, "paid")).to(source);
        for _ in 0..2 {
            assert_eq!(hook.send(&server).says(), "200 processed", "{source}");
        }
    }
    assert_eq!(server.writes("e"), 2);
}

#[test]
fn a_resend_revives_a_dead_letter() {
    let hasty = "mode = \"sync\"\nretry = { base = \"10ms\", cap = \"10ms\", max_attempts = 3 }";
    let server = Server::start(&waiting(ORDERS).replace("mode = \"sync\"", hasty));
    server.break_table("orders");
    let paid = hook("e", order("o-1", 1, "paid"));
    assert_eq!(paid.send(&server).says(), "503 failed effect_failed");
    eventually("it is given up", || server.status("e") == "dead_letter");
    server.mend_table("orders");
    assert_eq!(paid.send(&server).says(), "200 processed");
    assert_eq!(server.writes("e"), 1);
}

#[test]
fn each_situation_has_its_answer() {
    let limits = "[server]\nmax_body = \"1KiB\"\n";
    let server = Server::start(&format!("{limits}{}", waiting(ORDERS)));
    server.edit(
        "create trigger never before insert on orders when new.status = 'never' \
         begin select raise(abort, 'not this one'); end",
    );
    let (known, a_moment_ago, long_ago) = (order("o-1", 1, "paid"), now() - 9, now() - 86_400);
    let other = order("o-2", 1, "paid");
    for (what, sent, expected) in [
        ("new", hook("e", &known), "200 processed"),
        (
            "given up",
            hook("never", order("o-3", 1, "never")),
            "200 dead_letter constraint",
        ),
        (
            "a late retry",
            hook("e", &known).timestamp(long_ago),
            "200 processed",
        ),
        (
            "late and new",
            hook("f", &known).timestamp(long_ago),
            "400 rejected_timestamp",
        ),
        (
            "first",
            hook("g", &other).timestamp(a_moment_ago),
            "200 processed",
        ),
        (
            "replayed",
            hook("h", &other).timestamp(a_moment_ago),
            "200 rejected_replay",
        ),
        (
            "forged",
            hook("i", &known).secret("another-secret-of-nobody"),
            "401 rejected_signature",
        ),
        ("unusable", hook("j", "{"), "400 rejected_malformed"),
        (
            "too large",
            hook("k", " ".repeat(1025)),
            "413 rejected_too_large",
        ),
        ("to nobody", hook("l", &known).to("nobody"), "404"),
    ] {
        let says = sent.send(&server).says();
        assert!(says.starts_with(expected), "{what}: {says}");
    }
}

#[test]
fn an_event_that_cannot_be_stored_in_time_is_refused() {
    let limit = "[server]\nanswer_within = \"100ms\"\n";
    let server = Server::start(&format!("{limit}{}", waiting(ORDERS)));
    let lock = server.lock();
    let reply = hook("m", order("o-4", 1, "paid")).send(&server);
    assert_eq!(reply.says(), "503 unavailable store_unavailable");
    assert!(reply.header("retry-after").is_some());
    drop(lock);
}

#[test]
fn a_sender_over_the_limit_is_asked_to_retry() {
    let slowly = "mode = \"sync\"\nrate_limit = { per_second = 1, burst = 1 }";
    let server = Server::start(&waiting(ORDERS).replace("mode = \"sync\"", slowly));
    let mut ids = (0..).map(|number| format!("e{number}"));
    let mut send = || {
        hook(&ids.next().unwrap(), order("o", 1, "paid"))
            .send(&server)
            .says()
    };
    assert_eq!(send(), "200 processed");
    eventually("it is throttled", || send().starts_with("429 throttled"));
}
