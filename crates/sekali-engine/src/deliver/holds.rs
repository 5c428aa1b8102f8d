//! Holds a source's messages to applications until its first import is complete, and after that
//! the messages of the customers whose objects it could not write. `store/first_import.rs` says
//! why.
//!
//! An import may write a million messages days before the first webhook, so a held message is not
//! retried. It is put aside, and woken when the hold ends. Each node wakes them once it has stopped
//! holding, so the last node to notice leaves none behind.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};

use sekali_db::error::Result;
use sekali_model::reason::Reason;
use sekali_sources::{Source, Sources};
use tokio::sync::RwLock;

use super::Relay;
use super::judge::unattempted;
use crate::store::{
    CustomerHash, FirstImport, LeasedMessage, Leases, MarkHeld, NextAttempt, ReadFirstImport,
    ReadHeldCustomers, SettledMessage, wake_held_messages,
};

/// When a held message is looked at again if nothing wakes it.
/// That happens only if a node stops for good just after putting it aside.
const RECHECK_MS: i64 = 3_600_000;

/// Which of a source's messages to applications are held.
#[derive(Clone, PartialEq, Eq)]
enum Hold {
    All,
    Customers(BTreeSet<CustomerHash>),
}

/// The holds that this node applies, by the id of their source.
pub(super) struct HeldSources(RwLock<HashMap<Arc<str>, Hold>>);

impl HeldSources {
    /// Holds every source with `import.handlers`, until the database shows that it has had its
    /// first import.
    pub(super) fn of(sources: &Sources) -> Self {
        let held = sources.iter().filter(|source| source.imports_to_handlers);
        let holds = held.map(|source| (source.id.clone(), Hold::All));
        Self(RwLock::new(holds.collect()))
    }

    async fn set(&self, source: &Source, hold: Option<Hold>) {
        let mut holds = self.0.write().await;
        match hold {
            Some(hold) => holds.insert(source.id.clone(), hold),
            None => holds.remove(&source.id),
        };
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

        let hold_of = |message: &LeasedMessage| {
            let hold = held_sources.get(&*message.source)?;
            self.is_held_by(hold, message).then_some(hold)
        };
        let (held, others): (Vec<_>, Vec<_>) = messages
            .into_iter()
            .partition(|message| hold_of(message).is_some());
        if !held.is_empty() {
            let marks = held
                .iter()
                .map(|message| (message.seq, message.source.to_string()));
            // Without the mark, a message waits for its recheck.
            if let Err(error) = self.claims.store.write(MarkHeld(marks.collect())).await {
                self.claims.store_failed("hold messages", &error);
            }
            let updates = held
                .iter()
                .filter_map(|message| Some(put_aside(message, hold_of(message)?)));
            self.settle(updates.collect(), leases).await;
        }
        others
    }

    fn is_held_by(&self, hold: &Hold, message: &LeasedMessage) -> bool {
        if message.handler_position.is_none() {
            return false;
        }
        let Hold::Customers(held) = hold else {
            return true;
        };

        let (Some(source), Some(body)) = (self.sources.get(&message.source), &message.body) else {
            return false;
        };
        let customer_id = source.mapping.stored_customer_id(&message.headers, body);
        customer_id.is_some_and(|id| held.contains(&CustomerHash::of(&message.scope, &id)))
    }

    /// Ends the holds that are over. Returns the sources among `sources` that have to be looked at
    /// again.
    pub(super) async fn end_holds(&self, sources: Vec<Arc<Source>>) -> Vec<Arc<Source>> {
        let mut remaining = Vec::new();
        for source in sources {
            match self.update_hold(&source).await {
                Ok(None) => continue,
                Ok(Some(_)) => {}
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

    /// Reads a source's hold, and returns it. If it has ended or become smaller, this wakes all
    /// held messages. Those that are still held are then put aside again.
    async fn update_hold(&self, source: &Source) -> Result<Option<Hold>> {
        let hold = self.read_hold(source).await?;
        let before = self.held_sources.0.read().await.get(&source.id).cloned();
        if hold.is_some() && hold == before {
            return Ok(hold);
        }

        self.held_sources.set(source, hold.clone()).await;
        if let Err(error) = self.wake_held(source).await {
            // The next look has to notice the change again.
            self.held_sources.set(source, before).await;
            return Err(error);
        }
        Ok(hold)
    }

    /// Reads which messages of a source are held.
    ///
    /// A source without `import.handlers` has no hold.
    /// It may still have held messages, if the key was just removed.
    async fn read_hold(&self, source: &Source) -> Result<Option<Hold>> {
        let store = &self.claims.store;
        if !source.imports_to_handlers {
            return Ok(None);
        }
        if store.read(ReadFirstImport(source.id.clone())).await? != FirstImport::Complete {
            return Ok(Some(Hold::All));
        }

        let customers = store.read(ReadHeldCustomers(source.id.clone())).await?;
        if customers.is_empty() {
            return Ok(None);
        }
        Ok(Some(Hold::Customers(customers)))
    }

    async fn wake_held(&self, source: &Source) -> Result<()> {
        let store = &self.claims.store;
        let for_apps = source.effects.iter().filter(|effect| effect.is_for_app());
        for destination in BTreeSet::from_iter(for_apps.filter_map(|effect| effect.destination())) {
            if wake_held_messages(store, &source.id, &destination.into()).await? > 0 {
                self.claims.scheduler.mark_all_pending();
                self.claims.wake.announce();
            }
        }
        Ok(())
    }
}

/// Returns the status update for a held message. It uses up no attempt.
fn put_aside(message: &LeasedMessage, hold: &Hold) -> SettledMessage {
    let source = &message.source;
    let why = match hold {
        Hold::All => format!("held until the first import of source {source} is complete"),
        Hold::Customers(_) => format!(
            "held because the mirror lacks an object of this customer; `sekali import {source} \
             --yes` says which, and why"
        ),
    };
    SettledMessage {
        reason: Some(Reason::WaitingForMessage),
        message: Some(why),
        next_attempt: Some(NextAttempt::In(RECHECK_MS)),
        // With its order key, the wait would be shortened to a second, since no predecessor is the
        // cause.
        order_key: None,
        ..unattempted(message)
    }
}
