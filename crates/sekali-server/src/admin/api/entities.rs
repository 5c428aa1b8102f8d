//! The API endpoints for entities and version gaps.

use schemars::JsonSchema;
use sekali::store::{EntityRow, ListGaps, WaitingEntity};
use serde::Deserialize;

use super::endpoint::{ApiCall, ApiResult, Endpoints};
use crate::admin::input::rows;
use crate::admin::queries::{EntitiesQuery, Entity, EntityQuery};

/// Registers the entity endpoints.
pub(super) fn add(api: Endpoints) -> Endpoints {
    api.get("/entities", "List the entities of a source", entities)
        .get(
            "/entity",
            "Get an entity's state, events and version gaps",
            entity,
        )
        .get(
            "/gaps",
            "List entities whose events wait for earlier versions, longest wait first",
            gaps,
        )
}

/// The filter for a list of gaps.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct GapsQuery {
    /// Only gaps of this source.
    source: Option<String>,
    /// The maximum number of rows, 1 to 500.
    #[schemars(range(min = 1, max = 500))]
    limit: Option<i64>,
}

async fn gaps(call: ApiCall<GapsQuery>) -> ApiResult<Vec<WaitingEntity>> {
    let list = ListGaps {
        source: call.input.source,
        limit: rows(call.input.limit)?,
    };
    Ok(call.admin.store.read(list).await?)
}

async fn entities(call: ApiCall<EntitiesQuery>) -> ApiResult<Vec<EntityRow>> {
    Ok(call.admin.store.read(call.input.list()?).await?)
}

async fn entity(call: ApiCall<EntityQuery>) -> ApiResult<Entity> {
    call.admin.entity(&call.actor, call.input).await
}
