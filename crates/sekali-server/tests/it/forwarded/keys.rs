//! The `Idempotency-Key` of a forward: unique across tenants, and fixed for each event.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use sha2::{Digest as _, Sha256};

use super::{APPLICATION_SECRET, event};
use crate::support::{Application, Start, eventually, hook};

const SCOPED: &str = "forward.idempotency_key = 'scoped'\n";
const BY_ID: &str = "forward.idempotency_key = 'event_id'\n";
const TENANTS: &str = "map.scope = '/tenant'\n";

pub(super) fn scoped(scope: &str, id: &str) -> String {
    hex::encode(Sha256::digest(format!("gateway\n{scope}\n{id}")))
}

fn source(port: u16, settings: &str) -> String {
    format!(
        "[[source]]
        id = 'gateway'
        mode = 'sync'
        scheme = 'timestamped'
        secrets = ['env:ORDERS_SECRET']
        map.event_id = '/id'
        forward.url = 'http://127.0.0.1:{port}/gateway'
        forward.secret = 'env:APPLICATION_SECRET'
        {settings}\n"
    )
}

fn receiver(config: &str) -> Start {
    Start::new(config).env("APPLICATION_SECRET", APPLICATION_SECRET)
}

#[test]
fn tenants_with_the_same_id_get_different_keys() {
    let application = Application::start(Duration::ZERO);
    let server = receiver(&source(application.port(), &[SCOPED, TENANTS].concat())).serve();
    for tenant in ["a", "b"] {
        hook("1", format!(r#"{{"id":"1","tenant":"{tenant}"}}"#))
            .to("gateway")
            .send(&server);
        let asked = application.asked().pop().unwrap();
        assert_eq!(asked["idempotency-key"], scoped(tenant, "1"));
        assert_eq!(asked["webhook-id"], asked["idempotency-key"]);
        assert_eq!(asked["x-sekali-event-id"], "1");
        assert!(!format!("{asked:?}").contains("scoped"), "{asked:?}");
    }
}

#[test]
fn an_event_keeps_its_key_through_a_crash_and_other_settings() {
    let plain = &*format!("{BY_ID}forward.header_encoding = 'utf8'\n");
    for (before, after, key) in [
        (plain, "", "ü"),
        ("", plain, &scoped("", "ü")),
        (plain, BY_ID, "ü"),
        (BY_ID, plain, "%C3%BC"),
    ] {
        let gate = Arc::new(Mutex::new(()));
        let (closed, waiting) = (gate.lock().unwrap(), gate.clone());
        let application = Application::answering(0, move |_| {
            drop(waiting.lock());
            204
        });
        let mut server = receiver(&source(application.port(), before)).serve();
        let delivery = || hook("e", event("ü")).to("gateway");
        let address = server.address().to_owned();
        std::thread::spawn(move || delivery().send_to(&address));
        eventually("the first call began", || application.asked().len() == 1);
        server.kill9();
        drop(closed);
        server.reconfigure(&source(application.port(), after));
        server.restart();
        eventually("a resend is answered", || {
            delivery().send(&server).status == 204
        });
        server
            .start
            .succeeds(&["events", "replay", "ü", "--force", "--yes"]);
        eventually("it is replayed", || application.asked().len() == 3);
        for asked in application.asked() {
            assert_eq!(asked["idempotency-key"], key, "{before} to {after}");
        }
    }
}
