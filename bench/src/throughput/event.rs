//! The events that the benchmark sends, in each shape.

use std::sync::LazyLock;

use bytes::Bytes;
use jiff::Timestamp;

use crate::template::{Identity, Template};

/// The number of entities. Consecutive events are always about different ones.
pub(crate) const ENTITIES: usize = 10_000;

/// How event ids are generated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ids {
    Rising,
    Random,
}

/// What an event's body and headers look like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// A research document of about 1 KB.
    Document,
    /// A document with a customer and five items.
    Order,
    /// A document's id and version, followed by the fields of Shopify's order.
    /// The peers can read it.
    LargeDocument,
    Stripe,
    Shopify,
    GitHub,
}

impl Shape {
    /// Returns the name of its preset, which is also that of its source.
    pub(crate) fn preset(self) -> Option<&'static str> {
        match self {
            Self::Document | Self::Order | Self::LargeDocument => None,
            Self::Stripe => Some("stripe"),
            Self::Shopify => Some("shopify"),
            Self::GitHub => Some("github"),
        }
    }
}

static STRIPE: LazyLock<Template> = LazyLock::new(|| template("stripe", true));
static SHOPIFY: LazyLock<Template> = LazyLock::new(|| template("shopify", false));
static GITHUB: LazyLock<Template> = LazyLock::new(|| template("github", false));

fn template(name: &str, is_indented: bool) -> Template {
    Template::read(name, is_indented).unwrap_or_else(|error| panic!("{name}.template: {error}"))
}

/// An event, determined entirely by its number.
pub(crate) struct Event {
    pub(crate) source: String,
    /// Its own header lines, without the signature.
    pub(crate) headers: String,
    pub(crate) body: Bytes,
}

impl Event {
    pub(crate) fn new(number: usize, ids: Ids, shape: Shape) -> Self {
        let id = match ids {
            Ids::Rising => format!("evt_{number:020}"),
            Ids::Random => {
                let mut rng = fastrand::Rng::with_seed(number as u64);
                format!("evt_{:016x}{:08x}", rng.u64(..), rng.u32(..))
            }
        };
        let event = Identity {
            id: &id,
            entity: number % ENTITIES,
            number,
            // Each event of an entity is a second later than the one before.
            time: Timestamp::from_second(1_750_000_000 + (number / ENTITIES) as i64)
                .unwrap_or_default(),
        };
        let body = match shape {
            Shape::Document => document(&event),
            Shape::Order => order(&event),
            Shape::LargeDocument => large_document(&event),
            Shape::Stripe => STRIPE.fill(&event),
            Shape::Shopify => SHOPIFY.fill(&event),
            Shape::GitHub => GITHUB.fill(&event),
        };
        Self {
            source: shape.preset().map_or_else(|| source(0), str::to_owned),
            headers: headers(&event, shape),
            body: body.into(),
        }
    }
}

/// Returns a source's name. Source 0 is the example's.
pub(crate) fn source(number: usize) -> String {
    match number {
        0 => "research".to_owned(),
        _ => format!("research-{number}"),
    }
}

fn headers(Identity { id, time, .. }: &Identity<'_>, shape: Shape) -> String {
    match shape {
        Shape::Document | Shape::Order | Shape::LargeDocument => format!("x-webhook-id: {id}\r\n"),
        Shape::Stripe => "user-agent: Stripe/1.0\r\n".to_owned(),
        Shape::Shopify => format!(
            "user-agent: Shopify-Captain-Hook\r\nx-shopify-api-version: 2026-07\r\nx-shopify-event-id: {id}\r\n\
            x-shopify-shop-domain: shop.example.test\r\nx-shopify-topic: orders/updated\r\n\
            x-shopify-triggered-at: {time}\r\nx-shopify-webhook-id: {id}\r\n"
        ),
        Shape::GitHub => format!(
            "user-agent: GitHub-Hookshot/0000000\r\nx-github-delivery: {id}\r\nx-github-event: pull_request\r\n\
            x-github-hook-id: 123456789\r\nx-github-hook-installation-target-type: repository\r\n"
        ),
    }
}

fn document(event: &Identity<'_>) -> String {
    format!(
        concat!(
            r#"{{"event_id":"{id}","event_type":"research.document.updated","occurred_at":"2026-08-25T10:15:30.{nanos:09}Z","#,
            r#""producer":"public-research-sync","entity":{{"entity_id":"doc_{entity:06}","entity_type":"research_document","#,
            r#""source_version":{version}}},"source":{{"url":"https://example.org/research/report-{entity}","title":"Research Report","#,
            r#""content_hash":"sha256:{version:064x}","published_at":"2026-08-24T21:00:00Z"}},"data":{{"summary":"{summary}","#,
            r#""authors":["A. Author","B. Author"],"citations":[{{"text":"A sentence that can be verified","#,
            r#""reference_url":"https://example.org/research/report-{entity}#section-2"}}]}}}}"#
        ),
        id = event.id,
        nanos = event.number % 1_000_000_000,
        entity = event.entity,
        version = event.number,
        summary = "What the report says, in some words. ".repeat(9),
    )
}

fn large_document(event: &Identity<'_>) -> String {
    format!(
        concat!(
            r#"{{"event_id":"{id}","event_type":"research.document.updated","occurred_at":"{time}","entity":{{"#,
            r#""entity_id":"doc_{entity:06}","entity_type":"research_document","source_version":{version}}},"#,
            r#""data":{{"summary":"An order"}},{order}"#
        ),
        id = event.id,
        time = event.time,
        entity = event.entity,
        version = event.number,
        order = &SHOPIFY.fill(event)[1..],
    )
}

/// From one version of an order to the next, every quantity changes and one item is replaced.
fn order(event: &Identity<'_>) -> String {
    let round = event.number / ENTITIES;
    let item = |place: usize| {
        let sku = if place == 4 { place + round } else { place };
        format!(
            r#"{{"sku":"sku-{sku}","quantity":{},"price":"19.90"}}"#,
            round + 1
        )
    };
    let items: Vec<String> = (0..5).map(item).collect();
    let data = format!(
        r#""data":{{"customer":"cus_{}","items":[{}],"#,
        event.entity % 1000,
        items.join(",")
    );
    document(event).replacen(r#""data":{"#, &data, 1)
}
