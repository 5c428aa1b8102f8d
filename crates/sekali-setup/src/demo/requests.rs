//! Plans and signs the demo's requests: those of unreliable senders, mixed with an attacker's.
//!
//! The seed chooses which events are repeated or late. It never changes how many are.

use anyhow::Context as _;
use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use sekali_verify::{Preset, Secret, Verifier};
use serde_json::{Value, json};

use super::business::Story;
use sekali_try::send::{WINDOW, standard_verifier};
use sekali_try::traffic::SignedRequest;

/// The dummy secret of every source and stand-in: "demo-secret-for-loopback-only", in the form that
/// a destination needs.
pub(super) const SECRET: &str = "whsec_ZGVtby1zZWNyZXQtZm9yLWxvb3BiYWNrLW9ubHk=";
const WRONG_SECRET: &str = "whsec_another-secret-of-a-stranger";
const ID_HEADER: HeaderName = HeaderName::from_static("x-webhook-id");
const HOUR_MS: i64 = 3600 * 1000;

/// The source that receives an event.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DemoSource {
    Stripe,
    Research,
    Tickets,
}

/// One event, as its sender has it.
#[derive(Clone)]
pub(super) struct DemoEvent {
    pub(super) source: DemoSource,
    pub(super) id: String,
    /// The customer or the document that it is about.
    pub(super) subject: String,
    pub(super) body: String,
}

/// Why a request is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// The first delivery of an event.
    New,
    /// The first delivery of an event, after newer events.
    Late,
    /// A further delivery, at the same time as the first or later.
    Duplicate,
    /// An unknown event, signed with a stranger's secret.
    Forged,
    /// A captured request, whose event got a new id after it was signed.
    Tampered,
    /// An unknown event that was signed an hour ago.
    Expired,
}

/// A request that is not signed yet. It is signed as it is sent, so that its timestamp is fresh on
/// a slow machine too.
pub(super) struct DemoRequest {
    pub(super) kind: RequestKind,
    pub(super) event: DemoEvent,
}

/// The requests to one source, in the order in which they are sent.
pub(super) struct DemoTraffic {
    pub(super) first: Vec<DemoRequest>,
    /// The requests that are sent once the events of the first are applied.
    pub(super) later: Vec<DemoRequest>,
}

impl DemoEvent {
    /// Parses the body, which is always JSON.
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}

impl RequestKind {
    pub(super) fn is_attack(self) -> bool {
        matches!(self, Self::Forged | Self::Tampered | Self::Expired)
    }
}

impl DemoTraffic {
    /// Plans the webhooks of the subscription business. The duplicates are paid invoices, since a
    /// plain handler is wrong about those.
    pub(super) fn of_story(story: &Story, rng: &mut fastrand::Rng) -> Self {
        let mut traffic = Self::in_order(&story.on_time, &story.late);
        let is_payment = |event: &&DemoEvent| event.json()["type"] == "invoice.paid";
        let payments = Vec::from_iter(story.on_time.iter().filter(is_payment));
        traffic.add_duplicates(&payments, 6, rng);
        traffic.add_attacks(&payments, 1, rng);
        traffic
    }

    /// Plans the webhooks about research documents, whose events are given oldest first.
    pub(super) fn of_research(mut events: Vec<DemoEvent>, rng: &mut fastrand::Rng) -> Self {
        let late = Vec::from_iter((0..20).map(|_| events.remove(rng.usize(..events.len()))));
        let mut traffic = Self::in_order(&events, &late);
        let on_time = Vec::from_iter(&events);
        traffic.add_duplicates(&on_time, 40, rng);
        traffic.add_attacks(&on_time, 3, rng);
        traffic
    }

    /// Plans a request for a ticket, and two repeats of it.
    pub(super) fn of_ticket() -> Self {
        let id = "evt_ticket";
        let body = json!({ "event_id": id, "event_type": "ticket.requested", "text": "Printer" });
        let event = DemoEvent {
            source: DemoSource::Tickets,
            id: id.to_owned(),
            subject: String::new(),
            body: body.to_string(),
        };
        let repeat = || DemoRequest::new(RequestKind::Duplicate, &event);
        Self {
            first: vec![DemoRequest::new(RequestKind::New, &event)],
            later: vec![repeat(), repeat()],
        }
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &DemoRequest> {
        self.first.iter().chain(&self.later)
    }

    /// Counts the requests of some kinds.
    pub(super) fn count(&self, is_counted: impl Fn(RequestKind) -> bool) -> usize {
        self.requests()
            .filter(|request| is_counted(request.kind))
            .count()
    }

    fn in_order(on_time: &[DemoEvent], late: &[DemoEvent]) -> Self {
        let requests = |kind, events: &[DemoEvent]| {
            Vec::from_iter(events.iter().map(|event| DemoRequest::new(kind, event)))
        };
        Self {
            first: requests(RequestKind::New, on_time),
            later: requests(RequestKind::Late, late),
        }
    }

    /// Repeats `count` of these events. Half of the repeats come at the end. The others follow
    /// their originals directly, so that two connections send both at the same time.
    fn add_duplicates(&mut self, events: &[&DemoEvent], count: usize, rng: &mut fastrand::Rng) {
        for (number, event) in rng.choose_multiple(events, count).into_iter().enumerate() {
            let duplicate = DemoRequest::new(RequestKind::Duplicate, event);
            let original = self.first.iter().position(|sent| sent.event.id == event.id);
            match original {
                Some(position) if number % 2 == 0 => self.first.insert(position + 1, duplicate),
                _ => self.later.push(duplicate),
            }
        }
    }

    /// Adds `count` attacks of each kind, which imitate these events.
    fn add_attacks(&mut self, events: &[&DemoEvent], count: usize, rng: &mut fastrand::Rng) {
        let kinds = [
            RequestKind::Forged,
            RequestKind::Tampered,
            RequestKind::Expired,
        ];
        for kind in kinds.repeat(count) {
            let attack = DemoRequest::new(kind, events[rng.usize(..events.len())]);
            self.first.insert(rng.usize(1..self.first.len()), attack);
        }
    }
}

impl DemoRequest {
    pub(super) fn new(kind: RequestKind, event: &DemoEvent) -> Self {
        let event = event.clone();
        Self { kind, event }
    }

    /// Returns the event's id as the request has it. An attack has a new one, so that it would be
    /// stored and applied if Sekali did not refuse it.
    fn id(&self) -> String {
        let suffix = if self.kind.is_attack() { "_forged" } else { "" };
        format!("{}{suffix}", self.event.id)
    }
}

fn stripe_preset() -> anyhow::Result<&'static Preset> {
    Preset::find("stripe").context("the preset of Stripe is missing")
}

/// Signs requests as their senders, or as a stranger.
pub(super) struct DemoSigner {
    sender: SigningKeys,
    stranger: SigningKeys,
}

/// One secret, in each scheme of the demo.
struct SigningKeys {
    stripe: Verifier,
    timestamped: Verifier,
}

impl SigningKeys {
    fn new(secret: &str) -> anyhow::Result<Self> {
        let preset = stripe_preset()?;
        let secrets = [Secret::new(secret)?];
        Ok(Self {
            stripe: Verifier::new(&preset.schemes, &secrets, preset.defaults(), WINDOW)?,
            timestamped: standard_verifier(secret)?,
        })
    }
}

impl DemoSigner {
    pub(super) fn new() -> anyhow::Result<Self> {
        Ok(Self {
            sender: SigningKeys::new(SECRET)?,
            stranger: SigningKeys::new(WRONG_SECRET)?,
        })
    }

    pub(super) fn sign(&self, request: &DemoRequest, now_ms: i64) -> anyhow::Result<SignedRequest> {
        let DemoRequest { kind, event } = request;
        let body = Bytes::from(event.body.replace(&event.id, &request.id()));
        let original_body = Bytes::from(event.body.clone());

        let (keys, signed_body, signed_at_ms) = match kind {
            RequestKind::Forged => (&self.stranger, &body, now_ms),
            RequestKind::Tampered => (&self.sender, &original_body, now_ms),
            RequestKind::Expired => (&self.sender, &body, now_ms - HOUR_MS),
            RequestKind::New | RequestKind::Late | RequestKind::Duplicate => {
                (&self.sender, &body, now_ms)
            }
        };
        let (path, verifier) = match event.source {
            DemoSource::Stripe => ("/hooks/stripe", &keys.stripe),
            DemoSource::Research => ("/hooks/research", &keys.timestamped),
            DemoSource::Tickets => ("/hooks/tickets", &keys.timestamped),
        };

        let mut headers = verifier.sign(signed_body, signed_at_ms)?;
        if event.source == DemoSource::Research {
            headers.insert(ID_HEADER, HeaderValue::from_bytes(request.id().as_bytes())?);
        }
        Ok(SignedRequest {
            headers,
            body,
            path: Some(path.to_owned()),
        })
    }
}
