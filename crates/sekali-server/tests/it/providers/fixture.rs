//! Reads the files in `fixtures/providers`, and plays their events.
//! Their README describes the format.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use sekali_verify::{Preset, Scheme, Secret, Settings, Span, Verifier};
use serde::Deserialize;

use super::{request, secret, send_as_is, settings, verifier};
use crate::support::{Reply, Server, Start, now_ms};

pub(super) const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fixtures");
const STAND_IN_SECRET: &str = "fake-secret-in-place-of-a-private-key";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Fixture {
    #[serde(skip)]
    pub(super) name: &'static str,
    pub(super) events: BTreeMap<String, Event>,
    pub(super) pairs: Case,
    #[serde(default, rename = "case")]
    pub(super) cases: Vec<Case>,
    #[serde(default)]
    pub(super) objects: BTreeMap<String, Object>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Event {
    pub(super) headers: BTreeMap<String, String>,
    path: String,
    pub(super) body: String,
    like: Option<String>,
    replace: BTreeMap<String, String>,
}

/// Effects on a key-value table, the events to send, and the expected result.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Case {
    pub(super) name: String,
    pub(super) revision: Option<u8>,
    pub(super) when: Vec<String>,
    pub(super) delete: Vec<String>,
    pub(super) order: Option<String>,
    pub(super) key: Option<String>,
    pub(super) value: String,
    pub(super) before: Vec<String>,
    pub(super) send: Vec<String>,
    pub(super) signed_ago: Option<Span>,
    pub(super) status: Option<u16>,
    pub(super) rows: BTreeMap<String, String>,
    pub(super) events: i64,
    pub(super) shows: [String; 2],
    pub(super) limits: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Object {
    pub(super) send: String,
    pub(super) ended: Option<String>,
    #[serde(default)]
    pub(super) null: BTreeMap<String, String>,
}

impl Fixture {
    pub(super) fn of(name: &'static str) -> Self {
        let text =
            std::fs::read_to_string(format!("{FIXTURES}/providers/{name}.toml")).expect(name);
        Self {
            name,
            ..toml::from_str(&text).unwrap_or_else(|error| panic!("{name}: {error}"))
        }
    }

    pub(super) fn all() -> impl Iterator<Item = Self> {
        Preset::names().map(Self::of)
    }

    pub(super) fn preset(&self) -> &'static Preset {
        super::preset(self.name)
    }

    pub(super) fn event(&self, name: &str) -> Event {
        let own = &self.events[name];
        let Some(like) = &own.like else {
            return own.clone();
        };
        let mut event = self.event(like);
        for text in event
            .headers
            .values_mut()
            .chain([&mut event.path, &mut event.body])
        {
            *text = replace_all(text, &own.replace);
        }
        event.headers.extend(own.headers.clone());
        event
    }

    /// Writes the head of a source. If only the provider can sign, another scheme stands in.
    pub(super) fn source(&self, id: &str, revision: Option<u8>) -> String {
        let mut text = format!(
            "\n[[source]]\nid = '{id}'\npreset = '{}'\nsecrets = ['env:SECRET']\n",
            self.name
        );
        text += super::without_api(self.preset());
        // Many samples are from a sandbox.
        text += "environment = 'any'\n";
        // A case that names no revision is about the first.
        writeln!(text, "revision = {}", revision.unwrap_or(1)).unwrap();
        for (name, value) in settings(self.preset()) {
            writeln!(text, "settings.{name} = '{value}'").unwrap();
        }
        if !self.preset().can_sign() {
            text += "scheme = 'body-hmac'\nhandshake = []\n";
            if !self.preset().replay_guard {
                text += "replay_guard = false\n";
            }
        }
        text
    }

    /// Writes a source for each case, named like its table.
    pub(super) fn config<'c>(&self, cases: impl IntoIterator<Item = &'c Case>) -> String {
        cases
            .into_iter()
            .map(|case| self.source(&case.id(), case.revision) + &case.effects())
            .collect()
    }

    pub(super) fn start(&self, config: &str, cases: &[Case]) -> Start {
        let tables: Vec<_> = cases
            .iter()
            .map(|case| {
                format!(
                    "create table if not exists {} (id text primary key, value text);",
                    case.id()
                )
            })
            .collect();
        let secret = if self.preset().can_sign() {
            secret(self.preset())
        } else {
            STAND_IN_SECRET.into()
        };
        Start::new(config)
            .file("schema.sql", tables.concat())
            .env("SECRET", &secret)
    }

    /// Signs an event, sends it, and waits until it is applied.
    pub(super) fn deliver(
        &self,
        server: &Server,
        source: &str,
        event: &Event,
        ago: Option<Span>,
    ) -> Reply {
        let mut request = request(server, &format!("{source}{}", event.path), &event.body);
        for (name, value) in &event.headers {
            request.headers.insert(
                name.parse::<http::HeaderName>().unwrap(),
                value.parse().unwrap(),
            );
        }

        let signer = if self.preset().can_sign() {
            verifier(self.preset())
        } else {
            Verifier::new(
                &[Scheme::body_only()],
                &[Secret::new(STAND_IN_SECRET).unwrap()],
                Settings::default(),
                self.preset().window(),
            )
            .unwrap()
        };

        let at = now_ms() - ago.map_or(0, |ago| ago.0.as_millis().try_into().unwrap());
        let signed = signer
            .sign_request(request, at)
            .unwrap_or_else(|error| panic!("{}: {error}: {}", self.name, event.body));
        let reply = send_as_is(server, &signed);
        server.wait_applied();
        reply
    }

    /// Sends a case's events. Returns its table, or what else went wrong.
    pub(super) fn play(
        &self,
        server: &Server,
        case: &Case,
    ) -> Result<BTreeMap<String, String>, String> {
        let id = case.id();
        for name in &case.send {
            let reply = self.deliver(server, &id, &self.event(name), case.signed_ago);
            let is_expected = match case.status {
                Some(status) => reply.status == status,
                None => reply.status < 300,
            };
            if !is_expected {
                return Err(format!(
                    "{name} is answered {} {}",
                    reply.status,
                    reply.text()
                ));
            }
        }

        let stored = server.column(
            "select concat_ws(' ', event_id, processing_status, status_reason) from webhook_inbox \
             where source = ?",
            &[&id],
        );
        let is_wrong = |event: &String| {
            event.contains("dead_letter")
                || (case.rows.is_empty() && event.contains("ignored_unmatched"))
        };
        if stored.len() as i64 != case.events || stored.iter().any(is_wrong) {
            return Err(format!("stored are {stored:?}"));
        }
        Ok(case.table(server))
    }
}

impl Case {
    /// Names its source and its table.
    pub(super) fn id(&self) -> String {
        self.name
            .replace(|character: char| !character.is_ascii_alphanumeric(), "_")
    }

    pub(super) fn effects(&self) -> String {
        let key = self.key.as_deref().unwrap_or("event:entity_id");
        let order = self.order.as_deref().unwrap_or("latest_wins");
        let effect = |kind: &str, when: &[String]| {
            format!(
                "[[source.effect]]\nkind = '{kind}'\nwhen = {when:?}\norder = '{order}'\n\
                 table = '{}'\nkey.id = '{key}'\n",
                self.id()
            )
        };

        let upsert = format!(
            "{}columns.value = {{ from = '{}', missing = 'null' }}\n# accept: mixed_objects, several_subscriptions, unknown_type, unknown_path\n",
            effect("upsert", &self.when),
            self.value
        );
        if self.delete.is_empty() {
            upsert
        } else {
            upsert + &effect("delete", &self.delete)
        }
    }

    pub(super) fn table(&self, server: &Server) -> BTreeMap<String, String> {
        let [ids, values] = ["id", "value"].map(|column| {
            server.column(
                &format!("select {column} from {} order by id", self.id()),
                &[],
            )
        });
        ids.into_iter().zip(values).collect()
    }
}

/// Replaces all texts in one pass, the longest first.
fn replace_all(mut text: &str, replacements: &BTreeMap<String, String>) -> String {
    let mut replaced = String::new();
    while let Some(first) = text.chars().next() {
        let unchanged = &text[..first.len_utf8()];
        let (from, to) = replacements
            .iter()
            .rfind(|(from, _)| text.starts_with(*from))
            .map_or((unchanged, unchanged), |(from, to)| (from, to));
        replaced += to;
        text = &text[from.len()..];
    }
    replaced
}
