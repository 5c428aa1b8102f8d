//! The state behind every console and API request. Other modules add its methods, by subject.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};

use sekali_db::Store;
use sekali_engine::engine::Engine;
use sekali_engine::store::OutcomeCounter;
use sekali_sources::outbox::Destination;
use sekali_sources::{SourceDefinition, Sources};
use sekali_status::health::HealthSettings;
use sekali_status::watch::last_hour::LastHour;
use sekali_verify::Pointer;
use tokio::sync::Semaphore;

/// The most failed logins that wait out their one-second delay at once.
/// Any further one is refused immediately.
const MAX_FAILED_LOGINS: usize = 4;

/// The most retries and replays whose counts are kept.
const MAX_COUNTERS: usize = 200;

/// What the console and the API need from the configuration.
#[derive(Clone, Debug)]
pub struct ConsoleSettings {
    /// The configured sources. The engine also has the built-in source of alerts.
    pub sources: Vec<SourceDefinition>,
    /// What counts as a problem.
    pub health: HealthSettings,
    /// The paths of the body values to hide.
    pub private: Vec<Pointer>,
    /// The base URL that senders call, if it is fixed.
    pub public_url: Option<String>,
    /// Whether browsers reach the console over HTTPS. If so, cookies are marked `Secure`.
    pub is_https: bool,
}

/// The state shared by the console and the API.
pub(super) struct ConsoleState {
    pub(super) store: Store,
    pub(super) sources: Sources,
    pub(super) destinations: Vec<Destination>,
    pub(super) last_hour: Arc<LastHour>,
    pub(super) settings: ConsoleSettings,
    pub(super) failed_logins: Semaphore,
    /// The idempotency keys of multi-transaction requests that are running.
    pub(super) in_flight: Mutex<HashSet<String>>,
    /// What pages have counted of retries and replays, so that a refresh need not start over.
    counters: Mutex<HashMap<String, SharedCounter>>,
}

type SharedCounter = Arc<tokio::sync::Mutex<OutcomeCounter>>;

impl ConsoleState {
    /// Creates the state for one configuration.
    pub(super) fn new(
        engine: &Engine,
        destinations: Vec<Destination>,
        last_hour: Arc<LastHour>,
        settings: ConsoleSettings,
    ) -> Self {
        Self {
            store: engine.store().clone(),
            sources: engine.sources().clone(),
            destinations,
            last_hour,
            settings,
            failed_logins: Semaphore::new(MAX_FAILED_LOGINS),
            in_flight: Mutex::default(),
            counters: Mutex::default(),
        }
    }

    /// Returns the counter of the retry or replay with this name.
    pub(super) fn counter(&self, name: &str) -> SharedCounter {
        let mut counters = self.counters.lock().unwrap_or_else(PoisonError::into_inner);
        if counters.len() >= MAX_COUNTERS && !counters.contains_key(name) {
            counters.clear();
        }
        counters.entry(name.to_owned()).or_default().clone()
    }

    /// Returns whether any source forwards its events to an application.
    pub(super) fn has_forward(&self) -> bool {
        let mut sources = self.settings.sources.iter();
        sources.any(|source| source.forward.is_some())
    }
}
