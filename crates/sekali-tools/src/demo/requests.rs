//! Plans the demo's requests: those of an unreliable provider, mixed with an attacker's.

use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use sekali_verify::Verifier;

use super::events::{DemoEvent, DemoSource};
use crate::send::standard_verifier;
use crate::traffic::SignedRequest;

/// A dummy secret. The demo listens only on loopback.
pub(super) const SECRET: &str = "demo-secret-for-loopback-only";
const WRONG_SECRET: &str = "another-secret-of-a-stranger";
const ID_HEADER: HeaderName = HeaderName::from_static("x-webhook-id");
const HOUR_MS: i64 = 3600 * 1000;

/// Why a request is sent, and so how it differs from the event's first delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// The first delivery of an event.
    New,
    /// A second delivery, at the same time as the first or later.
    Duplicate,
    /// A duplicate whose JSON was serialized again, so its bytes differ and its content does not.
    Reserialized,
    /// A retry an hour later that still has the signature of the first try.
    OldRetry,
    /// Other content under a known id, with a valid signature.
    OtherContent,
    /// A captured request with another id in its header.
    OtherId,
    /// Signed with a stranger's secret.
    Forged,
    /// Its body was changed after it was signed.
    Tampered,
    /// An unknown event that was signed an hour ago.
    Expired,
}

/// A request that is not signed yet. It is signed as it is sent, so that its timestamp is fresh on a slow machine too.
pub(super) struct DemoRequest {
    pub(super) kind: RequestKind,
    pub(super) event: DemoEvent,
}

/// All requests of one run, in the order in which they are sent.
pub(super) struct DemoTraffic {
    /// Every event, in random order, with parallel twins and invalid requests in between.
    pub(super) first: Vec<DemoRequest>,
    /// The requests whose event must be known already.
    pub(super) later: Vec<DemoRequest>,
}

impl DemoTraffic {
    pub(super) fn plan(mut events: Vec<DemoEvent>, seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        rng.shuffle(&mut events);
        let request = |kind, event: &DemoEvent| DemoRequest {
            kind,
            event: event.clone(),
        };

        let mut first = Vec::new();
        for event in &events {
            first.push(request(RequestKind::New, event));
            // A twin comes next in the queue, so two connections send both at the same time.
            if rng.usize(..6) == 0 {
                first.push(request(RequestKind::Duplicate, event));
            }
        }
        let invalid = [
            RequestKind::Forged,
            RequestKind::Tampered,
            RequestKind::Expired,
        ];
        for kind in invalid.repeat(40) {
            let event = &events[rng.usize(..events.len())];
            first.insert(rng.usize(..first.len()), request(kind, event));
        }

        let mut later = Vec::new();
        let repeats = [
            RequestKind::Duplicate,
            RequestKind::Duplicate,
            RequestKind::Reserialized,
            RequestKind::OldRetry,
        ];
        for kind in repeats.repeat(40) {
            later.push(request(kind, &events[rng.usize(..events.len())]));
        }
        // These stay with the documents. A plain handler's balance is then wrong only because of ordinary duplicates.
        let documents = events
            .iter()
            .filter(|event| event.source == DemoSource::Research);
        for event in documents.take(20) {
            later.push(request(RequestKind::OtherContent, event));
            later.push(request(RequestKind::OtherId, event));
        }
        rng.shuffle(&mut later);

        Self { first, later }
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &DemoRequest> {
        self.first.iter().chain(&self.later)
    }

    /// Returns the id of an event that is also sent with other content.
    pub(super) fn an_event_with_variants(&self) -> &str {
        self.requests()
            .find(|request| request.kind == RequestKind::OtherContent)
            .map_or("", |request| &request.event.id)
    }
}

/// Signs requests as the provider, or as a stranger.
pub(super) struct DemoSigner {
    provider: Verifier,
    stranger: Verifier,
}

impl DemoSigner {
    pub(super) fn new() -> anyhow::Result<Self> {
        Ok(Self {
            provider: standard_verifier(SECRET)?,
            stranger: standard_verifier(WRONG_SECRET)?,
        })
    }

    pub(super) fn sign(&self, request: &DemoRequest, now_ms: i64) -> anyhow::Result<SignedRequest> {
        let body = Bytes::from(request.body());
        let mut headers = match request.kind {
            RequestKind::Forged => self.stranger.sign(&body, now_ms)?,
            RequestKind::Tampered => {
                let original = Bytes::from(request.event.body.clone());
                self.provider.sign(&original, now_ms)?
            }
            RequestKind::OldRetry | RequestKind::Expired => {
                self.provider.sign(&body, now_ms - HOUR_MS)?
            }
            _ => self.provider.sign(&body, now_ms)?,
        };
        headers.insert(ID_HEADER, HeaderValue::from_str(&request.id())?);

        Ok(SignedRequest {
            headers,
            body,
            path: Some(request.event.source.path().to_owned()),
        })
    }
}

impl DemoRequest {
    /// Returns the id in the request's header.
    fn id(&self) -> String {
        let id = &self.event.id;
        match self.kind {
            RequestKind::OtherId | RequestKind::Forged | RequestKind::Expired => {
                format!("{id}_unknown")
            }
            _ => id.clone(),
        }
    }

    pub(super) fn body(&self) -> String {
        let DemoEvent { id, body, .. } = &self.event;
        match self.kind {
            RequestKind::New
            | RequestKind::Duplicate
            | RequestKind::OldRetry
            | RequestKind::OtherId => body.clone(),
            RequestKind::Reserialized => {
                body.replacen('{', "{ \"delivered_at\": \"2026-08-25T10:15:35Z\", ", 1)
            }
            RequestKind::OtherContent | RequestKind::Tampered => inflated(body),
            RequestKind::Forged | RequestKind::Expired => inflated(body).replace(id, &self.id()),
        }
    }
}

/// Raises the version or the amount in a body so far that the tables would show it if it were ever applied.
fn inflated(body: &str) -> String {
    body.replacen("\"source_version\":", "\"source_version\":9", 1)
        .replacen("\"amount\":-", "\"amount\":", 1)
        .replacen("\"amount\":", "\"amount\":9", 1)
}
