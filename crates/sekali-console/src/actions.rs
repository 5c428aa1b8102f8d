//! The actions of console and API users. Each change commits together with its audit log entry.

use std::sync::{Arc, PoisonError};

use sekali_access::Person;
use sekali_access::actor::Actor;
use sekali_access::idempotency::{Finished, IdempotentChange, RequestKey};
use sekali_db::error::Error;
use sekali_engine::store::{EventFilter, VariantRow};
use sekali_repair::corrections::DismissVariant;
use sekali_repair::refusals::AdmittedAll;
use sekali_repair::replays::check_effect_names;
use sekali_repair::{actions, refusals};
use sekali_sources::Source;
use sekali_sources::outbox::Destination;
use sekali_status::display::body::{pretty, without_private};
use sekali_status::reports::{
    ColumnChange, EntityHistory, EventHistory, EventRow, ReplayPreview, ShowEvent,
};
use sekali_status::test_delivery::TestDelivery;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::auth::expect_content;
use super::problem::Problem;
use super::state::ConsoleState;

/// Runs a closure when dropped.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}

impl ConsoleState {
    /// Runs work that takes several transactions.
    /// If the request has an idempotency key, the result is stored under that key.
    ///
    /// The result is stored last. So if the work is interrupted, a repeat of the request finds no
    /// result and does the rest.
    pub(super) async fn in_steps<T>(
        &self,
        actor: &Actor,
        work: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem>
    where
        T: Clone + Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let Some(request) = &actor.request else {
            return work.await;
        };

        let _guard = self.begin(request)?;
        if let Some(known) = actor.stored_result(&self.store).await? {
            return Ok(known);
        }

        let end = IdempotentChange {
            request: actor.request.clone(),
            change: Finished(work.await?),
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
            return Err(Error::Conflict { problem }.into());
        }
        Ok(OnDrop(move || {
            in_flight().remove(&key);
        }))
    }

    /// Reads an event's history. `id` is the event id, or `#` and the sequence number.
    pub(super) async fn event_history(
        &self,
        person: &Person,
        id: &str,
        source: Option<&str>,
    ) -> Result<EventHistory, Problem> {
        let show = ShowEvent {
            id: id.to_owned(),
            source: source.map(str::to_owned),
        };
        let mut history = self.store.read(show).await?;
        let audience = self.audience(person);
        audience.redact_history(&mut history, &self.store).await?;
        Ok(history)
    }

    /// Formats a body for display, with the source's secret and the private values hidden.
    pub(super) fn shown_body(&self, source: &str, body: &[u8]) -> String {
        pretty(
            &self.sources.hide_secret(source, body),
            &self.settings.private,
        )
    }

    /// Returns a body without the source's secret and the private values.
    pub(super) fn redacted_body(&self, source: &str, body: &[u8]) -> Vec<u8> {
        let body = self.sources.hide_secret(source, body);
        without_private(&body, &self.settings.private).into_owned()
    }

    /// Fails unless a user may view an event's bodies, and records the view in the audit log.
    pub(super) async fn audit_body_view(
        &self,
        actor: &Actor,
        history: &EventHistory,
    ) -> Result<(), Problem> {
        expect_content(&actor.person)?;
        let event = &history.event;
        let subject = format!("#{} {} of {}", event.seq, event.event_id, event.source);
        Ok(actor.record(&self.store, "event.look", &subject).await?)
    }

    /// Records a body search in the audit log.
    /// The search text is omitted, because the log outlives the bodies.
    pub(super) async fn audit_search(
        &self,
        actor: &Actor,
        filter: &EventFilter,
    ) -> Result<(), Problem> {
        let filter = serde_json::to_string(filter).unwrap_or_default();
        Ok(actor.record(&self.store, "events.search", &filter).await?)
    }

    /// Returns the columns that each event of an entity changed, and records the access in the
    /// audit log.
    pub(super) async fn changes(
        &self,
        actor: &Actor,
        entity: &EntityHistory,
    ) -> Result<Vec<ColumnChange>, Problem> {
        expect_content(&actor.person)?;
        let source = self.expect_source(&entity.source)?;

        let subject = format!(
            "{} {} of {}",
            entity.entity_type, entity.entity_id, entity.source
        );
        actor.record(&self.store, "entity.look", &subject).await?;

        let seqs = entity.events.iter().rev().map(|event| event.seq).collect();
        let redact = |body: &[u8]| self.redacted_body(&source.id, body);
        Ok(sekali_status::reports::changes(&self.store, source, seqs, redact).await?)
    }

    /// Retries the failed parts of one event.
    pub(super) async fn redrive_one(&self, actor: &Actor, event: &EventRow) -> Result<(), Problem> {
        if sekali_repair::bulk::is_unusable(event) {
            actions::readmit_event(&self.store, actor, &self.sources, event.seq).await?;
        } else {
            let note = Some(actor.note("redriven"));
            actions::retry_events(&self.store, actor, vec![event.seq], note).await?;
        }
        Ok(())
    }

    /// Dismisses a dead letter.
    pub(super) async fn dismiss_event(&self, actor: &Actor, seq: i64) -> Result<(), Problem> {
        if actor.why.as_deref().is_none_or(|why| why.trim().is_empty()) {
            return Err(Problem::invalid("why: a reason is needed"));
        }
        Ok(actions::dismiss_event(&self.store, actor, seq).await?)
    }

    /// Admits a request that was refused and kept, and returns the sequence numbers of its events.
    pub(super) async fn admit_kept(&self, actor: &Actor, id: i64) -> Result<Vec<i64>, Problem> {
        let public_url = self.settings.public_url.as_deref();
        Ok(refusals::admit(&self.store, actor, &self.sources, public_url, id).await?)
    }

    /// Admits every kept request that verifies, of one source or of all.
    pub(super) async fn admit_all(
        &self,
        actor: &Actor,
        source: Option<String>,
    ) -> Result<AdmittedAll, Problem> {
        let public_url = self.settings.public_url.as_deref();
        let admit = refusals::admit_all(&self.store, actor, &self.sources, public_url, source);
        self.in_steps(actor, async { Ok(admit.await?) }).await
    }

    /// Stores a variant as a separate event, and returns its sequence number.
    /// With `effects`, only those run for it.
    pub(super) async fn accept(
        &self,
        actor: &Actor,
        history: &EventHistory,
        variant: i64,
        effects: Option<Vec<String>>,
    ) -> Result<i64, Problem> {
        let variant = find_variant(history, variant)?;
        let event = &history.event;
        let source = self.expect_source(&event.source)?;
        let names = effects.as_deref().unwrap_or_default();
        check_effect_names(&self.sources, Some(&event.source), names)?;
        let accepted =
            actions::accept_variant(&self.store, actor, source, event, variant, effects).await?;
        Ok(accepted.seq)
    }

    /// Lists what a variant would run if it were accepted.
    pub(super) fn preview_variant(
        &self,
        history: &EventHistory,
        variant: i64,
    ) -> Result<ReplayPreview, Problem> {
        let source = self.expect_source(&history.event.source)?;
        Ok(actions::preview_variant(
            source,
            find_variant(history, variant)?,
        )?)
    }

    /// Returns the source with this id, or fails if it is not configured.
    pub(super) fn expect_source(&self, id: &str) -> Result<&Arc<Source>, Problem> {
        self.sources
            .get(id)
            .ok_or_else(|| Problem::not_found("source", id))
    }

    /// Marks a variant as needing no action.
    pub(super) async fn dismiss(
        &self,
        actor: &Actor,
        history: &EventHistory,
        variant: i64,
    ) -> Result<(), Problem> {
        let id = find_variant(history, variant)?.id;
        let subject = format!("variant {id} of {}", history.event.event_id);
        Ok(actor
            .commit(
                &self.store,
                "variant.dismiss",
                &subject,
                DismissVariant { id },
            )
            .await?)
    }

    /// Returns the destination with this id, or fails if it is not configured.
    pub(super) fn expect_destination(&self, id: &str) -> Result<&Destination, Problem> {
        self.destinations
            .iter()
            .find(|known| *known.id == *id)
            .ok_or_else(|| Problem::not_found("destination", id))
    }

    /// Pauses delivery to a destination.
    pub(super) async fn pause(&self, actor: &Actor, id: &str) -> Result<(), Problem> {
        self.expect_destination(id)?;
        Ok(actions::pause_destination(&self.store, actor, id).await?)
    }

    /// Resumes delivery to a destination.
    pub(super) async fn resume(&self, actor: &Actor, id: &str) -> Result<(), Problem> {
        self.expect_destination(id)?;
        Ok(actions::resume_destination(&self.store, actor, id).await?)
    }

    /// Sends a test message to a destination, bypassing its queue.
    pub(super) async fn send_test(&self, actor: &Actor, id: &str) -> Result<TestDelivery, Problem> {
        let destination = self.expect_destination(id)?;
        let send = async {
            actor.record(&self.store, "destination.test", id).await?;
            TestDelivery::send(destination)
                .await
                .map_err(|error| Problem::invalid(error.to_string()))
        };
        self.in_steps(actor, send).await
    }
}

fn find_variant(history: &EventHistory, id: i64) -> Result<&VariantRow, Problem> {
    history
        .variants
        .iter()
        .find(|variant| variant.id == id)
        .ok_or_else(|| Problem::not_found("variant", &id.to_string()))
}
