//! Keeps an import from hiding a payment that was never handled.
//!
//! If an import wrote `paid`, the row would look right while the buyer has no credits. So such an object is not written. If it is the
//! provider's own event, as at Midtrans, it runs everything. Otherwise its event must come from the provider or its log.

use std::collections::BTreeSet;
use std::time::Duration;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::sources::effect::Effect;
use sekali_engine::store::IsStored;
use sekali_model::error::chain;
use sekali_model::handled::Registration;
use sekali_model::pattern::matches_pattern;
use sekali_model::reason::Outcome;
use sekali_status::findings::unhandled::{IsDismissed, ReadSent, SaveUnhandled, SentEvent};
use sekali_status::handlers::registrations;
use tokio::time::{Instant, sleep};

use super::plan::{Planned, left_out};
use super::run::Run;
use super::store::ReadUnprocessed;
use super::{Difference, DifferenceKind, Importer};
use crate::api::envelope::{delivery, to_store};
use crate::api::received::count_showing;
use crate::api::state::ReadPruned;
use crate::reconcile::RunOptions;
use crate::reconcile::store::{AdmitListed, FindOldest};

/// How long a run waits for a server to apply the events that it has found.
const SERVER_WAIT: Duration = Duration::from_secs(3);

/// What a run knows about which payments are the source's to handle. Times are in milliseconds UTC.
pub(super) struct Payments {
    /// `reconcile.start`.
    start: Option<i64>,
    /// The time of the oldest webhook, once it is known.
    oldest: Option<i64>,
    /// The events of earlier payments may be pruned.
    pruned_until: Option<i64>,
    handlers: Vec<(String, Registration)>,
    /// The earliest payment that was never handled.
    earliest_unhandled: Option<i64>,
}

impl Payments {
    pub(super) async fn new(importer: &Importer, store: &Store) -> Result<Self> {
        Ok(Self {
            start: importer
                .reconcile
                .start
                .map(jiff::Timestamp::as_millisecond),
            oldest: None,
            pruned_until: store.read(ReadPruned(importer.source.id.clone())).await?,
            handlers: registrations(store, &importer.source).await?,
            earliest_unhandled: None,
        })
    }

    /// An application that has never listed its handlers may have one for any type.
    fn acts_on(&self, effect: &Effect, event_type: &str) -> bool {
        let mut own = self
            .handlers
            .iter()
            .filter(|(to, _)| effect.destination() == Some(to))
            .peekable();
        own.peek().is_none()
            || own.any(|(_, handler)| {
                handler
                    .types
                    .iter()
                    .any(|pattern| matches_pattern(pattern, event_type))
            })
    }

    /// Lists the types that would report an object's payment to something that an import leaves out.
    fn awaited_types<'o>(&self, object: &'o Planned) -> Vec<&'o String> {
        let kind = &object.read.kind;
        let is_awaited = |own: &&String| {
            kind.source.forward().is_some()
                || left_out(&kind.source, own).any(|effect| self.acts_on(effect, own))
        };
        let (paid, mut others): (Vec<_>, Vec<_>) = object
            .types
            .iter()
            .filter(is_awaited)
            .partition(|own| kind.object.paid_types().any(|paid| paid == *own));
        others.retain(|own| own.ends_with("updated"));
        if paid.is_empty() { others } else { paid }
    }
}

impl Run<'_> {
    /// Finds the objects that are events of the provider, and have never come. A run that writes admits them.
    pub(super) async fn take_own_events(&mut self, objects: Vec<Planned>) -> Result<Vec<Planned>> {
        let scope = &self.options.scope;
        if self.source.objects.own_events.is_none()
            || self.payments.start.is_none()
            || self.reader.is_none()
            || scope.missing_only
            || !scope.columns.is_empty()
        {
            return Ok(objects);
        }
        let mut others = Vec::new();
        let mut seqs = Vec::new();
        for mut object in objects {
            let is_wanted = self.source.forward().is_some()
                || self.source.effects_for(&object.types[0]).next().is_some();
            let is_recent =
                object.read.earliest_ms() >= self.payments.start.max(self.payments.pruned_until);
            let (true, Ok(event)) = (is_wanted && is_recent, object.read.own_event()) else {
                others.push(object);
                continue;
            };
            let missing = Difference::of(DifferenceKind::EventMissing, &object.read)
                .because(format!("no {} was received", event.event_type));
            if self
                .store
                .read(IsStored::of(&self.source.sender, &event))
                .await?
            {
                others.push(object);
            } else if self.options.write {
                let receipts = self
                    .store
                    .write(AdmitListed(to_store(self.source, [event], self.store)))
                    .await?;
                if receipts[0].outcome == Outcome::Accepted {
                    seqs.extend(receipts[0].seq);
                    self.state.report.stored += 1;
                    self.found(Difference {
                        written: true,
                        ..missing
                    });
                }
                object.stop();
                object.is_own_event = true;
                others.push(object);
            } else if !(self.turn.is_scheduled && self.doubt(&object)) {
                object.found.push(missing);
                object.is_own_event = true;
                others.push(object);
            }
        }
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
        Ok(others)
    }

    /// Reports and stops the objects that became paid after the source's start, although no event has said so.
    pub(super) async fn hold_unhandled(&mut self, objects: &mut [Planned]) -> Result<()> {
        let mut paid = Vec::new();
        for object in &*objects {
            let awaited = self.payments.awaited_types(object);
            // The event of a refund does not make up for that of the payment.
            let reports_itself = object.is_own_event && awaited.contains(&&object.types[0]);
            if !awaited.is_empty()
                && !reports_itself
                && let Some(at) = object.read.paid_ms()
                && let Some(entity) =
                    delivery(self.source, object.event.clone(), self.store).entity()
            {
                paid.push((object, at, entity));
            }
        }
        let Some(earliest) = paid.iter().map(|(_, at, _)| *at).min() else {
            return Ok(());
        };
        let start = self.start_of_payments(earliest).await?;

        let sent = self
            .store
            .read(ReadSent(
                paid.iter().map(|(.., entity)| entity.clone()).collect(),
            ))
            .await?;
        let mut held = BTreeSet::new();
        for ((object, at, entity), sent) in paid.into_iter().zip(sent) {
            if self.reports_payment(object, &sent).await?
                || (at < start && !self.is_due_anyway(object, &sent).await?)
                || self.store.read(IsDismissed(entity.clone())).await?
            {
                continue;
            }
            held.insert(object.ordinal);
            self.payments.earliest_unhandled = self
                .payments
                .earliest_unhandled
                .into_iter()
                .chain([at])
                .min();
            if !self.doubt(object) {
                let awaited =
                    Vec::from_iter(self.payments.awaited_types(object).into_iter().cloned());
                let problem = format!("no {} has reported it", awaited.join(" or "));
                let after_seq = sent.iter().map(|event| event.seq).max().unwrap_or(0);
                self.store
                    .write(SaveUnhandled {
                        entity,
                        after_seq,
                        awaited,
                    })
                    .await?;
                self.found(
                    Difference::of(DifferenceKind::Unhandled, &object.read).because(problem),
                );
            }
        }
        objects
            .iter_mut()
            .filter(|object| held.contains(&object.ordinal))
            .for_each(Planned::stop);
        Ok(())
    }

    /// Returns from when payments were the source's to handle. Any time before `earliest` is as good as that one.
    async fn start_of_payments(&mut self, earliest: i64) -> Result<i64> {
        let mut start = self.payments.start.or(self.payments.oldest);
        if start.is_none() {
            start = self
                .store
                .read(FindOldest {
                    source: self.source.id.clone(),
                    since_ms: earliest,
                })
                .await?;
            // Without any webhook, the source starts now.
            start = start.or(Some(self.state.report.began_at));
            self.payments.oldest = start.filter(|at| *at >= earliest);
        }
        Ok(start.max(self.payments.pruned_until).unwrap_or(i64::MAX))
    }

    /// Returns whether a payment that seems older than the source is still the source's to handle.
    async fn is_due_anyway(&self, object: &Planned, sent: &[SentEvent]) -> Result<bool> {
        // An unfinished row that no effect of an import finishes would wait for ever.
        if self.is_for_unfinished && object.passes.is_empty() {
            return Ok(true);
        }
        let has_no_time = object.read.paid_ms() == object.read.created_ms();
        Ok(has_no_time && self.count_unpaid(object, &Vec::from_iter(sent)).await? > 0)
    }

    async fn reports_payment(&self, object: &Planned, sent: &[SentEvent]) -> Result<bool> {
        let kind = &object.read.kind;
        let awaited = self.payments.awaited_types(object);
        let sent = Vec::from_iter(
            sent.iter()
                .filter(|event| awaited.contains(&&event.event_type)),
        );
        if sent
            .iter()
            .any(|event| kind.object.proves_payment(&event.event_type))
        {
            return Ok(true);
        }
        // A checkout is completed before a bank transfer has paid it.
        Ok(self.count_unpaid(object, &sent).await? < sent.len())
    }

    /// Counts the events in which an object is not paid yet. Any of them shows that it was paid in Sekali's time.
    async fn count_unpaid(&self, object: &Planned, sent: &[&SentEvent]) -> Result<usize> {
        let kind = &object.read.kind;
        let seqs = sent.iter().map(|event| event.seq).collect();
        count_showing(self.store, &kind.object, seqs, |item| {
            kind.paid_state(item).is_none()
        })
        .await
    }

    /// Counts the events that the provider's log has and the inbox lacks, from the earliest unhandled payment on.
    ///
    /// It never fills them in. That would run ledgers and handlers, also for the events that an earlier handler has applied.
    pub(super) async fn look_for_missing_events(&mut self) {
        const MARGIN_MS: i64 = 60_000;
        let (Some(reconciler), Some(earliest)) =
            (&self.importer.reconciler, self.payments.earliest_unhandled)
        else {
            return;
        };

        let options = RunOptions {
            since_ms: earliest - MARGIN_MS,
            ..RunOptions::default()
        };
        let report = &mut self.state.report;
        match Box::pin(reconciler.run(self.store, &options, &|_| {})).await {
            Ok(log) => {
                let missing = log.missing.iter().filter(|event| event.is_open());
                report.missing_events = missing.clone().count() as u64;
                report.missing_since = missing.map(|event| event.listed_at).min();
            }
            Err(error) => report.skip("the provider's log", &chain(&error)),
        }
    }
}
