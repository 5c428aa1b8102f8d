//! Sekali passes its own storm, again and again, although it remembers every id, time and version.

use super::runs;
use crate::support::{RESEARCH, Server, Start, TestStore, at_once, on_each_store};
use crate::test_command::Ended;

on_each_store! {
    versions_and_ids_are_new_in_every_round: rule;
}

pub(super) fn storm(
    server: &Server,
    store: &TestStore,
    source: &str,
    [reset, check]: [&str; 2],
    more: &[&str],
) -> Ended {
    let url = server.url(&format!("/hooks/{source}"));
    let location = store.url.split('?').next().unwrap();
    let name = location.rsplit('/').next().unwrap();

    // A test machine is busy.
    let options = [
        "--source",
        source,
        "--database",
        &store.url,
        "--reset",
        reset,
        "--check",
        check,
        "--destroy",
        name,
        "--within",
        "8s",
    ];
    Ended::of(
        &server.start,
        &[&["storm", &url], &options[..], more].concat(),
    )
}

fn versions_and_ids_are_new_in_every_round(store: &TestStore) {
    let schema = include_str!("../../../../../examples/research-sync/schema.sql");
    let events: Vec<&str> = crate::research::EVENTS.lines().take(4).collect();
    let server = store
        .receiver(RESEARCH, schema)
        .file("events.jsonl", events.join("\n"))
        .serve();
    let sql = [
        "delete from research_documents",
        "select entity_id, current_source_version, last_event_id, updated_at from research_documents",
    ];
    let newest = r#"current_source_version = 2, last_event_id = "evt_FFF79A47DA0749237971", updated_at = "2012-11-02T08:38:17Z""#;
    for _ in runs() {
        storm(&server, store, "research", sql, &["events.jsonl"])
            .expect(0, &[newest, "ok    expired"]);
    }
    storm(
        &server,
        store,
        "research",
        sql,
        &["events.jsonl", "--only", "order-1"],
    )
    .expect(0, &[newest]);
}

#[test]
fn a_form_gets_new_bodies_and_a_recent_event_is_overtaken() {
    let config = "
        [[source]]
        id = 'twilio'
        preset = 'twilio'
        revision = 4
        secrets = ['env:ORDERS_SECRET']
        public_url = 'https://shop.example/hooks/twilio'
        # accept: mixed_objects
        effect = [{ kind = 'upsert', table = 't', order = 'none', key.id = 'form:MessageSid', columns.status = 'form:MessageStatus' }]
        [[source]]
        id = 'stripe'
        preset = 'stripe'
        secrets = ['env:ORDERS_SECRET']
        effect = [{ kind = 'upsert', when = ['customer.*'], table = 't', key.id = '/data/object/id', columns.status = '/type' }]";
    let store = TestStore::sqlite();
    let recent = super::EVENTS.replace(
        "1767225700",
        &(sekali_model::clock::Clock::System.now_ms() / 1000).to_string(),
    );
    let start = store.receiver(config, "create table t (id text primary key, status text)");
    let start = start
        .file("sms.txt", "MessageSid=SM1&MessageStatus=sent\n")
        .file("events.jsonl", super::EVENTS)
        .file("recent.jsonl", recent);
    let (server, sql) = (start.serve(), ["delete from t", "select * from t"]);
    storm(
        &server,
        &store,
        "twilio",
        sql,
        &["sms.txt", "--only", "duplicates"],
    )
    .expect(0, &[r#"status = "sent""#]);
    let url = server.url("/hooks/stripe");
    server.start.succeeds(&[
        "send",
        "--url",
        &url,
        "--preset",
        "stripe",
        "--secret",
        "env:ORDERS_SECRET",
        "recent.jsonl",
    ]);
    store.wait_applied();
    storm(
        &server,
        &store,
        "stripe",
        sql,
        &["events.jsonl", "--only", "order-1"],
    )
    .expect(0, &["subscription.deleted"]);
}

#[test]
fn effects_that_are_skipped_as_late_do_not_pass() {
    let config = "
        [[source]]
        id = 'stripe'
        preset = 'stripe'
        secrets = ['env:ORDERS_SECRET']
        [[source.effect]]
        kind = 'sql'
        when = ['customer.*']
        order = 'latest_wins'
        no_row = 'wait'
        # accept: ordered_by_entity, several_subscriptions
statements = ['update accounts set status = :status']
        parameters.status = '/data/object/status'
        [[source.effect]]
        kind = 'sql'
        when = ['payment_intent.succeeded']
        order = 'none'
        no_row = 'wait'
        statements = ['update accounts set credits = credits + 100']";
    let store = TestStore::sqlite();
    let now = sekali_model::clock::Clock::System.now_ms() / 1000;
    let ahead = super::EVENTS.replace("1767225700", &(now + 280).to_string());
    // The cancellation is told first, so the subscription's other event is rightly late.
    let backwards = Vec::from_iter(super::EVENTS.trim().lines().rev()).join("\n");
    let start = store
        .receiver(config, super::SCHEMA)
        .file("backwards.jsonl", backwards)
        .file("ahead.jsonl", ahead);
    let server = start.serve();
    let sql = [super::RESET, "select credits, status from accounts"];
    let play = || {
        storm(
            &server,
            &store,
            "stripe",
            sql,
            &["backwards.jsonl", "--only", "duplicates-1", "--json"],
        )
    };
    let report = play().expect(0, &[]).json();
    assert_eq!(report["notes"], serde_json::json!([]));
    let url = server.url("/hooks/stripe");
    server.start.succeeds(&[
        "send",
        "--url",
        &url,
        "--preset",
        "stripe",
        "--secret",
        "env:ORDERS_SECRET",
        "ahead.jsonl",
    ]);
    store.wait_applied();
    let report = play().expect(1, &[]).json();
    assert_eq!(
        report["cases"][0]["details"][0],
        "skipped: evt_3 (customer.subscription.deleted)"
    );
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "long: ./soak runs it"]
    fn each_preset_passes_its_scenario_and_skips_what_its_scheme_cannot_detect() {
        let presets = [
            ("stripe", "invoice", "invoices", "status", "\"paid\"", ""),
            (
                "shopify",
                "order",
                "orders",
                "fulfillment_status",
                "\"fulfilled\"",
                "expired",
            ),
            (
                "github",
                "pull-request",
                "pull_requests",
                "state",
                "\"closed\"",
                "expired",
            ),
            (
                "paddle",
                "subscription",
                "subscriptions",
                "status",
                "\"canceled\"",
                "",
            ),
            (
                "clerk",
                "signup-again",
                "users",
                "id",
                "\"user_Example2\"",
                "",
            ),
            (
                "midtrans",
                "payment",
                "orders",
                "transaction_status",
                "\"refund\"",
                "expired",
            ),
            (
                "xendit",
                "invoice",
                "invoices",
                "status",
                "\"PAID\"",
                "tampered expired",
            ),
        ];
        at_once(presets.len(), |index| {
            let (preset, scenario, table, field, value, skipped) = presets[index];
            let (store, init) = (TestStore::sqlite(), Start::new(""));
            init.succeeds(&["init", "--preset", preset, "--table", table, "own.toml"]);
            let secret = format!("{}_WEBHOOK_SECRET", preset.to_uppercase());
            let start = store
                .receiver(&init.read("own.toml"), &init.read("own.sql"))
                .without_api()
                .env(&secret, crate::forwarded::APPLICATION_SECRET);
            let server = start.serve();
            let sql = [
                format!("delete from {table}"),
                format!("select data ->> '$.{field}', * from {table}"),
            ];
            for _ in runs() {
                let ended = storm(
                    &server,
                    &store,
                    preset,
                    sql.each_ref().map(String::as_str),
                    &["--scenario", scenario],
                );
                let lines = ended.expect(0, &[value]).stdout.lines();
                let skips: Vec<_> = lines
                    .filter_map(|line| line.strip_prefix("skip  ")?.split(' ').next())
                    .collect();
                assert_eq!(skips.join(" "), skipped, "{}", ended.text);
            }
        });
    }
}
