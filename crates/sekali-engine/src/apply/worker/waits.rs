//! Lets events go on waiting without a try while their row is absent, and wakes them when a worker
//! has written that row.
//!
//! `awaited` finds the events whose row is still absent. If a try is certain to fail, such an event
//! is postponed. If a trigger or a user's statement might let it succeed, it is postponed only as
//! part of a crowd, whose tries would be expensive.

use std::collections::HashMap;
use std::iter::repeat_n;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use sekali_db::{Transaction as _, is_same_table};
use sekali_model::error::{Failure, chain};
use sekali_model::reason::{Reason, Status};
use sekali_sources::Effect;

use super::Worker;
use crate::apply::awaited::{FindAwaited, StillWaitingEvent};
use crate::apply::batch::outcome::{EventOutcome, RolledBack};
use crate::apply::prepare::{MatchedEvent, source_of};
use crate::store::{Leases, WakeEvents};

/// This many waiting events of one source are a crowd.
/// Fewer are cheap enough to try whenever the result is not certain.
const CROWD: usize = 16;
/// A crowd is still tried on one in this many retries, chosen at random.
/// It is tried as a whole, so that its events keep their order.
const TRY_ONE_IN: u32 = 32;
/// An event is always tried during this last part of its wait.
/// So it becomes a dead letter only after a real try.
const LAST_TRIES: Duration = Duration::from_secs(10);
/// The most events that one transaction wakes.
const WAKE_LEN: usize = 1000;

impl Worker {
    /// Reschedules the events that would only go on waiting, and returns the others.
    /// `events` must be grouped by source.
    pub(super) async fn postpone_awaiting(
        &self,
        events: &Arc<[MatchedEvent]>,
        leases: &Mutex<Leases>,
    ) -> Arc<[MatchedEvent]> {
        let has_waited =
            |index: &usize| events[*index].event.waited_for == Some(Reason::WaitingForRow);
        let waiting: Vec<usize> = (0..events.len()).filter(has_waited).collect();
        let by_source = Vec::from_iter(
            waiting.chunk_by(|left, right| source_of(&events[*left]) == source_of(&events[*right])),
        );

        let mut still_waiting = HashMap::new();
        for indexes in by_source {
            for event in self.still_waiting(events, indexes).await {
                still_waiting.insert(event.index, event);
            }
        }
        if still_waiting.is_empty() {
            return events.clone();
        }

        // A postponed event is recorded as if its try had failed again with the same error.
        // But an event is tried after all if an earlier one that is tried may create its row.
        let mut postponed = Vec::new();
        let mut tried = Vec::new();
        for (index, matched) in events.iter().enumerate() {
            match still_waiting.remove(&index) {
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
                _ => tried.push(matched.clone()),
            }
        }

        self.fail_or_hold(events, &postponed, leases).await;
        tried.into()
    }

    /// Returns those of one source's waiting events that need no try now.
    /// It also remembers the rows that they wait for.
    async fn still_waiting(
        &self,
        events: &Arc<[MatchedEvent]>,
        indexes: &[usize],
    ) -> Vec<StillWaitingEvent> {
        let source = &events[indexes[0]].source;
        let began = Instant::now();
        let find = FindAwaited {
            sources: self.sources.clone(),
            owners: self.owners.clone(),
            schema_checks: self.schema_checks.clone(),
            events: events.clone(),
            indexes: indexes.to_vec(),
            timeout: self.claims.limits.effect_timeout,
        };

        // An error here is no reason to fail, since the role need not be allowed to read the table
        // that a foreign key refers to. If something is really wrong, the tries show it.
        let mut waiting = self.claims.store.read(find).await.unwrap_or_else(|error| {
            tracing::debug!(
                target: "sekali::worker", event = "event.wait_check_failed", error = chain(&error),
                "could not look for the rows that events wait for; each event is tried instead"
            );
            Vec::new()
        });
        for event in &waiting {
            self.waiters
                .add(event.row.clone(), events[event.index].event.seq, began);
        }

        let postpones_crowd = waiting.len() >= CROWD && fastrand::u32(..TRY_ONE_IN) > 0;
        let now_ms = self.clock.now_ms();
        waiting.retain(|event| {
            let waited_ms = u64::try_from(now_ms - event.wait.since_ms).unwrap_or(0);
            let has_time_left = Duration::from_millis(waited_ms) + LAST_TRIES < source.wait_for_row;
            (event.is_certain || postpones_crowd) && has_time_left
        });

        // A new process takes small claims until it has measured a source, so postponed events have
        // to count as measured too.
        let postponed_share = waiting.len() as f64 / indexes.len() as f64;
        self.claims.scheduler.record_cost(
            repeat_n(&*source.id, waiting.len()),
            began.elapsed().mul_f64(postponed_share),
        );
        waiting
    }

    /// Wakes the events that wait for a row that a transaction has written.
    pub(super) async fn wake_awaiting(&self, events: &[MatchedEvent], done: &[EventOutcome]) {
        let plans = done
            .iter()
            .filter(|outcome| outcome.update.status == Status::Processed)
            .flat_map(|outcome| &events[outcome.index].plans)
            .flat_map(|(_, plan)| plan);
        let woken = self.waiters.take(plans, Instant::now());

        for seqs in woken.chunks(WAKE_LEN) {
            match self.claims.store.write(WakeEvents(seqs.to_vec())).await {
                Ok(()) => self.claims.wake.announce(),
                // The events are retried within a minute anyway.
                Err(error) => return self.claims.store_failed(WakeEvents::STEP, &error),
            }
        }
    }
}

/// Returns whether an event may write to a table. A user's statement or handler may write to any.
fn may_write(matched: &MatchedEvent, table: &str) -> bool {
    let writes = |effect: &Effect| {
        effect.runs_user_code()
            || effect
                .key()
                .is_some_and(|key| is_same_table(key.table(), table))
    };
    (0..matched.plans.len()).any(|index| writes(matched.effect(index)))
}
