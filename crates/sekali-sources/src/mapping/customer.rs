//! Reads the id of the customer whom an event concerns.
//!
//! A missing or unusable id is never an error, because an event is applied without it too.

use bytes::Bytes;
use http::HeaderMap;
use sekali_model::event::CUSTOMER_STATE;
use sekali_model::headers;
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_model::pattern::matches_pattern;
use sekali_verify::{Json, ValueSource};

use super::{FieldReader, Mapping};

/// The id that shops give to every guest.
const GUEST_ID: &str = "0";

impl Mapping {
    /// Returns whether events may name a customer.
    pub fn has_customers(&self) -> bool {
        !self.customers.id.0.is_empty()
    }

    /// Iterates over the value sources that may hold a customer's id.
    pub(crate) fn customer_places(&self) -> impl Iterator<Item = &ValueSource> {
        self.customers.id.all().chain(self.customers.own_id.all())
    }

    /// Returns the first value that is a usable id, and not a guest's.
    ///
    /// With `["/customer", "/customer/id"]`, both `{"customer": 7}` and `{"customer": {"id": "7"}}`
    /// give `7`.
    pub fn customer_id(&self, lookup: &FieldReader<'_>) -> Option<String> {
        let customers = &self.customers;
        let text =
            |places: &[ValueSource]| lookup.borrow_text(places, MAX_KEY_BYTES).ok().flatten();

        // An event about the customer itself, such as `customers/update`, has the id in another
        // place than an order does.
        let is_about_customer = !customers.own_types.is_empty()
            && text(&self.rules.type_places)
                .is_some_and(|event_type| is_among(&customers.own_types, &event_type));
        let places = if is_about_customer {
            &customers.own_id
        } else {
            &customers.id
        };

        places
            .0
            .chunks(1)
            .filter_map(text)
            .map(|id| id.trim_start_matches(&customers.prefix).to_owned())
            .find(|id| self.is_customer_id(id))
            .or_else(|| customer_of_state(lookup))
    }

    /// Returns whether an id is that of a customer, and not a guest's.
    pub fn is_customer_id(&self, id: &str) -> bool {
        !id.is_empty() && id != GUEST_ID && !is_among(&self.customers.guests, id)
    }

    /// Reads the customer's id from a stored event's headers and body.
    pub fn stored_customer_id(&self, headers: &str, body: &Bytes) -> Option<String> {
        self.read_customer_id(&headers::read(headers), body)
    }

    /// Reads the customer's id from an event's headers and body.
    pub(crate) fn read_customer_id(&self, headers: &HeaderMap, body: &Bytes) -> Option<String> {
        if !self.has_customers() {
            return None;
        }
        self.look(headers, body, |lookup| self.customer_id(&lookup))
    }
}

fn is_among(patterns: &[String], text: &str) -> bool {
    patterns
        .iter()
        .any(|pattern| matches_pattern(pattern, text))
}

/// Returns the customer's id if the event is a customer's state, which no mapping describes.
fn customer_of_state(lookup: &FieldReader<'_>) -> Option<String> {
    let state = lookup.view.json()?;
    if member(state, "type")?.as_str()? != CUSTOMER_STATE {
        return None;
    }
    let id = member(member(state, "customer")?, "id")?;
    id.as_str().map(str::to_owned)
}

fn member<'j>(object: &'j Json<'j>, name: &str) -> Option<&'j Json<'j>> {
    let Json::Object(members) = object else {
        return None;
    };
    let found = members.iter().find(|(key, _)| key.as_str() == Some(name));
    found.map(|(_, value)| value)
}
