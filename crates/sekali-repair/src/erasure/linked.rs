//! Finds the events that name no customer, but refer to something that an erasure removes.
//!
//! Stripe's dispute has the id of a charge and the buyer's name, but no customer.
//! A payout's report may have that id too, so such events are only reported, and not erased.

use std::collections::{BTreeMap, BTreeSet};

use sekali_db::error::Result;
use sekali_db::{Conn, Store, Transaction};
use sekali_model::event::CustomerKey;
use sekali_sources::Sources;
pub(in crate::erasure::linked) use sekali_status::customers::bodies::{
    BodyScan, EventBody, ScanBudget, ScannedEvents,
};
use sekali_status::customers::customers_of;

use super::customer::scan_tenant;
use super::plan::{ErasurePlan, EventToErase};
use super::words::{Words, is_distinctive};

/// Returns the events without a customer that have the id of a plan's customers, or of their
/// entities. Call it before erasing.
pub async fn linked_events(
    store: &Store,
    sources: &Sources,
    plan: &ErasurePlan,
) -> Result<Vec<EventToErase>> {
    let seqs: Vec<i64> = plan.events.iter().map(|event| event.seq).collect();
    let customers = customers_of(store, sources, &seqs).await?;
    let mut tenants = BTreeMap::<_, (&CustomerKey, BTreeSet<&str>)>::new();
    for event in &plan.events {
        let Some(customer) = customers.get(&event.seq) else {
            continue;
        };
        let (_, ids) = tenants
            .entry((&customer.source, &customer.scope))
            .or_insert((customer, BTreeSet::new()));
        ids.insert(&customer.id);
        if plan.entities.contains(&event.about) {
            ids.insert(&event.about.entity_id);
        }
    }

    let mut linked = Vec::new();
    for (customer, ids) in tenants.into_values() {
        let ids = Words::new(ids.into_iter().filter(|id| is_distinctive(id)))?;
        let all_sources = sources.clone();
        let find = move |event: &EventBody| {
            let body = String::from_utf8_lossy(event.body.as_ref()?);
            let has_id = ids.find(&body).next().is_some();
            (has_id && event.customer(&all_sources).is_none()).then_some(event.seq)
        };
        let scan = BodyScan {
            reads: ScannedEvents::WithoutId,
            ..scan_tenant(sources, customer)
        };
        linked.extend(scan.run(store, ScanBudget::UNLIMITED, find).await?.found);
    }
    linked.retain(|seq| !plan.has_event(*seq));
    linked.sort_unstable();
    store.read(ReadLinked(linked)).await
}

struct ReadLinked(Vec<i64>);

impl Transaction for ReadLinked {
    type Output = Vec<EventToErase>;
    const STEP: &'static str = "find the events that refer to a customer's";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        EventToErase::by_seq(conn, &self.0).await
    }
}
