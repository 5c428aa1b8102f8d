//! How the API key becomes a credential, and where it must not go.

use serde_json::json;

use super::apis::APP_KEY;
use super::senders::{GITHUB, PAYPAL};
use super::stand_in::{NEXT_KEY, echo, reply, with_header};
use super::{
    ADMIN, ALERTS, EVERY_SECOND, READ_KEY, RECONCILE, START, STRIPE, StandIn, alerts, console,
    missing, prepare, report, serve, set_key,
};
use crate::support::{assert_has, eventually};

#[test]
fn a_github_app_signs_a_token_and_has_installations_as_tenants() {
    let api = StandIn::start(&GITHUB);
    let config = api
        .source(&format!("{START}api.settings.app_id = '42'"))
        .replace("repos/acme/shop/hooks/7", "app/hook");
    let server = api.connect(prepare(&config));
    assert_has(&server.start.fails(RECONCILE), "RSA private key");
    set_key(&server, APP_KEY);
    let [delivered, _lost] = [1, 2].map(|number| {
        let mut event = api.event(number);
        event.body["installation"] = json!({ "id": 9 });
        api.account().record(event.clone());
        event
    });
    api.send(&delivered);
    assert_eq!(missing(&server, &["--fill"]), "evt_2 resent");
    assert_eq!(
        server.column("select scope from webhook_inbox", &[]),
        ["9", "9"]
    );
}

#[test]
fn a_paypal_token_that_expires_during_a_run_is_renewed() {
    let (api, server) = serve(&PAYPAL, "");
    (1..=7).for_each(|number| api.lose(number));
    assert_eq!(report(&server, &[])["listed"], 7);
    assert_eq!(api.account().tokens_issued, 2);
}

#[test]
fn a_key_file_is_read_again_after_a_401() {
    let (api, server) = serve(&STRIPE, "");
    api.lose(1);
    api.account().keys = vec![NEXT_KEY];
    let file = server.folder().join("api.key");
    api.intercept(move |_| {
        std::fs::write(&file, NEXT_KEY).unwrap();
        None
    });
    assert_eq!(missing(&server, &[]), "evt_1 missing");
    assert_eq!(api.requests(), 2);
}

#[test]
fn links_and_redirects_to_another_server_are_not_followed() {
    let (api, server) = serve(&GITHUB, "");
    let other = StandIn::start(&GITHUB);
    let url = format!("{}/deliveries?key={READ_KEY}", other.url());
    for (status, name, value) in [
        (200, "link", format!("<{url}>; rel=\"next\"")),
        (307, "location", url),
    ] {
        api.intercept(move |_| Some(with_header(reply(status, "[]"), name, &value)));
        let printed = server.start.fails(RECONCILE);
        assert_has(&printed, "not followed");
        assert!(!printed.contains(READ_KEY), "{printed}");
    }
    assert_eq!(other.requests(), 0);
}

#[test]
fn a_key_that_the_provider_echoes_is_not_shown_or_stored() {
    let (api, server) = serve(&GITHUB, &format!("{EVERY_SECOND}{ALERTS}{ADMIN}"));
    // The refused resend also echoes the key.
    api.lose(1);
    let mut texts = vec![server.start.succeeds(&["reconcile", "shop", "--fill"])];
    for status in [200, 400, 403, 401] {
        api.intercept(move |request| Some(echo(status, request)));
        texts.push(server.start.fails(RECONCILE));
    }
    eventually("the failure is reported", || {
        alerts(&server).contains("reconcile_failed.raised") && server.log().contains("answered 401")
    });
    let get = console(&server);
    assert_has(&get("/").text(), "answered 401");
    for path in [
        "/",
        "/events/1",
        "/api/v1/overview",
        "/api/v1/sources",
        "/api/v1/events/evt_1",
    ] {
        texts.push(get(path).text());
    }
    texts.extend([
        api.send(&api.event(1)).text(),
        server.internal("/metrics").text(),
        alerts(&server),
        server.log(),
    ]);
    for name in ["sekali.db-wal", "sekali.db"] {
        let bytes = std::fs::read(server.folder().join(name)).unwrap();
        texts.push(String::from_utf8_lossy(&bytes).into_owned());
    }
    for text in texts {
        assert!(!text.contains("fake-key-that"), "{text}");
    }
}
