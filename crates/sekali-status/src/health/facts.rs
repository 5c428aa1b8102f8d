//! The facts that several detectors need, or that pages and commands show beside the problems.

use std::collections::BTreeMap;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::store::{
    FirstImport, PausedDestinations, PausedRow, ReadFirstImport, Stall, read_stalls,
};

use super::HealthSettings;
use crate::handlers::{ApplicationId, ApplicationRecord, HandlerOverview, ReadApplicationRecords};
use crate::nodes::{NodeState, Nodes, ReadNodes};
use crate::outages::{Outage, ReadOutages};
use crate::reports::{
    AlertConditions, Completeness, Depth, ReadAlertConditions, ReadDepth, read_completeness,
};
use crate::watch::traffic::Traffic;

/// What the database shows of the whole receiver.
#[derive(Clone)]
pub struct HealthFacts {
    /// The recent traffic, and the database's time.
    pub traffic: Traffic,
    /// The pending events and messages, and the dead letters.
    pub depth: Depth,
    /// The paused destinations.
    pub paused: Vec<PausedRow>,
    /// The last comparison with the provider's log, by source.
    pub completeness: BTreeMap<String, Completeness>,
    /// The sources whose events are stored, but not applied.
    pub stalls: Vec<Stall>,
    /// The recent outages, and the lost deliveries that are not settled.
    pub outages: Vec<Outage>,
    /// The nodes.
    pub nodes: Nodes,
    /// The handlers of each application.
    pub handlers: Vec<HandlerOverview>,
    /// The sources whose messages to applications are held, each with how far its first import has
    /// come.
    pub(super) held: BTreeMap<String, FirstImport>,
    /// What the nodes have recorded of each application's handlers.
    pub(super) records: BTreeMap<ApplicationId, ApplicationRecord>,
    /// The messages that keep failing, and the variants that await a review.
    pub(super) conditions: AlertConditions,
}

impl HealthFacts {
    pub(super) async fn read(store: &Store, settings: &HealthSettings) -> Result<Self> {
        let with_log = settings.sources.iter().filter(|source| source.has_log);
        let with_log: Vec<&str> = with_log.map(|source| &*source.id).collect();
        let traffic = Traffic::read(store).await?;
        let now_ms = traffic.now_ms;

        let outages = store.read(ReadOutages).await?;
        let nodes = store.read(ReadNodes).await?;
        let records = if settings.applications.is_empty() {
            BTreeMap::new()
        } else {
            store.read(ReadApplicationRecords).await?
        };

        let mut held = BTreeMap::new();
        for source in settings
            .built_sources()
            .filter(|source| source.imports_to_handlers)
        {
            let first_import = store.read(ReadFirstImport(source.id.clone())).await?;
            if first_import != FirstImport::Complete {
                held.insert(source.id.to_string(), first_import);
            }
        }

        Ok(Self {
            traffic,
            held,
            depth: store.read(ReadDepth).await?,
            paused: store.read(PausedDestinations).await?,
            completeness: read_completeness(store, &with_log).await?,
            stalls: read_stalls(store).await?,
            outages,
            nodes: corrected(nodes, store, settings, now_ms),
            handlers: overviews(&records, settings, now_ms),
            records,
            conditions: store.read(ReadAlertConditions).await?,
        })
    }

    /// Returns whether an operator has paused a destination.
    pub fn is_paused(&self, id: &str) -> bool {
        self.paused.iter().any(|row| row.id == id)
    }
}

/// Corrects the stored node reports with what this process knows first-hand.
fn corrected(mut nodes: Nodes, store: &Store, settings: &HealthSettings, now_ms: i64) -> Nodes {
    if let Some(own) = &settings.own_node {
        nodes.include(own.borrow().clone(), now_ms);
    } else if store.database().is_served() == Some(false) {
        // A server holds a lock on its SQLite file, so a crash shows at once.
        for node in &mut nodes.all {
            if node.state == NodeState::Running {
                node.state = NodeState::Gone;
            }
        }
    }
    nodes
}

fn overviews(
    records: &BTreeMap<ApplicationId, ApplicationRecord>,
    settings: &HealthSettings,
    now_ms: i64,
) -> Vec<HandlerOverview> {
    let sources = settings.source_ids();
    let nothing = ApplicationRecord::default();
    settings
        .applications
        .iter()
        .map(|application| {
            let record = records.get(&application.id).unwrap_or(&nothing);
            HandlerOverview::new(
                application,
                record,
                &settings.applications,
                &sources,
                now_ms,
            )
        })
        .collect()
}
