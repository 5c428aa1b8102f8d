//! A file that says nothing about a risk is safe: Sekali does the right thing, or refuses the file
//! and names the line to write.

use serde_json::{Value, json};

use crate::support::{Shop, Start, TestStore};

mod events;
mod payments;
mod tables;

const SECRET: &str = "fake-secret-of-the-shortest-file";

/// Returns the shortest source of a preset, followed by `rest`.
fn source(preset: &str, rest: &str) -> String {
    format!(
        "[[source]]\nid = 'shop'\npreset = '{preset}'\nrevision = 4\nsecrets = ['env:SECRET']\n{rest}\n"
    )
}

/// Returns a source without a preset, followed by `rest`.
fn gateway(rest: &str) -> String {
    format!(
        "[[source]]\nid = 'shop'\nscheme = 'body-hmac'\nsecrets = ['env:SECRET']\n\
         map = {{ event_id = '/id', entity_id = '/order', version = '/version' }}\n{rest}\n"
    )
}

fn receiver(store: &TestStore, tables: &str, config: &str) -> Start {
    if !tables.is_empty() {
        store.run(tables);
    }
    store.receiver(config, "").env("SECRET", SECRET)
}

fn serve<'s>(store: &'s TestStore, tables: &str, config: &str) -> Shop<'s> {
    Shop::serve(store, receiver(store, tables, config))
}

/// Expects `serve` and `check` to refuse a file with the same words.
#[track_caller]
fn assert_refused(start: Start, words: &str) {
    crate::support::assert_has(&start.fails(&["check"]), words);
    crate::support::assert_has(&start.refusal(), words);
}

/// Sends an event as its provider would, and returns what `sekali send` prints.
fn send_with(shop: &Shop<'_>, event: &Value, options: &[&str]) -> String {
    std::fs::write(shop.server.folder().join("event.json"), event.to_string()).unwrap();
    let config = shop.server.config_with_address();
    let arguments = [
        &["send", "-c", config, "--source", "shop", "event.json"],
        options,
    ]
    .concat();
    String::from_utf8(shop.server.run(&arguments).stdout).unwrap()
}

/// Sends an event that must be accepted, and waits until it is applied.
#[track_caller]
fn give(shop: &Shop<'_>, event: &Value) {
    crate::support::assert_has(&send_with(shop, event, &[]), "accepted");
    shop.store.wait_applied();
}

/// Returns a live event of Stripe. Its number is its id and its time.
fn stripe(number: i64, event_type: &str, object: &Value) -> Value {
    json!({
        "id": format!("evt_{number}"), "type": event_type, "created": 1_767_225_600 + number,
        "livemode": true, "data": { "object": object },
    })
}
