//! The entities of a source by type and id, and the types that an id may mean.

use crate::db::{Conn, Transaction, Value};
use crate::model::error::{Result, StepContext as _};
use crate::model::event::EntityKey;
use crate::store::entities::columns;

use serde::Serialize;

/// How many types of a source are looked at.
const MAX_TYPES: usize = 100;

const NEXT_TYPE: &str = "select entity_type from webhook_entities where source = ? and scope = ? and entity_type > ? \
    order by entity_type limit 1";

const FIRST_TYPE: &str = "select entity_type from webhook_entities where source = ? and scope = ? \
    order by entity_type limit 1";

const IS_THERE: &str = "select 1 from webhook_entities where source = ? and scope = ? and entity_type = ? and entity_id = ?";

const OF_TYPE: &str = "select entity_id, version, occurred_at, last_event_id, state, deleted from webhook_entities \
    where source = ? and scope = ? and entity_type = ? and entity_id > ? order by entity_id limit ?";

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

/// The types that a source has entities of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntityTypes {
    /// Those with an entity of this id.
    pub with_id: Vec<String>,
    /// All of them, as far as they were looked at.
    pub all: Vec<String>,
}

impl Transaction for FindEntity {
    type Output = EntityTypes;
    const STEP: &'static str = "find an entity";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<EntityTypes> {
        let mut types = EntityTypes::default();
        while types.all.len() < MAX_TYPES {
            let before = types.all.last().map(String::as_str);
            let Some(next) = next_type(conn, &self.source, &self.scope, before).await? else {
                break;
            };
            let key = EntityKey {
                source: self.source.as_str().into(),
                scope: self.scope.clone(),
                entity_type: next.clone(),
                entity_id: self.entity_id.clone(),
            };
            let key = columns(&key);
            let found = conn.fetch_one(IS_THERE, &key, |row| row.int(0));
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
    /// Only those behind this one.
    pub after: Option<(String, String)>,
    /// At most so many.
    pub limit: usize,
}

/// Where an entity stands.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EntityRow {
    /// The kind of entity.
    pub entity_type: String,
    /// Its id.
    pub entity_id: String,
    /// The version it stands at.
    pub version: Option<i64>,
    /// The time it stands at, in nanoseconds UTC.
    pub occurred_at: Option<i64>,
    /// The event that put it there.
    pub last_event_id: Option<String>,
    /// The state that a state machine took it to.
    pub state: Option<String>,
    /// Whether its last effect was a delete.
    pub deleted: bool,
}

impl Transaction for ListEntities {
    type Output = Vec<EntityRow>;
    const STEP: &'static str = "list entities";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<EntityRow>> {
        let (mut listed, after) = (Vec::new(), self.after.clone());
        let (mut kind, mut behind) = match (&self.entity_type, after) {
            (_, Some((kind, id))) => (Some(kind), id),
            (Some(kind), None) => (Some(kind.clone()), String::new()),
            (None, None) => (
                next_type(conn, &self.source, &self.scope, None).await?,
                String::new(),
            ),
        };
        while let Some(entity_type) = kind.take() {
            let left = self.limit - listed.len();
            let values = [
                Value::Text(&self.source),
                Value::Text(&self.scope),
                Value::Text(&entity_type),
                Value::Text(&behind),
                Value::Int(i64::try_from(left).unwrap_or(i64::MAX)),
            ];
            let rows = conn.fetch(OF_TYPE, &values, |row| {
                Ok(EntityRow {
                    entity_type: entity_type.clone(),
                    entity_id: row.text(0)?,
                    version: row.opt_int(1)?,
                    occurred_at: row.opt_int(2)?,
                    last_event_id: row.opt_text(3)?,
                    state: row.opt_text(4)?,
                    deleted: row.int(5)? != 0,
                })
            });
            listed.extend(rows.await.step(Self::STEP)?);
            if listed.len() < self.limit && self.entity_type.is_none() {
                kind = next_type(conn, &self.source, &self.scope, Some(&entity_type)).await?;
                behind.clear();
            }
        }
        Ok(listed)
    }
}

/// Finds the next type in the order of keys: one look into the index, however many entities there are.
async fn next_type(
    conn: &mut Conn<'_>,
    source: &str,
    scope: &str,
    before: Option<&str>,
) -> Result<Option<String>> {
    let mut values = vec![Value::Text(source), Value::Text(scope)];
    values.extend(before.map(Value::Text));
    let statement = match before {
        Some(_) => NEXT_TYPE,
        None => FIRST_TYPE,
    };
    conn.fetch_one(statement, &values, |row| row.text(0))
        .await
        .step("find a type of entities")
}
