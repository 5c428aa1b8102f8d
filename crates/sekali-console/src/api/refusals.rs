//! The API endpoints for refused deliveries.

use schemars::JsonSchema;
use sekali_repair::actions;
use sekali_repair::refusals::{AdmittedAll, ListRefused, RefusedRow, list_kept};
use sekali_status::reports::RejectedRow;
use serde::Deserialize;

use super::endpoint::{ApiBuilder, ApiCall, ApiResult, Changed};
use super::output::Page;
use crate::input::rows;
use crate::problem::Problem;

/// Registers the endpoints.
pub(super) fn add(api: ApiBuilder) -> ApiBuilder {
    api.get(
        "/refusals",
        "listRefusals",
        "List refused deliveries, newest first",
        refused,
    )
    .get(
        "/refusals/kept",
        "listKeptRequests",
        "List the refused requests that were kept, newest first",
        kept,
    )
    .post(
        "/refusals/kept/{id}/admit",
        "admitKeptRequest",
        "Store the events of a kept request that now verifies",
        admit,
    )
    .post(
        "/refusals/kept/admit",
        "admitKeptRequests",
        "Store the events of every kept request that now verifies",
        admit_all,
    )
    .post(
        "/refusals/settle",
        "settleRefusals",
        "Take a source's lost deliveries out of the verdict",
        settle,
    )
}

/// The filter for a list of refusals.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RefusalsQuery {
    /// Only those of this source.
    source: Option<String>,
    /// Only rows with an id below this one. Use it to get the next page.
    before: Option<i64>,
    /// The maximum number of rows, 1 to 500.
    #[schemars(range(min = 1, max = 500))]
    limit: Option<i64>,
}

async fn refused(call: ApiCall<RefusalsQuery>) -> ApiResult<Page<Vec<RefusedRow>>> {
    let RefusalsQuery {
        source,
        before,
        limit,
    } = call.input;
    let (list, next) = call
        .console
        .store
        .read(ListRefused {
            source,
            before,
            limit: rows(limit)?,
        })
        .await?;
    Ok(Page {
        list,
        next: next.map(|id| vec![("before", id.to_string())]),
    })
}

async fn kept(call: ApiCall<RefusalsQuery>) -> ApiResult<Page<Vec<RejectedRow>>> {
    let RefusalsQuery {
        source,
        before,
        limit,
    } = call.input;

    let (console, limit) = (&call.console, rows(limit)?);
    let found = list_kept(&console.store, &console.sources, source, before, limit + 1).await?;
    Ok(Page::first(found, limit, |last| {
        vec![("before", last.id.to_string())]
    }))
}

/// A request to admit a kept request.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct AdmitKept {
    /// The kept request's id.
    id: String,
    /// The reason, for the audit log.
    why: Option<String>,
}

async fn admit(call: ApiCall<AdmitKept>) -> ApiResult<Changed> {
    let AdmitKept { id, why } = call.input;
    let id = id
        .parse()
        .map_err(|_| Problem::not_found("kept request", &id))?;
    let count = call
        .console
        .admit_kept(&call.actor.with_reason(why), id)
        .await?
        .len();
    Ok(Changed { count })
}

/// A request to admit all kept requests.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct AdmitAllKept {
    /// Only those of this source.
    source: Option<String>,
    /// The reason, for the audit log.
    why: Option<String>,
}

async fn admit_all(call: ApiCall<AdmitAllKept>) -> ApiResult<AdmittedAll> {
    let AdmitAllKept { source, why } = call.input;
    let actor = call.actor.with_reason(why);
    call.console.admit_all(&actor, source).await
}

/// A request to settle lost deliveries.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SettleRefusals {
    /// The source's id.
    source: String,
    /// The reason, for the audit log.
    why: Option<String>,
}

async fn settle(call: ApiCall<SettleRefusals>) -> ApiResult<Changed> {
    let SettleRefusals { source, why } = call.input;
    let count =
        actions::settle_lost(&call.console.store, &call.actor.with_reason(why), &source).await?;
    Ok(Changed {
        count: count.try_into().unwrap_or(0),
    })
}
