//! Lets events go on waiting without a try while their row is absent, and wakes them when a worker has written it.

use std::collections::HashMap;
use std::iter::repeat_n;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use sekali_db::{Transaction as _, is_same_table};
use sekali_model::error::{Failure, chain};
use sekali_model::reason::{Reason, Status};

use super::Worker;
use crate::apply::awaited::{FindAwaited, StillWaitingEvent};
use crate::apply::batch::outcome::{EventOutcome, RolledBack};
use crate::apply::prepare::{MatchedEvent, source_of};
use crate::sources::effect::Effect;
use crate::store::{Leases, WakeEvents};

/// Below this many waiting events, a try is cheap enough whenever its result is not certain.
const CROWD: usize = 16;
/// A crowd is still tried at one of this many retries. It is tried as a whole, so that its events keep their order.
const TRY_ONE_IN: u32 = 32;
/// This long before its wait runs out, an event is always tried. So only a try makes a dead letter.
const LAST_TRIES: Duration = Duration::from_secs(10);
/// The most events that one transaction wakes.
const WAKE_LEN: usize = 1000;

impl Worker {
    /// Reschedules the events that would only go on waiting, and returns the others. The events are grouped by source.
    pub(super) async fn postpone_awaiting(
        &self,
        events: &Arc<[MatchedEvent]>,
        leases: &Mutex<Leases>,
    ) -> Arc<[MatchedEvent]> {
        let has_waited =
            |index: &usize| events[*index].event.waited_for == Some(Reason::WaitingForRow);
        let waiting: Vec<usize> = (0..events.len()).filter(has_waited).collect();
        let mut absent = HashMap::new();
        for of_source in Vec::from_iter(
            waiting.chunk_by(|one, other| source_of(&events[*one]) == source_of(&events[*other])),
        ) {
            absent.extend(
                self.still_waiting(events, of_source)
                    .await
                    .into_iter()
                    .map(|awaited| (awaited.index, awaited)),
            );
        }
        if absent.is_empty() {
            return events.clone();
        }
        let (mut postponed, mut tried) = (Vec::new(), Vec::new());
        for (index, prepared) in events.iter().enumerate() {
            match absent.remove(&index) {
                // An earlier event of this batch may yet create the row.
                Some(StillWaitingEvent { row, wait, .. })
                    if !tried.iter().any(|earlier| may_write(earlier, row.table())) =>
                {
                    let failure = Failure {
                        reason: Reason::WaitingForRow,
                        message: wait.message,
                        is_permanent: false,
                        retry_after: None,
                    };
                    postponed.push(RolledBack {
                        index,
                        failure,
                        took: Duration::ZERO,
                    });
                }
                _ => tried.push(prepared.clone()),
            }
        }
        self.fail_or_hold(events, &postponed, leases).await;
        tried.into()
    }

    /// Returns those of one source's events whose try would fail as things are now.
    async fn still_waiting(
        &self,
        events: &Arc<[MatchedEvent]>,
        indexes: &[usize],
    ) -> Vec<StillWaitingEvent> {
        let (source, began) = (&events[indexes[0]].source, Instant::now());
        let find = FindAwaited {
            sources: self.sources.clone(),
            owners: self.owners.clone(),
            fits: self.fits.clone(),
            events: events.clone(),
            indexes: indexes.to_vec(),
            timeout: self.claims.limits.effect_timeout,
        };
        let mut all = self.claims.store.read(find).await.unwrap_or_else(|error| {
            // The tries show whether anything is wrong. The role need not be allowed to read a foreign key's parent.
            tracing::debug!(
                target: "sekali::worker", event = "event.wait_check_failed", error = chain(&error),
                "could not look for the rows that events wait for; each event is tried instead"
            );
            Vec::new()
        });
        for awaited in &all {
            self.waiters
                .add(awaited.row.clone(), events[awaited.index].event.seq, began);
        }
        let spares_all = all.len() >= CROWD && fastrand::u32(..TRY_ONE_IN) > 0;
        let now_ms = self.clock.now_ms();
        all.retain(|awaited| {
            let waited =
                Duration::from_millis(u64::try_from(now_ms - awaited.wait.since).unwrap_or(0));
            (awaited.is_certain || spares_all) && waited + LAST_TRIES < source.wait_for_row
        });
        // A new process takes small claims until it has measured a source.
        self.claims.scheduler.record_cost(
            repeat_n(&*source.id, all.len()),
            began
                .elapsed()
                .mul_f64(all.len() as f64 / indexes.len() as f64),
        );
        all
    }

    /// Wakes the events that wait for a row that a transaction has written.
    pub(super) async fn wake_awaiting(&self, events: &[MatchedEvent], done: &[EventOutcome]) {
        let plans = done
            .iter()
            .filter(|done| done.settlement.status == Status::Processed)
            .flat_map(|done| &events[done.index].plans)
            .flat_map(|(_, plan)| plan);
        let seqs = self.waiters.take(plans, Instant::now());
        for seqs in seqs.chunks(WAKE_LEN) {
            match self.claims.store.write(WakeEvents(seqs.to_vec())).await {
                Ok(()) => self.claims.wake.announce(),
                // They are retried within a minute anyway.
                Err(error) => return self.claims.store_failed(WakeEvents::STEP, &error),
            }
        }
    }
}

fn may_write(prepared: &MatchedEvent, table: &str) -> bool {
    let writes = |effect: &Effect| {
        effect.runs_user_code()
            || effect
                .key()
                .is_some_and(|key| is_same_table(key.table(), table))
    };
    (0..prepared.plans.len()).any(|index| writes(prepared.effect(index)))
}
