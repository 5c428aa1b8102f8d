//! Settings that narrow a run, and settings that are refused.

use serde_json::json;

use super::senders::{GITHUB, GOCARDLESS};
use super::stand_in::WRITE_KEY;
use super::{READ_KEY, RECONCILE, STRIPE, StandIn, missing, prepare, serve, set_key};
use crate::support::assert_has;

#[test]
fn types_that_the_endpoint_does_not_get_are_ignored() {
    let (api, server) = serve(&STRIPE, "reconcile.types = ['customer.*']");
    api.lose(1);
    let mut other = api.event(2);
    other.body["type"] = json!("invoice.paid");
    api.account().record(other);
    assert_eq!(missing(&server, &["--fill"]), "evt_1 reconciled");
    assert_eq!(server.status("evt_2"), "");
}

#[test]
fn resends_can_be_turned_off() {
    let (api, server) = serve(&GITHUB, "# accept: ignored_key\nreconcile.resend = false");
    set_key(&server, WRITE_KEY);
    api.lose(1);
    assert_eq!(missing(&server, &["--fill"]), "evt_1 reconciled");
}

#[test]
fn gocardless_with_tenants_is_refused() {
    let (api, server) = serve(&GOCARDLESS, "");
    let mut event = api.event(1);
    api.account().record(event.clone());
    event.body["links"]["organisation"] = json!("OR5");
    assert_eq!(api.send(&event).status, 204);
    assert_has(&server.start.fails(RECONCILE), "has tenants");
    assert_eq!(api.requests(), 0);
}

#[test]
fn a_wrong_setting_is_named_before_any_request() {
    let api = StandIn::start(&GITHUB);
    for (right, wrong, key, advice) in [
        (
            "https://localhost",
            "http://api.example.com",
            "api.url",
            "only sent over TLS",
        ),
        ("file:api.key", READ_KEY, "api.key", "env:NAME"),
        ("file:api.key", "env:UNSET", "api.key", "UNSET is not set"),
        ("api.settings.hook", "#", "api.settings.hook", "repos/OWNER"),
        ("settings.hook", "settings.hok", "settings.hok", "unknown"),
    ] {
        let start = prepare(&api.source("").replace(right, wrong));
        for printed in [start.fails(RECONCILE), start.fails(&["check"])] {
            assert_has(&printed, key);
            assert_has(&printed, advice);
            assert!(!printed.contains(READ_KEY), "{printed}");
        }
    }
    assert_eq!(api.requests(), 0);
}
