//! Remembers what the handlers of each application do, so that one that goes missing is noticed.
//!
//! Each node collects the applications' answers in memory, in a [`HandlerLog`]. Every few seconds
//! it merges them into one row for each application in `webhook_applications`, so an event costs no
//! extra write. Answers that only repeat earlier ones wait longer. The price is that a node which
//! is killed loses its last answers. That is acceptable because no event depends on these rows:
//! `health` reads them to report missing handlers.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::clock::Clock;
use sekali_model::handled::{HandlerReport, HandlerResults, Registration};
use sekali_sources::Source;
use sekali_sources::app::FORWARD;

mod memory;
mod missed;
mod overview;
mod repeats;
mod store;

pub(crate) use memory::ApplicationRecord;
pub use missed::{MissedPeriod, SettleMissed, missed_periods};
pub use overview::{HandlerLine, HandlerOverview, HandlerState, UnmatchedType};
use repeats::RepeatedAnswers;
pub use store::DismissHandlers;
pub(crate) use store::ReadApplicationRecords;

/// Identifies an application: a destination with `kind = "app"`, or one source's forward with
/// `format = "app"`.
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
    /// The destination or forward through which it gets events.
    pub id: ApplicationId,
    /// The sources that send it events.
    pub sources: Vec<String>,
}

impl ConfiguredApplication {
    /// Returns whether this source sends events to the application.
    pub fn gets_events_from(&self, source: &str) -> bool {
        self.sources.iter().any(|id| id == source)
    }
}

/// Records which handlers an application has listed in its answer to a command.
pub async fn record_listing(
    store: &Store,
    id: &ApplicationId,
    report: &HandlerReport,
) -> Result<()> {
    let mut record = ApplicationRecord::default();
    record.observe_listing(report, Clock::System.now_ms());
    let merge = store::MergeApplicationRecords(BTreeMap::from([(id.clone(), record)]));
    store.write(merge).await.map(drop)
}

/// Lists the handlers that get a source's events, as their applications last listed them.
/// Each comes with its destination's id.
pub async fn registrations(store: &Store, source: &Source) -> Result<Vec<(String, Registration)>> {
    let mut found = Vec::new();
    for (id, record) in store.read(ReadApplicationRecords).await? {
        let is_sent = match &id.forward_of {
            Some(forwarded) => **forwarded == *source.id && source.forward().is_some(),
            None => source
                .effects
                .iter()
                .any(|effect| effect.destination() == Some(&id.destination)),
        };
        let handlers = record
            .listing
            .into_iter()
            .flat_map(|listing| listing.handlers);
        let of_source = handlers.filter(|handler| is_sent && *handler.source == *source.id);
        found.extend(of_source.map(|handler| (id.destination.clone(), handler)));
    }
    Ok(found)
}

/// The applications' answers that this node has not written to the database yet.
#[derive(Default)]
pub struct HandlerLog {
    new: Mutex<Records>,
    /// The answers that are being written. They stay here until the write succeeds, because a
    /// shutdown cancels a write in progress, and its own last write must still find them.
    writing: tokio::sync::Mutex<Records>,
    repeats: Mutex<RepeatedAnswers>,
}

type Records = BTreeMap<ApplicationId, ApplicationRecord>;

impl HandlerLog {
    /// Adds an answer.
    pub fn observe(&self, handled: HandlerResults<'_>) {
        let id = match handled.destination {
            Some(id) => ApplicationId::of_destination(id),
            None => ApplicationId::of_forward(handled.source),
        };
        let now_ms = Clock::System.now_ms();
        let mut records = self.new_records();
        records
            .entry(id.clone())
            .or_default()
            .observe(handled, now_ms);
        self.repeats().observe(id, handled);
    }

    /// Writes the answers like [`Self::record`], unless they only repeat what was written a moment
    /// ago.
    pub async fn record_if_due(&self, store: &Store) -> Result<()> {
        let is_due = self.repeats().take_due(Instant::now());
        if is_due {
            self.record(store).await
        } else {
            Ok(())
        }
    }

    /// Writes the answers to the database. If that fails or is cancelled, they stay in memory for
    /// the next try. If the database role has no grant for the table, they are dropped.
    pub async fn record(&self, store: &Store) -> Result<()> {
        let mut writing = self.writing.lock().await;
        write_and_clear(store, &mut writing).await?;

        *writing = std::mem::take(&mut *self.new_records());
        write_and_clear(store, &mut writing).await
    }

    fn repeats(&self) -> MutexGuard<'_, RepeatedAnswers> {
        self.repeats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn new_records(&self) -> MutexGuard<'_, Records> {
        self.new.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn write_and_clear(store: &Store, records: &mut Records) -> Result<()> {
    if !records.is_empty() {
        let merge = store::MergeApplicationRecords(records.clone());
        store.report(merge).await?;
        records.clear();
    }
    Ok(())
}
