//! Finds a customer's events, by the stored customer id or else by reading their bodies.
//!
//! Admission stores the customer's id with the event, in the same statement.
//! The column `customer_id` has one of three values:
//!
//! | value | meaning |
//! | --- | --- |
//! | an id | The event belongs to this customer, and the index finds it. |
//! | empty | Admission looked for a customer and found none. |
//! | null | Admission did not look, because its source mapped no customer then. |
//!
//! With null, only the body can name the customer.
//! So a lookup reads the index first, and then a bounded number of such bodies.
//!
//! An event that was erased long ago may still have its customer id, so every query here leaves out
//! erased events. Erasing a customer is the job of `erasure` in `sekali-repair`.

use std::collections::BTreeMap;

use bytes::Bytes;
use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::event::CustomerKey;
use sekali_sources::{Payment, PaymentReader, Source, Sources};

use crate::display::body::without_private;
use crate::display::redact::Audience;
use crate::reports::EventHistory;

pub mod addresses;
pub mod bodies;
mod index;
mod mirrored;
pub mod open_reads;
mod search;
pub mod states;
mod timeline;

pub use bodies::LookedBack;
pub use search::Matches;
pub use timeline::{CustomerEvent, Timeline, TimelineRequest};

use bodies::ReadBodies;

/// Reads customers for one user.
#[derive(Clone, Debug)]
pub struct CustomerReader {
    /// The configured sources.
    pub sources: Sources,
    /// What the user may see.
    pub audience: Audience,
}

impl CustomerReader {
    /// Returns the customer of an event.
    /// Returns `None` if it has no customer, or if the id is a private value.
    pub async fn customer_of(&self, store: &Store, seq: i64) -> Result<Option<CustomerKey>> {
        let (events, _) = store.read(ReadBodies::first_of(&[seq])).await?;
        Ok(events.first().and_then(|event| {
            let (source, customer) = (
                self.sources.get(&event.source)?,
                event.customer(&self.sources)?,
            );
            let body = self.shown_body(&event.source, event.body.as_deref().unwrap_or_default());
            self.may_see_id(source, &customer.id, &event.headers, &body)
                .then_some(customer)
        }))
    }

    /// Reads the payment that an event reports, without its private values.
    /// It is empty if the source or the body is gone.
    pub fn payment_of(&self, history: &EventHistory) -> Payment {
        let event = &history.event;
        let Some((source, body)) = self.sources.get(&event.source).zip(history.body.as_ref())
        else {
            return Payment::default();
        };
        let headers = history.headers.as_deref().unwrap_or_default();
        let body = self.shown_body(&event.source, body);
        PaymentReader::new(source).read(&event.event_type, &event.entity_id, headers, &body)
    }

    /// Returns a body without its secrets and private values.
    fn shown_body(&self, source: &str, body: &[u8]) -> Bytes {
        let body = self.sources.hide_secret(source, body);
        let body = without_private(&body, &self.audience.private);
        body.into_owned().into()
    }

    /// Returns whether the user may see an event's customer id, because the id is still there
    /// after private values are hidden. If the body is gone, the source's configuration alone
    /// decides.
    fn may_see_id(&self, source: &Source, id: &str, headers: &str, shown_body: &Bytes) -> bool {
        !source.may_hide_customers(&self.audience.private)
            || source
                .mapping
                .stored_customer_id(headers, shown_body)
                .is_some_and(|shown| shown == id)
    }
}

/// Returns the customers of these events, by sequence number.
/// Erased events and events without a customer are left out.
pub async fn customers_of(
    store: &Store,
    sources: &Sources,
    seqs: &[i64],
) -> Result<BTreeMap<i64, CustomerKey>> {
    let (mut customers, mut rest) = (BTreeMap::new(), seqs);
    while !rest.is_empty() {
        let (events, read_len) = store.read(ReadBodies::first_of(rest)).await?;
        rest = &rest[read_len..];
        customers.extend(
            events
                .iter()
                .filter_map(|event| Some((event.seq, event.customer(sources)?))),
        );
    }
    Ok(customers)
}
