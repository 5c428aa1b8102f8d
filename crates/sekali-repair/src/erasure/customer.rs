//! Finds the events and entities of a customer, and what an erasure of that customer leaves behind.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value};
use sekali_engine::store::erasures::ErasureKey;
use sekali_model::erased::MASK_PREFIX;
use sekali_model::event::{CustomerKey, EntityKey};
use sekali_sources::Sources;
pub(in crate::erasure::customer) use sekali_status::customers::bodies::{
    BodyScan, EventBody, ScanBudget, ScannedEvents,
};
use sekali_status::customers::customers_of;

use super::SCAN_TIMEOUT;
use super::mirror::{self, Wanted};
use super::plan::{ErasurePlan, ErasureSelection, EventToErase, entity_of, plan};

const STEP: &str = "find a customer's events";

/// Selects a customer's events, and their entities with all other events.
/// Also returns the events whose bodies are damaged.
///
/// It reads all bodies of the tenant, since an id may have been stored under another
/// `map.customer_id`.
///
/// Example: a card was Ann's and then Bea's.
/// Erasing Ann removes only her own events of that card, and the card keeps its id.
pub async fn select_customer(
    store: &Store,
    sources: &Sources,
    customer: &CustomerKey,
) -> Result<(ErasureSelection, Vec<i64>)> {
    // An event of the customer's entity that names no customer is erased too. That includes the
    // events of a guest who took over a subscription, since no body tells the two people apart.
    let all_sources = sources.clone();
    let wanted = customer.clone();
    let find = move |event: &EventBody| {
        (event.customer_in_body(&all_sources)? == wanted).then_some(event.seq)
    };
    let scan = BodyScan {
        reads: ScannedEvents::All,
        ..scan_tenant(sources, customer)
    };
    let scanned = scan.run(store, ScanBudget::UNLIMITED, find).await?;
    let mut selection = ErasureSelection {
        entities: store.read(MarkedWith(customer.clone())).await?,
        customer: Some(customer.clone()),
        events: scanned.found,
        words: BTreeSet::from([customer.id.clone()]),
        ..ErasureSelection::default()
    };

    let CustomerKey { source, scope, id } = customer;
    let in_mirror = mirror::find(
        store,
        sources,
        source,
        scope,
        Wanted::OfCustomer(id.clone()),
    )
    .await?;
    selection.entities.extend(in_mirror);

    // An event whose variant names the customer is erased too, unless the event itself is another
    // customer's.
    let named = named_by_variants(store, sources, customer).await?;
    let customers = customers_of(store, sources, &named).await?;
    for seq in named {
        if customers.get(&seq).is_none_or(|owner| owner == customer) {
            selection.events.push(seq);
        } else if !selection.events.contains(&seq) {
            selection.shared_variants.push(seq);
        }
    }

    let mut customer_seqs = selection.events.clone();
    customer_seqs.extend(
        store
            .read(Indexed(customer.clone()))
            .await?
            .iter()
            .map(|event| event.seq),
    );
    customer_seqs.sort_unstable();
    selection.entities = plan(store, sources, &selection).await?.entities;

    // An entity that also has events of another customer is shared, and stays.
    let mut rest = plan(store, sources, &selection).await?.events;
    rest.retain(|event| customer_seqs.binary_search(&event.seq).is_err());
    let seqs: Vec<i64> = rest.iter().map(|event| event.seq).collect();
    let mut others = customers_of(store, sources, &seqs).await?;
    others.retain(|_, other| other != customer);
    let of_others = rest.iter().filter(|event| others.contains_key(&event.seq));
    selection.shared = of_others.filter_map(EventToErase::entity).collect();
    selection.entities = &selection.entities - &selection.shared;
    Ok((selection, scanned.damaged))
}

/// Returns the numbers of the events that have a variant whose body names a customer.
async fn named_by_variants(
    store: &Store,
    sources: &Sources,
    customer: &CustomerKey,
) -> Result<Vec<i64>> {
    let Some(source) = sources.get(&customer.source) else {
        return Ok(Vec::new());
    };

    let mut seqs = BTreeSet::new();
    let mut after = Some(0);
    while let Some(id) = after {
        let page = VariantsAfter {
            tenant_of: customer.clone(),
            id,
        };
        let variants = store.read(page).await?;
        after = variants.last().map(|variant| variant.id);
        let names_customer = |variant: &&Variant| {
            let id = source
                .mapping
                .stored_customer_id(&variant.headers, &variant.body);
            id.as_ref() == Some(&customer.id)
        };
        seqs.extend(
            variants
                .iter()
                .filter(names_customer)
                .map(|variant| variant.seq),
        );
    }
    Ok(Vec::from_iter(seqs))
}

struct Variant {
    id: i64,
    /// The number of its event.
    seq: i64,
    headers: String,
    body: Bytes,
}

/// Reads the next variants with content in a customer's tenant.
struct VariantsAfter {
    tenant_of: CustomerKey,
    id: i64,
}

impl Transaction for VariantsAfter {
    type Output = Vec<Variant>;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        SCAN_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        // The expressions keep planners from reading all events of the tenant for each page.
        const NEXT: &str = "select v.id, v.inbox_seq, v.headers, v.body from webhook_variants v join webhook_inbox i on i.seq = v.inbox_seq \
            where v.id > ? and v.body is not null and coalesce(i.source, '') = ? and coalesce(i.scope, '') = ? order by v.id limit 100";
        let CustomerKey { source, scope, .. } = &self.tenant_of;
        let values = [self.id.into(), Value::Text(source), Value::Text(scope)];
        conn.query(NEXT, &values, |row| {
            Ok(Variant {
                id: row.get("id")?,
                seq: row.get("inbox_seq")?,
                headers: row.get("headers")?,
                body: row.get::<Vec<u8>>("body")?.into(),
            })
        })
        .await
        .step(STEP)
    }
}

/// Finds the customers of a plan's events, each with the numbers of its events that the plan does
/// not erase. Call it before erasing.
pub async fn other_events(
    store: &Store,
    sources: &Sources,
    plan: &ErasurePlan,
) -> Result<BTreeMap<CustomerKey, Vec<i64>>> {
    let seqs: Vec<i64> = plan.events.iter().map(|event| event.seq).collect();
    let known = customers_of(store, sources, &seqs).await?;
    let with_customer = plan
        .events
        .iter()
        .filter(|event| known.contains_key(&event.seq));
    let attributed: BTreeSet<EntityKey> = with_customer.filter_map(EventToErase::entity).collect();

    // The entity that stands for a customer outlives its events, so an entity's id may be a
    // customer's. That is not assumed of a number, since order 301 is not customer 301.
    let namesakes = plan
        .entities
        .difference(&attributed)
        .filter(|entity| !entity.entity_id.bytes().all(|byte| byte.is_ascii_digit()))
        .map(|entity| CustomerKey {
            source: entity.source.to_string(),
            scope: entity.scope.clone(),
            id: entity.entity_id.clone(),
        });

    let mut left: BTreeMap<_, Vec<i64>> = known
        .values()
        .map(|customer| (customer.clone(), Vec::new()))
        .collect();
    let customers = Vec::from_iter(BTreeSet::from_iter(known.into_values().chain(namesakes)));

    // Find their events: first those that only the body attributes, and then those with a stored
    // customer id.
    let mut events = Vec::new();
    for of_tenant in
        customers.chunk_by(|one, next| (&one.source, &one.scope) == (&next.source, &next.scope))
    {
        let all_sources = sources.clone();
        let wanted = of_tenant.to_vec();
        let find = move |event: &EventBody| {
            let customer = event.customer(&all_sources)?;
            wanted
                .binary_search(&customer)
                .is_ok()
                .then_some((customer, event.seq))
        };
        let scan = scan_tenant(sources, &of_tenant[0]);
        events.extend(scan.run(store, ScanBudget::UNLIMITED, find).await?.found);
    }
    for customer in customers {
        let indexed = store.read(Indexed(customer.clone())).await?;
        let kept = indexed.iter().filter(|event| !event.is_erased);
        events.extend(kept.map(|event| (customer.clone(), event.seq)));
    }

    events.sort_unstable();
    for (customer, seq) in events.into_iter().filter(|(_, seq)| !plan.has_event(*seq)) {
        left.entry(customer).or_default().push(seq);
    }
    Ok(left)
}

/// Returns a scan of the events without a stored id in a customer's tenant.
/// It is empty if the source maps no customer.
pub(super) fn scan_tenant(sources: &Sources, customer: &CustomerKey) -> BodyScan {
    let source = sources
        .get(&customer.source)
        .filter(|source| source.mapping.has_customers());
    BodyScan {
        sources: Vec::from_iter(source.map(|source| source.id.to_string())),
        scope: Some(customer.scope.clone()),
        reads: ScannedEvents::Unknown,
        seqs: 0..i64::MAX,
    }
}

/// Reads the events that have a customer's id stored.
struct Indexed(CustomerKey);

impl Transaction for Indexed {
    type Output = Vec<EventToErase>;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        SCAN_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        EventToErase::of_customer(conn, &self.0).await
    }
}

/// Finds the entities that the last erasure of a customer has marked, and that still have their
/// ids.
///
/// If that erasure was interrupted or skipped an event, the events that named the customer may be
/// gone.
struct MarkedWith(CustomerKey);

impl Transaction for MarkedWith {
    type Output = BTreeSet<EntityKey>;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        SCAN_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const MARKS: &str = "select m.digest from webhook_erasures c join webhook_erasures m on m.erased_at = c.erased_at \
            where c.digest = ?";
        let CustomerKey { source, scope, id } = &self.0;
        let mut entities = BTreeSet::new();
        let Some(key) = ErasureKey::read(conn).await? else {
            return Ok(entities);
        };

        let mask = key.customer(source, scope, id);
        let marks = conn
            .query_column::<String>(MARKS, &[Value::Text(&mask)])
            .await
            .step(STEP)?;
        let marks = BTreeSet::from_iter(marks);
        if marks.is_empty() {
            return Ok(entities);
        }

        for table in ["webhook_entities", "webhook_inbox"] {
            let sql = format!(
                "select distinct source, scope, entity_type, entity_id from {table} where source = ? and scope = ?"
            );
            conn.query(&sql, &[Value::Text(source), Value::Text(scope)], |row| {
                let entity = entity_of(row)?;
                if marks.contains(&key.entity(&entity).entity_id) {
                    entities.insert(entity);
                }
                Ok(())
            })
            .await
            .step(STEP)?;
        }
        Ok(entities)
    }
}

/// Reads whether any event of a source has a tenant.
#[derive(Clone, Debug)]
pub struct HasTenants(pub String);

impl Transaction for HasTenants {
    type Output = bool;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const TENANT: &str = "select scope from webhook_inbox where source = ? and scope > '' order by scope limit 1";
        let tenant = conn
            .query_value::<String>(TENANT, &[Value::Text(&self.0)])
            .await;
        Ok(tenant.step(STEP)?.is_some())
    }
}

/// Counts the events in a customer's tenant whose customer is unknown, since they have no stored id
/// and their bodies were pruned.
#[derive(Clone, Debug)]
pub struct CountUnreadable(pub CustomerKey);

impl Transaction for CountUnreadable {
    type Output = i64;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        SCAN_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
        const COUNT: &str = "select count(*) from webhook_inbox i where source = ? and scope = ? and customer_id is null \
            and entity_id <> '' and processing_status <> 'erased' and not exists (select 1 from webhook_payloads p where p.seq = i.seq)";
        let values = [Value::Text(&self.0.source), Value::Text(&self.0.scope)];
        Ok(conn
            .query_value(COUNT, &values)
            .await
            .step(STEP)?
            .unwrap_or(0))
    }
}

/// Counts the entities in a customer's tenant whose last event was pruned with its key, so that
/// their customer may be unknown.
#[derive(Clone, Debug)]
pub struct CountForgotten(pub CustomerKey);

impl Transaction for CountForgotten {
    type Output = i64;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        SCAN_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
        const COUNT: &str = "select count(*) from webhook_entities e where source = ? and scope = ? and entity_id not like ? \
            and last_event_id is not null and not exists (select 1 from webhook_inbox i \
            where i.source = e.source and i.scope = e.scope and i.event_id = e.last_event_id)";
        let masks = format!("{MASK_PREFIX}%");
        let values = [&self.0.source, &self.0.scope, &masks].map(|text| Value::Text(text));
        let count = conn.query_value(COUNT, &values).await;
        Ok(count.step(STEP)?.unwrap_or(0))
    }
}
