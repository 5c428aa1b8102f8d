//! The API endpoints for entities, customers and version gaps.

use schemars::JsonSchema;
use sekali_status::customers::{Matches, Timeline};
use sekali_status::reports::{EntityRow, ListGapsAfter, WaitingEntity};
use serde::Deserialize;

use super::endpoint::{ApiBuilder, ApiCall, ApiResult};
use super::output::Page;
use super::parse_cursor;
use crate::customers::{CustomerQuery, CustomerSearch};
use crate::input::rows;
use crate::queries::{EntitiesQuery, Entity, EntityQuery};

/// Registers the entity endpoints.
pub(super) fn add(api: ApiBuilder) -> ApiBuilder {
    api.get(
        "/entities",
        "listEntities",
        "List the entities of a source",
        entities,
    )
    .get(
        "/entity",
        "getEntity",
        "Get an entity's state, events and version gaps",
        entity,
    )
    .get(
        "/customers",
        "findCustomers",
        "Find customers by id or email address, with their newest events",
        customers,
    )
    .get(
        "/customer",
        "getCustomer",
        "Get a customer's events, each with its payment and its result",
        customer,
    )
    .get(
        "/gaps",
        "listGaps",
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
    /// Where to continue. The link to the next page contains it.
    cursor: Option<String>,
    /// The maximum number of rows, 1 to 500.
    #[schemars(range(min = 1, max = 500))]
    limit: Option<i64>,
}

async fn gaps(call: ApiCall<GapsQuery>) -> ApiResult<Page<Vec<WaitingEntity>>> {
    let limit = rows(call.input.limit)?;
    let after = call.input.cursor.as_deref().map(parse_cursor).transpose()?;
    let list = ListGapsAfter::new(call.input.source, after, limit + 1);
    let found = call.console.store.read(list).await?;
    let page = Page::first(found, limit, |(gap, seq)| {
        vec![("cursor", format!("{}.{seq}", gap.since))]
    });
    Ok(Page {
        list: page.list.into_iter().map(|(gap, _)| gap).collect(),
        next: page.next,
    })
}

async fn entities(call: ApiCall<EntitiesQuery>) -> ApiResult<Page<Vec<EntityRow>>> {
    let limit = rows(call.input.limit)?;
    let mut list = call.input.list()?;
    list.limit += 1;
    let found = call.console.store.read(list).await?;
    Ok(Page::first(found, limit, |last| {
        vec![
            ("after_type", last.entity_type.clone()),
            ("after_id", last.entity_id.clone()),
        ]
    }))
}

async fn customers(call: ApiCall<CustomerSearch>) -> ApiResult<Matches> {
    call.console.find_customers(&call.actor, &call.input).await
}

async fn customer(call: ApiCall<CustomerQuery>) -> ApiResult<Timeline> {
    call.console.customer(&call.actor, &call.input).await
}

async fn entity(call: ApiCall<EntityQuery>) -> ApiResult<Entity> {
    call.console.entity(&call.actor, call.input).await
}
