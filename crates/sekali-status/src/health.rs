//! Decides whether everything is all right. Alerts, the console, the gauge, `doctor` and `status` all ask here, so they agree.
//!
//! Everything comes from the database, so each node gives the same answer. To add a condition, add a [`ProblemKind`],
//! find it in `receiver`, `queues`, `sources`, `ignored`, `order`, `provider` or `handlers`, and list it in `docs/reference/monitoring.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use jiff::Timestamp;
use sekali_db::Store;
use sekali_db::error::{Result, if_granted};
use sekali_engine::sources::source::{Source, SourceDefinition};
use sekali_engine::store::{PausedDestinations, PausedRow, ReadRefusedSources, Stall, read_stalls};
use tokio::sync::watch;

use crate::findings::Job;
use crate::handlers::{Application, HandlerOverview, ReadMemories};
use crate::nodes::{NodeReport, Nodes, ReadNodes};
use crate::outages::{Outage, ReadOutages};
use crate::reports::{
    Completeness, Depth, FindAllExcluded, ReadAlertConditions, ReadContradicted, ReadDepth,
    ReadFailing, read_completeness,
};
use crate::watch::event_types::Dismissed;
use crate::watch::fields::ReadFieldProblems;
use crate::watch::traffic::Traffic;

mod cause;
mod clock;
mod handlers;
mod ignored;
mod order;
mod problem;
mod provider;
mod queues;
mod receiver;
mod rules;
mod single_events;
mod sources;

pub use cause::Cause;
pub use ignored::IgnoredEvents;
pub use order::{LostOrder, WatchedOrder};
pub use problem::{HealthProblem, ProblemKind, Verdict};
pub use rules::unreachable_since;
pub use sources::SourceProblem;

/// The id of the built-in source whose events are alerts.
pub const ALERTS: &str = "sekali";

/// What is watched, and the thresholds of its problems.
#[derive(Clone, Debug)]
pub struct HealthSettings {
    /// The configured sources.
    pub sources: Vec<WatchedSource>,
    /// The same, for the order of their tables. `None` if their settings are invalid.
    pub order: Option<WatchedOrder>,
    /// The ids of the configured destinations.
    pub destinations: Vec<String>,
    /// The ids of the sources and destinations whose pending work is given up.
    pub retired: Vec<String>,
    /// The destinations and forwards that call handlers.
    pub applications: Vec<Application>,
    /// How long an event or message may wait.
    pub backlog: Duration,
    /// How long before its expiry a secret is a problem.
    pub secret_ends: Duration,
    /// The shortest silence of a source that can be a problem.
    pub silence: Duration,
    /// The report of the calling process, if that is a node. It is known even if the node cannot store it.
    pub own_node: Option<watch::Receiver<NodeReport>>,
}

impl HealthSettings {
    /// Lists the ids of the configured sources, and that of the built-in one.
    pub fn source_ids(&self) -> Vec<String> {
        let configured = self.sources.iter().map(|source| source.id.clone());
        configured.chain([ALERTS.to_owned()]).collect()
    }
}

/// What the rules need to know about a source.
#[derive(Clone, Debug)]
pub struct WatchedSource {
    id: String,
    /// Whether it can be compared with its provider's log.
    has_log: bool,
    /// What asks its provider on a schedule.
    jobs: Vec<Job>,
    /// Whether its sender does not retry.
    loses_refused: bool,
    /// The expiry of each secret that has one, in milliseconds UTC.
    secret_ends: Vec<Option<i64>>,
    /// The source itself, unless its settings are invalid.
    built: Option<Arc<Source>>,
}

impl From<&SourceDefinition> for WatchedSource {
    fn from(source: &SourceDefinition) -> Self {
        let built = Source::without_secrets(source.clone()).ok().map(Arc::new);
        Self {
            id: source.id.clone(),
            has_log: built
                .as_ref()
                .map_or(source.api.is_some(), |built| built.has_log()),
            jobs: Job::scheduled_by(source)
                .into_iter()
                .map(|(job, _)| job)
                .collect(),
            loses_refused: source.loses_refused(),
            built,
            secret_ends: source
                .secrets
                .iter()
                .map(|secret| secret.until.map(Timestamp::as_millisecond))
                .collect(),
        }
    }
}

/// Returns whether an alert is active for a kind and a subject.
pub type IsAlerted<'a> = &'a (dyn Fn(ProblemKind, &str) -> bool + Sync);

/// The problems, and the facts in which they were found.
pub struct Health {
    /// All problems, also those that the verdict omits.
    pub problems: Vec<HealthProblem>,
    /// What could not be checked.
    pub notes: Vec<String>,
    /// The stalled sources.
    pub stalls: Vec<Stall>,
    /// The nodes.
    pub nodes: Nodes,
    /// The recent outages, and the lost deliveries that are not settled.
    pub outages: Vec<Outage>,
    /// The recent traffic, and the database's time.
    pub traffic: Traffic,
    /// The pending events and messages, and the dead letters.
    pub depth: Depth,
    /// The paused destinations.
    pub paused: Vec<PausedRow>,
    /// The last comparison with the provider's log, by source.
    pub completeness: BTreeMap<String, Completeness>,
    /// The handlers of each application.
    pub handlers: Vec<HandlerOverview>,
    /// Why each destination has failed since it last took a message, if that is known.
    pub causes: BTreeMap<String, Cause>,
    /// The destinations whose messages keep failing because it does not answer them, while it answers others.
    pub partial_outages: BTreeSet<String>,
    /// The sources whose events do nothing.
    pub ignored: BTreeMap<String, IgnoredEvents>,
    /// The tables that have lost their order, sorted by source.
    lost_order: Vec<LostOrder>,
    /// What a dismissal accepts of each problem of single events, by its kind and source.
    pub dismissals: BTreeMap<(ProblemKind, String), Dismissed>,
}

impl Health {
    /// Reads the problems, as if no alert were active.
    ///
    /// The future is boxed, because it is large and every page of the console awaits it.
    pub fn read_all<'a>(
        store: &'a Store,
        settings: &'a HealthSettings,
    ) -> BoxFuture<'a, Result<Self>> {
        Box::pin(Self::read(store, settings, &|_, _| false))
    }

    /// Reads the problems. Some last longer once they have raised an alert, so that they do not flap.
    pub async fn read(
        store: &Store,
        settings: &HealthSettings,
        is_alerted: IsAlerted<'_>,
    ) -> Result<Self> {
        let with_api = settings.sources.iter().filter(|source| source.has_log);
        let with_api: Vec<&str> = with_api.map(|source| &*source.id).collect();
        let mut health = Self {
            problems: Vec::new(),
            notes: Vec::new(),
            traffic: Traffic::read(store).await?,
            depth: store.read(ReadDepth).await?,
            paused: store.read(PausedDestinations).await?,
            completeness: read_completeness(store, &with_api).await?,
            stalls: read_stalls(store).await?,
            nodes: Nodes::default(),
            handlers: Vec::new(),
            causes: BTreeMap::new(),
            partial_outages: BTreeSet::new(),
            ignored: BTreeMap::new(),
            lost_order: Vec::new(),
            dismissals: BTreeMap::new(),
            // Roles from an earlier release lack the newer tables, and must still get the other problems.
            outages: if_granted(store.read(ReadOutages).await)?.unwrap_or_default(),
        };
        let nodes = if_granted(store.read(ReadNodes).await)?;
        let fields = if_granted(store.read(ReadFieldProblems).await)?;
        let conditions = store.read(ReadAlertConditions).await?;
        let (refused, failing) = (
            store.read(ReadRefusedSources).await?,
            store.read(ReadFailing).await?,
        );
        for source in settings
            .sources
            .iter()
            .filter_map(|source| source.built.as_ref())
            .filter(|source| source.only_environment().is_some())
        {
            let found = store.read(FindAllExcluded(source.clone())).await?;
            health
                .problems
                .extend(found.map(|found| sources::all_excluded(source, &found)));
        }
        if health
            .depth
            .sources
            .values()
            .any(|queue| queue.dead_letters > 0)
        {
            for (id, events) in store.read(ReadContradicted).await? {
                health.problems.push(sources::contradicted(&id, events));
            }
        }
        health.judge_receiver(store, settings, nodes).await;
        health.judge_sources(settings, &fields.unwrap_or_default(), refused, is_alerted);
        health.judge_variants(store, &conditions).await?;
        if !settings.applications.is_empty() {
            health.judge_handlers(settings, if_granted(store.read(ReadMemories).await)?);
        }
        // This names handlers, so it comes after them.
        let last = health
            .read_last_failures(store, settings, &conditions)
            .await?;
        health.judge_queues(settings, &conditions, failing, &last, is_alerted);
        health.judge_ignored(store, settings).await?;
        health.judge_order(store, settings).await;
        health.judge_providers(store, settings).await?;
        Ok(health)
    }

    /// Returns the problems, without backlogs and dead letters that another problem explains.
    pub fn verdict(&self) -> Verdict {
        let mut problems = self.problems.clone();
        problems.retain(|problem| match problem.kind {
            ProblemKind::MessageBacklog => {
                !self.has(ProblemKind::DestinationUnavailable, &problem.subject)
                    && !self.has(ProblemKind::MessageFailing, &problem.subject)
            }
            ProblemKind::EventBacklog => {
                !self.has(ProblemKind::Stalled, &problem.subject)
                    && !self.has(ProblemKind::EventFailing, &problem.subject)
            }
            ProblemKind::EventDeadLetter => !self.problems.iter().any(|other| {
                matches!(
                    other.kind,
                    ProblemKind::SignatureContradicted | ProblemKind::FetchFailed
                ) && other.subject == problem.subject
                    && other.count == problem.count
            }),
            _ => true,
        });
        problems.sort_by_key(|problem| problem.kind);
        Verdict {
            ok: problems.is_empty(),
            problems,
            notes: self.notes.clone(),
        }
    }

    /// Returns whether a source or destination has a problem of this kind.
    pub fn has(&self, kind: ProblemKind, subject: &str) -> bool {
        self.problems
            .iter()
            .any(|problem| problem.kind == kind && problem.subject == subject)
    }
}
