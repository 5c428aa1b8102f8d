//! Admits the objects that are the provider's own events, as a Midtrans status is.
//!
//! Such an object has the id that its webhook would have had. So it may run everything: the inbox's key makes the webhook a duplicate.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::Result;
use sekali_engine::store::IsStored;
use sekali_model::reason::Outcome;
use sekali_status::findings::sent::ReadSent;
use tokio::time::{Instant, sleep};

use super::plan::Planned;
use super::run::Run;
use super::store::{ReadBodies, ReadUnprocessed};
use super::{Difference, DifferenceKind};
use crate::api::envelope::{FetchedObject, SourceObjectKind, delivery, to_store};
use crate::api::item::ResponseItem;
use crate::reconcile::store::AdmitListed;

/// How long a run waits for a server to apply the events that it has found.
const SERVER_WAIT: Duration = Duration::from_secs(3);

impl Run<'_> {
    /// Finds the objects that are events of the provider, and have never come. A run that writes admits them.
    pub(super) async fn take_own_events(&mut self, objects: &mut [Planned]) -> Result<()> {
        let scope = &self.options.scope;
        let is_narrowed = scope.missing_only || !scope.columns.is_empty();
        let is_from_api = self.reader.is_some();
        if self.source.objects.own_events.is_none() || is_narrowed || !is_from_api {
            return Ok(());
        }
        // Only the user can say from when no earlier handler has applied them.
        let Some(start) = self.importer.reconcile.start else {
            return Ok(());
        };
        let safe_from_ms = Some(start.as_millisecond()).max(self.pruned_until_ms);

        let mut seqs = Vec::new();
        for object in objects {
            let is_wanted = self.source.forward().is_some()
                || self.source.effects_for(&object.types[0]).next().is_some();
            if is_wanted && object.read.earliest_ms() >= safe_from_ms {
                seqs.extend(self.take_own_event(object).await?);
            }
        }
        self.wait_for_server(seqs).await
    }

    /// Reports or admits one object's event if the inbox lacks it. Returns its number if it was admitted.
    async fn take_own_event(&mut self, object: &mut Planned) -> Result<Option<i64>> {
        let Ok(event) = object.read.own_event() else {
            return Ok(None);
        };
        if self
            .store
            .read(IsStored::of(&self.source.sender, &event))
            .await?
        {
            return Ok(None);
        }

        object.is_own_event = true;
        let missing = Difference::of(DifferenceKind::EventMissing, &object.read)
            .because(format!("no {} was received", event.event_type));
        if !self.options.write {
            // A schedule would alert, so it first gives the webhook time to arrive.
            if self.turn.is_scheduled && self.doubt(object) {
                object.stop();
            } else {
                object.found.push(missing);
            }
            return Ok(None);
        }

        object.stop();
        let admit = AdmitListed(to_store(self.source, [event], self.store));
        let receipt = self.store.write(admit).await?.remove(0);
        if receipt.outcome != Outcome::Accepted {
            return Ok(None);
        }
        self.state.report.stored += 1;
        self.found(Difference {
            written: true,
            ..missing
        });
        Ok(receipt.seq)
    }

    async fn wait_for_server(&self, mut seqs: Vec<i64>) -> Result<()> {
        let deadline = Instant::now() + SERVER_WAIT;
        while !seqs.is_empty() && Instant::now() < deadline {
            sleep(Duration::from_millis(50)).await;
            let left = self.store.read(ReadUnprocessed(seqs)).await?;
            seqs = left
                .into_iter()
                .filter(|(_, (status, _))| status.is_pending())
                .map(|(seq, _)| seq)
                .collect();
        }
        Ok(())
    }

    /// Lists the ids of an order's payment attempts that events have shown, and that have not failed.
    ///
    /// Asked for an order, the API shows only one attempt.
    ///
    /// Example: a buyer opens a bank transfer and then an e-wallet, and pays the transfer. That notification is lost, and the
    /// e-wallet expires. The order's answer shows the e-wallet, and only the transfer's own id shows the payment.
    pub(super) async fn open_attempts(
        &self,
        kind: &Arc<SourceObjectKind>,
        id: &str,
        tenant: &str,
    ) -> Result<BTreeSet<String>> {
        let own_events = self.source.objects.own_events.as_ref();
        let Some((attempt_at, failed_types)) =
            own_events.and_then(|own| Some((own.attempt.as_ref()?, &own.failed_types)))
        else {
            return Ok(BTreeSet::new());
        };
        let event = FetchedObject::only_id(kind, id, tenant).any_event().ok();
        let entity = event.and_then(|event| delivery(self.source, event, self.store).entity());

        let mut events = self
            .store
            .read(ReadSent(Vec::from_iter(entity)))
            .await?
            .concat();
        events.retain(|event| !event.was_refused);
        let seqs = events.iter().map(|event| event.seq).collect();
        let bodies = self.store.read(ReadBodies(seqs)).await?;

        let mut open = BTreeSet::new();
        let mut failed = BTreeSet::new();
        for event in &events {
            let body = bodies
                .get(&event.seq)
                .and_then(|body| ResponseItem::parse(body));
            let attempt = body
                .and_then(|body| body.at(attempt_at))
                .map(ResponseItem::text);
            if failed_types.contains(&event.event_type) {
                failed.extend(attempt);
            } else {
                open.extend(attempt);
            }
        }
        Ok(&open - &failed)
    }
}
