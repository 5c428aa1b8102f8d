//! Finds out what an erasure would remove.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::placeholders;
use sekali_db::{Conn, NamedRow, Store, Transaction, Value, from_row};
use sekali_engine::store::entities::read_entities;
use sekali_engine::store::erasures::ErasureKey;
use sekali_model::erased::MASK_PREFIX;
use sekali_model::event::{CustomerKey, EntityKey};
use sekali_model::text::counted;
use sekali_model::text::matching::{MatchMode, SearchHits};
use sekali_sources::Sources;

use super::SCAN_TIMEOUT;
use super::kept::find_kept;
use super::mirror::{self, Wanted};

const STEP: &str = "find what to erase";

/// How many ids one statement names.
const IDS_PER_QUERY: usize = 500;

const EVENTS: &str = "select seq, source, scope, event_id, entity_type, entity_id, source_version, \
    processing_status = 'erased' as is_erased, \
    processing_status not in ('received', 'processing', 'failed', 'dead_letter') and not exists (select 1 from webhook_outbox o \
    where o.inbox_seq = i.seq and o.processing_status not in ('processed', 'discarded')) as is_finished, \
    (select count(*) from webhook_outbox o where o.inbox_seq = i.seq) as messages, \
    (select count(*) from webhook_variants v where v.inbox_seq = i.seq) as variants from webhook_inbox i";

/// What to erase.
#[derive(Clone, Debug, Default)]
pub struct ErasureSelection {
    pub(super) entities: BTreeSet<EntityKey>,
    /// A source and one of its tenants.
    pub(super) tenant: Option<(String, String)>,
    pub(super) customer: Option<CustomerKey>,
    /// The entities that keep their ids and their other events, because they also have events of
    /// another customer.
    pub shared: BTreeSet<EntityKey>,
    /// The numbers of other customers' events that stay, although a variant names this customer.
    pub shared_variants: Vec<i64>,
    /// The numbers of events that have no entity, or a shared one.
    pub(super) events: Vec<i64>,
    /// The text that was searched for, if the selection comes from a search.
    pub(super) search: Option<(String, MatchMode)>,
    /// That text, and the addresses and ids that it matched.
    pub(super) words: BTreeSet<String>,
}

impl ErasureSelection {
    /// Selects entities.
    pub fn of_entities(entities: BTreeSet<EntityKey>) -> Self {
        Self {
            entities,
            ..Self::default()
        }
    }

    /// Selects all events and entities of a tenant.
    pub fn of_tenant(source: String, scope: String) -> Self {
        Self {
            tenant: Some((source, scope)),
            ..Self::default()
        }
    }

    /// Selects what a search for `text` has found.
    pub fn of_search(text: &str, found: &super::TextMatches, matching: MatchMode) -> Self {
        let mut words = BTreeSet::from([text.to_owned()]);
        let mut take = |hits: &SearchHits| {
            let is_taken = matching.matches(hits);
            if is_taken {
                words.extend(hits.words().iter().cloned());
            }
            is_taken
        };
        Self {
            entities: found
                .entities
                .iter()
                .filter(|(_, entity)| take(&entity.hits))
                .map(|(key, _)| key.clone())
                .collect(),
            events: found
                .other_events
                .iter()
                .filter(|(_, hits)| take(hits))
                .map(|(seq, _)| *seq)
                .collect(),
            search: Some((text.to_owned(), matching)),
            words,
            ..Self::default()
        }
    }
}

/// An event, with what an erasure has to know about it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EventToErase {
    /// Its number in the inbox.
    pub seq: i64,
    /// The id that the sender gave it.
    pub event_id: String,
    /// Its entity. The id is empty if it has none.
    pub about: EntityKey,
    pub(super) version: Option<i64>,
    pub(super) is_erased: bool,
    /// Whether nothing is left to do for it and its messages. A dead letter is not finished.
    pub is_finished: bool,
    /// How many messages it has.
    pub messages: usize,
    /// How many variants it has.
    pub variants: usize,
}

impl EventToErase {
    /// Returns the event's entity, unless it has none or the entity's id is masked.
    pub fn entity(&self) -> Option<EntityKey> {
        (!is_absent_or_masked(&self.about.entity_id)).then(|| self.about.clone())
    }

    pub(super) async fn by_seq(conn: &mut Conn<'_>, seqs: &[i64]) -> Result<Vec<Self>> {
        let mut events = Vec::new();
        for seqs in seqs.chunks(IDS_PER_QUERY) {
            let values: Vec<_> = seqs.iter().copied().map(Value::Int).collect();
            events.extend(
                Self::read(
                    conn,
                    &format!("seq in ({})", placeholders(seqs.len())),
                    &values,
                )
                .await?,
            );
        }
        Ok(events)
    }

    /// Reads the events that have a customer's id stored. That includes erased ones that still have
    /// it.
    pub(super) async fn of_customer(
        conn: &mut Conn<'_>,
        customer: &CustomerKey,
    ) -> Result<Vec<Self>> {
        let values =
            [&customer.id, &customer.source, &customer.scope].map(|text| Value::Text(text));
        Self::read(
            conn,
            "customer_id = ? and customer_id <> '' and source = ? and scope = ?",
            &values,
        )
        .await
    }

    /// Reads the events for which a condition holds.
    async fn read(conn: &mut Conn<'_>, condition: &str, values: &[Value<'_>]) -> Result<Vec<Self>> {
        let count = |row: &NamedRow<'_>, name| {
            row.get::<i64>(name)
                .map(|count| usize::try_from(count).unwrap_or(0))
        };
        let sql = format!("{EVENTS} where {condition}");
        conn.query(&sql, values, |row| {
            Ok(from_row!(row => Self {
                seq, event_id,
                about: entity_of(row)?,
                version: row.get("source_version")?,
                is_erased, is_finished,
                messages: count(row, "messages")?,
                variants: count(row, "variants")?,
            }))
        })
        .await
        .step(STEP)
    }
}

pub(super) fn is_absent_or_masked(entity_id: &str) -> bool {
    entity_id.is_empty() || entity_id.starts_with(MASK_PREFIX)
}

pub(super) fn entity_of(row: &NamedRow<'_>) -> Result<EntityKey, DbError> {
    Ok(from_row!(row => EntityKey {
        source: row.get::<String>("source")?.into(),
        scope, entity_type, entity_id,
    }))
}

/// What an erasure removes.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ErasurePlan {
    /// The entities.
    pub entities: BTreeSet<EntityKey>,
    /// The events, oldest first.
    pub events: Vec<EventToErase>,
    /// The numbers of the kept requests.
    pub kept_requests: Vec<i64>,
    /// The numbers of the kept requests that stay, because they are batches with other people's
    /// events too.
    pub shared_requests: Vec<i64>,
    tenant: Option<(String, String)>,
    customer: Option<CustomerKey>,
    /// The highest version of each entity that has one.
    versions: BTreeMap<EntityKey, i64>,
}

impl ErasurePlan {
    /// Returns whether the plan removes the event with this number.
    pub fn has_event(&self, seq: i64) -> bool {
        self.events
            .binary_search_by_key(&seq, |event| event.seq)
            .is_ok()
    }

    /// Returns the mask and the highest version of the tenant, the customer and each entity.
    pub(super) fn marks(&self, key: &ErasureKey) -> Vec<(String, Option<i64>)> {
        let tenant = self
            .tenant
            .iter()
            .map(|(source, scope)| (key.tenant(source, scope), None));
        let customer = self
            .customer
            .iter()
            .map(|CustomerKey { source, scope, id }| (key.customer(source, scope, id), None));
        let entities = self.entities.iter().map(|entity| {
            (
                key.entity(entity).entity_id,
                self.versions.get(entity).copied(),
            )
        });
        tenant.chain(customer).chain(entities).collect()
    }

    /// Describes the plan for the audit log, without the id of any entity or customer.
    pub(super) fn subject(&self, key: &ErasureKey) -> String {
        let what = match (&self.tenant, &self.marks(key)[..]) {
            (Some((source, scope)), _) => format!("tenant {scope} of {source}"),
            (None, [(mask, _), ..]) if self.customer.is_some() => format!("customer {mask}"),
            (None, [(mask, _)]) => mask.clone(),
            (None, marks) => format!("{} entities", marks.len()),
        };
        format!("{what}, with {}", counted(self.events.len(), "event"))
    }

    fn add(&mut self, entity: EntityKey, version: Option<i64>) {
        if let Some(version) = version {
            let highest = self.versions.entry(entity.clone()).or_insert(version);
            *highest = version.max(*highest);
        }
        self.entities.insert(entity);
    }
}

/// Finds what erasing a selection would remove. It reads all events of the sources concerned, since
/// queued and imported events are in no index by entity.
pub async fn plan(
    store: &Store,
    sources: &Sources,
    selection: &ErasureSelection,
) -> Result<ErasurePlan> {
    let mut plan = store.read(ReadPlan(selection.clone())).await?;
    if let Some((source, scope)) = &selection.tenant {
        plan.entities
            .extend(mirror::find(store, sources, source, scope, Wanted::All).await?);
    }
    let in_mirror = mirror::find_under_other_keys(store, sources, &plan.entities).await?;
    plan.entities.extend(in_mirror);
    let kept = find_kept(store, sources, selection, &plan.entities).await?;
    plan.kept_requests = kept.to_delete;
    plan.shared_requests = kept.shared;
    Ok(plan)
}

/// Finds all events of these entities, with one pass over the events of each tenant.
async fn events_of(conn: &mut Conn<'_>, entities: &BTreeSet<EntityKey>) -> Result<Vec<i64>> {
    const OF_TENANT: &str = "select seq, source, scope, entity_type, entity_id, event_id from webhook_inbox \
        where source = ? and scope = ?";
    const PAGE_LEN: usize = 10_000;

    let mut seqs = Vec::new();
    let mut read = |row: &NamedRow<'_>| {
        if entities.contains(&entity_of(row)?) {
            seqs.push(row.get("seq")?);
        }
        row.get::<String>("event_id")
    };
    for (tenant, ids) in ids_by_tenant(entities) {
        if ids.len() <= IDS_PER_QUERY {
            let sql = format!("{OF_TENANT} and entity_id in ({})", placeholders(ids.len()));
            let values = [&tenant[..], &ids].concat();
            conn.query(&sql, &values, &mut read).await.step(STEP)?;
            continue;
        }

        // A statement for each few hundred ids would read the tenant's events each time.
        let sql = format!("{OF_TENANT} and event_id > ? order by event_id limit {PAGE_LEN}");
        let mut after = Some(String::new());
        while let Some(event_id) = after {
            let values = [&tenant[..], &[Value::Text(&event_id)]].concat();
            after = conn.query(&sql, &values, &mut read).await.step(STEP)?.pop();
        }
    }
    Ok(seqs)
}

/// Groups the ids of entities by their source and tenant, all as the values of a statement.
pub(super) fn ids_by_tenant<'e>(
    entities: impl IntoIterator<Item = &'e EntityKey>,
) -> Vec<([Value<'e>; 2], Vec<Value<'e>>)> {
    let mut tenants = BTreeMap::<[&str; 2], Vec<_>>::new();
    for entity in entities {
        let ids = tenants.entry([&entity.source, &entity.scope]).or_default();
        ids.push(Value::Text(&entity.entity_id));
    }
    let with_values = |(tenant, ids): ([&'e str; 2], _)| (tenant.map(Value::Text), ids);
    tenants.into_iter().map(with_values).collect()
}

struct ReadPlan(ErasureSelection);

impl Transaction for ReadPlan {
    type Output = ErasurePlan;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        SCAN_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<ErasurePlan> {
        let ErasureSelection {
            entities,
            tenant,
            customer,
            shared,
            events,
            ..
        } = &self.0;
        let mut plan = ErasurePlan {
            tenant: tenant.clone(),
            customer: customer.clone(),
            ..ErasurePlan::default()
        };

        if let Some((source, scope)) = tenant {
            const OF_TENANT: &str = "source = ? and scope = ?";
            let values = [Value::Text(source), Value::Text(scope)];
            plan.events = EventToErase::read(conn, OF_TENANT, &values).await?;

            let sql = format!(
                "select source, scope, entity_type, entity_id, version from webhook_entities where {OF_TENANT}"
            );
            let stored = conn.query(&sql, &values, |row| {
                Ok((entity_of(row)?, row.get("version")?))
            });
            for (entity, version) in stored.await.step(STEP)? {
                if !is_absent_or_masked(&entity.entity_id) {
                    plan.add(entity, version);
                }
            }
        }

        // If an entity was hidden before, its version is stored under its mask.
        let key = ErasureKey::read(conn).await?;
        let masks = Vec::from_iter(
            entities
                .iter()
                .map(|entity| Some(key.as_ref()?.entity(entity))),
        );
        let keys = Vec::from_iter(entities.iter().chain(masks.iter().flatten()).cloned());
        let states = read_entities(conn, keys.into_iter()).await?;
        let version = |key: &EntityKey| states.get(key)?.position.as_ref()?.version;
        for (entity, mask) in entities.iter().zip(&masks) {
            plan.add(
                entity.clone(),
                version(entity).max(mask.as_ref().and_then(version)),
            );
        }
        let seqs = events_of(conn, entities).await?;
        plan.events.extend(EventToErase::by_seq(conn, &seqs).await?);

        // Add the events that were selected singly or by their customer, and then their entities.
        plan.events
            .extend(EventToErase::by_seq(conn, events).await?);
        if let Some(customer) = customer {
            plan.events
                .extend(EventToErase::of_customer(conn, customer).await?);
        }
        plan.events.sort_unstable_by_key(|event| event.seq);
        plan.events.dedup_by_key(|event| event.seq);

        let named: Vec<_> = plan
            .events
            .iter()
            .filter_map(|event| Some((event.entity()?, event.version)))
            .filter(|(entity, _)| !shared.contains(entity))
            .collect();
        for (entity, version) in named {
            plan.add(entity, version);
        }
        Ok(plan)
    }
}

/// Finds the entities of a tenant that have one of these ids, whatever their type.
#[derive(Clone, Debug)]
pub struct FindEntities {
    /// The source's stable id.
    pub source: String,
    /// The tenant.
    pub scope: String,
    /// The ids.
    pub ids: Vec<String>,
}

impl Transaction for FindEntities {
    type Output = BTreeSet<EntityKey>;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        SCAN_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut found = BTreeSet::new();
        for ids in self.ids.chunks(IDS_PER_QUERY) {
            let values: Vec<_> = [&self.source, &self.scope]
                .into_iter()
                .chain(ids)
                .map(|text| Value::Text(text))
                .collect();
            for table in ["webhook_entities", "webhook_inbox"] {
                let sql = format!(
                    "select distinct source, scope, entity_type, entity_id from {table} where source = ? and scope = ? and entity_id in ({})",
                    placeholders(ids.len())
                );
                found.extend(conn.query(&sql, &values, entity_of).await.step(STEP)?);
            }
        }
        found.retain(|entity| !is_absent_or_masked(&entity.entity_id));
        found.extend(self.hidden(conn).await?);
        Ok(found)
    }
}

impl FindEntities {
    /// Finds the entities whose id `events erase` has hidden.
    /// New events of those would still be applied.
    async fn hidden(&self, conn: &mut Conn<'_>) -> Result<Vec<EntityKey>> {
        const TYPES: &str =
            "select distinct entity_type from webhook_entities where source = ? and scope = ?";
        const IS_HIDDEN: &str =
            "select 1 from webhook_erasures where digest = ? and erased_at is null";
        let mut found = Vec::new();
        let Some(key) = ErasureKey::read(conn).await? else {
            return Ok(found);
        };

        for entity_type in conn
            .query_column::<String>(
                TYPES,
                &[Value::Text(&self.source), Value::Text(&self.scope)],
            )
            .await
            .step(STEP)?
        {
            for id in &self.ids {
                let entity = EntityKey {
                    source: self.source.as_str().into(),
                    scope: self.scope.clone(),
                    entity_type: entity_type.clone(),
                    entity_id: id.clone(),
                };
                let hidden = conn
                    .fetch_one(
                        IS_HIDDEN,
                        &[Value::Text(&key.entity(&entity).entity_id)],
                        |_| Ok(()),
                    )
                    .await
                    .step(STEP)?;
                found.extend(hidden.map(|()| entity));
            }
        }
        Ok(found)
    }
}
