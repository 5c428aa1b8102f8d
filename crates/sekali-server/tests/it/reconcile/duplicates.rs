//! Webhooks that arrive after their event was reconciled.

use serde_json::json;

use super::senders::GITHUB;
use super::{ADMIN, RECORD, STRIPE, applied, console, missing, serve};
use crate::handlers::model::{Model, Route};
use crate::support::eventually;

#[test]
fn a_different_body_needs_a_review_only_between_two_deliveries() {
    let (api, server) = serve(&STRIPE, &format!("{RECORD}{ADMIN}"));
    api.lose(1);
    api.deliver(2);
    assert_eq!(missing(&server, &["--fill"]), "evt_1 reconciled");
    for (number, outcome) in [(1, "duplicate"), (2, "rejected_inconsistent_duplicate")] {
        let mut event = api.event(number);
        event.body["api_version"] = json!("2020-08-27");
        assert_eq!(api.send(&event).outcome(), outcome);
    }
    let decisions = "select decision from webhook_variants \
        where cast(body as text) like '%2020-08-27%' order by event_id";
    assert_eq!(server.column(decisions, &[]), ["reconciled", "-"]);
    let open = console(&server)("/api/v1/variants").json();
    assert_eq!(open.as_array().unwrap().len(), 1, "{open}");
    assert_eq!(open[0]["event_id"], "evt_2");
    assert_eq!(applied(&server), ["evt_1", "evt_2"]);
}

#[test]
fn the_replay_guard_covers_a_reconciled_event_after_its_delivery() {
    let (api, server) = serve(&GITHUB, RECORD);
    api.lose(1);
    assert_eq!(missing(&server, &["--fill"]), "evt_1 reconciled");
    let mut event = api.event(1);
    assert_eq!(api.send(&event).outcome(), "duplicate");
    event.event_id = "evt_other".to_owned();
    api.send(&event);
    assert_eq!(
        server.column("select event_id from webhook_inbox", &[]),
        ["evt_1"]
    );
    let kept = "select count(*) from webhook_variants where event_id = 'evt_other'";
    assert_eq!(server.count(kept, &[]), 1);
    assert_eq!(applied(&server), ["evt_1"]);
}

#[test]
fn handlers_get_a_reconciled_event_once() {
    let model = Model::start();
    let config = model.config(Route::Message, "");
    let (api, server) = serve(
        &STRIPE,
        &config[config.find("[[source.effect]]").unwrap()..],
    );
    api.lose(1);
    assert_eq!(missing(&server, &["--fill"]), "evt_1 reconciled");
    api.deliver(1);
    api.deliver(2);
    eventually("both are handled", || model.counted() == ["evt_1", "evt_2"]);
    assert_eq!(server.count("select count(*) from webhook_outbox", &[]), 2);
}
