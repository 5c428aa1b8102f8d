//! Finds a person in the tables of mirrors, and deletes her rows there.
//!
//! An imported object has no event, so nothing else would find it. Each object counts as an entity.
//! Its erasure mark keeps every later import from writing it again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::placeholders;
use sekali_db::{Conn, Store, Transaction, Value, from_row};
use sekali_engine::store::mirror::positions::{self, ObjectKey};
use sekali_engine::store::mirror::{FindTables, FoundTables, RowFilter};
use sekali_model::event::{CustomerKey, EntityKey};
use sekali_model::text::matching::SearchHits;
use sekali_sources::Sources;
use sekali_sources::mirror::{Mirror, MirrorKind};

use super::SCAN_TIMEOUT;
use crate::corrections::overwrite_deleted;

const STEP: &str = "look in the mirror";
/// How many rows one statement reads or deletes.
const PAGE_LEN: usize = 200;

/// Which objects of an account are looked for.
#[derive(Clone)]
pub(super) enum Wanted {
    All,
    /// A customer's objects, and those that belong to one of them, such as a charge's dispute.
    OfCustomer(String),
    /// Those that have one of these ids, or whose events have one as their entity's.
    WithIds(Vec<String>),
}

/// Finds the objects of a source's mirror, each as an entity.
pub(super) async fn find(
    store: &Store,
    sources: &Sources,
    source: &str,
    scope: &str,
    wanted: Wanted,
) -> Result<BTreeSet<EntityKey>> {
    let Some(mirror) = sources.get(source).and_then(|source| source.mirror.clone()) else {
        return Ok(BTreeSet::new());
    };
    // Without connected accounts, the rows of all tenants are in one table, and name none.
    let is_of_all_tenants = !mirror.has_accounts() && !matches!(wanted, Wanted::All);
    let account = if is_of_all_tenants { "" } else { scope };
    store
        .read(FindObjects {
            mirror,
            account: account.to_owned(),
            wanted,
        })
        .await
}

/// Finds the entities with one of these ids of which a source's mirror has an object.
/// An order counts if the mirror has one of its invoices.
pub async fn find_in_mirror(
    store: &Store,
    sources: &Sources,
    source: &str,
    scope: &str,
    ids: &[String],
) -> Result<BTreeSet<EntityKey>> {
    let mut entities = BTreeSet::new();
    for id in ids {
        let wanted = Wanted::WithIds(vec![id.clone()]);
        let objects = find(store, sources, source, scope, wanted).await?;
        entities.extend(objects.into_iter().map(|object| EntityKey {
            scope: scope.to_owned(),
            entity_id: id.clone(),
            ..object
        }));
    }
    Ok(entities)
}

/// Finds the objects of these entities that a mirror knows under other keys: without their tenant,
/// or by an id of their own, like the invoices of an order.
pub(super) async fn find_under_other_keys(
    store: &Store,
    sources: &Sources,
    entities: &BTreeSet<EntityKey>,
) -> Result<BTreeSet<EntityKey>> {
    let mut found = BTreeSet::new();
    for alike in
        Vec::from_iter(Vec::from_iter(entities).chunk_by(|one, other| is_alike(one, other)))
    {
        let first = alike[0];
        let Some(mirror) = (sources.get(&first.source)).and_then(|source| source.mirror.as_ref())
        else {
            continue;
        };
        let kinds = every_kind(mirror).into_iter();
        let kinds =
            Vec::from_iter(kinds.filter(|kind| kind.entity_types.contains(&first.entity_type)));
        let has_own_ids =
            (kinds.iter()).any(|kind| kind.description.mirror.entity_column.is_some());
        let lacks_tenant = !first.scope.is_empty() && !mirror.has_accounts();
        if !has_own_ids && !lacks_tenant {
            continue;
        }

        let ids = Vec::from_iter(alike.iter().map(|entity| entity.entity_id.clone()));
        let wanted = Wanted::WithIds(ids);
        let objects = find(store, sources, &first.source, &first.scope, wanted).await?;
        let is_of_type = |object: &EntityKey| {
            (kinds.iter()).any(|kind| kind.entity_types.contains(&object.entity_type))
        };
        found.extend(objects.into_iter().filter(is_of_type));
    }
    Ok(found)
}

fn is_alike(one: &EntityKey, other: &EntityKey) -> bool {
    (&one.source, &one.scope, &one.entity_type) == (&other.source, &other.scope, &other.entity_type)
}

/// Lists all kinds, since the setting may have had others before.
fn every_kind(mirror: &Mirror) -> Vec<&Arc<MirrorKind>> {
    mirror.kinds.iter().chain(&mirror.other_kinds).collect()
}

fn entity_of(mirror: &Mirror, kind: &MirrorKind, account: &str, id: &str) -> EntityKey {
    EntityKey {
        source: mirror.source.clone(),
        scope: account.to_owned(),
        entity_type: kind.entity_types[0].clone(),
        entity_id: id.to_owned(),
    }
}

struct FindObjects {
    mirror: Arc<Mirror>,
    account: String,
    wanted: Wanted,
}

impl Transaction for FindObjects {
    type Output = BTreeSet<EntityKey>;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        SCAN_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let Self {
            mirror,
            account,
            wanted,
        } = self;
        let (comparison, values) = match wanted {
            Wanted::All => ("object_id not in", &[String::new()][..]),
            Wanted::OfCustomer(id) => ("customer_id in", std::slice::from_ref(id)),
            Wanted::WithIds(ids) => ("object_id in", &ids[..]),
        };
        let kinds = every_kind(mirror);
        let mut found = Vec::new();
        for values in values.chunks(PAGE_LEN) {
            let sql = format!(
                "select kind, object_id from webhook_mirror_rows where source = ? and scope = ? \
                 and {comparison} ({}) and kind in ({})",
                placeholders(values.len()),
                placeholders(kinds.len())
            );
            let mut texts = vec![&*mirror.source, account];
            texts.extend(values.iter().map(String::as_str));
            texts.extend(kinds.iter().map(|kind| &*kind.name));
            let values = Vec::from_iter(texts.into_iter().map(Value::Text));
            let keys = conn.query(&sql, &values, |row| {
                Ok(from_row!(row => ObjectKey { kind, account: account.clone(), id: row.get("object_id")? }))
            });
            found.extend(keys.await.step(STEP)?);
        }

        let linked = self.find_linked(conn, &found).await?;
        found.extend(linked);
        let entities = found.iter().filter_map(|key| {
            let kind = kinds.iter().find(|kind| kind.name == key.kind)?;
            Some(entity_of(mirror, kind, account, &key.id))
        });
        Ok(entities.collect())
    }
}

impl FindObjects {
    /// Finds the further objects that only a column connects to what is wanted: those that name no
    /// customer and belong to one of `owners`, or those that name a wanted entity.
    async fn find_linked(
        &self,
        conn: &mut Conn<'_>,
        owners: &[ObjectKey],
    ) -> Result<Vec<ObjectKey>> {
        let Self {
            mirror,
            account,
            wanted,
        } = self;
        let tables = FindTables(mirror.clone()).run(conn).await?;
        let mut linked = Vec::new();
        for kind in every_kind(mirror) {
            let Some(table) = tables.all_own(kind).next() else {
                continue;
            };
            let rules = &kind.description.mirror;
            let ids_of = |owner_kind: &str| {
                let owner_kind = kind.name_of_relative(owner_kind);
                let of_kind = owners.iter().filter(|key| key.kind == owner_kind);
                Vec::from_iter(of_kind.map(|key| &*key.id))
            };
            let links: Vec<(&String, Vec<&str>)> = match wanted {
                Wanted::All => Vec::new(),
                Wanted::OfCustomer(_) => (rules.erased_with.iter())
                    .map(|(column, owner_kind)| (column, ids_of(owner_kind)))
                    .collect(),
                Wanted::WithIds(ids) => (rules.entity_column.iter())
                    .map(|column| (column, ids.iter().map(String::as_str).collect()))
                    .collect(),
            };

            for (column, ids) in links {
                for ids in ids.chunks(PAGE_LEN) {
                    let found = table
                        .object_ids(
                            conn,
                            RowFilter {
                                account,
                                column,
                                ids,
                            },
                        )
                        .await
                        .step(STEP)?;
                    linked.extend(found.into_iter().map(|id| ObjectKey {
                        kind: kind.name.clone(),
                        account: account.clone(),
                        id,
                    }));
                }
            }
        }
        Ok(linked)
    }
}

/// The objects of mirrors that contain a text.
#[derive(Default)]
pub(super) struct MirrorMatches {
    pub(super) entities: BTreeMap<EntityKey, SearchHits>,
    /// The customers of those that have the whole text.
    pub(super) customers: BTreeSet<CustomerKey>,
}

/// Reads every object of every mirror, and finds those that contain `text`.
pub(super) async fn search(
    store: &Store,
    sources: &Sources,
    text: &str,
    on_page: &mut impl FnMut(usize),
) -> Result<MirrorMatches> {
    let mut matches = MirrorMatches::default();
    for mirror in Vec::from_iter(sources.iter().flat_map(|source| &source.mirror)) {
        let tables = Arc::new(store.read(FindTables(mirror.clone())).await?);
        for kind in every_kind(mirror) {
            let mut next = ReadNextObjects {
                tables: tables.clone(),
                kind: kind.clone(),
                after: Default::default(),
            };
            loop {
                let page = store.read(next.clone()).await?;
                let Some((account, id, _)) = page.last() else {
                    break;
                };
                next.after = (account.clone(), id.clone());
                on_page(page.len());

                for (account, id, data) in &page {
                    let hits = SearchHits::find(data.as_bytes(), text);
                    if hits.is_empty() {
                        continue;
                    }
                    let object = serde_json::from_str(data).unwrap_or_default();
                    if let Some(id) = kind.customer_of(id, &object).filter(|_| !hits.is_partial()) {
                        matches.customers.insert(CustomerKey {
                            source: mirror.source.to_string(),
                            scope: account.clone(),
                            id,
                        });
                    }
                    matches
                        .entities
                        .insert(entity_of(mirror, kind, account, id), hits);
                }
            }
        }
    }
    Ok(matches)
}

/// Reads the next objects of a kind, each as its account, its id and its JSON with its parts.
#[derive(Clone)]
struct ReadNextObjects {
    tables: Arc<FoundTables>,
    kind: Arc<MirrorKind>,
    after: (String, String),
}

impl Transaction for ReadNextObjects {
    type Output = Vec<(String, String, String)>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let Some(table) = self.tables.of_objects(&self.kind) else {
            return Ok(Vec::new());
        };
        let (account, id) = &self.after;
        table
            .read_after(conn, account, id, PAGE_LEN)
            .await
            .step(STEP)
    }
}

/// Deletes the rows and positions of these entities from their sources' mirrors.
/// Returns how many objects had rows.
pub(super) async fn erase(
    store: &Store,
    sources: &Sources,
    entities: &BTreeSet<EntityKey>,
) -> Result<u64> {
    let entities = Vec::from_iter(entities.iter().cloned());

    let mut erased = 0;
    for alike in Vec::from_iter(entities.chunk_by(is_alike)) {
        // Once a source has no `mirror`, its tables are the user's.
        let Some(mirror) = sources
            .get(&alike[0].source)
            .and_then(|source| source.mirror.as_ref())
        else {
            continue;
        };
        for entities in alike.chunks(PAGE_LEN) {
            erased += store
                .write(EraseObjects {
                    mirror: mirror.clone(),
                    entities: entities.to_vec(),
                })
                .await?;
        }
    }
    Ok(erased)
}

/// Deletes objects that have one account and one entity type.
struct EraseObjects {
    mirror: Arc<Mirror>,
    entities: Vec<EntityKey>,
}

impl Transaction for EraseObjects {
    type Output = u64;
    const STEP: &'static str = "erase from the mirror";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<u64> {
        let Self { mirror, entities } = self;
        let EntityKey {
            scope, entity_type, ..
        } = &entities[0];
        let ids = Vec::from_iter(entities.iter().map(|entity| &*entity.entity_id));
        overwrite_deleted(conn).await?;
        positions::lock(conn, mirror).await?;
        let tables = FindTables(mirror.clone()).run(conn).await?;

        let mut erased = 0;
        for kind in every_kind(mirror) {
            if !kind.entity_types.contains(entity_type) || !kind.is_of_account(scope) {
                continue;
            }
            // On MySQL, a role does not even see a table for which it has no grant.
            if let Some(problem) = tables
                .problem_of(kind)
                .filter(|_| mirror.kind(&kind.name).is_some())
            {
                return Err(Error::Conflict {
                    problem: format!("the mirror's kind {} was not erased: {problem}", kind.name),
                });
            }

            for table in Vec::from_iter(tables.all_own(kind)) {
                let deleted = table.delete(conn, scope, &ids).await.step(Self::STEP)?;
                erased += if table.table.part.is_none() {
                    deleted
                } else {
                    0
                };
            }
            let key = |id: &&str| ObjectKey {
                kind: kind.name.clone(),
                account: scope.clone(),
                id: (*id).to_owned(),
            };
            let keys = Vec::from_iter(ids.iter().map(key));
            positions::forget(conn, &mirror.source, &Vec::from_iter(&keys)).await?;
        }
        Ok(erased)
    }
}
