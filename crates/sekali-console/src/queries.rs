//! The queries that the console and the API share.
//! The doc comments of their types appear in the OpenAPI document.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use sekali_access::actor::Actor;
use sekali_engine::store::{
    PausedDestinations, ReadWrongSignatures, Stall, WrongSignatures, read_stalls,
};
use sekali_model::event::EntityKey;
use sekali_sources::outbox::Destination;
use sekali_sources::{SecretRef, Source};
use sekali_status::reports::{
    AnswerLatency, ColumnChange, Completeness, CountStatuses, EntityHistory, ListEntities,
    QueueDepth, ReadDepth, ReadLatency, ShowEntity, read_completeness,
};
use sekali_status::watch::last_hour::{MinuteTally, Tally};
use serde::{Deserialize, Serialize};

use super::input::rows;
use super::problem::Problem;
use super::state::ConsoleState;

/// A summary of the receiver's health and traffic.
#[derive(Serialize, JsonSchema)]
pub(super) struct Overview {
    /// The sources that have due events but are applying none.
    pub(super) stalls: Vec<Stall>,
    /// The sources whose secret is probably wrong.
    pub(super) wrong_signatures: Vec<WrongSignatures>,
    /// The result of comparing each source with its provider's log.
    /// Sources that were never compared are omitted.
    pub(super) completeness: BTreeMap<String, Completeness>,
    /// Pending events and dead letters, by source. Sources with neither are omitted.
    pub(super) inbox: BTreeMap<String, QueueDepth>,
    /// Pending messages and dead letters, by destination.
    pub(super) outbox: BTreeMap<String, QueueDepth>,
    /// The number of recent events in each status.
    pub(super) statuses: BTreeMap<String, i64>,
    /// The deliveries that this process received in the last hour, by source.
    pub(super) sources: BTreeMap<String, Tally>,
    /// The deliveries that this process received in the last hour, by minute.
    pub(super) minutes: Vec<MinuteTally>,
    /// The response times of recent deliveries across all processes, by source.
    pub(super) answered: BTreeMap<String, AnswerLatency>,
}

impl ConsoleState {
    /// Returns a summary of health and traffic.
    pub(super) async fn overview(&self) -> Result<Overview, Problem> {
        let depth = self.store.read(ReadDepth).await?;
        let counted = self.store.read(CountStatuses).await?;
        let (sources, minutes) = self.last_hour.tallies();
        Ok(Overview {
            wrong_signatures: self.store.read(ReadWrongSignatures).await?,
            stalls: read_stalls(&self.store).await?,
            completeness: read_completeness(&self.store, &self.sources.with_api()).await?,
            inbox: depth.sources,
            outbox: depth.destinations,
            statuses: counted.counts,
            sources,
            minutes,
            answered: self.store.read(ReadLatency).await?,
        })
    }
}

/// A configured source.
#[derive(Serialize, JsonSchema)]
pub(super) struct SourceView {
    /// Its stable id.
    pub(super) id: String,
    /// The path that receives its webhooks. Null for the built-in source of alerts.
    pub(super) path: Option<String>,
    /// Its provider preset, if it uses one.
    pub(super) preset: Option<String>,
    /// Whether its deliveries have to be signed.
    pub(super) is_signed: bool,
    /// The variables or files that hold its secrets, each with its expiry time if it has one.
    /// It is `secrets_query` if a query selects them.
    pub(super) secrets: Vec<String>,
    /// The names of its effects.
    pub(super) effects: Vec<String>,
}

impl ConsoleState {
    /// Lists the sources.
    pub(super) fn sources(&self) -> Vec<SourceView> {
        let find = |id: &str| self.settings.sources.iter().find(|source| source.id == id);
        let secret = |secret: &SecretRef| match secret.until {
            Some(until) => format!("{} until {until}", secret.from),
            None => secret.from.clone(),
        };
        let view = |source: &Arc<Source>| SourceView {
            id: source.id.to_string(),
            path: source.hook().map(|path| format!("/hooks/{path}")),
            preset: find(&source.id).and_then(|source| source.preset.clone()),
            secrets: match find(&source.id) {
                Some(source) if source.secrets_query.is_some() => vec!["secrets_query".to_owned()],
                Some(source) => source.secrets.iter().map(secret).collect(),
                None => Vec::new(),
            },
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

/// A destination and its state.
#[derive(Serialize, JsonSchema)]
pub(super) struct DestinationView {
    /// Its stable id.
    pub(super) id: String,
    /// Its pending messages and dead letters.
    pub(super) depth: QueueDepth,
    /// When an operator paused it, in Unix milliseconds.
    pub(super) paused_at: Option<i64>,
    /// The operator's reason for pausing it.
    pub(super) paused_because: Option<String>,
}

impl ConsoleState {
    /// Lists the destinations.
    pub(super) async fn destinations(&self) -> Result<Vec<DestinationView>, Problem> {
        let mut depth = self.store.read(ReadDepth).await?.destinations;
        let paused = self.store.read(PausedDestinations).await?;
        let view = |destination: &Destination| {
            let id = &*destination.id;
            let paused = paused.iter().find(|row| row.id == id);
            DestinationView {
                id: id.to_owned(),
                depth: depth.remove(id).unwrap_or_default(),
                paused_at: paused.map(|row| row.paused_at),
                paused_because: paused.and_then(|row| row.reason.clone()),
            }
        };
        Ok(self.destinations.iter().map(view).collect())
    }
}

/// The filter for a list of entities.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EntitiesQuery {
    /// The source's id.
    pub(super) source: String,
    /// Only entities of this type.
    #[serde(rename = "type")]
    pub(super) entity_type: Option<String>,
    /// The tenant, if the source maps one.
    #[serde(default)]
    pub(super) scope: String,
    /// The type of the last entity on the previous page. Use it with `after_id`.
    pub(super) after_type: Option<String>,
    /// The id of the last entity on the previous page. Use it with `after_type`.
    pub(super) after_id: Option<String>,
    /// The maximum number of rows, 1 to 500.
    #[schemars(range(min = 1, max = 500))]
    pub(super) limit: Option<i64>,
}

impl EntitiesQuery {
    pub(super) fn list(self) -> Result<ListEntities, Problem> {
        Ok(ListEntities {
            source: self.source,
            scope: self.scope,
            entity_type: self.entity_type.clone(),
            // An empty type arrives as a missing field.
            after: self
                .after_id
                .map(|id| (self.after_type.or(self.entity_type).unwrap_or_default(), id)),
            limit: usize::try_from(rows(self.limit)?).unwrap_or(0),
        })
    }
}

/// A request for one entity.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EntityQuery {
    /// The source's id.
    pub(super) source: String,
    /// The entity's type, if the source maps one.
    #[serde(rename = "type", default)]
    pub(super) entity_type: String,
    /// The entity's id.
    pub(super) id: String,
    /// The tenant, if the source maps one.
    #[serde(default)]
    pub(super) scope: String,
    /// Whether to include each event's changes. It needs a token that may read bodies.
    /// Private values stay hidden, and the access is recorded in the audit log.
    #[serde(default)]
    pub(super) changes: bool,
}

/// An entity and its history.
#[derive(Serialize, JsonSchema)]
pub(super) struct Entity {
    #[serde(flatten)]
    pub(super) history: EntityHistory,
    /// The columns that its events changed, oldest first. Null unless requested.
    pub(super) changes: Option<Vec<ColumnChange>>,
}

impl ConsoleState {
    /// Reads an entity's history and, if requested, its column changes.
    pub(super) async fn entity(&self, actor: &Actor, one: EntityQuery) -> Result<Entity, Problem> {
        let show = ShowEntity {
            entity: EntityKey {
                source: one.source.into(),
                scope: one.scope,
                entity_type: one.entity_type,
                entity_id: one.id,
            },
        };
        let mut history = self.store.read(show).await?;
        let audience = self.audience(&actor.person);
        audience
            .redact_rows(&mut history.events, &self.store)
            .await?;
        let changes = if one.changes {
            Some(self.changes(actor, &history).await?)
        } else {
            None
        };
        Ok(Entity { history, changes })
    }
}
