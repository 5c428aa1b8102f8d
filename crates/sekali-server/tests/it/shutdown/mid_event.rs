//! A process is stopped or killed while it applies an event.

use crate::support::{ORDERS, Server, Start, eventually, hook, order};

/// Makes the first write of some orders take very long, or some seconds.
fn slow(orders: &str, steps: u64) -> String {
    format!(
        "create trigger order_slow after insert on orders when new.entity_id in ({orders})
        begin
            insert into order_writes select 'never', 'never' where (with recursive n(i) as
                (select 1 union all select i + 1 from n where i < {steps}) select max(i) from n) = 0;
        end"
    )
}

/// Starts to apply one slow event with three more of its entity and ten of others behind it.
fn processing(orders: &str, steps: u64) -> Server {
    // A start's first report waits for the slow event until it times out.
    let start = Start::new(&format!("{ORDERS}\n[worker]\ncount = 0\n"));
    let mut server = start.with_real_timeouts().serve();
    for number in 1..=14 {
        let (entity, version) = match number {
            1..=4 => ("slow".to_owned(), number),
            _ => (format!("o-{number}"), 1),
        };
        let body = order(&entity, version, &format!("v{version}"));
        let reply = hook(&format!("e{number}"), body).send(&server);
        assert_eq!(reply.says(), "202 accepted");
    }
    server.edit(&slow(orders, steps));
    server.reconfigure(&format!(
        "{ORDERS}\n[server]\ndrain = \"10m\"\n[worker]\ncount = 1\nlease = \"10m\"\neffect_timeout = \"10m\"\n"
    ));
    server.restart();
    eventually("the slow event is being processed", || {
        server.holds_chunks()
    });
    server
}

fn assert_all_applied(server: &Server) {
    server.wait_applied();
    for number in 1..=14 {
        let id = format!("e{number}");
        assert_eq!(server.status(&id), "processed");
        assert_eq!(server.writes(&id), 1, "{id}");
    }
    let state = "select status from orders where entity_id = 'slow'";
    assert_eq!(server.column(state, &[]), ["v4"]);
}

fn attempts(server: &Server, id: &str) -> i64 {
    let sql = "select attempts from webhook_inbox where event_id = ?";
    server.count(sql, &[&id])
}

#[test]
fn a_killed_process_is_taken_over_at_the_next_start() {
    let mut server = processing("'slow'", u64::MAX >> 1);
    server.kill9();
    assert!(server.holds_chunks(), "its lease goes on");
    assert_eq!(server.status("e1"), "received");
    assert_eq!(server.writes("e1"), 0);
    server.edit("drop trigger order_slow");
    // The lease has ten minutes left, but on SQLite no other process can be holding it.
    server.restart();
    assert_all_applied(&server);
    assert_eq!(attempts(&server, "e1"), 2, "the try that died counts");
    let died = "select count(*) from webhook_attempts a join webhook_inbox i on i.seq = a.inbox_seq \
        where i.event_id = 'e1' and a.attempt = 1 and a.reason = 'lease_expired'";
    assert_eq!(server.count(died, &[]), 1);
}

#[test]
fn a_stop_finishes_the_current_event_and_releases_the_others() {
    // The node's start may have to wait for the first slow event. The stop then meets the second.
    let mut server = processing("'slow', 'o-5'", 15_000_000);
    server.terminate();
    assert_eq!(server.wait_ended().code(), Some(0));
    let held = "select count(*) from webhook_inbox \
        where processing_status = 'processing' or lease_holder is not null or lease_until is not null";
    assert_eq!(server.count(held, &[]), 0);
    assert!(!server.holds_chunks());
    assert_eq!(server.status("e1"), "processed", "it was at hand");
    assert_eq!(attempts(&server, "e1"), 1);
    let waiting =
        "select count(*) from webhook_inbox where processing_status = 'received' and attempts = 0";
    assert!(server.count(waiting, &[]) > 0, "everything was finished");
    server.edit("drop trigger order_slow");
    server.restart();
    assert_all_applied(&server);
}

#[test]
fn a_stuck_effect_times_out_without_ending_the_process() {
    let mut server = processing("'slow'", u64::MAX >> 1);
    server.kill9();
    server.reconfigure(&format!(
        "{ORDERS}\n[worker]\nlease = \"10m\"\neffect_timeout = \"200ms\"\n"
    ));
    server.restart();
    eventually("the stuck event failed", || {
        let stuck = "select count(*) from webhook_attempts where reason = 'effect_timeout'";
        server.count(stuck, &[]) > 0
    });
    eventually("the others are applied", || {
        let others = "select count(*) from webhook_inbox where entity_id <> 'slow' and processing_status = 'processed'";
        server.count(others, &[]) == 10
    });
    server.edit("drop trigger order_slow");
    eventually("the stuck event is applied or overtaken", || {
        matches!(
            server.status("e1").as_str(),
            "processed" | "ignored_out_of_order"
        )
    });
    server.wait_applied();
    let state = "select status from orders where entity_id = 'slow'";
    assert_eq!(server.column(state, &[]), ["v4"]);
}
