//! Generates the demo's requests: those of an unreliable provider, mixed with an attacker's.

use anyhow::Context as _;
use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use sekali_model::clock::Clock;
use sekali_verify::{Pointer, Verifier};

use super::super::samples::ids::event_id;
use super::super::send::standard_verifier;
use super::super::traffic::SignedRequest;

/// A dummy secret. The demo listens only on loopback.
const SECRET: &str = "demo-secret-for-loopback-only";
const WRONG_SECRET: &str = "another-secret-of-a-stranger";
const ID_HEADER: HeaderName = HeaderName::from_static("x-webhook-id");
const HOUR_MS: i64 = 3600 * 1000;

/// Every kind of request, in the order of the table, with what its answer means.
pub(super) const KINDS: &[(&str, &str)] = &[
    ("event", "stored once, applied in order"),
    ("duplicate", "known: answered, not applied again"),
    (
        "concurrent duplicate",
        "known, whichever copy arrived first",
    ),
    ("late event", "stored; older versions are ignored"),
    (
        "retry with its first timestamp",
        "timestamp too old, but the event is known and identical",
    ),
    (
        "replay of a captured request",
        "known: answered, not applied again",
    ),
    (
        "replay under another id",
        "the id in the header differs from the signed id",
    ),
    ("other body, known id", "kept as evidence, not applied"),
    ("forged", "signed with the wrong secret"),
    ("tampered", "the body was changed after signing"),
    ("expired", "signed an hour ago, and unknown"),
];

struct DemoEvent {
    id: String,
    body: Bytes,
}

impl DemoEvent {
    fn new(id: impl Into<String>, body: impl Into<Bytes>) -> Self {
        Self {
            id: id.into(),
            body: body.into(),
        }
    }
}

/// All requests of one demo run.
pub(super) struct DemoTraffic {
    events: Vec<DemoEvent>,
    sender: Verifier,
    forger: Verifier,
    requests: Vec<SignedRequest>,
    with_variants: String,
}

impl DemoTraffic {
    pub(super) fn new(lines: &str, seed: u64) -> anyhow::Result<Self> {
        let pointer: Pointer = "/event_id".parse()?;
        let event = |line: &str| {
            let id = event_id(line.as_bytes(), &pointer).context("an event has no id")?;
            anyhow::Ok(DemoEvent::new(id, Bytes::copy_from_slice(line.as_bytes())))
        };
        let events = lines
            .lines()
            .map(event)
            .collect::<anyhow::Result<Vec<_>>>()?;
        let mut traffic = Self {
            events,
            sender: standard_verifier(SECRET)?,
            forger: standard_verifier(WRONG_SECRET)?,
            requests: Vec::new(),
            with_variants: String::new(),
        };
        traffic.generate(&mut fastrand::Rng::with_seed(seed))?;
        Ok(traffic)
    }

    pub(super) fn secret(&self) -> &'static str {
        SECRET
    }

    pub(super) fn event_count(&self) -> usize {
        self.events.len()
    }

    pub(super) fn requests(&self) -> Vec<SignedRequest> {
        self.requests.clone()
    }

    pub(super) fn an_event_with_variants(&self) -> &str {
        &self.with_variants
    }

    fn signed(&self, kind: &'static str, event: &DemoEvent, at_ms: i64) -> SignedRequest {
        let mut headers = self.sender.sign(&event.body, at_ms).unwrap_or_default();
        headers.extend(
            HeaderValue::from_str(&event.id)
                .ok()
                .map(|id| (ID_HEADER, id)),
        );
        SignedRequest {
            headers,
            body: event.body.clone(),
            path: None,
            kind,
        }
    }

    /// Generates all requests. New events come first, then the requests that need the event to be known already.
    fn generate(&mut self, rng: &mut fastrand::Rng) -> anyhow::Result<()> {
        let now_ms = Clock::System.now_ms();
        let mut order: Vec<usize> = (0..self.events.len()).collect();
        rng.shuffle(&mut order);
        // A tenth of the events are late: they are sent after all other new events.
        let (late, early) = order.split_at(order.len() / 10);

        let mut first = Vec::new();
        for index in early {
            let event = &self.events[*index];
            first.push(self.signed("event", event, now_ms));
            if rng.u8(..) < 40 {
                // Adjacent in the queue, so that two connections send them at the same time.
                first.push(self.signed("concurrent duplicate", event, now_ms));
            }
        }

        let mut invalid = Vec::new();
        for _ in 0..40 {
            let event = &self.events[rng.usize(..self.events.len())];
            invalid.push(self.forged(event, now_ms)?);
            invalid.push(self.tampered(event, now_ms));
            invalid.push(self.expired(event, now_ms - HOUR_MS));
        }
        for request in invalid {
            first.insert(rng.usize(..first.len()), request);
        }

        let late: Vec<_> = late
            .iter()
            .map(|index| self.signed("late event", &self.events[*index], now_ms))
            .collect();

        let mut again = Vec::new();
        for _ in 0..150 {
            again.push(self.redelivery(&order, rng, now_ms));
        }
        for offset in 0..20 {
            let event = &self.events[order[order.len() - 1 - offset]];
            again.push(self.other_body(event, now_ms));
            again.push(self.under_another_id(event, now_ms));
            self.with_variants.clone_from(&event.id);
        }
        rng.shuffle(&mut again);

        self.requests = first.into_iter().chain(late).chain(again).collect();
        Ok(())
    }

    /// Returns another delivery of a random event.
    fn redelivery(&self, order: &[usize], rng: &mut fastrand::Rng, now_ms: i64) -> SignedRequest {
        let event = &self.events[order[rng.usize(..order.len())]];
        match rng.u8(..) % 4 {
            0 => self.signed("retry with its first timestamp", event, now_ms - HOUR_MS),
            1 => self.signed("replay of a captured request", event, now_ms),
            2 => {
                // The sender serialized the JSON again: different bytes, same content.
                let text = String::from_utf8_lossy(&event.body).replacen(
                    '{',
                    "{ \"delivered_at\": \"2026-08-25T10:15:35Z\", ",
                    1,
                );
                self.signed("duplicate", &DemoEvent::new(&event.id, text), now_ms)
            }
            _ => self.signed("duplicate", event, now_ms),
        }
    }

    fn forged(&self, event: &DemoEvent, now_ms: i64) -> anyhow::Result<SignedRequest> {
        let body = with_higher_version(&event.body);
        let mut headers = self.forger.sign(&body, now_ms)?;
        headers.insert(
            ID_HEADER,
            HeaderValue::from_str(&format!("{}_forged", event.id))?,
        );
        Ok(SignedRequest {
            headers,
            body,
            path: None,
            kind: "forged",
        })
    }

    fn tampered(&self, event: &DemoEvent, now_ms: i64) -> SignedRequest {
        SignedRequest {
            body: with_higher_version(&event.body),
            ..self.signed("tampered", event, now_ms)
        }
    }

    fn expired(&self, event: &DemoEvent, at_ms: i64) -> SignedRequest {
        let unknown = format!("{}_expired", event.id);
        let body =
            String::from_utf8_lossy(&with_higher_version(&event.body)).replace(&event.id, &unknown);
        self.signed("expired", &DemoEvent::new(unknown, body), at_ms)
    }

    fn other_body(&self, event: &DemoEvent, now_ms: i64) -> SignedRequest {
        self.signed(
            "other body, known id",
            &DemoEvent::new(&event.id, with_higher_version(&event.body)),
            now_ms,
        )
    }

    fn under_another_id(&self, event: &DemoEvent, now_ms: i64) -> SignedRequest {
        self.signed(
            "replay under another id",
            &DemoEvent::new(format!("{}_again", event.id), event.body.clone()),
            now_ms,
        )
    }
}

/// Raises the version in a body so far that, if it were ever applied, no real event would overwrite it.
fn with_higher_version(body: &Bytes) -> Bytes {
    String::from_utf8_lossy(body)
        .replacen("\"source_version\":", "\"source_version\":9", 1)
        .into()
}
