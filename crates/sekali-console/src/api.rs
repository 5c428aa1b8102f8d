//! The API under `/api/v1`. It requires a token, and returns the same rows that commands print with
//! `--json`.
//!
//! To add an endpoint, register it in [`routes`] and give it an entry in `api/examples.json`. A
//! list returns a [`Page`]. The doc comments of its input and output types become the OpenAPI
//! descriptions. Generated clients use the operation ids and the names of output types, so neither
//! may change.

use std::str::FromStr;
use std::sync::Arc;

use axum::Router;
use schemars::JsonSchema;
use sekali_access::{AuditRow, ListAudit};
use sekali_engine::store::{ReplayRow, ReplayScope};
use sekali_model::private::HIDDEN;
use sekali_repair::actions;
use sekali_status::health::{Health, Verdict};
use sekali_status::nodes::Node;
use sekali_status::reports::replays::{ListReplaysAfter, fill_outcome};
use sekali_status::reports::{ListVariants, OpenVariant};
use sekali_status::test_delivery::TestDelivery;
use serde::{Deserialize, Serialize};

use super::input::{EventQuery, rows};
use super::problem::Problem;
use super::queries::{DestinationView, Overview, SourceView};
use super::replays::{ReplayRequest, replay_step};
use super::state::ConsoleState;

mod endpoint;
mod entities;
mod events;
mod examples;
mod numbers;
mod openapi;
mod output;
mod refusals;
mod sources;

use endpoint::{ApiBuilder, ApiCall, ApiResult, Changed};
use output::Page;

/// Returns the routes of the API.
pub(super) fn routes() -> Router<Arc<ConsoleState>> {
    let api = ApiBuilder::new()
        .get(
            "/status",
            "getStatus",
            "Get the problems that need an operator",
            status,
        )
        .get(
            "/overview",
            "getOverview",
            "Get a summary of health and traffic",
            overview,
        )
        .get(
            "/nodes",
            "listNodes",
            "List the servers, with their versions and configurations",
            nodes,
        )
        .get("/sources", "listSources", "List sources", sources);
    let api = sources::add(api);
    let api = events::add(api);
    let api = entities::add(api);
    let api = refusals::add(api);

    let api = api
        .get(
            "/destinations",
            "listDestinations",
            "List destinations",
            destinations,
        )
        .post(
            "/destinations/{id}/pause",
            "pauseDestination",
            "Pause a destination",
            pause,
        )
        .post(
            "/destinations/{id}/resume",
            "resumeDestination",
            "Resume a destination",
            resume,
        )
        .post(
            "/destinations/{id}/redrive",
            "redriveDestination",
            "Retry a destination's dead letters",
            redrive_messages,
        )
        .post(
            "/destinations/{id}/test",
            "testDestination",
            "Send a test message to a destination",
            test_destination,
        );

    let api = api
        .get(
            "/replays",
            "listReplays",
            "List replays, newest first",
            replays,
        )
        .get(
            "/replays/preview",
            "previewReplay",
            "Count the events that a replay would cover",
            preview,
        )
        .post(
            "/replays",
            "startReplay",
            "Start a replay, which applies or delivers events again",
            replay,
        )
        .post(
            "/replays/{id}/{step}",
            "changeReplay",
            "Pause, resume or cancel a replay",
            change_replay,
        );

    api.get(
        "/variants",
        "listVariants",
        "List unreviewed variants (known event ids with different content, and repeated bodies)",
        variants,
    )
    .get(
        "/audit",
        "listAuditEntries",
        "List audit log entries, newest first",
        audit,
    )
    .routes()
}

/// No parameters.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NoInput {}

async fn status(call: ApiCall<NoInput>) -> ApiResult<Verdict> {
    Ok(call.console.health(&call.actor.person).await?.verdict())
}

async fn overview(call: ApiCall<NoInput>) -> ApiResult<Overview> {
    call.console.overview().await
}

/// The paging parameters of a list from the configuration.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ConfiguredQuery {
    /// The id of the last row on the previous page.
    after: Option<String>,
    /// The maximum number of rows, 1 to 500. Default: all rows.
    #[schemars(range(min = 1, max = 500))]
    limit: Option<i64>,
}

impl ConfiguredQuery {
    fn page<T>(&self, mut all: Vec<T>, id: fn(&T) -> &String) -> ApiResult<Page<Vec<T>>> {
        if let Some(after) = &self.after {
            let last = all
                .iter()
                .position(|row| id(row) == after)
                .ok_or_else(|| Problem::invalid(format!("after: {after} is not configured")))?;
            all.drain(..=last);
        }

        let limit = if self.limit.is_some() {
            rows(self.limit)?
        } else {
            i64::MAX
        };
        Ok(Page::first(all, limit, |last| {
            vec![("after", id(last).clone())]
        }))
    }
}

async fn nodes(call: ApiCall<ConfiguredQuery>) -> ApiResult<Page<Vec<Node>>> {
    let health = Health::read_all(&call.console.store, &call.console.settings.health).await?;
    call.input
        .page(health.facts.nodes.all, |node| &node.report.id)
}

async fn sources(call: ApiCall<ConfiguredQuery>) -> ApiResult<Page<Vec<SourceView>>> {
    call.input.page(call.console.sources(), |source| &source.id)
}

async fn destinations(call: ApiCall<ConfiguredQuery>) -> ApiResult<Page<Vec<DestinationView>>> {
    let all = call.console.destinations().await?;
    call.input.page(all, |destination| &destination.id)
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
    call.console
        .pause(&call.actor.with_reason(why), &id)
        .await?;
    Ok(Changed { count: 1 })
}

async fn resume(call: ApiCall<DestinationAction>) -> ApiResult<Changed> {
    let DestinationAction { id, why } = call.input;
    call.console
        .resume(&call.actor.with_reason(why), &id)
        .await?;
    Ok(Changed { count: 1 })
}

async fn redrive_messages(call: ApiCall<DestinationAction>) -> ApiResult<Changed> {
    let DestinationAction { id, why } = call.input;
    let actor = call.actor.with_reason(why);
    let count = call.console.redrive_messages(&actor, &id).await?;
    Ok(Changed { count })
}

async fn test_destination(call: ApiCall<DestinationAction>) -> ApiResult<TestDelivery> {
    let DestinationAction { id, why } = call.input;
    call.console
        .send_test(&call.actor.with_reason(why), &id)
        .await
}

/// The paging parameters of the list of replays.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ReplaysQuery {
    /// Where to continue. The link to the next page contains it.
    cursor: Option<String>,
    /// The maximum number of rows, 1 to 500. Default: 100.
    #[schemars(range(min = 1, max = 500))]
    limit: Option<i64>,
}

/// Parses the cursor of a list that is ordered by time: the time, a dot, and an id that breaks
/// ties.
fn parse_cursor<T: FromStr>(cursor: &str) -> ApiResult<(i64, T)> {
    cursor
        .split_once('.')
        .filter(|(_, id)| id.bytes().all(|byte| byte.is_ascii_graphic()))
        .and_then(|(at, id)| at.parse().ok().zip(id.parse().ok()))
        .ok_or_else(|| Problem::invalid("cursor: must come from the link to the next page"))
}

async fn replays(call: ApiCall<ReplaysQuery>) -> ApiResult<Page<Vec<ReplayRow>>> {
    let limit = rows(call.input.limit.or(Some(100)))?;
    let after = call.input.cursor.as_deref().map(parse_cursor).transpose()?;
    let list = ListReplaysAfter::new(after, limit + 1);
    let mut found = call.console.store.read(list).await?;
    for replay in &mut found {
        fill_outcome(&call.console.store, replay).await?;
        // A filter may compare a field with a customer's value.
        if let Some(filter) = &mut replay.payload_filter
            && !call.actor.person.reads_bodies
        {
            HIDDEN.clone_into(filter);
        }
    }
    Ok(Page::first(found, limit, |last| {
        vec![("cursor", format!("{}.{}", last.started_at, last.id))]
    }))
}

async fn preview(call: ApiCall<EventQuery>) -> ApiResult<Changed> {
    let count = call.console.count(&call.input).await?;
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
    /// Whether all effects run again for finished events, also those that add, send or call a
    /// handler.
    #[serde(default)]
    force: bool,
    /// The names of the only effects to run, for finished events. It needs no `force`.
    effects: Option<Vec<String>>,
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
        effects,
        per_second,
    } = call.input;
    let filter = which.filter()?;
    let scope = match (destination, effects) {
        (Some(_), Some(_)) => {
            return Err(Problem::invalid("effects: cannot be used with destination"));
        }
        (Some(to), None) => ReplayScope::Destination(to),
        (None, Some(names)) => ReplayScope::Effects(names),
        (None, None) if force => ReplayScope::AllEffects,
        (None, None) => ReplayScope::unforced(&filter),
    };

    let request = ReplayRequest {
        filter,
        scope,
        may_repeat: true,
        per_second: per_second.unwrap_or(200),
        total: call.console.count(&which).await?,
        end_seq: i64::MAX,
    };
    let actor = call.actor.with_reason(Some(why));
    let id = call.console.replay(&actor, request).await?;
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
    let actor = call.actor.with_reason(why);
    let status = replay_step(&step)?;
    actions::change_replay(&call.console.store, &actor, &id, status).await?;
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

async fn variants(call: ApiCall<PageQuery>) -> ApiResult<Page<Vec<OpenVariant>>> {
    let limit = rows(call.input.limit)?;
    let list = ListVariants {
        before: call.input.before,
        limit: limit + 1,
    };
    let found = call.console.store.read(list).await?;
    Ok(Page::first(found, limit, |last| {
        vec![("before", last.id.to_string())]
    }))
}

async fn audit(call: ApiCall<PageQuery>) -> ApiResult<Page<Vec<AuditRow>>> {
    let limit = rows(call.input.limit)?;
    let list = ListAudit {
        before: call.input.before,
        limit: limit + 1,
    };
    let found = call.console.store.read(list).await?;
    Ok(Page::first(found, limit, |last| {
        vec![("before", last.id.to_string())]
    }))
}
