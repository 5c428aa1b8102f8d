//! Remembers what the handlers of each application do, so that one that goes missing is noticed.
//!
//! A node collects the answers in memory, and merges them into the database every few seconds. So no event costs a write. The
//! price is that a node which is killed forgets its last answers. `health` turns the memory into problems, and no
//! event depends on it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use sekali_db::Store;
use sekali_db::error::{Result, if_granted};
use sekali_engine::sources::app::FORWARD;
use sekali_engine::sources::source::Source;
use sekali_model::clock::Clock;
use sekali_model::handled::{HandlerReport, HandlerResults, Registration};

mod memory;
mod overview;
mod store;

pub(crate) use memory::ApplicationRecord;
pub use overview::{HandlerLine, HandlerOverview, HandlerState, UnmatchedType};
pub use store::DismissHandlers;
pub(crate) use store::ReadMemories;

/// Identifies an application: a destination with `kind = "app"`, or one source's forward with `format = "app"`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApplicationId {
    /// The destination's id, or `forward`.
    pub destination: String,
    /// The source, if it is a forward.
    pub forward_of: Option<String>,
}

impl ApplicationId {
    /// Identifies a destination.
    pub fn of_destination(id: &str) -> Self {
        Self {
            destination: id.to_owned(),
            forward_of: None,
        }
    }

    /// Identifies the forward of a source.
    pub fn of_forward(source: &str) -> Self {
        Self {
            destination: FORWARD.to_owned(),
            forward_of: Some(source.to_owned()),
        }
    }
}

impl std::fmt::Display for ApplicationId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.forward_of {
            Some(source) => write!(f, "the forward of {source}"),
            None => write!(f, "destination {}", self.destination),
        }
    }
}

/// An application in the configuration.
#[derive(Clone, Debug)]
pub struct ConfiguredApplication {
    /// How its events reach it.
    pub id: ApplicationId,
    /// The sources that send it events.
    pub sources: Vec<String>,
}

impl ConfiguredApplication {
    /// Returns whether a source sends it events.
    pub fn gets(&self, source: &str) -> bool {
        self.sources.iter().any(|id| id == source)
    }
}

/// Records which handlers an application has listed in its answer to a command.
pub async fn record_listing(
    store: &Store,
    id: &ApplicationId,
    report: &HandlerReport,
) -> Result<()> {
    let mut memory = ApplicationRecord::default();
    memory.observe_listing(report, Clock::System.now_ms());
    let record = store::RecordMemories(BTreeMap::from([(id.clone(), memory)]));
    if_granted(store.write(record).await).map(drop)
}

/// Lists the handlers that get a source's events, as their applications last listed them, each after its destination.
pub async fn registrations(store: &Store, source: &Source) -> Result<Vec<(String, Registration)>> {
    let mut found = Vec::new();
    for (id, memory) in if_granted(store.read(ReadMemories).await)?.unwrap_or_default() {
        let is_sent = match &id.forward_of {
            Some(own) => **own == *source.id && source.forward().is_some(),
            None => source
                .effects
                .iter()
                .any(|effect| effect.destination() == Some(&id.destination)),
        };
        let handlers = memory
            .listing
            .into_iter()
            .flat_map(|listing| listing.handlers);
        let own = handlers.filter(|handler| is_sent && *handler.source == *source.id);
        found.extend(own.map(|handler| (id.destination.clone(), handler)));
    }
    Ok(found)
}

/// The answers that the database does not know yet.
#[derive(Default)]
pub struct HandlerLog(Mutex<BTreeMap<ApplicationId, ApplicationRecord>>);

impl HandlerLog {
    /// Adds an answer.
    pub fn observe(&self, handled: HandlerResults<'_>) {
        let id = match handled.destination {
            Some(id) => ApplicationId::of_destination(id),
            None => ApplicationId::of_forward(handled.source),
        };
        let mut memories = self.memories();
        memories
            .entry(id)
            .or_default()
            .observe(handled, Clock::System.now_ms());
    }

    /// Writes the answers to the database. If that fails, they stay in memory, unless the role lacks the table.
    pub async fn record(&self, store: &Store) -> Result<()> {
        let taken = std::mem::take(&mut *self.memories());
        if taken.is_empty() {
            return Ok(());
        }
        let written = if_granted(store.report(store::RecordMemories(taken.clone())).await);
        if written.is_err() {
            for (id, memory) in taken {
                self.memories().entry(id).or_default().merge(memory);
            }
        }
        written.map(drop)
    }

    fn memories(&self) -> MutexGuard<'_, BTreeMap<ApplicationId, ApplicationRecord>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
