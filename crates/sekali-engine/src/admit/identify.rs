//! Reads the events of a verified delivery from its headers and body.
//!
//! This module finds each event's id, entity and position, or the [`Reason`] why the delivery is unusable. It decides
//! nothing about duplicates or order. Numbers are taken as written and never pass through a float.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::HeaderMap;
use sekali_db::error::{Error, Result};
use sekali_model::clock::Clock;
use sekali_model::document::Document;
use sekali_model::event::{
    ClaimedEvent, Delivery, EntityKey, InitialState, NewEvent, variant_id, webhook_id, with_suffix,
};
use sekali_model::facts::{AllowedEffects, EventOrigin};
use sekali_model::fingerprint::payload_hash;
use sekali_model::order::Position;
use sekali_model::reason::{Detail, Reason, Status};
use sekali_verify::{
    Element, EventIds, Json, JsonError, Opening, Repeats, Request, Revision, Stale, ValueSource,
    Verified, View, all_hold, elements,
};

use crate::sources::mapping::{
    FieldReader, IdGenerator, MappedFields, MappedKey, Mapping, MatchedRules, traceparent,
};
use crate::sources::source::Source;
use crate::store::VariantRow;

mod side_paths;
mod usable;

pub use sekali_verify::parse_time;
pub use side_paths::notices::announced_event;
pub use side_paths::objects::{ObjectEvent, ObjectPurpose};
pub(crate) use side_paths::reread::{RereadResult, reread};
use usable::{AdmissionVerdict, RequiredFields, initial_state};

/// A larger document is parsed again by the worker. Otherwise queued requests could take many times the memory of their bodies.
const MAX_KEPT_TREE_BYTES: usize = 64 * 1024;

/// Why a verified delivery is not an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The reason code.
    pub reason: Reason,
    /// The event's id, if it was found.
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

/// The context in which a delivery arrived.
#[derive(Clone, Copy, Debug)]
pub struct Arrival<'a> {
    /// The delivery's headers.
    pub headers: &'a HeaderMap,
    /// The request with its URL, if that is still known.
    pub url: Option<Request<'a>>,
    /// The current time in milliseconds UTC.
    pub now_ms: i64,
}

/// Identifies the events that a verified delivery carries: one, or each element of a batch.
pub fn identify(
    source: &Source,
    verified: &Verified,
    arrival: Arrival<'_>,
) -> Result<Vec<NewEvent>, Refusal> {
    let mut events = read(
        source,
        verified.body(),
        Some(verified),
        arrival,
        NoticeHandling::Recognised,
    )?;
    if source.fetch().is_some() {
        for event in &mut events {
            event.is_signed &= verified.is_signed();
        }
    }
    Ok(events)
}

/// Identifies the events of a sample as if its source did not fetch, since a test has no API to ask.
pub fn identify_sample(
    source: &Source,
    verified: &Verified,
    arrival: Arrival<'_>,
) -> Result<Vec<NewEvent>, Refusal> {
    read(
        source,
        verified.body(),
        Some(verified),
        arrival,
        NoticeHandling::Ignored,
    )
}

/// Whether a delivery can be a notice.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NoticeHandling {
    Recognised,
    Ignored,
}

/// Identifies the events of a delivery outside of the time window, only to look them up among the known ones.
pub fn identify_late(
    source: &Source,
    stale: &Stale,
    arrival: Arrival<'_>,
) -> Result<Vec<NewEvent>, Refusal> {
    read(
        source,
        stale.body(),
        None,
        arrival,
        NoticeHandling::Recognised,
    )
}

/// Whom an event in an unverified request claims to concern. Unlike an event, it cannot be stored.
#[derive(Clone, Debug)]
pub struct ClaimedSubject {
    /// Its entity, whose id is empty if it has none.
    pub entity: EntityKey,
    /// Its customer's id.
    pub customer_id: Option<String>,
    /// Its own part of the body.
    pub body: Bytes,
}

/// Reads whom each event of an unverified request concerns. Returns `None` if the mapping cannot read the request.
pub fn subjects(
    source: &Source,
    body: &Bytes,
    arrival: Arrival<'_>,
) -> Option<Vec<ClaimedSubject>> {
    let subject = |event: NewEvent| {
        let is_unread =
            event.problem.is_some() && event.scope.is_empty() && event.entity_id.is_empty();
        (!is_unread).then(|| ClaimedSubject {
            entity: EntityKey {
                source: source.id.clone(),
                scope: event.scope,
                entity_type: event.entity_type,
                entity_id: event.entity_id,
            },
            customer_id: event.customer_id.filter(|id| !id.is_empty()),
            body: event.body,
        })
    };
    let events = read(source, body, None, arrival, NoticeHandling::Ignored)
        .ok()
        .filter(|events| !events.is_empty())?;
    events.into_iter().map(subject).collect()
}

/// Restores a variant as a delivery of its own, `<id>#<first 16 hex digits of its hash>`.
///
/// It was verified when it arrived; an operator vouches for it now.
pub fn restore(source: &Arc<Source>, variant: &VariantRow, clock: &Clock) -> Result<Delivery> {
    let gone = || Error::Conflict {
        problem: "the content of the variant was erased".into(),
    };
    let body = Bytes::from(variant.body.clone().ok_or_else(gone)?);
    let headers = sekali_model::headers::read(&variant.headers);
    let received_at = clock.now_ms();
    let arrival = Arrival {
        headers: &headers,
        url: None,
        now_ms: received_at,
    };
    // A stored variant is always one event, even if it came in a batch.
    let event = source.mapping.look(&headers, &body, |lookup| {
        map_event(source, lookup, arrival, EventBytes::of(&body))
    });
    let mut event = event.map_err(|refusal| Error::Conflict {
        problem: refusal.reason.sentence().into(),
    })?;
    if hex::decode(&variant.payload_hash).is_ok_and(|hash| hash != event.payload_hash) {
        return Err(Error::Conflict {
            problem: "the stored body of this variant is damaged".into(),
        });
    }
    if matches!(event.initial_state, InitialState::Leased(_)) {
        // No request waits for it, so a worker applies it.
        event.initial_state = InitialState::Due;
    }
    // If it has an id of its own by now, it keeps that, because the provider may have sent it again.
    if variant.decision.as_deref() == Some("reconciled") {
        event.event_id = webhook_id(&variant.event_id);
        event.position.event_id.clone_from(&event.event_id);
    } else if event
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

/// One event's bytes, before the mapping is applied.
struct EventBytes<'a> {
    body: &'a Bytes,
    /// The request from which its replay key is computed, if it gets one.
    guarded: Option<&'a Verified>,
    /// Why the body as a whole cannot be read.
    problem: Option<Reason>,
    /// The event as it was stored, if it is read again.
    stored: Option<&'a ClaimedEvent>,
    /// What is known of it, if it was made of an object.
    object: Option<&'a ObjectEvent>,
    /// Whether it runs nothing, and so needs nothing.
    is_notice: bool,
}

impl<'a> EventBytes<'a> {
    fn of(body: &'a Bytes) -> Self {
        Self {
            body,
            guarded: None,
            problem: None,
            stored: None,
            object: None,
            is_notice: false,
        }
    }
}

/// A delivery whose body is decoded and parsed.
struct ParsedDelivery<'a> {
    source: &'a Source,
    notices: NoticeHandling,
    arrival: Arrival<'a>,
    body: &'a Bytes,
    decoded: &'a Opening<'a>,
    json: Result<&'a Json<'a>, &'a JsonError>,
    view: View<'a>,
}

fn read(
    source: &Source,
    body: &Bytes,
    verified: Option<&Verified>,
    arrival: Arrival<'_>,
    notices: NoticeHandling,
) -> Result<Vec<NewEvent>, Refusal> {
    let request = arrival
        .url
        .unwrap_or_else(|| Request::post(arrival.headers, body));
    let decoded = source.mapping.open(&request);
    let document = Document::parse(match decoded.document() {
        whole if whole == body => body.clone(),
        part => Bytes::copy_from_slice(part),
    })
    .map(Arc::new);
    let delivery = ParsedDelivery {
        source,
        notices,
        arrival,
        body,
        decoded: &decoded,
        json: document.as_deref().map(Document::json),
        view: View::whole(arrival.headers, arrival.url, &decoded, body),
    };
    match delivery.batch_elements(&request)? {
        None => {
            let guarded = verified.filter(|_| source.has_replay_guard());
            let mut event = delivery.map_single(delivery.raw_single(guarded))?;
            event.document = document
                .ok()
                .filter(|document| document.tree_bytes() <= MAX_KEPT_TREE_BYTES);
            Ok(vec![event])
        }
        Some((document, elements)) => elements
            .iter()
            .map(|element| delivery.read_element(document, element))
            .collect(),
    }
}

impl ParsedDelivery<'_> {
    /// Returns the JSON document and its elements if the delivery is a batch.
    fn batch_elements(
        &self,
        request: &Request<'_>,
    ) -> Result<Option<(&Json<'_>, Vec<Element>)>, Refusal> {
        let mapping = &self.source.mapping;
        let Ok(document) = self.json else {
            return Ok(None);
        };
        if !mapping.has_batches() || !all_hold(&mapping.batch_when, request) {
            return Ok(None);
        }
        let found = elements(self.decoded.document(), &mapping.batch)
            .map_err(|_| Refusal::of(Reason::BatchTooLarge))?;
        Ok(found.map(|elements| (document, elements)))
    }

    fn raw_single<'r>(&'r self, guarded: Option<&'r Verified>) -> EventBytes<'r> {
        let mapping = &self.source.mapping;
        let expects_json = !self.decoded.is_no_json_by_right()
            && (mapping.reads_the_body() || !self.body.is_empty());
        EventBytes {
            guarded,
            problem: self.json.err().filter(|_| expects_json).map(json_reason),
            ..EventBytes::of(self.body)
        }
    }

    fn map(&self, lookup: FieldReader<'_>, raw: EventBytes<'_>) -> Result<NewEvent, Refusal> {
        if self.notices == NoticeHandling::Recognised && self.source.fetch().is_some() {
            side_paths::notices::map(self.source, lookup, self.arrival, raw)
        } else {
            map_event(self.source, lookup, self.arrival, raw)
        }
    }

    fn map_single(&self, raw: EventBytes<'_>) -> Result<NewEvent, Refusal> {
        self.source
            .mapping
            .with_inner(self.view, self.json.ok().as_slice(), |lookup| {
                self.map(lookup, raw)
            })
    }

    fn read_element(&self, document: &Json<'_>, element: &Element) -> Result<NewEvent, Refusal> {
        let mapping = &self.source.mapping;
        let range = element.bytes.clone();
        let body = if mapping.decode.document.is_none() && mapping.signed_payload.is_none() {
            self.body.slice(range)
        } else {
            // The document was decoded from a form field or a token, so it is not a slice of the body.
            Bytes::copy_from_slice(&self.decoded.document()[range])
        };
        let raw = EventBytes::of(&body);
        let view = self.view.of_element(element, &body);
        mapping.with_inner(view, &element.lineage(document), |lookup| {
            self.map(lookup, raw)
        })
    }
}

fn map_event(
    source: &Source,
    lookup: FieldReader<'_>,
    arrival: Arrival<'_>,
    raw: EventBytes<'_>,
) -> Result<NewEvent, Refusal> {
    let (mapping, body) = (&source.mapping, raw.body);
    let rules = mapping.rules.matched(&lookup, mapping.rules.revision);
    let event_id = match (raw.stored, event_id(mapping, &rules, &lookup, raw.problem)) {
        _ if let Some(id) = raw.object.and_then(|object| object.event_id.clone()) => id,
        (Some(stored), read) if read.is_err() || mapping.may_lose_id() => {
            stored.position.event_id.clone()
        }
        (_, read) => read?,
    };
    let refusal = |reason| Refusal {
        reason,
        event_id: Some(event_id.clone()),
    };
    let (mut found, verdict) = map_fields(source, lookup, &rules, &raw, arrival);
    let (state, fault) = verdict.map_err(refusal)?;
    let initial_state = match (state, source.sync_lease) {
        (InitialState::Due, Some(lease)) => {
            InitialState::Leased(i64::try_from(lease.as_millis()).unwrap_or(i64::MAX))
        }
        (state, _) => state,
    };
    let event_type = found
        .event_type
        .take()
        .unwrap_or_else(|| "unknown".to_owned());
    let payload_hash = payload_hash(body);
    let position = Position {
        version: found.version,
        occurred_at: found.occurred_at,
        rank: mapping.rank_of(&event_type),
        event_id: event_id.clone(),
    };
    let customer_id = match mapping.customer_id(&lookup) {
        // A corrected configuration may find a customer in an unusable event.
        None if mapping.has_customers() && fault.is_none() => Some(String::new()),
        id => id,
    };
    let event = NewEvent {
        customer_id,
        zstd_body: None,
        document: None,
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
        replay_key: raw.guarded.map(|verified| {
            if verified.signs_only_body() && verified.body() == body {
                payload_hash
            } else {
                verified.signed_digest()
            }
        }),
        origin: EventOrigin::Webhook,
        is_signed: source.is_signed(),
        allowed_effects: AllowedEffects::All,
        key_form: source.key_form,
        headers: source.kept_headers.write(arrival.headers),
        context: source.context.capture(&lookup),
        body: Bytes::clone(body),
        traceparent: traceparent(arrival.headers),
        initial_state,
        problem: fault.map(|fault| mapping.explain(fault, &rules)),
        detail: None,
    };
    Ok(match mapping.contradiction(&lookup) {
        None => event,
        Some(problem) => contradicted(event, problem),
    })
}

/// Makes a dead letter of an event that contradicts its signature.
///
/// It gives up its id and its replay key, because the genuine event may still come with them.
fn contradicted(mut event: NewEvent, problem: String) -> NewEvent {
    event.event_id = with_suffix(event.event_id, "contradicted");
    event.position.event_id.clone_from(&event.event_id);
    NewEvent {
        replay_key: None,
        initial_state: InitialState::Settled(Status::DeadLetter, Reason::FieldInvalid),
        problem: Some(problem),
        detail: Some(Detail::SignatureContradicted),
        ..event
    }
}

/// Finds an event's entity and position, and decides its initial state.
fn map_fields<'l>(
    source: &Source,
    lookup: FieldReader<'l>,
    rules: &MatchedRules<'_>,
    raw: &EventBytes<'_>,
    arrival: Arrival<'_>,
) -> (MappedFields<'l>, Result<AdmissionVerdict, Reason>) {
    let (mapping, now_ms) = (&source.mapping, arrival.now_ms);
    let find = |rules: &MatchedRules<'_>| {
        let mut found = mapping.find(lookup, rules);
        found
            .faults
            .splice(..0, raw.problem.map(|reason| MappedKey::Body.fault(reason)));
        found.has_nul =
            !found.faults.is_empty() && raw.body.windows(6).any(|text| text == br"\u0000");
        found.may_be_opaque =
            lookup.view.json().is_none() && mapping.may_be_opaque(arrival.headers);
        if let Some(object) = raw.object {
            object.complete(source, &mut found);
        }
        if let Some(stored) = raw.stored {
            mapping.keep_lost(&mut found, rules, stored);
        }
        found
    };
    let if_complete = |found: &MappedFields<'_>| {
        let verdict = initial_state(
            source,
            found,
            RequiredFields::of_mapping(source, found),
            now_ms,
        )
        .ok()?;
        verdict.1.is_none().then_some(verdict)
    };
    let found = find(rules);
    if raw.is_notice {
        return (found, Ok((InitialState::Due, None)));
    }
    if let Some(verdict) = if_complete(&found) {
        return (found, Ok(verdict));
    }
    // If the source's revision cannot map an event, no user depends on its key. So a later revision may map it.
    for revision in [Revision::Second, Revision::Third, Revision::Fourth] {
        if revision > mapping.rules.revision {
            let rescued = MappedFields {
                event_type: found.event_type.clone(),
                ..find(&mapping.rules.matched(&lookup, revision))
            };
            if let Some(verdict) = if_complete(&rescued) {
                return (rescued, Ok(verdict));
            }
        }
    }
    let context = raw.stored.and_then(|stored| stored.context.as_deref());
    let verdict = match source.excluded_environment(&lookup, context) {
        // It runs nothing, so it needs nothing.
        Some(_) => Ok((InitialState::Due, None)),
        None => initial_state(
            source,
            &found,
            RequiredFields::of_effects(source, &found),
            now_ms,
        ),
    };
    (found, verdict)
}

fn event_id(
    mapping: &Mapping,
    rules: &MatchedRules<'_>,
    lookup: &FieldReader<'_>,
    problem: Option<Reason>,
) -> Result<String, Refusal> {
    let has_no_id = rules
        .iter()
        .any(|rule| rule.repeats == Some(Repeats::WithoutId));
    let (EventIds::From(id_sources), false) = (&mapping.event_id, has_no_id) else {
        return Ok(IdGenerator::mint());
    };
    let reads_body = |value_source: &ValueSource| matches!(value_source, ValueSource::Body(_));
    let Some(id) = lookup.id(&id_sources.0).map_err(Refusal::of)? else {
        // If the id is missing because the body is unreadable, report that cause.
        let reason = problem.filter(|_| id_sources.all().any(reads_body));
        return Err(Refusal::of(reason.unwrap_or(Reason::EventIdMissing)));
    };
    for value_source in &mapping.event_id_same_as {
        let other = lookup
            .scalar_at(value_source)
            .map_err(|_| Refusal::of(Reason::EventIdInvalid))?;
        if other.is_some_and(|other| other.as_text() != id) {
            return Err(Refusal::of(Reason::IdMismatch));
        }
    }
    let suffixes = [
        rules.places(|rule| &rule.event_id_suffix, &[]),
        rules.places(|rule| &rule.delivery_id, &[]),
    ];
    Ok(suffixes
        .into_iter()
        .filter_map(|places| lookup.scalar(places).ok()?)
        .fold(id, |id, suffix| with_suffix(id, suffix.as_text())))
}

fn json_reason(error: &JsonError) -> Reason {
    match error {
        JsonError::TooDeep => Reason::BodyTooDeep,
        JsonError::TooManyValues => Reason::BodyTooManyValues,
        _ => Reason::BodyNotJson,
    }
}
