//! An entity with its latest events and its gaps.

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_engine::store::entities::columns;
use sekali_model::event::EntityKey;
use serde::Serialize;

use super::{EventRow, event_columns, event_row};
use crate::reports::results::fill_results;

/// An entity with its latest events and its gaps.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EntityHistory {
    /// The source's stable id.
    pub source: String,
    /// The tenant.
    pub scope: String,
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
    /// Whether its last effect was a delete.
    pub deleted: bool,
    /// Its current state, if it has a state machine.
    pub state: Option<String>,
    /// Its events by position, highest first; at most 50.
    pub events: Vec<EventRow>,
    /// Up to 50 ranges of versions that are missing between received ones.
    pub gaps: Vec<GapRow>,
}

/// Versions that never arrived.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GapRow {
    /// The first version that is missing.
    pub from: i64,
    /// The last version that is missing.
    pub to: i64,
}

/// Reads an entity with its latest events and its gaps.
#[derive(Clone, Debug)]
pub struct ShowEntity {
    /// The entity.
    pub entity: EntityKey,
}

const ENTITY: &str = concat!(
    "select version, occurred_at, last_event_id, deleted, state from webhook_entities \
    where source = ? and scope = ? and entity_type = ? and entity_id = ? and ",
    super::entity_list::has_events!()
);

const EVENTS: &str = concat!(
    "select ",
    event_columns!(),
    " from webhook_inbox where seq in (select seq from (select seq from webhook_positions where source = ? and scope = ? and entity_type = ? \
     and entity_id = ? order by source_version desc, seq desc limit 50) as newest) order by source_version desc, occurred_at desc, seq desc"
);

const GAPS: &str = "select previous + 1 as first_missing, source_version - 1 as last_missing from (select source_version, \
    lag(source_version) over (order by source_version) as previous from webhook_positions where source = ? and scope = ? \
    and entity_type = ? and entity_id = ? and source_version >= 0) as known where source_version > previous + 1 limit 50";

impl Transaction for ShowEntity {
    type Output = EntityHistory;
    const STEP: &'static str = "read an entity";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<EntityHistory> {
        let key = &self.entity;
        let values = columns(key);
        let entity = conn
            .query_one(ENTITY, &values, |row| {
                Ok((
                    row.get("version")?,
                    row.get("occurred_at")?,
                    row.get("last_event_id")?,
                    row.get("deleted")?,
                    row.get("state")?,
                ))
            })
            .await
            .step(Self::STEP)?;

        let mut events = conn
            .query(EVENTS, &values, event_row)
            .await
            .step(Self::STEP)?;
        fill_results(conn, &mut events).await?;
        if entity.is_none() && events.is_empty() {
            return Err(Error::NotFound {
                what: "entity",
                name: key.entity_id.clone(),
            });
        }

        let gaps = conn
            .query(GAPS, &values, |row| {
                Ok(GapRow {
                    from: row.get("first_missing")?,
                    to: row.get("last_missing")?,
                })
            })
            .await
            .step(Self::STEP)?;

        let (version, occurred_at, last_event_id, deleted, state) = entity.unwrap_or_default();
        Ok(EntityHistory {
            source: key.source.to_string(),
            scope: key.scope.clone(),
            entity_type: key.entity_type.clone(),
            entity_id: key.entity_id.clone(),
            version,
            occurred_at,
            last_event_id,
            deleted,
            state,
            events,
            gaps,
        })
    }
}
