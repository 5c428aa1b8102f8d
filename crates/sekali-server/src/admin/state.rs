//! The state behind every console and API request. Other modules add its methods, by subject.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use sekali::{Destination, Sources, Store};
use tokio::sync::Semaphore;

use crate::config::{AdminConfig, Config};
use crate::http::ServerState;
use crate::telemetry::Metrics;

/// The most failed logins that are answered at once. Each takes a second.
const MAX_FAILED_LOGINS: usize = 4;

/// The state shared by the console and the API.
pub(crate) struct Admin {
    pub(super) store: Store,
    pub(super) sources: Sources,
    pub(super) metrics: Arc<Metrics>,
    pub(super) destinations: Vec<Destination>,
    pub(super) config: Config,
    pub(super) settings: AdminConfig,
    pub(super) failed_logins: Semaphore,
    /// The idempotency keys of multi-transaction requests that are running.
    pub(super) in_flight: Mutex<HashSet<String>>,
}

impl Admin {
    /// Creates the state for one configuration.
    pub(crate) fn new(
        app: &ServerState,
        destinations: Vec<Destination>,
        config: &Config,
        settings: AdminConfig,
    ) -> Self {
        Self {
            destinations,
            store: app.store.clone(),
            sources: app.sources.clone(),
            metrics: app.metrics.clone(),
            config: config.clone(),
            settings,
            failed_logins: Semaphore::new(MAX_FAILED_LOGINS),
            in_flight: Mutex::default(),
        }
    }
}
