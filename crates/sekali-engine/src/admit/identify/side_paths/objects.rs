//! Identifies an object that was put into a webhook's envelope. Such an event never counts as signed.

use bytes::Bytes;
use http::HeaderMap;
use sekali_model::event::{InitialState, NewEvent};
use sekali_model::facts::{AllowedEffects, EventOrigin};

use crate::admit::identify::{Arrival, EventBytes, map_event};
use crate::sources::mapping::MappedFields;
use crate::sources::source::{CREATED_HEADER, FETCHED, IMPORTED, ORIGIN_HEADER, Source};

/// Why an object becomes an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectPurpose {
    /// To write rows.
    Import,
    /// To give a thin event the object that it lacks.
    Thin,
    /// To stand for something that has happened, as a webhook does.
    Fact,
}

/// What the reader of an object knows about its event. The source's mapping finds the rest.
#[derive(Clone, Debug)]
pub struct ObjectEvent {
    /// Where the object came from.
    pub origin: EventOrigin,
    /// What it is for.
    pub purpose: ObjectPurpose,
    /// `None` if the body has the id that its webhook has.
    pub event_id: Option<String>,
    /// Its type.
    pub event_type: String,
    /// Its tenant, unless the body names one.
    pub tenant: String,
    /// When the object was in this state, in nanoseconds UTC.
    pub read_at: i64,
    /// When the object was created, in nanoseconds UTC.
    pub created_at: Option<i64>,
}

impl ObjectEvent {
    /// Maps the body. The error says why it is unusable.
    pub fn identify(
        &self,
        source: &Source,
        headers: &HeaderMap,
        body: &Bytes,
        now_ms: i64,
    ) -> Result<NewEvent, String> {
        // The provider's clock may be ahead, which must not delay the event.
        let arrival = Arrival {
            headers,
            url: None,
            now_ms: now_ms.max(self.read_at / 1_000_000),
        };
        let raw = EventBytes {
            object: Some(self),
            ..EventBytes::of(body)
        };
        let mut event = source
            .mapping
            .look(headers, body, |lookup| {
                map_event(source, lookup, arrival, raw)
            })
            .map_err(|refusal| refusal.reason.sentence().to_owned())?;
        if let InitialState::Settled(_, reason) = event.initial_state {
            return Err(event
                .problem
                .unwrap_or_else(|| reason.sentence().to_owned()));
        }
        let (allowed_effects, mark) = match self.purpose {
            ObjectPurpose::Import => (AllowedEffects::Rows, Some(IMPORTED)),
            ObjectPurpose::Thin => (AllowedEffects::All, Some(FETCHED)),
            ObjectPurpose::Fact => (AllowedEffects::All, None),
        };
        if let Some(mark) = mark {
            let separator = if event.headers == "{}" { "" } else { "," };
            event
                .headers
                .insert_str(1, &format!(r#""{ORIGIN_HEADER}":"{mark}"{separator}"#));
        }
        if let (ObjectPurpose::Import, Some(at)) = (self.purpose, self.created_at) {
            event
                .headers
                .insert_str(1, &format!(r#""{CREATED_HEADER}":"{at}","#));
        }
        Ok(NewEvent {
            origin: self.origin,
            is_signed: false,
            allowed_effects,
            initial_state: InitialState::Due,
            ..event
        })
    }

    pub(in crate::admit::identify) fn complete(
        &self,
        source: &Source,
        found: &mut MappedFields<'_>,
    ) {
        found.event_type = Some(self.event_type.clone());
        found.scope.get_or_insert_with(|| self.tenant.clone());
        let has_own_place = found.version.is_some() || source.objects.own_events.is_some();
        if !has_own_place || found.occurred_at.is_none() {
            found.occurred_at = Some(self.read_at);
        }
    }
}
