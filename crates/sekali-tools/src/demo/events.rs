//! The demo's events: real ones about research documents, and simulated payments. Also what they must end in.

use std::collections::BTreeMap;

use anyhow::Context as _;
use serde_json::{Value, json};

const RESEARCH_EVENTS: &str = include_str!("../../demo/research-events.jsonl");
const FINAL_DOCUMENTS: &str = include_str!("../../demo/research-events.final.json");

pub(super) const PAYMENTS: usize = 50;
pub(super) const REFUNDS: usize = 10;

/// The source that receives an event.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DemoSource {
    Research,
    Payments,
}

/// One event, as its sender has it.
#[derive(Clone)]
pub(super) struct DemoEvent {
    pub(super) source: DemoSource,
    pub(super) id: String,
    pub(super) body: String,
}

/// The checked columns of each document, by its id. A document that was retracted has `None`.
pub(super) type Documents = BTreeMap<String, Option<Vec<String>>>;

impl DemoSource {
    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Research => "/hooks/research",
            Self::Payments => "/hooks/payments",
        }
    }
}

/// Returns the real events, each of which is one version of a public dataset's file.
pub(super) fn research() -> anyhow::Result<Vec<DemoEvent>> {
    let event = |line: &str| {
        let body: Value = serde_json::from_str(line)?;
        let id = body["event_id"].as_str().context("an event has no id")?;
        Ok(DemoEvent {
            source: DemoSource::Research,
            id: id.to_owned(),
            body: line.to_owned(),
        })
    };
    RESEARCH_EVENTS.lines().map(event).collect()
}

/// Returns the simulated payments, and the refunds of the first few.
pub(super) fn payments() -> Vec<DemoEvent> {
    let event = |what: &str, number: usize, amount: i64| {
        let id = format!("evt_{what}_{number}");
        let body = json!({
            "event_id": id,
            "event_type": format!("payment.{what}"),
            "payment_id": format!("pay_{number}"),
            "amount": amount,
        });
        DemoEvent {
            source: DemoSource::Payments,
            id,
            body: body.to_string(),
        }
    };
    let paid = (0..PAYMENTS).map(|number| event("succeeded", number, price(number)));
    let refunded = (0..REFUNDS).map(|number| event("refunded", number, -price(number)));
    paid.chain(refunded).collect()
}

/// Returns the amount of a payment, which is between 10 and 100.
fn price(number: usize) -> i64 {
    10 * (1 + number as i64 % 10)
}

/// Returns the sum of the payments that were not refunded.
pub(super) fn correct_balance() -> i64 {
    (REFUNDS..PAYMENTS).map(price).sum()
}

/// Returns the newest version of every document.
pub(super) fn correct_documents() -> anyhow::Result<Documents> {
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
