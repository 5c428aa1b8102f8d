//! Rounds of transactions over the events that are held, until each is applied, failed or somebody else's.
use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::fail::Failed;
use super::forward::CALLS_AT_ONCE;
use super::prepare::Prepared;
use super::schedule::{Round, Schedule};
use super::transaction::{Applied, Apply, EventOutcome};
use super::writes::blame_deferred_constraint;
use super::{Worker, settled, source_of};
use crate::model::error::{Error, Failure};
use crate::model::event::{Answered, ClaimedEvent};
use crate::model::observer::Settled;
use crate::model::reason::Reason;
use crate::queue::claims::{ERROR_BACKOFF, held};
use crate::queue::wake::Wake;
use crate::sources::effect::Effect;
use crate::store::{Leases, ReadLeasedEvents};

/// How a transaction ended.
enum Ending {
    Applied(Applied),
    /// Several events were rolled back, and some of them may be innocent.
    FailedTogether(Error),
    FailedAlone(Failure),
    LeaseLost,
    StoreDown(Error),
}

impl Ending {
    fn of(result: Result<Applied, Error>, events: usize) -> Self {
        match result.map_err(blame_deferred_constraint) {
            Ok(applied) => Self::Applied(applied),
            Err(
                error @ (Error::Effect { .. } | Error::Together { .. } | Error::LostLease { .. }),
            ) if events > 1 => Self::FailedTogether(error),
            Err(Error::Effect { failure, .. } | Error::Together { failure, .. }) => {
                Self::FailedAlone(failure)
            }
            Err(Error::LostLease { .. }) => Self::LeaseLost,
            Err(error) => Self::StoreDown(error),
        }
    }
}

impl Worker {
    /// Applies events, as many in a transaction as can be done in a moment. Where effects take much longer than they lately did,
    /// what is left waits for its next turn.
    pub(super) async fn apply(&self, events: &Arc<[Prepared]>, taken: &Mutex<Leases>) {
        let mut schedule = Schedule::new(events);
        while let Some(round) = schedule.next(&self.claims, taken) {
            let (batch, began) = (&events[round.range.clone()], Instant::now());
            let transaction = self.transaction(events, &round, held(taken).clone());
            let result = self.claims.store.write(transaction).await;
            let took = began.elapsed();
            match Ending::of(result, batch.len()) {
                Ending::Applied(applied) => {
                    let finished = applied.done.len() + applied.rolled_back.len();
                    self.took(&batch[..finished], applied.took);
                    self.finish(batch, &applied, taken).await;
                    schedule.advance(finished, applied.took);
                }
                Ending::FailedTogether(error) => {
                    self.claims.observer.rolled_back(batch.len());
                    self.claims
                        .scheduler
                        .took(batch.iter().map(source_of), took);
                    schedule.isolate(round, &error);
                }
                Ending::FailedAlone(failure) => {
                    self.claims
                        .scheduler
                        .took(batch.iter().map(source_of), took);
                    self.effects_failed(&batch[0], taken, (&failure, took))
                        .await;
                    schedule.advance(1, took);
                }
                Ending::LeaseLost => {
                    self.let_go(&batch[0].event, taken).await;
                    schedule.advance(1, Duration::ZERO);
                }
                Ending::StoreDown(error) => return self.rest_after(batch, taken, &error).await,
            }
        }
    }

    /// Notes how long the effects of events took, with the calls of applications before them.
    fn took(&self, done: &[Prepared], took: Duration) {
        let called: Duration = done.iter().map(|prepared| prepared.took).sum();
        let took = took + called / CALLS_AT_ONCE;
        self.claims.scheduler.took(done.iter().map(source_of), took);
    }

    /// Records an event whose effects failed, and keeps its source away from others for a while.
    async fn effects_failed(
        &self,
        prepared: &Prepared,
        taken: &Mutex<Leases>,
        (failure, took): (&Failure, Duration),
    ) {
        self.claims.scheduler.failed(source_of(prepared));
        self.fail(&prepared.event, taken, Failed { failure, took })
            .await;
    }

    /// Lets go of an event that was taken over, and of whatever else was: a parcel is taken over with all that is in it.
    pub(super) async fn let_go(&self, event: &ClaimedEvent, taken: &Mutex<Leases>) {
        tracing::warn!(
            target: "sekali::worker::rounds", source = event.source,
            event_id = event.position.event_id,
            entity_id = event.entity_id,
            event_type = event.event_type,
            "the event was taken over by another worker; nothing of this attempt is kept"
        );
        if let Err(error) = self
            .claims
            .read(taken, |taken| ReadLeasedEvents { taken })
            .await
        {
            self.claims
                .store_failed("read what is still claimed", &error);
        }
        // Where it seems to be held all the same, its lease runs out by itself.
        held(taken).forget(event.seq);
    }

    fn transaction(&self, events: &Arc<[Prepared]>, round: &Round, taken: Leases) -> Apply {
        let range = round.range.clone();
        let longest = events[range.clone()]
            .iter()
            .flat_map(|prepared| &prepared.source.effects)
            .filter_map(Effect::timeout)
            .max();
        let only = (range.len() == 1).then(|| &events[range.start]);
        let is_last_try = only
            .is_some_and(|only| only.event.attempt >= i64::from(only.source.retry.max_attempts));
        let budget = if self.claims.store.is_alone() {
            self.claims.limits.apply_budget
        } else {
            self.claims.limits.lease / 3
        };
        Apply {
            events: events.clone(),
            range,
            taken,
            uses_savepoints: round.has_savepoints,
            budget,
            effects_within: self.claims.scheduler.longest(),
            lease_ms: self.claims.lease_ms(),
            effect_timeout: self.claims.limits.effect_timeout,
            longest_effect: longest
                .unwrap_or_default()
                .max(self.claims.limits.effect_timeout),
            in_order: self.in_order.clone(),
            gives_way_after: if is_last_try {
                // Deliveries wait longer for it, once, or it could never be applied under steady load.
                self.claims.limits.effect_timeout / 4
            } else {
                self.claims.limits.apply_budget
            },
        }
    }

    /// Lets go of what was applied, reports it, and has messages looked for where something is handed on. What was undone is
    /// recorded as failed.
    async fn finish(&self, events: &[Prepared], applied: &Applied, taken: &Mutex<Leases>) {
        self.claims.observer.applied_batch(applied.done.len());
        let done = applied.done.iter();
        let done: HashSet<i64> = done.map(|done| events[done.index].event.seq).collect();
        held(taken).finish(|seq| done.contains(&seq));
        for done in &applied.done {
            let settlement = &done.settlement;
            let answer = applied
                .answers
                .iter()
                .find(|(seq, _)| *seq == settlement.seq);
            held(taken).note(settlement.seq, || Answered {
                status: settlement.status,
                reason: settlement.reason,
                answer: answer.map(|(_, answer)| answer.clone()),
            });
        }
        for problem in &applied.unmade {
            tracing::error!(target: "sekali::worker::rounds", problem, "a message was given up before it was sent");
        }
        if applied.has_woken {
            self.claims.wake.announce();
        } else if applied
            .done
            .iter()
            .any(|done| done.settlement.status.is_pending())
        {
            self.claims.wake.announce_scheduled();
        }
        if applied.has_messages {
            self.handing.iter().for_each(Wake::announce);
        }
        self.report(events, &applied.done);
        for rolled_back in &applied.rolled_back {
            let failed = (&rolled_back.failure, rolled_back.took);
            self.effects_failed(&events[rolled_back.index], taken, failed)
                .await;
        }
    }

    async fn rest_after(&self, step: &[Prepared], taken: &Mutex<Leases>, error: &Error) {
        self.claims.store_failed("apply events", error);
        if let ([prepared], Error::Closed) = (step, error) {
            // The store lives and this transaction had no answer: the event made it panic.
            let failure = Failure {
                reason: Reason::EffectFailed,
                message: "the apply transaction panicked".into(),
                is_permanent: false,
                retry_after: None,
            };
            let failed = Failed {
                failure: &failure,
                took: Duration::ZERO,
            };
            return self.fail(&prepared.event, taken, failed).await;
        }
        tokio::time::sleep(ERROR_BACKOFF).await;
    }

    fn report(&self, events: &[Prepared], done: &[EventOutcome]) {
        for done in done {
            let event = &events[done.index].event;
            let since_occurred_ms = event
                .position
                .occurred_at
                .map(|at| self.clock.now_ms().saturating_sub(at / 1_000_000));
            self.claims.observer.settled(Settled {
                status: done.settlement.status,
                reason: done.settlement.reason,
                message: done.settlement.message.as_deref(),
                since_occurred_seconds: since_occurred_ms.map(|ms| ms as f64 / 1000.0),
                has_version_conflict: done.has_version_conflict,
                is_version_regressed: done.is_version_regressed,
                tie: done.tie,
                seconds: done.took.as_secs_f64(),
                ..settled(event)
            });
        }
    }
}
