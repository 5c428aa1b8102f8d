//! The API under `/api/v1`. It requires a token, and returns the same rows that commands print with `--json`.
//!
//! To add an endpoint, register it in [`routes`]. The doc comments of its input and output types become the OpenAPI
//! descriptions. The names of output types become schema names, which must not change.

use std::sync::Arc;

use axum::Router;
use schemars::JsonSchema;
use sekali::store::{ActRow, ListActs, ListReplays, ListVariants, OpenVariant, ReplayRow};
use serde::{Deserialize, Serialize};

use super::input::{EventQuery, rows};
use super::queries::{DestinationView, Overview, SourceView};
use super::replays::{ReplayTarget, replay_step};
use super::state::Admin;
use crate::destination::TestDelivery;

mod endpoint;
mod entities;
mod events;

use endpoint::{ApiCall, ApiResult, Changed, Endpoints};

/// Returns the routes of the API.
pub(super) fn routes() -> Router<Arc<Admin>> {
    let api = Endpoints::new()
        .get("/overview", "Get a summary of health and traffic", overview)
        .get("/sources", "List sources", sources);
    entities::add(events::add(api))
        .get("/destinations", "List destinations", destinations)
        .post("/destinations/{id}/pause", "Pause a destination", pause)
        .post("/destinations/{id}/resume", "Resume a destination", resume)
        .post(
            "/destinations/{id}/redrive",
            "Retry a destination's dead letters",
            redrive_messages,
        )
        .post(
            "/destinations/{id}/test",
            "Send a test message to a destination",
            test_destination,
        )
        .get("/replays", "List replays, newest first", replays)
        .get(
            "/replays/preview",
            "Count the events that a replay would cover",
            preview,
        )
        .post(
            "/replays",
            "Start a replay, which applies or delivers events again",
            replay,
        )
        .post(
            "/replays/{id}/{step}",
            "Pause, resume or cancel a replay",
            change_replay,
        )
        .get(
            "/variants",
            "List unreviewed variants (known event ids with different content)",
            variants,
        )
        .get("/audit", "List audit log entries, newest first", audit)
        .routes()
}

/// No parameters.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NoInput {}

async fn overview(call: ApiCall<NoInput>) -> ApiResult<Overview> {
    call.admin.overview().await
}

async fn sources(call: ApiCall<NoInput>) -> ApiResult<Vec<SourceView>> {
    Ok(call.admin.sources())
}

async fn destinations(call: ApiCall<NoInput>) -> ApiResult<Vec<DestinationView>> {
    call.admin.destinations().await
}

/// An action on one destination.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct DestinationAction {
    /// The destination's id.
    id: String,
    /// The reason, for the audit log.
    why: Option<String>,
}

async fn pause(call: ApiCall<DestinationAction>) -> ApiResult<Changed> {
    let DestinationAction { id, why } = call.input;
    call.admin.pause(&call.actor.with_reason(why), &id).await?;
    Ok(Changed { count: 1 })
}

async fn resume(call: ApiCall<DestinationAction>) -> ApiResult<Changed> {
    let DestinationAction { id, why } = call.input;
    call.admin.resume(&call.actor.with_reason(why), &id).await?;
    Ok(Changed { count: 1 })
}

async fn redrive_messages(call: ApiCall<DestinationAction>) -> ApiResult<Changed> {
    let DestinationAction { id, why } = call.input;
    let actor = call.actor.with_reason(why);
    let count = call.admin.redrive_messages(&actor, &id).await?;
    Ok(Changed { count })
}

async fn test_destination(call: ApiCall<DestinationAction>) -> ApiResult<TestDelivery> {
    let DestinationAction { id, why } = call.input;
    call.admin.try_out(&call.actor.with_reason(why), &id).await
}

async fn replays(call: ApiCall<NoInput>) -> ApiResult<Vec<ReplayRow>> {
    let list = ListReplays {
        status: None,
        limit: 100,
    };
    Ok(call.admin.store.read(list).await?)
}

async fn preview(call: ApiCall<EventQuery>) -> ApiResult<Changed> {
    let count = call.admin.count(&call.input).await?;
    Ok(Changed { count })
}

/// A request to start a replay.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewReplay {
    /// The events to replay.
    which: EventQuery,
    /// The reason, for the audit log.
    why: String,
    /// The destination that gets the events again. If omitted, the events are applied again.
    destination: Option<String>,
    /// Whether finished events are applied again, too.
    #[serde(default)]
    force: bool,
    /// The maximum number of events per second. Default: 200.
    per_second: Option<i64>,
}

/// The id of the new replay.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Called")]
struct ReplayId {
    id: String,
}

async fn replay(call: ApiCall<NewReplay>) -> ApiResult<ReplayId> {
    let NewReplay {
        which,
        why,
        destination,
        force,
        per_second,
    } = call.input;
    let actor = call.actor.with_reason(Some(why));
    let target = ReplayTarget {
        destination,
        force,
        per_second: per_second.unwrap_or(200),
    };
    let id = call.admin.replay(&actor, &which, target).await?;
    Ok(ReplayId { id })
}

/// A request to pause, resume or cancel a replay.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ReplayStep {
    /// The replay's id.
    id: String,
    /// `pause`, `resume` or `cancel`.
    step: String,
    /// The reason, for the audit log.
    why: Option<String>,
}

async fn change_replay(call: ApiCall<ReplayStep>) -> ApiResult<Changed> {
    let ReplayStep { id, step, why } = call.input;
    let (actor, to) = (call.actor.with_reason(why), replay_step(&step)?);
    call.admin.change_replay(&actor, &id, to).await?;
    Ok(Changed { count: 1 })
}

/// The paging parameters of a list.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PageQuery {
    /// Only rows with an id below this one. Use it to get the next page.
    before: Option<i64>,
    /// The maximum number of rows, 1 to 500.
    #[schemars(range(min = 1, max = 500))]
    limit: Option<i64>,
}

async fn variants(call: ApiCall<PageQuery>) -> ApiResult<Vec<OpenVariant>> {
    let list = ListVariants {
        before: call.input.before,
        limit: rows(call.input.limit)?,
    };
    Ok(call.admin.store.read(list).await?)
}

async fn audit(call: ApiCall<PageQuery>) -> ApiResult<Vec<ActRow>> {
    let list = ListActs {
        before: call.input.before,
        limit: rows(call.input.limit)?,
    };
    Ok(call.admin.store.read(list).await?)
}
