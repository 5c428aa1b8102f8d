//! Finds customers by their whole id, or by an email address in the bodies of their events.

use std::cmp::Reverse;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::event::CustomerKey;
use sekali_model::text::matching::addresses_in;
use serde::Serialize;

use super::addresses::WithAddress;
use super::bodies::{BodyScan, EventBody, LookedBack, ScanBudget, ScannedEvents, read_each_body};
use super::index::{NewestEvents, WithId};
use super::mirrored::FindMirrored;
use super::{CustomerReader, Timeline};
use crate::reports::{EventRow, ReadEvents};

/// The most customers that a search returns, and the most events that it shows of each.
const MAX_MATCHES: usize = 10;
/// How many of the newest events with an address are read for their customers.
const MAX_WITH_ADDRESS: i64 = 1_000;

/// The customers that a search has found.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "CustomerMatches")
)]
pub struct Matches {
    /// The customers, each with the newest events.
    /// Their `looked_back` is null, since that of the search applies.
    pub customers: Vec<Timeline>,
    /// The newest events that have the address and no customer, such as a guest's payment.
    pub other_events: Vec<EventRow>,
    /// Whether matches were left out.
    pub has_more: bool,
    /// How far bodies were read. Null if all were.
    pub looked_back: Option<LookedBack>,
    /// The events that may be missing, because their bodies are damaged.
    pub damaged: Vec<i64>,
}

impl Matches {
    /// Returns the email address in a text, in lower case, as that of `Ann <ann@example.org>`.
    pub fn address_in(text: &str) -> Option<String> {
        // An address with `%` in it has a second reading. The one that was typed comes first.
        let addresses = addresses_in(text.as_bytes());
        let typed = text.to_lowercase();
        addresses.into_iter().min_by_key(|one| !typed.contains(one))
    }
}

/// What a search has found in one body.
struct BodyMatch {
    seq: i64,
    customer: Option<CustomerKey>,
    /// Whether admission stored the event's customer, so that the index covers the event.
    is_indexed: bool,
    is_match: bool,
}

impl CustomerReader {
    /// Finds the customers with an id or an address.
    /// With `look_from`, it continues where an earlier search stopped.
    pub async fn search(
        &self,
        store: &Store,
        text: &str,
        look_from: Option<i64>,
    ) -> Result<Matches> {
        let address = Matches::address_in(text);
        let is_address = address.is_some();
        // Some providers name no customer, but their payments contain the buyer's email address.
        let sources: Vec<String> = self
            .sources
            .iter()
            .filter(|source| is_address || source.mapping.has_customers())
            .map(|source| source.id.to_string())
            .collect();
        let with_id = WithId {
            id: text.to_owned(),
            sources: sources.clone(),
            limit: MAX_MATCHES + 1,
        };
        let mut customers = store.read(with_id).await?;
        let mirrored = self.find_mirrored(store, text, address.clone()).await?;
        customers.retain(|customer| !mirrored.contains(customer));
        customers.splice(..0, mirrored.iter().cloned());

        let (with_address, indexed_to) = match address.clone() {
            Some(address) => {
                let limit = MAX_WITH_ADDRESS;
                store.read(WithAddress { address, limit }).await?
            }
            None => (Vec::new(), 0),
        };
        let scan = BodyScan {
            sources,
            scope: None,
            reads: if is_address {
                ScannedEvents::All
            } else {
                ScannedEvents::Unknown
            },
            seqs: indexed_to + 1..look_from.unwrap_or(i64::MAX),
        };
        let budget = if is_address || look_from.is_some() {
            ScanBudget::SEARCH
        } else {
            ScanBudget::QUICK
        };
        let (reader, text) = (self.clone(), text.to_owned());
        let find = move |event: &EventBody| reader.match_body(event, &text, address.as_deref());
        let mut scanned = scan.run(store, budget, find.clone()).await?;
        let indexed = read_each_body(store, &with_address, find).await?;
        scanned.found.extend(indexed);
        scanned.found.sort_by_key(|hit| Reverse(hit.seq));

        let mut seqs = Vec::new();
        for hit in scanned.found.iter().filter(|hit| hit.is_match) {
            match &hit.customer {
                Some(customer)
                    if customers.len() <= MAX_MATCHES && !customers.contains(customer) =>
                {
                    customers.push(customer.clone());
                }
                Some(_) => {}
                None => seqs.push(hit.seq),
            }
        }
        let has_more = customers.len().max(seqs.len()) > MAX_MATCHES;
        customers.truncate(MAX_MATCHES);
        seqs.truncate(MAX_MATCHES);

        let mut timelines = Vec::new();
        for customer in customers {
            let is_mirrored = mirrored.contains(&customer);
            let newest = NewestEvents {
                customer: customer.clone(),
                below: i64::MAX,
                limit: MAX_MATCHES + 1,
            };
            let hits = scanned
                .found
                .iter()
                .filter(|hit| !hit.is_indexed && hit.customer.as_ref() == Some(&customer));
            let found = hits.map(|hit| hit.seq).collect();
            let indexed = store.read(newest).await?;
            let timeline = self
                .page(store, customer, indexed, found, MAX_MATCHES)
                .await?;
            if is_mirrored || !timeline.events.is_empty() {
                timelines.push(timeline);
            }
        }

        let (events, _) = store.read(ReadEvents { seqs }).await?;
        let mut other_events: Vec<EventRow> = events.into_iter().map(|event| event.row).collect();
        self.audience.redact_rows(&mut other_events, store).await?;
        Ok(Matches {
            has_more: has_more && !(timelines.is_empty() && other_events.is_empty()),
            customers: timelines,
            other_events,
            looked_back: scanned.looked_back,
            damaged: scanned.damaged,
        })
    }

    /// Finds the customers with an id or an address in the mirrors, unless their ids are private.
    async fn find_mirrored(
        &self,
        store: &Store,
        id: &str,
        address: Option<String>,
    ) -> Result<Vec<CustomerKey>> {
        if self.sources.iter().all(|source| source.mirror.is_none()) {
            return Ok(Vec::new());
        }
        let find = FindMirrored {
            id: id.to_owned(),
            address,
            limit: MAX_MATCHES + 1,
        };
        let mut found = store.read(find).await?;
        found.retain(|customer| {
            let source = self.sources.get(&customer.source);
            source
                .and_then(|source| source.mirror.as_ref())
                .is_some_and(|mirror| {
                    let body = mirror.event_about(&customer.id);
                    let shown = self.shown_body(&customer.source, body.as_bytes());
                    String::from_utf8_lossy(&shown).contains(&customer.id)
                })
        });
        Ok(found)
    }

    /// Reads an event's customer, and checks whether the event has the id or the address.
    ///
    /// A private id never matches. A private address does, since its user knows all of it already.
    fn match_body(&self, event: &EventBody, id: &str, address: Option<&str>) -> Option<BodyMatch> {
        let (source, body) = (self.sources.get(&event.source)?, event.body.as_ref()?);
        let mut customer = event.customer(&self.sources);

        let has_address = address.is_some_and(|address| addresses_in(body).contains(address));
        let has_id = |customer: &Option<CustomerKey>| {
            customer.as_ref().is_some_and(|customer| customer.id == id)
        };

        // Hiding values is slow, so it is done only for the few bodies that match.
        if has_address || has_id(&customer) {
            let shown = self.shown_body(&event.source, body);
            customer
                .take_if(|customer| !self.may_see_id(source, &customer.id, &event.headers, &shown));
        }
        let is_match = has_address || has_id(&customer);

        Some(BodyMatch {
            seq: event.seq,
            customer,
            is_indexed: event.stored_id.is_some(),
            is_match,
        })
    }
}
