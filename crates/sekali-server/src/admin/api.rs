//! The API for scripts, under `/api/v1`: the same rows that the command line prints with `--json`, behind tokens.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use schemars::JsonSchema;
use sekali::reason::ReplayStatus;
use sekali::source::SecretRef;
use sekali::store::{
    ActRow, AnswerLatency, CountStatuses, ListActs, ListReplays, ListVariants, OpenVariant,
    PausedDestinations, QueueDepth, ReadDepth, ReadLatency, ReadWrongSignatures, ReplayRow, Stall,
    WrongSignatures, read_stalls,
};
use serde::{Deserialize, Serialize};

use super::Admin;
use super::acts::ReplayTarget;
use super::input::{Which, rows};
use super::problem::Problem;
use crate::destination::TestDelivery;
use crate::telemetry::{MinuteTally, Tally};

mod endpoint;
mod entities;
mod events;

use endpoint::{Asked, Endpoints};
pub(super) use entities::{Entity, OneEntity, WhichEntities};

type ApiResult<T> = Result<T, Problem>;

/// Makes the routes of the API.
pub(super) fn routes() -> Router<Arc<Admin>> {
    let api = Endpoints::new()
        .get(
            "/overview",
            "Tell at a glance whether all is well",
            overview,
        )
        .get("/sources", "List the senders", sources);
    entities::add(events::add(api))
        .get(
            "/destinations",
            "List where events are handed on to",
            destinations,
        )
        .post(
            "/destinations/{id}/pause",
            "Have a destination left alone",
            pause,
        )
        .post(
            "/destinations/{id}/resume",
            "Have a destination get its messages again",
            resume,
        )
        .post(
            "/destinations/{id}/redrive",
            "Send messages anew that were given up",
            redrive_messages,
        )
        .post(
            "/destinations/{id}/test",
            "Send a message to a destination, to see that it arrives",
            test_destination,
        )
        .get("/replays", "List replays, newest first", replays)
        .get(
            "/replays/preview",
            "Count the events that a replay would be about",
            preview,
        )
        .post(
            "/replays",
            "Apply events again, or hand them on anew",
            replay,
        )
        .post(
            "/replays/{id}/{step}",
            "Pause, resume or cancel a replay",
            change_replay,
        )
        .get(
            "/variants",
            "List other content that nobody decided about",
            variants,
        )
        .get("/audit", "List what people did, newest first", audit)
        .routes()
}

/// How many were changed.
#[derive(Serialize, JsonSchema)]
struct Changed {
    count: usize,
}

/// Nothing is asked for.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Nothing {}

/// How it stands.
#[derive(Serialize, JsonSchema)]
pub(super) struct Overview {
    /// The sources whose events are due while none is applied.
    pub(super) stalls: Vec<Stall>,
    /// The sources whose secret is probably wrong.
    pub(super) wrong_signatures: Vec<WrongSignatures>,
    /// What waits and what was given up, by source; one without anything is left out.
    pub(super) inbox: BTreeMap<String, QueueDepth>,
    /// The same of messages, by destination.
    pub(super) outbox: BTreeMap<String, QueueDepth>,
    /// Where the newest events stand, by status.
    pub(super) statuses: BTreeMap<String, i64>,
    /// What came within the last hour by way of this process, by source.
    pub(super) sources: BTreeMap<String, Tally>,
    /// The same minute by minute.
    pub(super) minutes: Vec<MinuteTally>,
    /// How the newest deliveries were answered, whichever process did it, by source.
    pub(super) answered: BTreeMap<String, AnswerLatency>,
}

impl Admin {
    /// Tells how it stands.
    pub(super) async fn overview(&self) -> ApiResult<Overview> {
        let depth = self.store.read(ReadDepth).await?;
        let counted = self.store.read(CountStatuses).await?;
        let (sources, minutes) = self.metrics.last_hour();
        Ok(Overview {
            wrong_signatures: self.store.read(ReadWrongSignatures).await?,
            stalls: read_stalls(&self.store).await?,
            inbox: depth.sources,
            outbox: depth.destinations,
            statuses: counted.counts,
            sources,
            minutes,
            answered: self.store.read(ReadLatency).await?,
        })
    }
}

async fn overview(asked: Asked<Nothing>) -> ApiResult<Overview> {
    asked.admin.overview().await
}

/// A sender as configured.
#[derive(Serialize, JsonSchema)]
pub(super) struct SourceView {
    /// Its stable id.
    pub(super) id: String,
    /// Where its webhooks arrive; nowhere, where the receiver tells its events itself.
    pub(super) path: Option<String>,
    /// Its provider, where a preset describes it.
    pub(super) preset: Option<String>,
    /// Whether its deliveries have to be signed.
    pub(super) is_signed: bool,
    /// Where its secrets stand, and until when those count that end.
    pub(super) secrets: Vec<String>,
    /// What its events do.
    pub(super) effects: Vec<String>,
}

impl Admin {
    /// Lists the senders.
    pub(super) fn sources(&self) -> Vec<SourceView> {
        let find = |id: &str| self.config.source.iter().find(|source| source.id == id);
        let secret = |secret: &SecretRef| match secret.until {
            Some(until) => format!("{} until {until}", secret.from),
            None => secret.from.clone(),
        };
        let view = |source: &Arc<sekali::Source>| SourceView {
            id: source.id.to_string(),
            path: source.hook().map(|path| format!("/hooks/{path}")),
            preset: find(&source.id).and_then(|source| source.preset.clone()),
            secrets: find(&source.id)
                .map(|source| source.secrets.iter().map(secret).collect())
                .unwrap_or_default(),
            is_signed: source.is_signed(),
            effects: source
                .effects
                .iter()
                .map(|effect| effect.name().to_owned())
                .collect(),
        };
        self.sources.iter().map(view).collect()
    }
}

async fn sources(asked: Asked<Nothing>) -> ApiResult<Vec<SourceView>> {
    Ok(asked.admin.sources())
}

/// A destination and how it stands.
#[derive(Serialize, JsonSchema)]
pub(super) struct DestinationView {
    /// Its stable id.
    pub(super) id: String,
    /// What waits for it.
    pub(super) depth: QueueDepth,
    /// Since when an operator has it left alone, in milliseconds UTC.
    pub(super) paused_at: Option<i64>,
    /// Why.
    pub(super) paused_because: Option<String>,
}

impl Admin {
    /// Lists where events are handed on to.
    pub(super) async fn destinations(&self) -> ApiResult<Vec<DestinationView>> {
        let mut depth = self.store.read(ReadDepth).await?.destinations;
        let paused = self.store.read(PausedDestinations).await?;
        let view = |id: &String| {
            let paused = paused.iter().find(|row| row.id == *id);
            DestinationView {
                id: id.clone(),
                depth: depth.remove(id).unwrap_or_default(),
                paused_at: paused.map(|row| row.paused_at),
                paused_because: paused.and_then(|row| row.reason.clone()),
            }
        };
        let configured = self.config.destination.iter().map(|one| &one.id);
        Ok(configured.map(view).collect())
    }
}

async fn destinations(asked: Asked<Nothing>) -> ApiResult<Vec<DestinationView>> {
    asked.admin.destinations().await
}

/// Something that is changed, by its id.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Named {
    /// Its id.
    id: String,
    /// Why, for the record.
    why: Option<String>,
}

async fn pause(asked: Asked<Named>) -> ApiResult<Changed> {
    let Named { id, why } = asked.input;
    asked.admin.pause(&asked.by.because(why), &id).await?;
    Ok(Changed { count: 1 })
}

async fn resume(asked: Asked<Named>) -> ApiResult<Changed> {
    let Named { id, why } = asked.input;
    asked.admin.resume(&asked.by.because(why), &id).await?;
    Ok(Changed { count: 1 })
}

async fn redrive_messages(asked: Asked<Named>) -> ApiResult<Changed> {
    let Named { id, why } = asked.input;
    let by = asked.by.because(why);
    let count = asked.admin.redrive_messages(&by, &id).await?;
    Ok(Changed { count })
}

async fn test_destination(asked: Asked<Named>) -> ApiResult<TestDelivery> {
    let Named { id, why } = asked.input;
    asked.admin.try_out(&asked.by.because(why), &id).await
}

async fn replays(asked: Asked<Nothing>) -> ApiResult<Vec<ReplayRow>> {
    let list = ListReplays {
        status: None,
        limit: 100,
    };
    Ok(asked.admin.store.read(list).await?)
}

async fn preview(asked: Asked<Which>) -> ApiResult<Changed> {
    let count = asked.admin.count(&asked.input).await?;
    Ok(Changed { count })
}

/// A replay.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewReplay {
    /// Which events.
    which: Which,
    /// Why, for the record.
    why: String,
    /// Where they are handed on to anew; without it they are applied again.
    destination: Option<String>,
    /// Whether finished events are applied again, too.
    #[serde(default)]
    force: bool,
    /// How many a second at most (200).
    per_second: Option<i64>,
}

/// What something is called.
#[derive(Serialize, JsonSchema)]
struct Called {
    id: String,
}

async fn replay(asked: Asked<NewReplay>) -> ApiResult<Called> {
    let NewReplay {
        which,
        why,
        destination,
        force,
        per_second,
    } = asked.input;
    let by = asked.by.because(Some(why));
    let again = ReplayTarget {
        destination,
        force,
        per_second: per_second.unwrap_or(200),
    };
    let id = asked.admin.replay(&by, &which, again).await?;
    Ok(Called { id })
}

/// A change of a replay.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ReplayStep {
    /// What the replay is called.
    id: String,
    /// `pause`, `resume` or `cancel`.
    step: String,
    /// Why, for the record.
    why: Option<String>,
}

/// Reads a change of a replay.
pub(super) fn replay_step(step: &str) -> ApiResult<ReplayStatus> {
    match step {
        "pause" => Ok(ReplayStatus::Paused),
        "resume" => Ok(ReplayStatus::Running),
        "cancel" => Ok(ReplayStatus::Cancelled),
        _ => Err(Problem::not_found("change of a replay", step)),
    }
}

async fn change_replay(asked: Asked<ReplayStep>) -> ApiResult<Changed> {
    let ReplayStep { id, step, why } = asked.input;
    let (by, to) = (asked.by.because(why), replay_step(&step)?);
    asked.admin.change_replay(&by, &id, to).await?;
    Ok(Changed { count: 1 })
}

/// Which part of a long list.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Past {
    /// Only what is below this number: the next page.
    before: Option<i64>,
    /// How many at most, 1 to 500.
    #[schemars(range(min = 1, max = 500))]
    limit: Option<i64>,
}

async fn variants(asked: Asked<Past>) -> ApiResult<Vec<OpenVariant>> {
    let list = ListVariants {
        before: asked.input.before,
        limit: rows(asked.input.limit)?,
    };
    Ok(asked.admin.store.read(list).await?)
}

async fn audit(asked: Asked<Past>) -> ApiResult<Vec<ActRow>> {
    let list = ListActs {
        before: asked.input.before,
        limit: rows(asked.input.limit)?,
    };
    Ok(asked.admin.store.read(list).await?)
}
