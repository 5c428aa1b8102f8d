//! Creates an event for each fact about the object that a bare notice names.
//! A fact has the same id in every read, so admission stores it only once.
//!
//! Example: a payment of 10.00 is first read after a refund of 4.00.
//! That gives `ID:paid`, and then `ID:refunded:4.00`.

use std::sync::PoisonError;
use std::time::Duration;

use sekali_db::error::Result;
use sekali_engine::admit::identify::{ObjectEvent, ObjectPurpose};
use sekali_engine::apply::side_paths::fetcher::FetchResult;
use sekali_engine::store::IsStored;
use sekali_model::event::NewEvent;
use sekali_sources::objects::BareNotices;
use sekali_status::findings::sent::ReadSent;
use sekali_verify::Settings;
use tokio::time::{Instant, sleep_until};

use super::{ClaimedNotices, ObjectFetch, admitted, erased, not_read};
use crate::api::envelope::{FetchedObject, delivery};
use crate::api::item::ResponseItem;
use crate::api::objects::ObjectAnswer;
use crate::api::received::count_showing;
use crate::api::state::ReadPruned;

/// The minimum time between two reads of one object.
/// The notices that come meanwhile share the next read.
const READ_AGAIN_AFTER: Duration = Duration::from_millis(250);
/// How often a signed notice is tried before its id counts as unknown.
/// A notice can arrive before the API has its object.
const ATTEMPTS_IF_SIGNED: i64 = 4;

impl ObjectFetch<'_> {
    pub(super) async fn bare(
        &mut self,
        bare: &BareNotices,
        notices: &ClaimedNotices<'_>,
    ) -> Result<Vec<FetchResult>> {
        let id = &notices[0].1.id;
        sleep_until(self.take_turn(id)).await;
        let outcome = match self.reader.one(&self.kind, id).await? {
            ObjectAnswer::Found(reads) => self.admit_facts(&reads[0]).await?,
            ObjectAnswer::Unknown => FetchResult::Unknown,
            ObjectAnswer::Refused(status, error) => not_read(status, &error),
        };

        let attempts = ATTEMPTS_IF_SIGNED.min(self.source.retry.max_attempts.into());
        let outcomes = notices.iter().map(|(event, _)| match &outcome {
            FetchResult::Unknown if !bare.unsigned && event.attempt < attempts => {
                FetchResult::Unconfirmed("the API does not know its object yet".to_owned())
            }
            outcome => outcome.clone(),
        });
        Ok(outcomes.collect())
    }

    /// Reserves the next time at which an object may be read.
    fn take_turn(&self, id: &str) -> Instant {
        let mut turns = self
            .fetcher
            .turns
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        turns.retain(|_, next| *next > now);
        let next = turns.entry(id.to_owned()).or_insert(now);
        std::mem::replace(next, *next + READ_AGAIN_AFTER)
    }

    /// Returns whether an object was paid before `reconcile.start`.
    ///
    /// A payment without a time counts from its object's creation, unless an earlier read has found
    /// the object unpaid.
    async fn was_paid_before_start(&self, read: &FetchedObject, event: &NewEvent) -> Result<bool> {
        let seems_older = read.paid_ms() < self.fetcher.start_ms;
        if !seems_older || read.paid_ms() != read.created_ms() {
            return Ok(seems_older);
        }

        let entity = delivery(&read.kind.source, event.clone(), self.store).entity();
        let sent = self.store.read(ReadSent(Vec::from_iter(entity))).await?;
        let usable = sent.iter().flatten().filter(|event| !event.was_refused);
        let seqs = usable.map(|event| event.seq).collect();
        // A notice from before `fetch` was switched on shows no state at all.
        let is_unpaid = |item: ResponseItem<'_>| {
            self.kind.states(item).next().is_some() && self.kind.paid_state(item).is_none()
        };
        Ok(count_showing(self.store, &self.kind.object, seqs, is_unpaid).await? == 0)
    }

    /// Admits the object's facts that are new, oldest first. If none of them writes rows, the
    /// object itself is imported. If there are none, the object may have changed back.
    async fn admit_facts(&self, read: &FetchedObject) -> Result<FetchResult> {
        let pruned_ms = self.store.read(ReadPruned(self.source.id.clone())).await?;
        let may_be_pruned = read.earliest_ms() < pruned_ms;
        let expand =
            |template: Option<&String>| read.item().expand(template?, &Settings::default());

        let mut events = Vec::new();
        let mut may_skip_reversal = false;
        for (read_at, state) in (read.at_ns..).zip(self.kind.states(read.item()).rev()) {
            let Some((id, event_type)) =
                expand(state.fact.as_ref()).zip(expand(state.types.first()))
            else {
                continue;
            };

            let description = ObjectEvent {
                purpose: ObjectPurpose::Fact,
                event_id: Some(id),
                read_at_ns: read_at,
                ..read.as_import(&event_type)
            };
            let event = match read.event(&description, read.at_ns, None) {
                Ok(event) if self.is_erased(&event, read.created_ms()).await? => {
                    return Ok(erased());
                }
                Ok(event) => event,
                Err(problem) => return Ok(FetchResult::Refused(problem)),
            };

            let was_paid_before =
                !state.paid_at.is_empty() && self.was_paid_before_start(read, &event).await?;
            if was_paid_before
                || self
                    .store
                    .read(IsStored::of(&self.source.sender, &event))
                    .await?
            {
                continue;
            }

            // The fact may have been applied and pruned, and admission would then apply it twice.
            // So it is left out. If it has an amount, as a refund does, an operator has to check
            // it.
            if may_be_pruned {
                may_skip_reversal |= state.total.is_some();
            } else {
                events.push(event);
            }
        }

        let types = self.admit(events).await?;
        if types.iter().any(|event_type| {
            self.source
                .importing_effects()
                .any(|effect| effect.matches(event_type))
        }) {
            return Ok(admitted(&types));
        }

        let changed_back = if types.is_empty() {
            self.admit_changed_back(read, pruned_ms).await?
        } else {
            None
        };
        let outcome = match changed_back {
            Some(outcome) => outcome,
            None => self.write_rows(read).await?,
        };
        if may_skip_reversal {
            let problem = "its payment is older than retention.keys, so Sekali cannot tell whether \
                           this refund or chargeback was applied before; it has reached only rows \
                           and `latest` handlers, so check the other effects by hand";
            return Ok(FetchResult::Refused(problem.to_owned()));
        }
        Ok(match outcome {
            FetchResult::Done(_) if !types.is_empty() => admitted(&types),
            outcome => outcome,
        })
    }
}
