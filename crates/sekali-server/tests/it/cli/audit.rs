//! Commands that change something are in the audit log.

use super::alone;
use crate::support::{TestStore, eventually, hook, on_each_store};

on_each_store! {
    changes_are_recorded_and_refused_ones_are_not;
}

const CONFIG: &str = r#"
[[source]]
id = "orders"
scheme = "timestamped"
secrets = ["env:ORDERS_SECRET"]
map = { event_id = "header:X-Webhook-Id" }
effect = [{ kind = "message", to = "jobs" }]

[[destination]]
id = "jobs"
kind = "file"
path = "jobs.jsonl"
"#;

fn changes_are_recorded_and_refused_ones_are_not(store: &TestStore) {
    let mut server = store.receiver(CONFIG, "").env("USER", "ana").serve();
    assert_eq!(hook("e", "{}").send(&server).status, 202);
    eventually("it is delivered", || {
        store.query("select processing_status from webhook_outbox") == "processed"
    });
    server.kill9();
    store.run("update webhook_outbox set processing_status = 'dead_letter'");
    let seq = store.query("select seq from webhook_outbox");
    let run = |line: &str| alone(&server.start, &line.split(' ').collect::<Vec<_>>());
    run(&format!("messages discard {seq} --to other")).assert(3, "to other");
    assert_eq!(
        run(&format!("messages redrive {seq} --to jobs --json")).json()["count"],
        1
    );
    run("events redrive e").assert(4, "already queued");
    run("events redrive e --dry-run").assert(0, "would");
    run("destinations pause jobs --because moving").assert(0, "paused");
    run("prune").assert(0, "");
    let token = run("token create bob").out;
    assert_eq!(
        store.query(
            "select action, why from webhook_audit where who = 'ana (command line)' order by id"
        ),
        "messages.redrive|\ndestination.pause|moving\nstore.prune|\ntoken.create|"
    );
    assert!(
        !store
            .query("select subject from webhook_audit")
            .contains(token.trim())
    );
}
