//! Lists a source's entities, and finds the entity types under which an id exists.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value, from_row};
use sekali_engine::store::entities::columns;
use sekali_model::event::EntityKey;
use serde::Serialize;

/// Maximum number of entity types to search.
const MAX_TYPES: usize = 100;

/// The condition that leaves out entities which were stored only as the owners of a row, and never
/// had an event.
macro_rules! has_events {
    () => { "(shared_at is null or last_event_id is not null or state is not null or reset_at is not null)" };
}
pub(super) use has_events;

const NEXT_TYPE: &str = "select entity_type from webhook_entities where source = ? and scope = ? and entity_type > ? \
    order by entity_type limit 1";

const FIRST_TYPE: &str = "select entity_type from webhook_entities where source = ? and scope = ? \
    order by entity_type limit 1";

const EXISTS: &str = concat!(
    "select 1 from webhook_entities where source = ? and scope = ? and entity_type = ? and entity_id = ? and ",
    has_events!()
);

const OF_TYPE: &str = concat!(
    "select entity_id, version, occurred_at, last_event_id, state, deleted from webhook_entities \
    where source = ? and scope = ? and entity_type = ? and entity_id > ? and ",
    has_events!(),
    " order by entity_id limit ?"
);

/// Finds the entities with an id, whatever their type.
#[derive(Clone, Debug)]
pub struct FindEntity {
    /// The source's stable id.
    pub source: String,
    /// The tenant.
    pub scope: String,
    /// The entity's id.
    pub entity_id: String,
}

/// The entity types of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntityTypes {
    /// The types that have an entity with the requested id.
    pub with_id: Vec<String>,
    /// All types that were searched, at most 100.
    pub all: Vec<String>,
}

impl Transaction for FindEntity {
    type Output = EntityTypes;
    const STEP: &'static str = "find an entity";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<EntityTypes> {
        let mut types = EntityTypes::default();
        while types.all.len() < MAX_TYPES {
            let previous = types.all.last().map(String::as_str);
            let Some(next) = next_type(conn, &self.source, &self.scope, previous).await? else {
                break;
            };
            let key = EntityKey {
                source: self.source.as_str().into(),
                scope: self.scope.clone(),
                entity_type: next.clone(),
                entity_id: self.entity_id.clone(),
            };
            let key = columns(&key);
            let found = conn.query_value::<i64>(EXISTS, &key);
            if found.await.step(Self::STEP)?.is_some() {
                types.with_id.push(next.clone());
            }
            types.all.push(next);
        }
        Ok(types)
    }
}

/// Lists the entities of a source, by type and id.
#[derive(Clone, Debug)]
pub struct ListEntities {
    /// The source's stable id.
    pub source: String,
    /// The tenant.
    pub scope: String,
    /// Only this type.
    pub entity_type: Option<String>,
    /// The type and id of the last entity on the previous page.
    pub after: Option<(String, String)>,
    /// Maximum number of results.
    pub limit: usize,
}

/// An entity and its current position.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EntityRow {
    /// The entity type.
    pub entity_type: String,
    /// The entity's id.
    pub entity_id: String,
    /// Its current version.
    pub version: Option<i64>,
    /// The event time of its current position, in nanoseconds UTC.
    pub occurred_at: Option<i64>,
    /// The event that set its current position.
    pub last_event_id: Option<String>,
    /// Its current state, if it has a state machine.
    pub state: Option<String>,
    /// Whether its last effect was a delete.
    pub deleted: bool,
}

impl Transaction for ListEntities {
    type Output = Vec<EntityRow>;
    const STEP: &'static str = "list entities";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<EntityRow>> {
        let mut listed = Vec::new();
        let after = self.after.clone();
        let (mut current_type, mut after_id) = match (&self.entity_type, after) {
            (_, Some((current_type, id))) => (Some(current_type), id),
            (Some(current_type), None) => (Some(current_type.clone()), String::new()),
            (None, None) => (
                next_type(conn, &self.source, &self.scope, None).await?,
                String::new(),
            ),
        };

        while let Some(entity_type) = current_type.take() {
            let left = self.limit - listed.len();
            let values = [
                Value::Text(&self.source),
                Value::Text(&self.scope),
                Value::Text(&entity_type),
                Value::Text(&after_id),
                Value::Int(i64::try_from(left).unwrap_or(i64::MAX)),
            ];
            let rows = conn.query(OF_TYPE, &values, |row| {
                Ok(from_row!(row => EntityRow {
                    entity_type: entity_type.clone(),
                    entity_id, version, occurred_at, last_event_id, state, deleted,
                }))
            });
            listed.extend(rows.await.step(Self::STEP)?);

            if listed.len() < self.limit && self.entity_type.is_none() {
                current_type =
                    next_type(conn, &self.source, &self.scope, Some(&entity_type)).await?;
                after_id.clear();
            }
        }
        Ok(listed)
    }
}

/// Finds the next entity type in key order.
/// This takes one index lookup, however many entities there are.
async fn next_type(
    conn: &mut Conn<'_>,
    source: &str,
    scope: &str,
    previous: Option<&str>,
) -> Result<Option<String>> {
    let mut values = vec![Value::Text(source), Value::Text(scope)];
    values.extend(previous.map(Value::Text));
    let statement = match previous {
        Some(_) => NEXT_TYPE,
        None => FIRST_TYPE,
    };
    conn.query_value::<String>(statement, &values)
        .await
        .step("find an entity type")
}
