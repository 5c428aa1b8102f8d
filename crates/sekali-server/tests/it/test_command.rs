//! `sekali test` finds what depends on the order of events, passes what does not, and leaves the
//! database as it was.

use serde_json::Value;

use crate::support::{Kind, Start, TestStore, assert_has};

mod advice;
mod comparing;
mod customers;
mod database;
mod faults;
mod input;
mod passes;

/// A source whose events are written by [`events`].
const SOURCE: &str = r#"
[[source]]
id = "app"
scheme = "body-hmac"
secrets = ["env:NOT_SET"]
map = { event_id = "/e", event_type = "/type", entity_id = "/id", version = "/v" }
"#;

/// Writes events with the ids `e1`, `e2`, … Each is given as its type, entity, version and further
/// members.
fn events(all: &[(&str, &str, u32, &str)]) -> String {
    let line = |(number, (kind, id, version, rest)): (usize, &(&str, &str, u32, &str))| {
        let comma = if rest.is_empty() { "" } else { "," };
        format!(
            "{{\"e\":\"e{number}\",\"type\":\"{kind}\",\"id\":\"{id}\",\"v\":{version}{comma}{rest}}}\n"
        )
    };
    (1..).zip(all).map(line).collect()
}

/// A folder with a configuration and events, and a database that has the tables.
struct Bench<'s> {
    store: &'s TestStore,
    start: Start,
}

/// How a command of `test` or `storm` ended.
pub(crate) struct Ended {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    /// Both streams.
    pub(crate) text: String,
}

impl<'s> Bench<'s> {
    /// In `schema`, `SERIAL` stands for a generated primary key.
    fn new(store: &'s TestStore, schema: &str, config: &str, events: &str) -> Self {
        let serial = match store.kind {
            None => "integer primary key",
            Some(Kind::Postgres) => "serial primary key",
            Some(Kind::MySql(_)) => "integer auto_increment primary key",
        };
        if !schema.is_empty() {
            store.run(&schema.replace("SERIAL", serial));
        }
        let start = Start::new("")
            .file("sekali.toml", config)
            .file("events.jsonl", events);
        Self { store, start }
    }

    fn file(self, name: &str, content: impl AsRef<[u8]>) -> Self {
        Self {
            start: self.start.file(name, content),
            ..self
        }
    }

    fn test(&self, arguments: &[&str]) -> Ended {
        self.test_only(&[&["events.jsonl"], arguments].concat())
    }

    fn test_only(&self, arguments: &[&str]) -> Ended {
        Ended::of(
            &self.start,
            &[&["test", "--database", &self.store.url], arguments].concat(),
        )
    }
}

impl Ended {
    pub(crate) fn of(start: &Start, arguments: &[&str]) -> Self {
        Self::from(start.command(arguments).output().unwrap())
    }

    /// Checks the exit code, and that the output has these parts.
    #[track_caller]
    pub(crate) fn expect(&self, code: i32, parts: &[&str]) -> &Self {
        assert_eq!(self.code, code, "{}", self.text);
        parts.iter().for_each(|part| assert_has(&self.text, part));
        self
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap()
    }
}

impl From<std::process::Output> for Ended {
    fn from(output: std::process::Output) -> Self {
        let stdout = String::from_utf8(output.stdout).unwrap();
        Self {
            code: output.status.code().unwrap(),
            text: stdout.clone() + &String::from_utf8(output.stderr).unwrap(),
            stdout,
        }
    }
}
