//! Identifies the deliveries of a source that fetches.
//!
//! A notice has an id of its own, so that the provider's id stays free for the event that it announces. A forged notice thus
//! cannot take the place of the genuine one.

use sekali_model::event::{ClaimedEvent, InitialState, NewEvent};
use sekali_model::facts::AllowedEffects;
use sekali_model::headers;
use sekali_model::order::Position;
use sekali_model::reason::{Detail, Reason, Status};
use sha2::{Digest as _, Sha256};

use crate::admit::identify::{Arrival, EventBytes, Refusal, map_event};
use crate::sources::mapping::{FieldReader, IdGenerator};
use crate::sources::objects::FetchRules;
use crate::sources::source::{NOTICE_TYPE, Notice, NoticeKind, Source};

/// Maps one event of a delivery, which may be a notice.
pub(in crate::admit::identify) fn map(
    source: &Source,
    lookup: FieldReader<'_>,
    arrival: Arrival<'_>,
    raw: EventBytes<'_>,
) -> Result<NewEvent, Refusal> {
    match source.announced(&lookup) {
        NoticeKind::Event => map_event(source, lookup, arrival, raw),
        NoticeKind::Malformed => Err(Refusal::of(Reason::EntityMissing)),
        NoticeKind::FullEvent => Ok(NewEvent {
            initial_state: InitialState::Settled(Status::DeadLetter, Reason::FieldInvalid),
            detail: Some(Detail::FullEvent),
            problem: Some(FULL_EVENT.to_owned()),
            ..map_event(source, lookup, arrival, raw)?
        }),
        NoticeKind::Notice(notice, tenant) => {
            let mut event = map_event(
                source,
                lookup,
                arrival,
                EventBytes {
                    is_notice: true,
                    ..raw
                },
            )?;
            event.scope = tenant.unwrap_or(event.scope);
            let is_contradicted = event.initial_state != InitialState::Due;
            Ok(if is_contradicted {
                event
            } else {
                as_notice(source, event, notice)
            })
        }
    }
}

const FULL_EVENT: &str = "this is a full event, but with fetch = true the source runs only thin ones, since each change comes as both; \
    send only thin events to it, or remove fetch and redrive this one";

fn as_notice(source: &Source, mut event: NewEvent, notice: Notice) -> NewEvent {
    let notice = Notice {
        event_id: event.event_id.clone(),
        ..notice
    };
    let digest = if let Some(FetchRules::Bare(_)) = source.fetch() {
        // Each needs a read of its own, and anyone may have named its entity.
        event.entity_id.clear();
        event.customer_id = None;
        Sha256::digest(IdGenerator::mint())
    } else {
        Sha256::digest(event.fingerprint.to_bytes())
    };
    let event_id = format!("(notice){}", hex::encode(&digest[..16]));
    NewEvent {
        // No event is tied with it.
        position: Position {
            version: None,
            rank: -1,
            event_id: event_id.clone(),
            ..event.position
        },
        event_id,
        event_type: NOTICE_TYPE.to_owned(),
        allowed_effects: AllowedEffects::None,
        context: Some(serde_json::json!(notice).to_string()),
        replay_key: None,
        ..event
    }
}

/// Returns the event that a stored notice would have been without `fetch`.
pub fn announced_event(
    source: &Source,
    notice: &ClaimedEvent,
    now_ms: i64,
) -> Result<NewEvent, String> {
    let body = notice
        .body
        .clone()
        .ok_or(Reason::PayloadMissing.sentence())?;
    let headers = headers::read(&notice.headers);
    let arrival = Arrival {
        headers: &headers,
        url: None,
        now_ms,
    };
    source
        .mapping
        .look(&headers, &body, |lookup| {
            map_event(source, lookup, arrival, EventBytes::of(&body))
        })
        .map_err(|refusal| refusal.reason.sentence().to_owned())
}
