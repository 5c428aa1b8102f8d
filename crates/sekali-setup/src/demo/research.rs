//! Real events about public research datasets, and the documents that they must end in.

use std::collections::BTreeMap;

use anyhow::Context as _;
use serde_json::Value;

use super::requests::{DemoEvent, DemoSource};

const RESEARCH_EVENTS: &str = include_str!("../../demo/research-events.jsonl");
const FINAL_DOCUMENTS: &str = include_str!("../../demo/research-events.final.json");

/// The checked columns of each document, by its id. A document that was retracted has `None`.
pub(super) type Documents = BTreeMap<String, Option<Vec<String>>>;

/// Returns the events, oldest first. Each is one version of a public dataset's file.
pub(super) fn events() -> anyhow::Result<Vec<DemoEvent>> {
    let event = |line: &str| {
        let body: Value = serde_json::from_str(line)?;
        let id = body["event_id"].as_str().context("an event has no id")?;
        Ok(DemoEvent {
            source: DemoSource::Research,
            id: id.to_owned(),
            subject: text(&body["entity"]["entity_id"]),
            body: line.to_owned(),
        })
    };
    RESEARCH_EVENTS.lines().map(event).collect()
}

/// Returns the newest version of every document.
pub(super) fn final_documents() -> anyhow::Result<Documents> {
    const FIELDS: [&str; 6] = [
        "version",
        "event_id",
        "url",
        "content_hash",
        "summary",
        "occurred_at",
    ];
    let all: BTreeMap<String, Value> = serde_json::from_str(FINAL_DOCUMENTS)?;
    let row = |(id, document): (String, Value)| {
        if document["deleted"] == true {
            return (id, None);
        }
        let columns = FIELDS.map(|name| text(&document[name]));
        (id, Some(columns.to_vec()))
    };
    Ok(all.into_iter().map(row).collect())
}

/// Returns a JSON value as a database shows it, so a string has no quotes.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
