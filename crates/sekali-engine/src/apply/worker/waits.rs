//! Lets events go on waiting without a try while their row is absent, and wakes them when a worker has written it.

use std::collections::HashSet;
use std::iter::repeat_n;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use sekali_db::Transaction as _;
use sekali_model::error::{Failure, chain};
use sekali_model::reason::{Reason, Status};

use super::Worker;
use crate::apply::awaited::{Awaited, FindAwaited};
use crate::apply::batch::outcome::{EventOutcome, RolledBack};
use crate::apply::prepare::{Prepared, source_of};
use crate::store::{Leases, WakeEvents};

/// Below this many waiting events, a try is cheap enough whenever its result is not certain.
const CROWD: usize = 16;
/// In a crowd, such an event is still tried at one of this many retries.
const TRY_ONE_IN: u32 = 32;
/// This long before its wait runs out, an event is always tried. So only a try makes a dead letter.
const LAST_TRIES: Duration = Duration::from_secs(10);
/// The most events that one transaction wakes.
const WAKE_LEN: usize = 1000;

impl Worker {
    /// Reschedules the events that would only go on waiting, and returns the others. The events are grouped by source.
    pub(super) async fn postpone_awaiting(
        &self,
        events: &Arc<[Prepared]>,
        leases: &Mutex<Leases>,
    ) -> Arc<[Prepared]> {
        let has_waited =
            |index: &usize| events[*index].event.waited_for == Some(Reason::WaitingForRow);
        let waiting: Vec<usize> = (0..events.len()).filter(has_waited).collect();
        let mut postponed = Vec::new();
        for of_source in Vec::from_iter(
            waiting.chunk_by(|one, other| source_of(&events[*one]) == source_of(&events[*other])),
        ) {
            postponed.extend(self.still_waiting(events, of_source).await);
        }
        if postponed.is_empty() {
            return events.clone();
        }
        self.fail_or_hold(events, &postponed, leases).await;
        let postponed: HashSet<usize> = postponed.iter().map(|one| one.index).collect();
        (0..events.len())
            .filter(|index| !postponed.contains(index))
            .map(|index| events[index].clone())
            .collect()
    }

    /// Returns the failure that a try would have, for those of one source's events that need none.
    async fn still_waiting(&self, events: &Arc<[Prepared]>, indexes: &[usize]) -> Vec<RolledBack> {
        let (source, began) = (&events[indexes[0]].source, Instant::now());
        let find = FindAwaited {
            sources: self.sources.clone(),
            owners: self.owners.clone(),
            fits: self.fits.clone(),
            events: events.clone(),
            indexes: indexes.to_vec(),
            timeout: self.claims.limits.effect_timeout,
        };
        let all = self.claims.store.read(find).await.unwrap_or_else(|error| {
            // The tries show whether anything is wrong. The role need not be allowed to read a foreign key's parent.
            tracing::debug!(
                target: "sekali::worker", event = "event.wait_check_failed", error = chain(&error),
                "could not look for the rows that events wait for; each event is tried instead"
            );
            Vec::new()
        });
        let (is_crowd, now_ms) = (all.len() >= CROWD, self.clock.now_ms());
        let took = began.elapsed().div_f64(indexes.len() as f64);
        let mut postponed = Vec::with_capacity(all.len());
        for Awaited {
            index,
            row,
            wait,
            is_certain,
        } in all
        {
            self.waiters.add(row, events[index].event.seq, began);
            let waited = Duration::from_millis(u64::try_from(now_ms - wait.since).unwrap_or(0));
            let is_trusted = is_certain || (is_crowd && fastrand::u32(..TRY_ONE_IN) > 0);
            if is_trusted && waited + LAST_TRIES < source.wait_for_row {
                let failure = Failure {
                    reason: Reason::WaitingForRow,
                    message: wait.message,
                    is_permanent: false,
                    retry_after: None,
                };
                postponed.push(RolledBack {
                    index,
                    failure,
                    took,
                });
            }
        }
        // A new process takes small claims until it has measured a source.
        self.claims.scheduler.record_cost(
            repeat_n(&*source.id, postponed.len()),
            took.mul_f64(postponed.len() as f64),
        );
        postponed
    }

    /// Wakes the events that wait for a row that a transaction has written.
    pub(super) async fn wake_awaiting(&self, events: &[Prepared], done: &[EventOutcome]) {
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
