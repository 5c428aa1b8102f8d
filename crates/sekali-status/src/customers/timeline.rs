//! One page of a customer's events, newest first, each with its payment and its result.

use std::collections::BTreeSet;

use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_model::event::CustomerKey;
use sekali_sources::{Payment, PaymentReader};
use serde::Serialize;

use super::bodies::{BodyScan, EventBody, LookedBack, ScanBudget, ScannedEvents};
use super::index::NewestEvents;
use super::states::NewestState;
use super::{CustomerReader, customers_of};
use crate::reports::{CountUnfetched, EventRow, ReadEvents};

/// Pages are short because the body of each event is read.
const PAGE_LEN: usize = 50;

/// A request for a page of a customer's events.
#[derive(Clone, Debug)]
pub struct TimelineRequest {
    /// The customer.
    pub customer: CustomerKey,
    /// Only events with a lower sequence number.
    pub before: Option<i64>,
    /// Where an earlier scan of bodies stopped. This request continues there, with a larger budget.
    pub look_from: Option<i64>,
    /// The events that earlier scans have found. Events of other customers are ignored.
    pub found: Vec<i64>,
}

/// A customer's events.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Timeline {
    /// The source's stable id.
    pub source: String,
    /// The tenant.
    pub scope: String,
    /// The sender's id of the customer.
    pub customer_id: String,
    /// The newest state that `fetch_customers` has read. Null if there is none, and in a search.
    pub state: Option<NewestState>,
    /// The events, newest first.
    pub events: Vec<CustomerEvent>,
    /// The `before` of the next page. Null on the last page.
    pub next: Option<i64>,
    /// How far the bodies of events without a stored customer id were read.
    /// Null if no further body can add to this page.
    pub looked_back: Option<LookedBack>,
    /// The events that were found in their bodies.
    /// Pass them as `found` with `look_from`, to keep them on the page.
    pub found: Vec<i64>,
    /// The events that may be missing, because their bodies are damaged.
    pub damaged: Vec<i64>,
    /// How many notices of the source and tenant are not fetched yet.
    /// A notice names no customer, so any of them may be this one's.
    pub waiting_notices: i64,
}

/// An event of a customer. Its payment is null if the preset does not describe it, or the body was
/// pruned.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CustomerEvent {
    /// The event, with its result.
    pub event: EventRow,
    /// What was paid, in the currency's main unit, such as `19.90`. If nothing is paid yet, what is
    /// asked for. Null for a refund.
    pub amount: Option<String>,
    /// What went back, if anything did. For a payment, it is the sum of its refunds so far.
    pub refunded: Option<String>,
    /// The currency, in upper case.
    pub currency: Option<String>,
    /// The state of the payment or other object, in the provider's words.
    pub state: Option<String>,
}

impl CustomerReader {
    /// Reads a page of a customer's events.
    /// It reads a limited number of bodies, and reports where it stopped.
    pub async fn timeline(&self, store: &Store, request: TimelineRequest) -> Result<Timeline> {
        let TimelineRequest {
            customer,
            before,
            look_from,
            mut found,
        } = request;
        let below = before.unwrap_or(i64::MAX);
        let indexed = store
            .read(NewestEvents {
                customer: customer.clone(),
                below,
                limit: PAGE_LEN + 1,
            })
            .await?;

        found.truncate(PAGE_LEN);
        let known = customers_of(store, &self.sources, &found).await?;
        found.retain(|seq| *seq < below && known.get(seq) == Some(&customer));

        let has_customers = |id: &&String| {
            self.sources
                .get(id)
                .is_some_and(|source| source.mapping.has_customers())
        };
        let scan = BodyScan {
            sources: Some(&customer.source)
                .filter(has_customers)
                .into_iter()
                .cloned()
                .collect(),
            scope: Some(customer.scope.clone()),
            reads: ScannedEvents::Unknown,
            seqs: indexed.get(PAGE_LEN).copied().unwrap_or(0)
                ..below.min(look_from.unwrap_or(below)),
        };
        let budget = look_from.map_or(ScanBudget::QUICK, |_| ScanBudget::SEARCH);
        let (sources, wanted) = (self.sources.clone(), customer.clone());
        let find =
            move |event: &EventBody| (event.customer(&sources)? == wanted).then_some(event.seq);
        let scanned = scan.run(store, budget, find).await?;
        found.extend(scanned.found);

        let mut page = self
            .page(store, customer.clone(), indexed, found, PAGE_LEN)
            .await?;
        // Without events, the id may be a private value, which a state would confirm.
        let source = self.sources.get(&customer.source);
        if !page.events.is_empty() && source.is_some_and(|source| source.customer_reads.is_some()) {
            page.state = self.newest_state(store, &customer).await?;
        }
        let oldest = page.next.unwrap_or(0);
        Ok(Timeline {
            looked_back: scanned.looked_back.filter(|stop| stop.seq > oldest),
            damaged: scanned.damaged,
            ..page
        })
    }

    /// Builds a page of the newest `len` events among those from the index (`indexed`) and from
    /// bodies (`found`).
    pub(super) async fn page(
        &self,
        store: &Store,
        customer: CustomerKey,
        indexed: Vec<i64>,
        found: Vec<i64>,
        len: usize,
    ) -> Result<Timeline> {
        let found = BTreeSet::from_iter(found);
        let all = &found | &BTreeSet::from_iter(indexed);
        let seqs: Vec<i64> = all.iter().rev().copied().take(len).collect();
        let has_more = all.len() > len;
        let last = if has_more { seqs.last().copied() } else { None };
        let events = self.events(store, &customer, seqs).await?;

        let source = self.sources.get(&customer.source);
        let waiting_notices = if source.is_some_and(|source| source.fetch().is_some()) {
            let count = CountUnfetched {
                source: customer.source.clone(),
                scope: customer.scope.clone(),
            };
            store.read(count).await?
        } else {
            0
        };

        // If the id is a private value, `events` is empty. Then `next` and `found` must be empty
        // too, because a sequence number would confirm that the id exists.
        let shown = events.iter().map(|shown| shown.event.seq);
        Ok(Timeline {
            source: customer.source,
            scope: customer.scope,
            customer_id: customer.id,
            next: last.filter(|_| !events.is_empty()),
            state: None,
            looked_back: None,
            found: shown.filter(|seq| found.contains(seq)).collect(),
            damaged: Vec::new(),
            waiting_notices,
            events,
        })
    }

    /// Reads events with their payments. Leaves out those whose customer id the user may not see.
    async fn events(
        &self,
        store: &Store,
        customer: &CustomerKey,
        mut seqs: Vec<i64>,
    ) -> Result<Vec<CustomerEvent>> {
        let source = self
            .sources
            .get(&customer.source)
            .ok_or_else(|| Error::NotFound {
                what: "source",
                name: customer.source.clone(),
            })?;
        let reader = PaymentReader::new(source);

        let (mut rows, mut payments) = (Vec::new(), Vec::new());
        while !seqs.is_empty() {
            // If the bodies are large, the store returns only some of them.
            let (events, read_len) = store.read(ReadEvents { seqs: seqs.clone() }).await?;
            seqs.drain(..read_len);
            for event in events {
                let body = self.shown_body(&source.id, &event.body.unwrap_or_default());
                if self.may_see_id(source, &customer.id, &event.headers, &body) {
                    payments.push(reader.read(
                        &event.row.event_type,
                        &event.row.entity_id,
                        &event.headers,
                        &body,
                    ));
                    rows.push(event.row);
                }
            }
        }

        self.audience.redact_rows(&mut rows, store).await?;
        let events = rows.into_iter().zip(payments).map(|(event, payment)| {
            let Payment {
                amount,
                refunded,
                currency,
                state,
            } = payment;
            CustomerEvent {
                event,
                amount,
                refunded,
                currency,
                state,
            }
        });
        Ok(events.collect())
    }
}
