//! Missing events that are reported, and filled only on request or never.

use serde_json::{Value, json};

use super::senders::{GITLAB, POLAR};
use super::stand_in::{WRITE_KEY, time};
use super::{MISSING, RECORD, STRIPE, StandIn, applied, missing, prepare, serve, set_key};

#[test]
fn events_from_before_the_first_webhook_are_filled_on_request() {
    let api = StandIn::start(&STRIPE);
    let server = api.connect(prepare(&api.source(RECORD)));
    api.lose(1);
    api.lose(3);
    assert_eq!(
        missing(&server, &["--fill"]),
        "evt_1 older, evt_3 older",
        "the inbox is empty"
    );
    api.deliver(2);
    assert_eq!(
        missing(&server, &["--fill"]),
        "evt_1 older, evt_3 older",
        "the webhook was a retry"
    );

    server.wait_applied();
    server.edit(&format!(
        "update webhook_inbox set received_at = {}",
        api.event(2).at_ms
    ));
    assert_eq!(
        missing(&server, &["--fill"]),
        "evt_1 older, evt_3 reconciled"
    );
    server.wait_for_metric(MISSING, 0.0);
    assert_eq!(applied(&server), ["evt_2", "evt_3"]);
    assert_eq!(
        missing(&server, &["--fill", "--include-older"]),
        "evt_1 reconciled"
    );
}

#[test]
fn start_holds_even_if_an_earlier_event_is_stored() {
    let api = StandIn::start(&STRIPE);
    let start = format!("reconcile.start = '{}'", time(api.event(3).at_ms));
    let server = api.connect(prepare(&api.source(&start)));
    api.deliver(1);
    api.lose(2);
    api.lose(3);
    assert_eq!(
        missing(&server, &["--fill"]),
        "evt_2 older, evt_3 reconciled"
    );
}

#[test]
fn redacted_and_oversize_payloads_are_never_resent() {
    let reads_email =
        format!("{RECORD}parameters.email = {{ from = '/user/email', optional = true }}").replace(
            "values (:id)",
            "select :id where coalesce(:email, 1) is not null",
        );
    let (api, server) = serve(&GITLAB, &reads_email);
    set_key(&server, WRITE_KEY);
    let mut events = [1, 2, 3].map(|number| api.event(number));
    events[0].body["user"] = json!({ "email": "ada@example.com" });
    events[1].body["description"] = json!("x".repeat(2000));
    events[2].body["description"] = json!("x".repeat(2000));
    assert_eq!(api.send(&events[2]).outcome(), "accepted");
    for event in events {
        api.account().record(event);
    }
    assert_eq!(
        missing(&server, &["--fill"]),
        "evt_1 redacted, evt_2 no_payload"
    );
    server.wait_for_metric(MISSING, 2.0);
    assert_eq!(
        missing(&server, &["--fill", "--include-redacted"]),
        "evt_1 reconciled, evt_2 no_payload"
    );
    assert_eq!(api.account().resends, 0);
    assert_eq!(applied(&server), ["evt_1", "evt_3"]);
}

#[test]
fn an_archived_event_is_compared_by_its_id() {
    let (api, server) = serve(&POLAR, "");
    set_key(&server, WRITE_KEY);
    assert!(api.send(&api.event(1)).status < 300);
    for number in [1, 2] {
        let mut archived = api.event(number);
        archived.body = Value::Null;
        api.account().record(archived);
    }
    assert_eq!(missing(&server, &["--fill"]), "evt_2 no_payload");
    assert_eq!(api.account().resends, 0);
}

#[test]
fn an_event_without_a_time_overwrites_a_later_one_only_on_request() {
    const UPSERT: &str = "
[[source.effect]]
kind = 'upsert'
table = 'latest'
key = { id = '/ref' }
columns = { event_id = 'event:id' }
";
    let (api, server) = serve(&GITLAB, UPSERT);
    let [lost, later] = [1, 2].map(|number| {
        let mut push = api.event(number);
        push.body = json!({ "object_kind": "push", "project_id": 5, "ref": "main" });
        push.body["after"] = json!(number);
        push
    });
    let latest = || {
        server.wait_applied();
        server.column("select event_id from latest", &[])
    };
    api.account().record(lost);
    api.send(&later);
    api.account().record(later);
    assert_eq!(latest(), ["evt_2"]);
    assert_eq!(missing(&server, &["--fill"]), "evt_1 overtaken");
    assert_eq!(latest(), ["evt_2"]);
    assert_eq!(
        missing(&server, &["--fill", "--include-overtaken"]),
        "evt_1 reconciled"
    );
    assert_eq!(latest(), ["evt_1"]);
}

#[test]
fn redaction_matters_only_if_an_effect_reads_the_field() {
    let message = "[[source.effect]]\nkind = 'message'\nto = 'lines'\n[[destination]]\nid = 'lines'\nkind = 'file'\npath = 'out.jsonl'";
    for (effect, state) in [(RECORD, "evt_1 reconciled"), (message, "evt_1 redacted")] {
        let (api, server) = serve(
            &GITLAB,
            &format!("# accept: ignored_key\nreconcile.resend = false\n{effect}"),
        );
        let mut event = api.event(1);
        event.body["user"] = json!({ "email": "ada@example.com" });
        api.account().record(event);
        assert_eq!(missing(&server, &["--fill"]), state);
    }
}
