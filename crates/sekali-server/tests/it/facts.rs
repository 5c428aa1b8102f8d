//! The facts about an event that have a column of their own.

use std::time::Duration;

use sha2::{Digest as _, Sha256};

use crate::forwarded::APPLICATION_SECRET;
use crate::released::databases::upgraded_config;
use crate::released::released;
use crate::support::{Application, CA, Start, TestStore, eventually, hook, on_each_store};

mod details;
pub(crate) mod overtaken;

on_each_store! {
    the_form_of_a_key_is_stored;
}

/// Prepares a receiver with the configuration of the recorded databases of 0.1.1.
fn receiver(store: &TestStore, application: &Application) -> Start {
    let port = format!(":{}", application.port());
    let config = upgraded_config("0.1.1")
        .replace(":8000", &port)
        .replace(":8443", &port);
    store
        .receiver(&config, &released("0.1.1", "databases/schema.sql"))
        .file("ca.pem", CA)
        .env("APPLICATION_SECRET", APPLICATION_SECRET)
}

fn scoped(id: &str) -> String {
    hex::encode(Sha256::digest(format!("scoped\n\n{id}")))
}

/// Returns the keys of the forwards so far, sorted.
fn keys(application: &Application) -> Vec<String> {
    let asked = application.asked().into_iter();
    let mut keys: Vec<String> = asked
        .filter_map(|mut asked| asked.remove("idempotency-key"))
        .collect();
    keys.sort();
    keys
}

fn the_form_of_a_key_is_stored(store: &TestStore) {
    let application = Application::start(Duration::ZERO);
    let server = receiver(store, &application).serve();
    for source in ["percent", "scoped"] {
        hook("k 1", r#"{"id":"k 1"}"#).to(source).send(&server);
    }
    store.wait_applied();
    assert_eq!(
        store.query("select key_form from webhook_inbox order by seq"),
        "percent\nscoped"
    );

    for source in ["percent", "scoped"] {
        server.start.succeeds(&[
            "events", "replay", "k 1", "--source", source, "--force", "--yes",
        ]);
    }
    eventually("both are replayed", || application.asked().len() == 4);
    let mut expected = [
        scoped("k 1"),
        scoped("k 1"),
        "k%201".to_owned(),
        "k%201".to_owned(),
    ];
    expected.sort();
    assert_eq!(keys(&application), expected);
}
