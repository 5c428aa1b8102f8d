//! Finds a customer's events: by the id that admission stored, and in the bodies of events that have none.
//!
//! An event has no stored id if an earlier release admitted it, or its source mapped none then. Those releases also erase an
//! event without clearing its id, so nothing here shows an erased event. `erasure` erases a customer.

use std::collections::BTreeMap;

use bytes::Bytes;
use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::sources::source::{Source, Sources};
use sekali_model::event::CustomerKey;
use sekali_verify::Pointer;

use crate::display::body::without_private;

pub mod bodies;
mod index;
mod search;
mod timeline;

pub use bodies::LookedBack;
pub use search::Matches;
pub use timeline::{CustomerEvent, Timeline, TimelineRequest};

use bodies::ReadBodies;

/// Reads customers for a user who may not see private values.
#[derive(Clone, Debug)]
pub struct Viewer {
    /// The configured sources.
    pub sources: Sources,
    /// The paths of the body values to hide.
    pub private: Vec<Pointer>,
}

impl Viewer {
    /// Returns the customer of an event, unless it has none or the id is a private value.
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

    /// Returns a body without its secrets and private values.
    fn shown_body(&self, source: &str, body: &[u8]) -> Bytes {
        let body = self.sources.hide_secret(source, body);
        without_private(&body, &self.private).into_owned().into()
    }

    /// Returns whether an event's customer id is no private value. Without a body, the source's configuration decides.
    fn may_see_id(&self, source: &Source, id: &str, headers: &str, shown_body: &Bytes) -> bool {
        !source.may_hide_customers(&self.private)
            || source
                .mapping
                .stored_customer_id(headers, shown_body)
                .is_some_and(|shown| shown == id)
    }
}

/// Returns the customer of each of these events that has one and is not erased.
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
