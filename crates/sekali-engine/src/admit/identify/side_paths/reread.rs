//! Identifies a stored event again, after the configuration that made it a dead letter was corrected.

use sekali_model::event::{ClaimedEvent, InitialState, NewEvent};
use sekali_model::facts::EventOrigin;
use sekali_model::headers;
use sekali_verify::{EventIds, Request, View};

use crate::admit::identify::{Arrival, EventBytes, NoticeHandling, ParsedDelivery, Refusal};
use crate::sources::source::Source;

/// What a stored body is under the current configuration.
pub(crate) enum RereadResult {
    /// One event. What was read from the URL or from beside it in its batch is unchanged.
    One(Box<NewEvent>),
    /// A batch, which was stored as one event.
    Several(Vec<NewEvent>),
}

/// Reads a stored event's headers and body as admission would today. The error says what is still wrong.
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
    // Reading it again would let it run without its fetch.
    if source.fetch().is_some() && origin == EventOrigin::Webhook {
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
    let keep_facts = |event: NewEvent| NewEvent {
        origin,
        allowed_effects: stored.allowed_effects,
        // No request waits for it, so a worker applies it.
        initial_state: if let InitialState::Leased(_) = event.initial_state {
            InitialState::Due
        } else {
            event.initial_state
        },
        ..event
    };
    if let Some((document, elements)) = delivery.batch_elements(&request).map_err(sentence)? {
        let events = elements
            .iter()
            .map(|element| delivery.read_element(document, element).map(keep_facts));
        return events
            .collect::<Result<_, _>>()
            .map(RereadResult::Several)
            .map_err(sentence);
    }
    let raw = EventBytes {
        stored: Some(stored),
        ..delivery.raw_single(None)
    };
    let mut event = keep_facts(delivery.map_single(raw).map_err(sentence)?);
    if let InitialState::Settled(_, reason) = event.initial_state {
        return Err(event
            .problem
            .unwrap_or_else(|| reason.sentence().to_owned()));
    }
    // A suffix may have come from the batch, an accepted variant has its own, and the provider's log may have had no id.
    let former = &stored.position.event_id;
    let has_suffix = former
        .strip_prefix(&event.event_id)
        .is_some_and(|rest| rest.starts_with(['@', '#']));
    if has_suffix
        || origin != EventOrigin::Webhook
        || source.mapping.event_id == EventIds::Minted
        || event.event_id.starts_with("minted_")
    {
        event.event_id.clone_from(former);
        event.position.event_id.clone_from(former);
    }
    Ok(RereadResult::One(Box::new(event)))
}
