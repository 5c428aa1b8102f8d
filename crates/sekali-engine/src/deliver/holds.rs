//! Holds a source's messages to applications until its first import is complete.
//! `store/first_import.rs` says why.
//!
//! An import may write a million messages days before the first webhook, so a held message is not
//! retried. It is put aside, and woken when the hold ends. Each node wakes them once it has stopped
//! holding, so the last node to notice leaves none behind.

use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, Mutex};

use sekali_db::error::Result;
use sekali_model::reason::Reason;
use sekali_sources::{Source, Sources};
use tokio::sync::RwLock;

use super::Relay;
use super::judge::unattempted;
use crate::store::{
    FirstImport, LeasedMessage, Leases, MarkHeld, NextAttempt, ReadFirstImport, SettledMessage,
    wake_held_messages,
};

/// When a held message is looked at again if nothing wakes it.
/// That happens only if a node stops for good just after putting it aside.
const RECHECK_MS: i64 = 3_600_000;

/// The ids of the sources whose messages this node holds.
pub(super) struct HeldSources(RwLock<HashSet<Arc<str>>>);

impl HeldSources {
    /// Holds every source with `import.handlers`, until the database shows that it has had its
    /// first import.
    pub(super) fn of(sources: &Sources) -> Self {
        let held = sources.iter().filter(|source| source.imports_to_handlers);
        Self(RwLock::new(held.map(|source| source.id.clone()).collect()))
    }
}

impl Relay {
    /// Puts the held messages aside, and returns the others.
    pub(super) async fn put_held_aside(
        &self,
        messages: Vec<LeasedMessage>,
        leases: &Mutex<Leases>,
    ) -> Vec<LeasedMessage> {
        // The guard is kept until the commit.
        // Otherwise the hold could end in between, and nothing would wake these messages.
        let held_sources = self.held_sources.0.read().await;
        if held_sources.is_empty() {
            return messages;
        }

        let is_held = |message: &LeasedMessage| {
            message.handler_position.is_some() && held_sources.contains(&*message.source)
        };
        let (held, others): (Vec<_>, Vec<_>) = messages.into_iter().partition(is_held);
        if !held.is_empty() {
            let marks = held
                .iter()
                .map(|message| (message.seq, message.source.to_string()));
            // Without the mark, a message waits for its recheck.
            if let Err(error) = self.claims.store.write(MarkHeld(marks.collect())).await {
                self.claims.store_failed("hold messages", &error);
            }
            self.settle(held.iter().map(put_aside).collect(), leases)
                .await;
        }
        others
    }

    /// Ends the holds that are over. Returns the sources among `sources` that have to be looked at
    /// again.
    pub(super) async fn end_holds(&self, sources: Vec<Arc<Source>>) -> Vec<Arc<Source>> {
        let mut remaining = Vec::new();
        for source in sources {
            match self.end_hold(&source).await {
                Ok(FirstImport::Complete) => continue,
                Ok(FirstImport::AwaitsWebhook | FirstImport::DueSince(_)) => {}
                Err(error) => self.claims.store_failed("release held messages", &error),
            }
            remaining.push(source);
        }
        remaining
    }

    /// Ends the holds of these sources as their first imports complete.
    /// Returns when none is left, or the engine stops.
    pub(super) async fn watch_holds(&self, mut sources: Vec<Arc<Source>>) {
        let mut stop = self.claims.stop.clone();
        while !sources.is_empty() {
            tokio::select! {
                () = tokio::time::sleep(self.claims.limits.poll) => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
            sources = self.end_holds(sources).await;
        }
    }

    /// Wakes a source's held messages, if its first import is complete.
    ///
    /// A source without `import.handlers` counts as complete.
    /// It may still have held messages, if the key was just removed.
    async fn end_hold(&self, source: &Source) -> Result<FirstImport> {
        let store = &self.claims.store;
        if source.imports_to_handlers {
            let first_import = store.read(ReadFirstImport(source.id.clone())).await?;
            if first_import != FirstImport::Complete {
                return Ok(first_import);
            }
            self.held_sources.0.write().await.remove(&source.id);
        }

        let for_apps = source.effects.iter().filter(|effect| effect.is_for_app());
        for destination in BTreeSet::from_iter(for_apps.filter_map(|effect| effect.destination())) {
            if wake_held_messages(store, &source.id, &destination.into()).await? > 0 {
                self.claims.scheduler.mark_all_pending();
                self.claims.wake.announce();
            }
        }
        Ok(FirstImport::Complete)
    }
}

/// Returns the status update for a held message. It uses up no attempt.
fn put_aside(message: &LeasedMessage) -> SettledMessage {
    SettledMessage {
        reason: Some(Reason::WaitingForMessage),
        message: Some(format!(
            "held until the first import of source {} is complete",
            message.source
        )),
        next_attempt: Some(NextAttempt::In(RECHECK_MS)),
        // With its order key, the wait would be shortened to a second, since no predecessor is the
        // cause.
        order_key: None,
        ..unattempted(message)
    }
}
