//! Turns the parts of a customer's state into an event.
//!
//! No mapping reads a state. Its entity is the customer, and its time is the read's position.
//! The provider's objects keep their bytes.

use std::collections::BTreeMap;

use bytes::Bytes;
use sekali_model::clock::Clock;
use sekali_model::event::{CUSTOMER_STATE, CustomerKey, InitialState, NewEvent, Provenance};
use sekali_model::facts::{AllowedEffects, EventOrigin};
use sekali_model::fingerprint::payload_hash;
use sekali_model::headers;
use sekali_model::order::Position;
use sekali_model::placed::HandlerPosition;
use sekali_order::SortKey;
use sekali_sources::app::AppEvent;
use sekali_sources::outbox::{Destination, Message};
use sekali_sources::{Effect, Source, Sources};
use sekali_status::customers::states::StateCause;
use serde::Serialize;
use serde_json::value::RawValue;

use super::{CustomerFetcher, ReadError};
use crate::api::item::ResponseItem;

/// The largest state. Ten years of monthly invoices make less than 1 MB. A state is never cut,
/// because a purchase without its refund would be granted again.
const MAX_BYTES: usize = 8 << 20;
/// The most causes that a state names.
const MAX_CAUSES: usize = 20;
const HEADERS: &str = r#"{"content-type":"application/json"}"#;

pub(super) type Objects = Vec<Box<RawValue>>;

/// What the provider has answered about one customer.
pub(super) struct StateParts {
    pub(super) customer: Box<RawValue>,
    pub(super) is_deleted: bool,
    /// The objects of each part, by its name.
    pub(super) lists: Vec<(String, Objects)>,
}

/// A customer's state as an event, which may not be stored yet.
#[derive(Clone)]
pub struct CustomerState {
    pub(super) event: NewEvent,
}

/// The payload of a state.
#[derive(Serialize)]
struct Payload<'s, M> {
    id: &'s str,
    #[serde(rename = "type")]
    event_type: &'static str,
    causes: &'s [StateCause],
    #[serde(flatten)]
    members: BTreeMap<&'s str, M>,
}

/// A member of a payload that was just read.
#[derive(Serialize)]
#[serde(untagged)]
enum PayloadMember<'s> {
    Time(jiff::Timestamp),
    One(&'s RawValue),
    List(&'s Objects),
}

impl CustomerFetcher {
    /// Creates the state that a read has found. Fails if no handler may get it.
    pub(super) fn new_state(
        &self,
        customer: &CustomerKey,
        position_ns: i64,
        causes: &[StateCause],
        parts: &StateParts,
    ) -> Result<CustomerState, ReadError> {
        let read_at = jiff::Timestamp::from_millisecond(position_ns / 1_000_000);
        let mut members = BTreeMap::from([
            ("read_at", PayloadMember::Time(read_at.unwrap_or_default())),
            ("customer", PayloadMember::One(&parts.customer)),
        ]);
        for (name, objects) in &parts.lists {
            members.insert(name, PayloadMember::List(objects));
        }
        for name in &self.reads.copied {
            if let Some(value) = ResponseItem(&parts.customer).member(name) {
                members.insert(name, PayloadMember::One(value.0));
            }
        }
        self.state_of(customer, position_ns, causes, members)
    }

    /// Creates a new state with the content of a stored one.
    ///
    /// Its position is just above the stored one's. So handlers run for it, unless they have had a
    /// later read, as they may have if Sekali's database was restored.
    pub(super) fn copy_of_state(
        &self,
        customer: &CustomerKey,
        stored_position_ns: i64,
        body: &[u8],
    ) -> Result<CustomerState, ReadError> {
        let mut members: BTreeMap<&str, &RawValue> = serde_json::from_slice(body)
            .map_err(|_| ReadError::Unreadable("the stored state is damaged".to_owned()))?;
        members.retain(|name, _| !["id", "type", "causes"].contains(name));
        let causes = [StateCause::refresh_from_stored()];
        self.state_of(customer, stored_position_ns + 1, &causes, members)
    }

    fn state_of(
        &self,
        customer: &CustomerKey,
        position_ns: i64,
        causes: &[StateCause],
        members: BTreeMap<&str, impl Serialize>,
    ) -> Result<CustomerState, ReadError> {
        let source = &self.source;
        // A counter would repeat after a restore, and the application would see a duplicate.
        let id = format!("state_{:032x}", fastrand::u128(..));
        let payload = Payload {
            id: &id,
            event_type: CUSTOMER_STATE,
            causes: &causes[..causes.len().min(MAX_CAUSES)],
            members,
        };
        let body = serde_json::to_vec(&payload);
        let body = Bytes::from(body.map_err(|error| ReadError::Unreadable(error.to_string()))?);

        if body.len() > MAX_BYTES {
            return Err(ReadError::Unreadable(format!(
                "the state is larger than {} MiB; list fewer parts in fetch_customers",
                MAX_BYTES >> 20
            )));
        }
        // `refresh` passes no worker, which would leave such an event out.
        if let Some(only) = source.only_environment()
            && source
                .environment_in(HEADERS, &body, None)
                .is_some_and(|own| own != only)
        {
            return Err(ReadError::Unreadable(
                "api.key reads the provider's other environment, live or test; correct the key \
                 or the source's environment"
                    .to_owned(),
            ));
        }

        let payload_hash = payload_hash(&body);
        let event = NewEvent {
            scope: customer.scope.clone(),
            event_type: CUSTOMER_STATE.to_owned(),
            entity_type: CUSTOMER_STATE.to_owned(),
            entity_id: customer.id.clone(),
            customer_id: Some(customer.id.clone()),
            position: Position {
                version: None,
                occurred_at: Some(position_ns),
                rank: 0,
                event_id: id.clone(),
            },
            event_id: id,
            provenance: Provenance::default(),
            payload_hash,
            fingerprint: source.sender.fingerprinter.of(None, payload_hash),
            replay_key: None,
            origin: EventOrigin::Api,
            is_signed: false,
            allowed_effects: AllowedEffects::All,
            key_form: source.key_form,
            headers: HEADERS.to_owned(),
            context: None,
            body,
            zstd_body: None,
            document: None,
            traceparent: None,
            initial_state: InitialState::Due,
            refusal: None,
            former_id: None,
            problem: None,
            detail: None,
        };
        Ok(CustomerState { event })
    }
}

impl CustomerState {
    /// Returns the event, for a test that admits it itself.
    pub fn into_event(self) -> NewEvent {
        self.event
    }

    /// Returns whether one of the source's effects sends the state to a destination.
    pub fn goes_to(&self, source: &Source, destination: &str) -> bool {
        let headers = headers::read(HEADERS);
        source.mapping.look(&headers, &self.event.body, |reader| {
            let sends = |effect: &Effect| {
                effect.destination() == Some(destination)
                    && effect.matches_condition(&reader.view).unwrap_or(false)
            };
            source.effects_for(CUSTOMER_STATE).any(sends)
        })
    }

    /// Returns the state as the relay would send it to an application.
    /// It has the same key and position, so the queued message is a duplicate of it.
    pub fn for_app(&self, source: &Source, to: &Destination, sources: &Sources) -> AppEvent {
        let NewEvent { position, body, .. } = &self.event;
        let message = Message {
            id: String::new(),
            source: source.id.to_string(),
            scope: self.event.scope.clone(),
            event_id: self.event.event_id.clone(),
            event_type: CUSTOMER_STATE.to_owned(),
            entity_type: CUSTOMER_STATE.to_owned(),
            entity_id: self.event.entity_id.clone(),
            topic: None,
            headers: headers::read(HEADERS),
            body: to.edited(body.clone(), &source.id, sources),
            is_stale: false,
            attempt: 1,
            received_at: Clock::System.now_ms(),
            traceparent: None,
        };
        AppEvent {
            placed: HandlerPosition {
                sort_key: SortKey::of_position(position.clone()).to_string(),
                ..HandlerPosition::default()
            },
            occurred_at: position.occurred_at,
            ..AppEvent::new(message, Some(source))
        }
    }
}
