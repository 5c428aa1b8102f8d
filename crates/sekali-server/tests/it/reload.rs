//! Reloading the configuration of a running server.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::{Connection, ORDERS, Server, eventually, hook, order, orders_with};

/// Changes the configuration, and waits until the result is logged.
fn reload(server: &Server, config: &str, says: &str) {
    let before = server.log().matches(says).count();
    server.reconfigure(config);
    server.signal("HUP");
    eventually(says, || server.log().matches(says).count() > before);
}

const DONE: &str = "configuration reloaded";

#[test]
fn no_request_is_lost_and_no_replay_gets_through_while_the_configuration_changes() {
    let server = Server::start(ORDERS);
    let is_over = AtomicBool::new(false);
    let first = hook("first", order("o-1", 1, "paid"));
    assert_eq!(first.clone().send(&server).says(), "202 accepted");
    let sent = std::thread::scope(|scope| {
        let senders: Vec<_> = (0..4)
            .map(|lane| {
                let (server, is_over) = (&server, &is_over);
                scope.spawn(move || {
                    // One connection for everything: it stays open.
                    let mut connection = Connection::open(server.address());
                    let mut count = 0;
                    while !is_over.load(Ordering::SeqCst) {
                        let id = format!("e-{lane}-{count}");
                        let hook = hook(&id, order(&id, 1, "paid"));
                        let reply = hook.send_on(&mut connection).unwrap();
                        assert_eq!(reply.says(), "202 accepted", "{id}");
                        count += 1;
                    }
                    count
                })
            })
            .collect();
        for round in 0..5 {
            let stored = || server.count("select count(*) from webhook_inbox", &[]);
            let before = stored();
            eventually("more deliveries arrive", || stored() > before + 20);
            let settings = format!("keep_rejected = {round}");
            reload(&server, &orders_with(&settings), DONE);
        }
        is_over.store(true, Ordering::SeqCst);
        senders
            .into_iter()
            .map(|sender| sender.join().unwrap())
            .sum::<i64>()
    });
    assert!(sent > 50, "only {sent}");
    server.wait_applied();
    let written = server.count("select count(*) from order_writes", &[]);
    assert_eq!(written, sent + 1, "each once");
    let attempts = server.count(
        "select count(*) from webhook_inbox where attempts <> 1",
        &[],
    );
    assert_eq!(attempts, 0, "nothing was taken over");
    let replayed = first.clone().header("X-Webhook-Id", "second");
    assert_eq!(replayed.send(&server).says(), "200 rejected_replay");
}

#[test]
fn an_invalid_configuration_is_reported_and_changes_nothing() {
    let mut server = Server::start(ORDERS);
    let other = ORDERS.replace("\"orders\"", "\"others\"");
    let both = format!(
        "{ORDERS}{}",
        other.replace("table = \"others\"", "table = \"orders\"")
    );
    for wrong in [
        format!("{both}nonsense = 1"),
        both.replace(
            "secrets = [\"env:ORDERS_SECRET\"]",
            "secrets = [\"env:NOT_SET\"]",
        ),
        both.replace("table = \"orders\"", "table = \"nowhere\""),
    ] {
        reload(&server, &wrong, "keeping the previous configuration");
        let known = hook("known", order("o-1", 1, "paid")).send(&server);
        assert!(known.status < 300, "{known:?}");
        let unknown = hook("new", order("o-1", 1, "paid")).to("others");
        assert_eq!(unknown.send(&server).status, 404);
    }
    reload(&server, &both, DONE);
    let known = hook("new", order("o-2", 1, "paid")).to("others");
    assert_eq!(known.send(&server).says(), "202 accepted");
    reload(
        &server,
        &format!("{both}[log]\nformat = \"json\""),
        "need a restart to take effect",
    );
    server.terminate();
    assert!(server.wait_ended().success());
}
