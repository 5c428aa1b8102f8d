//! Every provider preset against the real binary: events, handshakes and answers.

use std::sync::LazyLock;

use sekali_verify::{Outgoing, Preset, Secret, Verifier, Window};
use serde_json::Value;

use crate::support::{Connection, Reply, Server, Start, now_ms};

mod app_store;
mod attacks;
mod batches;
mod claims;
mod corrections;
mod explain;
mod fixture;
mod handshakes;
mod init;
mod keys;
mod objects;
mod pairs;
mod repeats;
mod revisions;
mod round_trip;
mod snap;
mod startup;
mod tables;
mod unusual;

/// The vectors of the providers.
static VECTORS: LazyLock<Vec<Value>> = LazyLock::new(|| {
    let read = |text: &str| -> Vec<Value> { serde_json::from_str(text).expect("the file is JSON") };
    let known = read(include_str!("../../../sekali-verify/testdata/vectors.json"));
    let made = read(include_str!("../../../sekali-verify/testdata/senders.json"));
    known.into_iter().chain(made).collect()
});

/// The secret of a preset, in the form that it needs.
pub(crate) fn secret(preset: &Preset) -> String {
    match preset.name {
        "standard-webhooks" | "svix" | "clerk" | "resend" | "openai" | "gitlab" | "render" => {
            "whsec_ZmFrZS1zZWNyZXQtZm9yLXRlc3RzLW9ubHktMDAwMDE=".to_owned()
        }
        "supabase" => "v1,whsec_ZmFrZS1zZWNyZXQtZm9yLXRlc3RzLW9ubHktMDAwMDE=".to_owned(),
        "airtable" | "brex" => "ZmFrZS1zZWNyZXQtZm9yLXRlc3RzLW9ubHktMDAwMDE=".to_owned(),
        "adyen" => "0123456789abcdef".repeat(4),
        "postmark" | "chargebee" | "pipedrive" | "azure-devops" => {
            "hookuser:fake-password".to_owned()
        }
        "wise" | "sendgrid" | "discord" | "telnyx" => vector(&preset.vectors.id)["secret"]
            .as_str()
            .unwrap()
            .to_owned(),
        name => format!("fake-secret-of-{name}"),
    }
}

fn vector(id: &str) -> &'static Value {
    VECTORS.iter().find(|vector| vector["id"] == id).unwrap()
}

/// The settings that a preset cannot do without.
fn settings(preset: &Preset) -> Vec<(String, String)> {
    preset
        .settings
        .iter()
        .filter(|(_, rule)| rule.default.is_none() && !rule.optional)
        .map(|(name, _)| (name.clone(), format!("fake-{name}")))
        .collect()
}

/// Returns the `[[source]]` section for a preset.
pub(crate) fn table(preset: &Preset, more: &str) -> String {
    let settings: Vec<String> = settings(preset)
        .into_iter()
        .map(|(name, value)| format!("{name} = \"{value}\""))
        .collect();
    let has_outside_keys = preset
        .schemes
        .iter()
        .all(|scheme| scheme.has_outside_keys());
    let secrets = if has_outside_keys {
        String::new()
    } else {
        format!("secrets = [\"env:{}\"]", variable(preset))
    };
    let fetch = without_api(preset);
    format!(
        "[[source]]\nid = \"{0}\"\npreset = \"{0}\"\nrevision = 4\n{fetch}{secrets}\nsettings = {{ {1} }}\n{more}\n",
        preset.name,
        settings.join(", ")
    )
}

/// Returns the line that a source needs if it must not call its provider's API.
fn without_api(preset: &Preset) -> &'static str {
    if preset.name == "midtrans" {
        "fetch = false\n"
    } else {
        ""
    }
}

pub(crate) fn variable(preset: &Preset) -> String {
    format!("SECRET_{}", preset.name.to_uppercase().replace('-', "_"))
}

/// Starts a server with sources of these presets.
fn serve(presets: &[&'static Preset], more: &str) -> Server {
    start(presets, more).serve()
}

fn start(presets: &[&'static Preset], more: &str) -> Start {
    let tables: Vec<String> = presets.iter().map(|preset| table(preset, more)).collect();
    let start = Start::new(&tables.join("\n"));
    presets.iter().fold(start, |start, preset| {
        start.env(&variable(preset), &secret(preset))
    })
}

fn preset(name: &str) -> &'static Preset {
    Preset::find(name).unwrap()
}

/// Signs like the provider, for the address under test.
fn verifier(preset: &Preset) -> Verifier {
    let mut all = preset.defaults();
    for (name, value) in settings(preset) {
        all.insert(name, value);
    }
    let secrets = [Secret::new(secret(preset)).unwrap()];
    let window = Window {
        past_ms: 1000,
        future_ms: 1000,
    };
    Verifier::new(&preset.schemes, &secrets, all, window).unwrap()
}

/// A request to a source of a server, not signed yet.
pub(crate) fn request(server: &Server, name: &str, body: &str) -> Outgoing {
    let mut request = Outgoing::post(
        server.url(&format!("/hooks/{name}")),
        http::HeaderMap::new(),
        bytes::Bytes::copy_from_slice(body.as_bytes()),
    );
    request
        .headers
        .insert("content-type", "application/json".parse().unwrap());
    request
}

/// Signs a request now and sends it.
fn send(server: &Server, preset: &Preset, request: Outgoing) -> Reply {
    let signed = verifier(preset).sign_request(request, now_ms()).unwrap();
    send_as_is(server, &signed)
}

/// Sends a request unchanged.
pub(crate) fn send_as_is(server: &Server, request: &Outgoing) -> Reply {
    let path = request.url.split("://").nth(1).unwrap_or_default();
    let path = path.find('/').map_or("/", |at| &path[at..]);
    let mut head = format!(
        "{} {path} HTTP/1.1\r\nHost: {}\r\n",
        request.method,
        server.address()
    )
    .into_bytes();
    for (name, value) in &request.headers {
        head.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    head.extend(format!("Content-Length: {}\r\n\r\n", request.body.len()).bytes());

    let mut connection = Connection::open(server.address());
    connection.write(&[&head[..], &request.body].concat());
    let reply = if request.method == http::Method::HEAD {
        connection.read_head()
    } else {
        connection.read()
    };
    reply.expect("an answer")
}

/// The ids of all events, in the order in which they were stored.
fn stored(server: &Server) -> Vec<String> {
    server.column("select event_id from webhook_inbox order by seq", &[])
}
