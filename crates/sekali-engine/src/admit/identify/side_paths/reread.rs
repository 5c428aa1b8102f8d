//! Identifies a stored event again, after the configuration that made it a dead letter was
//! corrected.

use sekali_model::event::{ClaimedEvent, InitialState, NewEvent};
use sekali_model::facts::EventOrigin;
use sekali_model::headers;
use sekali_sources::{NoticeKind, Source};
use sekali_verify::{EventIds, Request, View};

use crate::admit::identify::{Arrival, EventBytes, NoticeHandling, ParsedDelivery, Refusal};

/// What a stored body is under the current configuration.
pub(crate) enum RereadResult {
    /// One event. It keeps the stored values that came from the URL, or from other parts of the
    /// batch in which it arrived.
    One(Box<NewEvent>),
    /// The events of a batch that was stored as a single event.
    Several(Vec<NewEvent>),
}

/// Reads a stored event's headers and body as admission would under the current configuration.
/// The error says what is still wrong.
pub(crate) fn reread(
    source: &Source,
    stored: &ClaimedEvent,
    origin: EventOrigin,
    now_ms: i64,
) -> Result<RereadResult, String> {
    let body = stored
        .body
        .clone()
        .ok_or("its payload is no longer stored")?;
    let headers = headers::read(&stored.headers);
    let request = Request::post(&headers, &body);
    let decoded = source.mapping.open(&request);
    let json = decoded.json();

    // A webhook that is read again does not become a notice, so it would run without its fetch.
    // Only a full event needs none.
    let is_full_event = || {
        let kind = source
            .mapping
            .look(&headers, &body, |reader| source.classify_delivery(&reader));
        matches!(kind, NoticeKind::FullEvent)
    };
    if source.fetch().is_some() && origin == EventOrigin::Webhook && !is_full_event() {
        return Err(
            "its source has fetch = true, and so runs only what the provider's API confirms"
                .to_owned(),
        );
    }

    let delivery = ParsedDelivery {
        source,
        notices: NoticeHandling::Ignored,
        arrival: Arrival {
            headers: &headers,
            url: None,
            now_ms,
        },
        body: &body,
        decoded: &decoded,
        json: json.as_ref(),
        view: View::whole(&headers, None, &decoded, &body),
    };
    let sentence = |refusal: Refusal| refusal.reason.sentence().to_owned();

    if let Some((document, elements)) = delivery.batch_elements(&request).map_err(sentence)? {
        let mut events = Vec::new();
        for element in &elements {
            let mut event = delivery.map_element(document, element).map_err(sentence)?;
            if event.scope.is_empty() && source.mapping.may_lose_tenant() {
                event.scope.clone_from(&stored.scope);
            }
            events.push(with_stored_facts(event, stored, origin));
        }
        return Ok(RereadResult::Several(events));
    }

    let raw = EventBytes {
        stored: Some(stored),
        ..delivery.whole_body()
    };
    let event = delivery.map_single(raw).map_err(sentence)?;
    let mut event = with_stored_facts(event, stored, origin);
    if let InitialState::Settled(_, reason) = event.initial_state {
        return Err(event
            .problem
            .unwrap_or_else(|| reason.sentence().to_owned()));
    }

    let stored_id = &stored.position.event_id;
    if keeps_stored_id(source, &event, stored_id) {
        event.event_id.clone_from(stored_id);
        event.position.event_id.clone_from(stored_id);
    }
    Ok(RereadResult::One(Box::new(event)))
}

/// Restores what the mapping cannot know: how the event entered the inbox, and which effects it may
/// run.
fn with_stored_facts(event: NewEvent, stored: &ClaimedEvent, origin: EventOrigin) -> NewEvent {
    let initial_state = match event.initial_state {
        // No request waits for the event, so a worker applies it.
        InitialState::Leased(_) => InitialState::Due,
        state => state,
    };
    NewEvent {
        origin,
        allowed_effects: stored.allowed_effects,
        initial_state,
        ..event
    }
}

/// Returns whether an event keeps the id under which it is stored, because reading it again cannot
/// give the same id.
fn keeps_stored_id(source: &Source, event: &NewEvent, stored_id: &str) -> bool {
    // A suffix after `@` may have come from another part of the batch.
    // One after `#` was given to an accepted variant.
    let has_lost_suffix = stored_id
        .strip_prefix(&event.event_id)
        .is_some_and(|rest| rest.starts_with(['@', '#']));
    // The provider's log may have had no id for the event.
    let is_not_webhook = event.origin != EventOrigin::Webhook;
    let is_random =
        source.mapping.event_id == EventIds::Minted || event.event_id.starts_with("minted_");

    has_lost_suffix || is_not_webhook || is_random
}
