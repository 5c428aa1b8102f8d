//! Identification: what a verified delivery is about, read out of its headers and its JSON.
//!
//! Nothing here decides about duplicates or order; it finds the id, the entity and the position, and says with a
//! [`Reason`] why a delivery cannot be used. Numbers are taken as written and never pass through a float.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::HeaderMap;
use sekali_verify::{
    Element, EventIds, Json, JsonError, Repeats, Request, Revision, Stale, ValueSource, Verified,
    View, all_hold, elements,
};
use sha2::{Digest as _, Sha256};

use crate::model::clock::Clock;
use crate::model::error::{Error, Result};
use crate::model::event::{Delivery, Entry, Hash, NewEvent, variant_id, with_suffix};
use crate::model::order::Position;
use crate::model::reason::Reason;
use crate::sources::mapping::{IdGenerator, Lookup, MappedFields, Mapping, Matched, traceparent};
use crate::sources::source::Source;
use crate::store::VariantRow;

mod usable;

pub use sekali_verify::parse_time;
use usable::entry;

/// Why a verified delivery is not an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Why.
    pub reason: Reason,
    /// The event's id, where it was found.
    pub event_id: Option<String>,
}

impl Refusal {
    fn of(reason: Reason) -> Self {
        Self {
            reason,
            event_id: None,
        }
    }
}

/// What the receiver knows beside the delivery itself.
#[derive(Clone, Copy, Debug)]
pub struct Arrival<'a> {
    /// The delivery's headers.
    pub headers: &'a HeaderMap,
    /// The request with its URL, where that is still known.
    pub url: Option<Request<'a>>,
    /// The present time in milliseconds UTC.
    pub now_ms: i64,
}

/// Identifies the events that a verified delivery carries: one, or each element of a batch.
pub fn identify(
    source: &Source,
    verified: &Verified,
    arrival: Arrival<'_>,
) -> Result<Vec<NewEvent>, Refusal> {
    let replay_key = source.has_replay_guard().then(|| verified.signed_digest());
    read(source, verified.body(), replay_key, arrival)
}

/// Identifies the events of a delivery outside of the time window, only to look them up among the known ones.
pub fn identify_late(
    source: &Source,
    stale: &Stale,
    arrival: Arrival<'_>,
) -> Result<Vec<NewEvent>, Refusal> {
    read(source, stale.body(), None, arrival)
}

/// Restores a variant as a delivery of its own, `<id>#<first 16 hex digits of its hash>`.
///
/// It was verified when it arrived; an operator vouches for it now.
pub fn restore(source: &Arc<Source>, variant: &VariantRow, clock: &Clock) -> Result<Delivery> {
    let gone = || Error::Conflict {
        problem: "the content of the variant was erased".into(),
    };
    let body = Bytes::from(variant.body.clone().ok_or_else(gone)?);
    let headers = crate::model::headers::read(&variant.headers);
    let received_at = clock.now_ms();
    let arrival = Arrival {
        headers: &headers,
        url: None,
        now_ms: received_at,
    };
    // What was kept is one event, also where it was an element of a batch.
    let event = source.mapping.look(&headers, &body, |lookup| {
        let known = IdentifiedEvent {
            body: &body,
            replay_key: None,
            problem: None,
        };
        one(source, lookup, arrival, known)
    });
    let mut event = event.map_err(|refusal| Error::Conflict {
        problem: refusal.reason.sentence().into(),
    })?;
    if matches!(event.entry, Entry::Held(_)) {
        // Nobody waits for it.
        event.entry = Entry::Due;
    }
    // If it has an id of its own by now, it keeps that, because the provider may have sent it again.
    if event
        .event_id
        .rsplit_once('@')
        .is_none_or(|(former, _)| former != variant.event_id)
    {
        event.event_id = variant_id(&variant.event_id, &event.payload_hash);
        event.position.event_id.clone_from(&event.event_id);
    }
    Ok(Delivery {
        source: source.sender.clone(),
        event,
        received_at,
        started: Instant::now(),
        remote_address: None,
        only_if_known: None,
    })
}

/// What is known of an event before it is read.
struct IdentifiedEvent<'a> {
    body: &'a Bytes,
    replay_key: Option<Hash>,
    /// Why the body as a whole cannot be read.
    problem: Option<Reason>,
}

fn read(
    source: &Source,
    body: &Bytes,
    replay_key: Option<Hash>,
    arrival: Arrival<'_>,
) -> Result<Vec<NewEvent>, Refusal> {
    let mapping = &source.mapping;
    let post = Request::post(arrival.headers, body);
    let request = arrival.url.as_ref().unwrap_or(&post);
    let opening = mapping.decode.open(request);
    let json = opening.json();
    let whole = View::whole(arrival.headers, arrival.url, &opening, body);
    let found = match &json {
        Ok(_) if mapping.has_batches() && all_hold(&mapping.batch_when, request) => {
            elements(opening.document(), &mapping.batch)
                .map_err(|_| Refusal::of(Reason::BatchTooLarge))?
        }
        _ => None,
    };
    let (Some(found), Ok(document)) = (found, &json) else {
        let lineage: Vec<&Json<'_>> = json.iter().collect();
        let is_json_wanted =
            !opening.is_no_json_by_right() && (mapping.reads_the_body() || !body.is_empty());
        let problem = json
            .as_ref()
            .err()
            .filter(|_| is_json_wanted)
            .map(json_reason);
        let known = IdentifiedEvent {
            body,
            replay_key,
            problem,
        };
        let event = mapping.with_inner(whole, &lineage, |lookup| {
            one(source, lookup, arrival, known)
        });
        return Ok(vec![event?]);
    };
    let read = |element: &Element| {
        let range = element.bytes.clone();
        let bytes = match mapping.decode.document {
            None => body.slice(range),
            Some(_) => Bytes::copy_from_slice(&opening.document()[range]),
        };
        let lineage = element.lineage(document);
        let known = IdentifiedEvent {
            body: &bytes,
            replay_key: None,
            problem: None,
        };
        let view = whole.of_element(element, &bytes);
        mapping.with_inner(view, &lineage, |lookup| one(source, lookup, arrival, known))
    };
    found.iter().map(read).collect()
}

fn one(
    source: &Source,
    lookup: Lookup<'_>,
    arrival: Arrival<'_>,
    known: IdentifiedEvent<'_>,
) -> Result<NewEvent, Refusal> {
    let (mapping, body) = (&source.mapping, known.body);
    let rules = mapping.rules.matched(&lookup, mapping.rules.revision);
    let event_id = event_id(mapping, &rules, &lookup, known.problem)?;
    let refusal = |reason| Refusal {
        reason,
        event_id: Some(event_id.clone()),
    };
    let (mut found, entry) = place(source, lookup, &rules, &known, arrival.now_ms);
    let entry = match (entry.map_err(refusal)?, source.held_for) {
        (Entry::Due, Some(lease)) => {
            Entry::Held(i64::try_from(lease.as_millis()).unwrap_or(i64::MAX))
        }
        (entry, _) => entry,
    };
    let event_type = found
        .event_type
        .take()
        .unwrap_or_else(|| "unknown".to_owned());
    let payload_hash: Hash = Sha256::digest(body).into();
    let position = Position {
        version: found.version,
        occurred_at: found.occurred_at,
        rank: mapping.rank_of(&event_type),
        event_id: event_id.clone(),
    };
    Ok(NewEvent {
        scope: found.scope.take().unwrap_or_default(),
        event_id,
        event_type,
        entity_type: found.entity_type.take().unwrap_or_default(),
        entity_id: found.entity_id.take().unwrap_or_default(),
        position,
        provenance: std::mem::take(&mut found.provenance),
        payload_hash,
        fingerprint: source
            .sender
            .fingerprinter
            .of(lookup.view.json(), payload_hash),
        replay_key: known.replay_key,
        signature_valid: source.is_signed().then_some(true),
        headers: source.kept_headers.write(arrival.headers),
        body: Bytes::clone(body),
        traceparent: traceparent(arrival.headers),
        entry,
    })
}

/// Finds an event's entity and position, and decides where it goes first.
fn place<'l>(
    source: &Source,
    lookup: Lookup<'l>,
    rules: &Matched<'_>,
    known: &IdentifiedEvent<'_>,
    now_ms: i64,
) -> (MappedFields<'l>, Result<Entry, Reason>) {
    let mapping = &source.mapping;
    let find = |rules: &Matched<'_>| {
        let found = mapping.find(lookup, rules);
        MappedFields {
            problem: known.problem.or(found.problem),
            has_escapes: known.body.windows(2).any(|pair| pair == b"\\u"),
            ..found
        }
    };
    let is_usable =
        |entry: &Result<Entry, Reason>| !matches!(entry, Err(_) | Ok(Entry::Settled(..)));
    let found = find(rules);
    let first = entry(source, &found, now_ms);
    // An event that the source's revision cannot apply has no key to protect, so the newest revision may place it.
    if !is_usable(&first) && mapping.rules.revision < Revision::NEWEST {
        let rescued = MappedFields {
            event_type: found.event_type.clone(),
            ..find(&mapping.rules.matched(&lookup, Revision::NEWEST))
        };
        let second = entry(source, &rescued, now_ms);
        if is_usable(&second) {
            return (rescued, second);
        }
    }
    (found, first)
}

fn event_id(
    mapping: &Mapping,
    rules: &Matched<'_>,
    lookup: &Lookup<'_>,
    problem: Option<Reason>,
) -> Result<String, Refusal> {
    let has_no_id = rules
        .iter()
        .any(|rule| rule.repeats == Some(Repeats::WithoutId));
    let (EventIds::From(places), false) = (&mapping.event_id, has_no_id) else {
        return Ok(IdGenerator::mint());
    };
    let reads_body = |place: &ValueSource| matches!(place, ValueSource::Body(_));
    let Some(id) = lookup.id(&places.0).map_err(Refusal::of)? else {
        // Without a body the id cannot be found: say so, instead of only "missing".
        let reason = problem.filter(|_| places.all().any(reads_body));
        return Err(Refusal::of(reason.unwrap_or(Reason::EventIdMissing)));
    };
    for place in &mapping.event_id_same_as {
        let other = lookup
            .scalar_at(place)
            .map_err(|_| Refusal::of(Reason::EventIdInvalid))?;
        if other.is_some_and(|other| other.as_text() != id) {
            return Err(Refusal::of(Reason::IdMismatch));
        }
    }
    Ok(
        match lookup.scalar(rules.places(|rule| &rule.event_id_suffix, &[])) {
            Ok(Some(suffix)) => with_suffix(id, suffix.as_text()),
            _ => id,
        },
    )
}

fn json_reason(error: &JsonError) -> Reason {
    match error {
        JsonError::TooDeep => Reason::BodyTooDeep,
        JsonError::TooManyValues => Reason::BodyTooManyValues,
        _ => Reason::BodyNotJson,
    }
}
