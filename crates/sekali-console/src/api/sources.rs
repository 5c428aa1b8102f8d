//! The API endpoints that show a source's event types and dismiss its problems.

use schemars::JsonSchema;
use sekali_repair::actions;
use sekali_status::health::ProblemKind;
use sekali_status::watch::event_types::{SourceTypes, read_event_types};
use serde::Deserialize;

use super::endpoint::{ApiBuilder, ApiCall, ApiResult, Changed};
use crate::problem::Problem;

/// Registers the endpoints.
pub(super) fn add(api: ApiBuilder) -> ApiBuilder {
    api.get(
        "/sources/{id}/types",
        "getSourceTypes",
        "Get how many events of each type came, and what they did",
        types,
    )
    .post(
        "/sources/{id}/dismiss",
        "dismissSourceProblem",
        "Take an intended problem of ignored events or mapped fields out of the verdict",
        dismiss,
    )
}

/// One source.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SourceQuery {
    /// The source's id.
    id: String,
}

async fn types(call: ApiCall<SourceQuery>) -> ApiResult<SourceTypes> {
    let id = call.input.id;
    let known = Vec::from_iter(call.console.sources.get(&id).map(|_| id.clone()));
    let mut statistics = read_event_types(&call.console.store, &known).await?;
    statistics
        .pop()
        .ok_or_else(|| Problem::not_found("source", &id))
}

/// A request to dismiss a problem of a source.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct DismissSourceProblem {
    /// The source's id.
    id: String,
    #[schemars(description = format!("One of {}.", ProblemKind::dismissable_names()))]
    problem: String,
    /// The reason, for the audit log.
    why: Option<String>,
}

async fn dismiss(call: ApiCall<DismissSourceProblem>) -> ApiResult<Changed> {
    let DismissSourceProblem { id, problem, why } = call.input;
    let problem = ProblemKind::parse_dismissable(&problem).map_err(Problem::invalid)?;
    let console = &call.console;
    let actor = call.actor.with_reason(why);
    actions::dismiss_problem(
        &console.store,
        &actor,
        &console.settings.health,
        &id,
        problem,
    )
    .await?;
    Ok(Changed { count: 1 })
}
