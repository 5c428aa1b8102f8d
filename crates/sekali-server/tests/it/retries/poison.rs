//! Events that always fail, and payloads that cannot be read back.

use crate::support::{Server, eventually, hook, order, orders_with};

const RETRY: &str = "retry = { base = \"10ms\", cap = \"20ms\", max_attempts = 3 }";

/// Stores one event about `poison` and a hundred about other entities, without applying any.
fn received() -> Server {
    let server = Server::start(&without_workers());
    for number in 0..=100 {
        let (id, entity) = match number {
            0 => ("poison".to_owned(), "poison".to_owned()),
            _ => (format!("e{number}"), format!("o-{number}")),
        };
        let reply = hook(&id, order(&entity, 1, "paid")).send(&server);
        assert_eq!(reply.says(), "202 accepted");
    }
    server
}

fn without_workers() -> String {
    format!("{}\n[worker]\ncount = 0\n", orders_with(RETRY))
}

/// Starts the workers. Checks that `poison` becomes a dead letter and the others succeed at their
/// first attempt.
fn assert_only_poison_fails(server: &mut Server, further_effect: &str) {
    server.reconfigure(&format!("{}\n{further_effect}", orders_with(RETRY)));
    server.restart();
    let others = "select count(*) from webhook_inbox where processing_status = 'processed'";
    eventually("the others are applied", || {
        server.count(others, &[]) == 100
    });
    let retried = "select count(*) from webhook_inbox where event_id <> 'poison' and attempts > 1";
    assert_eq!(server.count(retried, &[]), 0, "the others failed with it");
    eventually("the poison is given up", || {
        server.status("poison") == "dead_letter"
    });
    let written = "select count(*) from order_writes";
    assert_eq!(server.count(written, &[]), 100, "each of the others once");
    let reply = hook("after", order("after", 1, "paid")).send(server);
    assert_eq!(reply.says(), "202 accepted");
    eventually("the worker lives", || server.status("after") == "processed");
}

fn poison(server: &Server, column: &str) -> String {
    let sql = format!("select cast({column} as text) from webhook_inbox where event_id = 'poison'");
    server.column(&sql, &[]).join(",")
}

#[test]
fn a_row_that_the_database_refuses_fails_alone_and_at_once() {
    let mut server = received();
    server.edit(
        "create trigger order_refused before insert on orders when new.entity_id = 'poison'
        begin select raise(abort, 'no poison here'); end",
    );
    assert_only_poison_fails(&mut server, "");
    assert_eq!(poison(&server, "status_reason"), "constraint");
    assert_eq!(poison(&server, "attempts"), "1");
    let error = poison(&server, "error_message");
    assert!(error.contains("no poison here"), "{error}");
}

#[test]
fn an_event_that_fails_every_time_is_given_up_after_its_last_attempt() {
    let mut server = received();
    // Only the poison has a timeout that it can reach.
    let endless = "[[source.effect]]\nkind = 'sql'\norder = 'none'\ntimeout = '100ms'\ncondition = '.entity_id == \"poison\"'\n\
        statements = ['''insert into order_writes select 'never', 'never' where (with recursive n(i) as \
        (select 1 union all select i + 1 from n) select max(i) from n) = 0''']";
    assert_only_poison_fails(&mut server, endless);
    assert_eq!(poison(&server, "status_reason"), "effect_timeout");
    assert_eq!(poison(&server, "attempts"), "3");
    assert_ne!(poison(&server, "error_message"), "-");
    let attempts = "select a.status from webhook_attempts a join webhook_inbox i on i.seq = a.inbox_seq \
        where i.event_id = 'poison' order by a.id";
    assert_eq!(
        server.column(attempts, &[]),
        ["failed", "failed", "dead_letter"]
    );
    server.wait_for_metric("sekali_inbox_dead_letters{source=\"orders\"} ", 1.0);
}

#[test]
fn a_damaged_payload_fails_only_its_event() {
    for (damage, reason) in [
        (
            "update webhook_payloads set body = x'7b' where seq = 1",
            "payload_damaged",
        ),
        (
            "delete from webhook_payloads where seq = 1",
            "payload_unseen",
        ),
        // A value of a type that Sekali never writes to this column.
        (
            "update webhook_payloads set body = 7 where seq = 1",
            "payload_unseen",
        ),
        (
            "update webhook_payloads set headers = x'ff00' where seq = 1",
            "payload_unseen",
        ),
    ] {
        let mut server = received();
        server.edit("drop trigger webhook_payloads_append_only");
        server.edit(damage);
        assert_only_poison_fails(&mut server, "");
        assert_eq!(poison(&server, "status_reason"), reason, "{damage}");
        let attempts = match reason {
            // A row that is not visible yet may appear later.
            "payload_unseen" => "3",
            _ => "1",
        };
        assert_eq!(poison(&server, "attempts"), attempts, "{damage}");
    }
}
