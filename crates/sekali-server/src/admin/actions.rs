//! The actions of console and API users. Each change commits together with its audit log entry.

use std::marker::PhantomData;
use std::sync::{Arc, PoisonError};

use sekali::ColumnChange;
use sekali::db::Transaction;
use sekali::identify::restore;
use sekali::store::{
    AcceptVariant, AuditEntry, ChangeMessages, DismissVariant, EntityHistory, EventFilter,
    FindRequest, Finished, IdempotentChange, ListMessages, MessageAct, PauseDestination, Recorded,
    Redrive, RequestKey, ResumeDestination, ShowEvent, Story,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::actor::Actor;
use super::input::EventQuery;
use super::problem::Problem;
use super::state::Admin;
use crate::body::without_private;
use crate::destination::{TestDelivery, try_out};
use crate::hidden::redact_story;
use crate::redrive::{expect_unfinished, redrive_all};

/// The most messages that one transaction redrives.
const BATCH_LEN: i64 = 200;

/// Runs a closure when dropped.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}

impl Admin {
    /// Commits a change and its audit entry, at most once per idempotency key.
    pub(super) async fn record<T: Transaction>(
        &self,
        actor: &Actor,
        act: AuditEntry,
        change: T,
    ) -> Result<T::Output, Problem>
    where
        T::Output: Serialize + DeserializeOwned + Sync,
    {
        let change = IdempotentChange {
            request: actor.request.clone(),
            change: Recorded { act, change },
        };
        match (self.store.write(change).await, &actor.request) {
            // A concurrent duplicate may have committed first and left nothing to change.
            (Err(error @ sekali::Error::Conflict { .. }), Some(request)) => self
                .stored_result(request)
                .await?
                .ok_or_else(|| error.into()),
            (done, _) => Ok(done?),
        }
    }

    /// Returns the stored result of a request, if it has already run.
    async fn stored_result<T>(&self, request: &RequestKey) -> sekali::Result<Option<T>>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        let find = FindRequest {
            request: request.clone(),
            of: PhantomData,
        };
        self.store.read(find).await
    }

    /// Runs work that takes several transactions, and stores its result. If it is interrupted, a retry does the rest.
    pub(super) async fn in_steps<T>(
        &self,
        actor: &Actor,
        work: impl AsyncFnOnce() -> Result<T, Problem>,
    ) -> Result<T, Problem>
    where
        T: Clone + Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let Some(request) = &actor.request else {
            return work().await;
        };
        let _guard = self.begin(request)?;
        if let Some(known) = self.stored_result(request).await? {
            return Ok(known);
        }
        let end = IdempotentChange {
            request: actor.request.clone(),
            change: Finished(work().await?),
        };
        Ok(self.store.write(end).await?)
    }

    /// Marks a request as in flight until the guard is dropped. Fails if it is already in flight.
    fn begin(&self, request: &RequestKey) -> Result<impl Drop + use<'_>, Problem> {
        let key = format!("{} {}", request.token_id, request.key);
        let in_flight = || {
            self.in_flight
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        if !in_flight().insert(key.clone()) {
            let problem =
                "a request with this idempotency key is still running; try again later".into();
            return Err(sekali::Error::Conflict { problem }.into());
        }
        Ok(OnDrop(move || {
            in_flight().remove(&key);
        }))
    }

    /// Reads an event's history. `id` is the event id, or `#` and the sequence number.
    pub(super) async fn story(&self, id: &str, source: Option<&str>) -> Result<Story, Problem> {
        let show = ShowEvent {
            id: id.to_owned(),
            source: source.map(str::to_owned),
        };
        let mut story = self.store.read(show).await?;
        redact_story(&mut story, &self.store, &self.settings.private).await?;
        Ok(story)
    }

    /// Records in the audit log that a user viewed an event's body.
    pub(super) async fn audit_body_view(
        &self,
        actor: &Actor,
        story: &Story,
    ) -> Result<(), Problem> {
        let event = &story.event;
        let subject = format!("#{} {} of {}", event.seq, event.event_id, event.source);
        Ok(self
            .store
            .write(actor.audit_entry("event.look", subject))
            .await?)
    }

    /// Records a body search in the audit log. The search text is omitted, because the log outlives the bodies.
    pub(super) async fn audit_search(
        &self,
        actor: &Actor,
        filter: &EventFilter,
    ) -> Result<(), Problem> {
        let filter = serde_json::to_string(filter).unwrap_or_default();
        Ok(self
            .store
            .write(actor.audit_entry("events.search", filter))
            .await?)
    }

    /// Returns the columns that each event of an entity changed, and records the access in the audit log.
    pub(super) async fn changes(
        &self,
        actor: &Actor,
        entity: &EntityHistory,
    ) -> Result<Vec<ColumnChange>, Problem> {
        let source = self
            .sources
            .get(&entity.source)
            .ok_or_else(|| Problem::not_found("source", &entity.source))?;
        let subject = format!(
            "{} {} of {}",
            entity.entity_type, entity.entity_id, entity.source
        );
        self.store
            .write(actor.audit_entry("entity.look", subject))
            .await?;
        let seqs = entity.events.iter().rev().map(|event| event.seq).collect();
        let open = |body: &[u8]| without_private(body, &self.settings.private).into_owned();
        Ok(sekali::changes(&self.store, source, seqs, open).await?)
    }

    /// Retries one event. With `force`, a finished event is applied again.
    pub(super) async fn redrive_one(
        &self,
        actor: &Actor,
        seq: i64,
        force: bool,
    ) -> Result<(), Problem> {
        let (action, verb) = if force {
            ("event.replay", "replayed")
        } else {
            ("event.redrive", "redriven")
        };
        let change = Redrive {
            seqs: vec![seq],
            force,
            note: Some(actor.note(verb)),
        };
        self.record(actor, actor.audit_entry(action, format!("#{seq}")), change)
            .await?;
        Ok(())
    }

    /// Retries all matching events, and returns their number.
    pub(super) async fn redrive_all(
        &self,
        actor: &Actor,
        which: &EventQuery,
    ) -> Result<usize, Problem> {
        let mut page = which.page()?;
        expect_unfinished(&mut page.filter).map_err(Problem::invalid)?;
        let subject = serde_json::to_string(&page.filter).unwrap_or_default();
        let transaction = |seqs: Vec<i64>| {
            let change = Redrive {
                seqs,
                force: false,
                note: Some(actor.note("redriven")),
            };
            let act = actor.audit_entry("events.redrive", subject.clone());
            Recorded { act, change }
        };
        let redrive = async || Ok(redrive_all(&self.store, page, Some(transaction)).await?);
        self.in_steps(actor, redrive).await
    }

    /// Stores a variant as a separate event, and returns its sequence number.
    pub(super) async fn accept(
        &self,
        actor: &Actor,
        story: &Story,
        variant: i64,
    ) -> Result<i64, Problem> {
        let found = story
            .variants
            .iter()
            .find(|known| known.id == variant)
            .ok_or_else(|| Problem::not_found("variant", &variant.to_string()))?;
        let source = self
            .sources
            .get(&story.event.source)
            .ok_or_else(|| Problem::not_found("source", &story.event.source))?;
        let delivery = restore(&Arc::clone(source), found, &sekali::Clock::System)?;
        let subject = format!("variant {variant} of {}", story.event.event_id);
        let change = AcceptVariant {
            id: variant,
            event: Box::new(delivery),
        };
        self.record(actor, actor.audit_entry("variant.accept", subject), change)
            .await
    }

    /// Marks a variant as needing no action.
    pub(super) async fn dismiss(
        &self,
        actor: &Actor,
        story: &Story,
        variant: i64,
    ) -> Result<(), Problem> {
        if !story.variants.iter().any(|known| known.id == variant) {
            return Err(Problem::not_found("variant", &variant.to_string()));
        }
        let subject = format!("variant {variant} of {}", story.event.event_id);
        let act = actor.audit_entry("variant.dismiss", subject);
        self.record(actor, act, DismissVariant { id: variant })
            .await
    }

    /// Fails if no destination has this id.
    pub(super) fn expect_destination(&self, id: &str) -> Result<(), Problem> {
        if self.config.destination.iter().any(|known| known.id == id) {
            Ok(())
        } else {
            Err(Problem::not_found("destination", id))
        }
    }

    /// Pauses delivery to a destination.
    pub(super) async fn pause(&self, actor: &Actor, id: &str) -> Result<(), Problem> {
        self.expect_destination(id)?;
        let change = PauseDestination {
            id: id.to_owned(),
            reason: actor.why.clone(),
        };
        self.record(actor, actor.audit_entry("destination.pause", id), change)
            .await
    }

    /// Resumes delivery to a destination.
    pub(super) async fn resume(&self, actor: &Actor, id: &str) -> Result<(), Problem> {
        self.expect_destination(id)?;
        let change = ResumeDestination { id: id.to_owned() };
        self.record(actor, actor.audit_entry("destination.resume", id), change)
            .await?;
        Ok(())
    }

    /// Retries a destination's dead letters, and returns their number.
    pub(super) async fn redrive_messages(&self, actor: &Actor, id: &str) -> Result<usize, Problem> {
        self.expect_destination(id)?;
        let redrive = async || {
            let (mut count, mut after) = (0, 0);
            loop {
                let list = ListMessages {
                    destination: id.to_owned(),
                    dead: true,
                    after,
                    limit: BATCH_LEN,
                };
                let messages = self.store.read(list).await?;
                let Some(last) = messages.last() else {
                    return Ok(count);
                };
                after = last.seq;
                let change = ChangeMessages {
                    seqs: messages.iter().map(|message| message.seq).collect(),
                    act: MessageAct::Redrive,
                };
                let act = actor.audit_entry("messages.redrive", id);
                count += self.store.write(Recorded { act, change }).await?;
            }
        };
        self.in_steps(actor, redrive).await
    }

    /// Sends a test message to a destination, bypassing its queue.
    pub(super) async fn try_out(&self, actor: &Actor, id: &str) -> Result<TestDelivery, Problem> {
        self.expect_destination(id)?;
        let send = async || {
            self.store
                .write(actor.audit_entry("destination.test", id))
                .await?;
            try_out(&self.destinations, id)
                .await
                .map_err(|error| Problem::invalid(format!("{error:#}")))
        };
        self.in_steps(actor, send).await
    }
}
