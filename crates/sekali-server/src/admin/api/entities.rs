//! What events are about.

use schemars::JsonSchema;
use sekali::ColumnChange;
use sekali::event::EntityKey;
use sekali::store::{EntityHistory, EntityRow, ListEntities, ListGaps, ShowEntity, WaitingEntity};
use serde::{Deserialize, Serialize};

use super::ApiResult;
use super::endpoint::{Asked, Endpoints};
use crate::admin::Admin;
use crate::admin::acts::Actor;
use crate::admin::input::rows;
use crate::hidden::hide_in_rows;

/// Adds the endpoints about entities.
pub(super) fn add(api: Endpoints) -> Endpoints {
    api.get(
        "/entities",
        "List what the events of a source are about",
        entities,
    )
    .get(
        "/entity",
        "Tell where an entity stands, with its events and gaps",
        entity,
    )
    .get(
        "/gaps",
        "List entities whose events wait for earlier versions, those that wait longest first",
        gaps,
    )
}

/// Which gaps are listed.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WhichGaps {
    /// Only of this source.
    source: Option<String>,
    /// How many at most, 1 to 500.
    #[schemars(range(min = 1, max = 500))]
    limit: Option<i64>,
}

async fn gaps(asked: Asked<WhichGaps>) -> ApiResult<Vec<WaitingEntity>> {
    let list = ListGaps {
        source: asked.input.source,
        limit: rows(asked.input.limit)?,
    };
    Ok(asked.admin.store.read(list).await?)
}

/// Which entities are listed.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::admin) struct WhichEntities {
    /// Whose.
    pub(in crate::admin) source: String,
    /// Only those of this type.
    #[serde(rename = "type")]
    pub(in crate::admin) entity_type: Option<String>,
    /// The tenant, where the source maps one.
    #[serde(default)]
    pub(in crate::admin) scope: String,
    /// Only those behind this one, with `after_id`.
    pub(in crate::admin) after_type: Option<String>,
    /// Only those behind this one, with `after_type`.
    pub(in crate::admin) after_id: Option<String>,
    /// How many at most, 1 to 500.
    #[schemars(range(min = 1, max = 500))]
    pub(in crate::admin) limit: Option<i64>,
}

impl WhichEntities {
    pub(in crate::admin) fn list(self) -> ApiResult<ListEntities> {
        Ok(ListEntities {
            source: self.source,
            scope: self.scope,
            entity_type: self.entity_type,
            after: self.after_type.zip(self.after_id),
            limit: usize::try_from(rows(self.limit)?).unwrap_or(0),
        })
    }
}

async fn entities(asked: Asked<WhichEntities>) -> ApiResult<Vec<EntityRow>> {
    Ok(asked.admin.store.read(asked.input.list()?).await?)
}

/// One entity.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::admin) struct OneEntity {
    /// Whose.
    pub(in crate::admin) source: String,
    /// Its type, where the source maps one.
    #[serde(rename = "type", default)]
    pub(in crate::admin) entity_type: String,
    /// Its id.
    pub(in crate::admin) id: String,
    /// The tenant, where the source maps one.
    #[serde(default)]
    pub(in crate::admin) scope: String,
    /// Whether it is wanted, too, what each event changed: private values stay hidden, and the look is recorded.
    #[serde(default)]
    pub(in crate::admin) changes: bool,
}

/// An entity.
#[derive(Serialize, JsonSchema)]
pub(in crate::admin) struct Entity {
    #[serde(flatten)]
    pub(in crate::admin) history: EntityHistory,
    /// What its events changed in the rows that effects keep, where that was asked for; oldest first.
    pub(in crate::admin) changes: Option<Vec<ColumnChange>>,
}

impl Admin {
    /// Reads an entity, and what was asked for beside it.
    pub(in crate::admin) async fn entity(&self, by: &Actor, one: OneEntity) -> ApiResult<Entity> {
        let show = ShowEntity {
            entity: EntityKey {
                source: one.source.into(),
                scope: one.scope,
                entity_type: one.entity_type,
                entity_id: one.id,
            },
        };
        let mut history = self.store.read(show).await?;
        hide_in_rows(&mut history.events, &self.store, &self.settings.private).await?;
        let changes = if one.changes {
            Some(self.changes(by, &history).await?)
        } else {
            None
        };
        Ok(Entity { history, changes })
    }
}

async fn entity(asked: Asked<OneEntity>) -> ApiResult<Entity> {
    asked.admin.entity(&asked.by, asked.input).await
}
