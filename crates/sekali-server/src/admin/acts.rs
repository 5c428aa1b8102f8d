//! What people change. Each change is one transaction with the line of the record that says who made it and why.

use std::marker::PhantomData;
use std::sync::{Arc, PoisonError};

use sekali::ColumnChange;
use sekali::db::Transaction;
use sekali::identify::restore;
use sekali::store::{
    AcceptVariant, AuditEntry, ChangeMessages, DismissVariant, EntityHistory, EventFilter,
    FindRequest, Finished, IdempotentChange, ListMessages, MessageAct, PauseDestination, Person,
    Recorded, Redrive, RequestKey, ResumeDestination, ShowEvent, Story,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Admin;
use super::input::Which;
use super::problem::Problem;
use crate::body::without_private;
use crate::destination::{TestDelivery, try_out};
use crate::hidden::hide_in;
use crate::redrive::{expect_unfinished, redrive_all};

mod replays;

pub(super) use replays::ReplayTarget;

/// How many messages one transaction changes.
const AT_ONCE: i64 = 200;

/// Who changes something, and why.
#[derive(Clone)]
pub(super) struct Actor {
    pub(super) person: Person,
    pub(super) why: Option<String>,
    /// The request that asks for it, where that may be repeated.
    pub(super) request: Option<RequestKey>,
}

impl Actor {
    /// Says who it is; the reason and the request come later.
    pub(super) fn of(person: Person) -> Self {
        Self {
            person,
            why: None,
            request: None,
        }
    }

    /// Gives the reason.
    pub(super) fn because(self, why: Option<String>) -> Self {
        Self { why, ..self }
    }

    fn act(&self, action: &'static str, subject: impl Into<String>) -> AuditEntry {
        AuditEntry {
            person: self.person.clone(),
            action,
            subject: subject.into(),
            why: self.why.clone(),
        }
    }

    /// Says it in the story of an event.
    fn note(&self, verb: &str) -> String {
        let why = self
            .why
            .as_ref()
            .map_or_else(String::new, |why| format!(": {why}"));
        format!("{verb} by {}{why}", self.person.name)
    }
}

/// Does something once it is dropped.
struct Begun<F: FnMut()>(F);

impl<F: FnMut()> Drop for Begun<F> {
    fn drop(&mut self) {
        self.0();
    }
}

impl Admin {
    /// Changes something with the line that tells of it, once for each request.
    async fn record<T: Transaction>(
        &self,
        by: &Actor,
        act: AuditEntry,
        change: T,
    ) -> Result<T::Output, Problem>
    where
        T::Output: Serialize + DeserializeOwned + Sync,
    {
        let change = IdempotentChange {
            request: by.request.clone(),
            change: Recorded { act, change },
        };
        match (self.store.write(change).await, &by.request) {
            // Its twin may have been faster, and left nothing to change.
            (Err(error @ sekali::Error::Conflict { .. }), Some(request)) => {
                self.known(request).await?.ok_or_else(|| error.into())
            }
            (done, _) => Ok(done?),
        }
    }

    /// Finds what a request came to, where it was done before.
    async fn known<T>(&self, request: &RequestKey) -> sekali::Result<Option<T>>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        let find = FindRequest {
            request: request.clone(),
            of: PhantomData,
        };
        self.store.read(find).await
    }

    /// Does what takes more than one transaction, and keeps what it came to. Where it breaks off, a repetition does what is left.
    async fn in_steps<T>(
        &self,
        by: &Actor,
        work: impl AsyncFnOnce() -> Result<T, Problem>,
    ) -> Result<T, Problem>
    where
        T: Clone + Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let Some(request) = &by.request else {
            return work().await;
        };
        let _begun = self.begin(request)?;
        if let Some(known) = self.known(request).await? {
            return Ok(known);
        }
        let end = IdempotentChange {
            request: by.request.clone(),
            change: Finished(work().await?),
        };
        Ok(self.store.write(end).await?)
    }

    /// Refuses a request that is being done, until what this returns is dropped.
    fn begin(&self, request: &RequestKey) -> Result<impl Drop + use<'_>, Problem> {
        let key = format!("{} {}", request.token_id, request.key);
        let under_way = || {
            self.under_way
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        if !under_way().insert(key.clone()) {
            let problem = "the same request is being done: ask again".into();
            return Err(sekali::Error::Conflict { problem }.into());
        }
        Ok(Begun(move || {
            under_way().remove(&key);
        }))
    }

    /// Reads the story of an event by its id, or `#` and its number.
    pub(super) async fn story(&self, id: &str, source: Option<&str>) -> Result<Story, Problem> {
        let show = ShowEvent {
            id: id.to_owned(),
            source: source.map(str::to_owned),
        };
        let mut story = self.store.read(show).await?;
        hide_in(&mut story, &self.store, &self.settings.private).await?;
        Ok(story)
    }

    /// Notes that somebody looks at what an event brought.
    pub(super) async fn note_look(&self, by: &Actor, story: &Story) -> Result<(), Problem> {
        let event = &story.event;
        let subject = format!("#{} {} of {}", event.seq, event.event_id, event.source);
        Ok(self.store.write(by.act("event.look", subject)).await?)
    }

    /// Notes that somebody looks for what events brought; not for what, since the record outlives their bodies.
    pub(super) async fn note_search(&self, by: &Actor, among: &EventFilter) -> Result<(), Problem> {
        let among = serde_json::to_string(among).unwrap_or_default();
        Ok(self.store.write(by.act("events.search", among)).await?)
    }

    /// Tells what each event of an entity changed in the rows that effects keep, and notes that somebody looks at that.
    pub(super) async fn changes(
        &self,
        by: &Actor,
        entity: &EntityHistory,
    ) -> Result<Vec<ColumnChange>, Problem> {
        let source = self.sources.get(&entity.source);
        let source = source.ok_or_else(|| Problem::not_found("source", &entity.source))?;
        let subject = format!(
            "{} {} of {}",
            entity.entity_type, entity.entity_id, entity.source
        );
        self.store.write(by.act("entity.look", subject)).await?;
        let seqs = entity.events.iter().rev().map(|event| event.seq).collect();
        let open = |body: &[u8]| without_private(body, &self.settings.private).into_owned();
        Ok(sekali::changes(&self.store, source, seqs, open).await?)
    }

    /// Gives an event another try; `force` applies one again that is finished.
    pub(super) async fn redrive_one(
        &self,
        by: &Actor,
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
            note: Some(by.note(verb)),
        };
        self.record(by, by.act(action, format!("#{seq}")), change)
            .await?;
        Ok(())
    }

    /// Gives all events that are meant another try, and tells how many those were.
    pub(super) async fn redrive_all(&self, by: &Actor, which: &Which) -> Result<usize, Problem> {
        let mut page = which.page()?;
        expect_unfinished(&mut page.filter).map_err(Problem::invalid)?;
        let subject = serde_json::to_string(&page.filter).unwrap_or_default();
        let arm = |seqs: Vec<i64>| {
            let change = Redrive {
                seqs,
                force: false,
                note: Some(by.note("redriven")),
            };
            let act = by.act("events.redrive", subject.clone());
            Recorded { act, change }
        };
        let redrive = async || Ok(redrive_all(&self.store, page, Some(arm)).await?);
        self.in_steps(by, redrive).await
    }

    /// Makes a variant an event of its own.
    pub(super) async fn accept(
        &self,
        by: &Actor,
        story: &Story,
        variant: i64,
    ) -> Result<i64, Problem> {
        let found = story
            .variants
            .iter()
            .find(|known| known.id == variant)
            .ok_or_else(|| Problem::not_found("variant", &variant.to_string()))?;
        let source = self.sources.get(&story.event.source);
        let source = source.ok_or_else(|| Problem::not_found("source", &story.event.source))?;
        let delivery = restore(&Arc::clone(source), found, &sekali::Clock::System)?;
        let subject = format!("variant {variant} of {}", story.event.event_id);
        let change = AcceptVariant {
            id: variant,
            event: Box::new(delivery),
        };
        self.record(by, by.act("variant.accept", subject), change)
            .await
    }

    /// Says that a variant is nothing to act on.
    pub(super) async fn dismiss(
        &self,
        by: &Actor,
        story: &Story,
        variant: i64,
    ) -> Result<(), Problem> {
        if !story.variants.iter().any(|known| known.id == variant) {
            return Err(Problem::not_found("variant", &variant.to_string()));
        }
        let subject = format!("variant {variant} of {}", story.event.event_id);
        let act = by.act("variant.dismiss", subject);
        self.record(by, act, DismissVariant { id: variant }).await
    }

    fn expect_destination(&self, id: &str) -> Result<(), Problem> {
        if self.config.destination.iter().any(|known| known.id == id) {
            Ok(())
        } else {
            Err(Problem::not_found("destination", id))
        }
    }

    /// Has a destination left alone.
    pub(super) async fn pause(&self, by: &Actor, id: &str) -> Result<(), Problem> {
        self.expect_destination(id)?;
        let change = PauseDestination {
            id: id.to_owned(),
            reason: by.why.clone(),
        };
        self.record(by, by.act("destination.pause", id), change)
            .await
    }

    /// Has a destination get its messages again.
    pub(super) async fn resume(&self, by: &Actor, id: &str) -> Result<(), Problem> {
        self.expect_destination(id)?;
        let change = ResumeDestination { id: id.to_owned() };
        self.record(by, by.act("destination.resume", id), change)
            .await?;
        Ok(())
    }

    /// Has the messages of a destination that were given up sent anew, and tells how many those were.
    pub(super) async fn redrive_messages(&self, by: &Actor, id: &str) -> Result<usize, Problem> {
        self.expect_destination(id)?;
        let redrive = async || {
            let (mut count, mut after) = (0, 0);
            loop {
                let list = ListMessages {
                    destination: id.to_owned(),
                    dead: true,
                    after,
                    limit: AT_ONCE,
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
                let act = by.act("messages.redrive", id);
                count += self.store.write(Recorded { act, change }).await?;
            }
        };
        self.in_steps(by, redrive).await
    }

    /// Sends a message to a destination, beside everything that waits, to see that it arrives.
    pub(super) async fn try_out(&self, by: &Actor, id: &str) -> Result<TestDelivery, Problem> {
        self.expect_destination(id)?;
        let tried = async || {
            self.store.write(by.act("destination.test", id)).await?;
            try_out(&self.destinations, id)
                .await
                .map_err(|error| Problem::invalid(format!("{error:#}")))
        };
        self.in_steps(by, tried).await
    }
}
