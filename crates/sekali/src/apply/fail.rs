//! What a failed attempt leads to: another try later, or the dead letter.

use std::sync::Mutex;
use std::time::Duration;

use super::decide::delivery_answer;
use super::{Worker, settled};
use crate::model::error::{Error, Failure, Result, storable};
use crate::model::event::{Answered, ClaimedEvent};
use crate::model::observer::Settled;
use crate::model::reason::{Reason, Status};
use crate::model::retry::Retry;
use crate::queue::claims::held;
use crate::store::{Attempt, Leases, ReadWaitingSince, RecordFailure, Settlement};

/// For how long after its receipt an event may give way to deliveries without using up attempts.
const GIVES_WAY_FREELY: Duration = Duration::from_secs(60);

/// A failed attempt.
pub(super) struct Failed<'a> {
    pub(super) failure: &'a Failure,
    pub(super) took: Duration,
}

/// Where the event goes.
struct Consequence {
    status: Status,
    reason: Reason,
    next_attempt_in: Option<Duration>,
    gives_attempt_back: bool,
}

impl Worker {
    /// Records a failed attempt: tried again later, or given up.
    pub(super) async fn fail(
        &self,
        event: &ClaimedEvent,
        taken: &Mutex<Leases>,
        failed: Failed<'_>,
    ) {
        let fail = match self.consequence(event, failed.failure).await {
            Ok(consequence) => self.failing(event, taken, &failed, consequence),
            Err(error) => return self.claims.store_failed("record a failed attempt", &error),
        };
        let (status, reason) = (fail.settlement.status, fail.settlement.reason);
        let message = fail.settlement.message.clone();
        match self.claims.store.write(fail).await {
            Ok(()) => {
                // It may be due again at once, and so may the events that waited for it.
                self.claims.wake.announce();
                held(taken).finish(|seq| seq == event.seq);
                let answer = None;
                held(taken).note(event.seq, || Answered {
                    status,
                    reason,
                    answer,
                });
                self.claims.observer.settled(Settled {
                    status,
                    reason,
                    message: message.as_deref(),
                    seconds: failed.took.as_secs_f64(),
                    ..settled(event)
                });
            }
            Err(Error::LostLease { .. }) => self.let_go(event, taken).await,
            Err(error) => self.claims.store_failed("record a failed attempt", &error),
        }
    }

    /// Decides where the event goes.
    async fn consequence(&self, event: &ClaimedEvent, failure: &Failure) -> Result<Consequence> {
        let (source, now_ms) = (self.sources.get(&event.source), self.clock.now_ms());
        if let Some(source) = source
            && failure.reason == Reason::WaitingForRow
        {
            // Time in a backlog or in the dead letter does not count as waiting.
            let since = if event.waited_for == Some(Reason::WaitingForRow) {
                self.claims
                    .store
                    .read(ReadWaitingSince { seq: event.seq })
                    .await?
                    .unwrap_or(event.received_at)
            } else {
                now_ms
            };
            let waited = Duration::from_secs(u64::try_from((now_ms - since) / 1000).unwrap_or(0));
            return Ok(wait_for_row(waited, source.wait_for_row));
        }
        let retry = source.map(|source| source.retry).unwrap_or_default();
        Ok(retry_or_give_up(event, failure, retry, now_ms))
    }

    /// Says what an attempt that failed leaves behind.
    fn failing(
        &self,
        event: &ClaimedEvent,
        taken: &Mutex<Leases>,
        failed: &Failed<'_>,
        consequence: Consequence,
    ) -> RecordFailure {
        let (failure, now_ms) = (failed.failure, self.clock.now_ms());
        let source = self.sources.get(&event.source);
        let Consequence {
            status,
            reason,
            next_attempt_in,
            gives_attempt_back,
        } = consequence;
        let waits_again = reason == Reason::WaitingForRow && event.waited_for == Some(reason);
        let message = storable(&event.private.left_out_of(&failure.message));
        let (reason, ms) = (Some(reason), |span: Duration| {
            i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
        });
        let duration = failed.took;
        let settlement = Settlement {
            seq: event.seq,
            token: event.token.clone(),
            status,
            reason,
            message: Some(message.clone()),
            next_attempt_at: None,
            attempts: event.attempt - i64::from(gives_attempt_back),
        };
        let waits = source.zip(held(taken).waited_for(event.seq));
        RecordFailure {
            answer: waits.map(|(source, at)| delivery_answer(source, &settlement, at)),
            settlement,
            next_attempt_in_ms: next_attempt_in.map(ms),
            attempt: (!waits_again).then(|| Attempt {
                seq: event.seq,
                attempt: event.attempt,
                started_at: now_ms.saturating_sub(ms(duration)),
                duration_us: i64::try_from(duration.as_micros()).unwrap_or(i64::MAX),
                status,
                reason,
                message: Some(message.clone()),
                decisions: "[]".into(),
            }),
            entity: event.entity(),
            version: event.position.version,
            has_followers: source.is_some_and(|source| source.ordering.contiguous),
            left: held(taken).left_after(|seq| seq == event.seq),
            lease_ms: self.claims.lease_ms(),
        }
    }
}

/// Lets an event wait that needs a row which does not exist. Each pause is about as long as all before it: 1 s, 2 s, 4 s.
fn wait_for_row(waited: Duration, limit: Duration) -> Consequence {
    const FIRST_PAUSE: Duration = Duration::from_secs(1);
    const LONGEST_PAUSE: Duration = Duration::from_secs(60);
    if waited < limit {
        Consequence {
            status: Status::Received,
            reason: Reason::WaitingForRow,
            next_attempt_in: Some(
                (waited + FIRST_PAUSE)
                    .min(LONGEST_PAUSE)
                    .min(limit - waited),
            ),
            gives_attempt_back: true,
        }
    } else {
        Consequence {
            status: Status::DeadLetter,
            reason: Reason::Constraint,
            next_attempt_in: None,
            gives_attempt_back: false,
        }
    }
}

fn retry_or_give_up(
    event: &ClaimedEvent,
    failure: &Failure,
    retry: Retry,
    now_ms: i64,
) -> Consequence {
    let age_ms = u64::try_from(now_ms.saturating_sub(event.received_at)).unwrap_or(0);
    // It did nothing wrong: deliveries were waiting. Only one that never finds a quiet moment uses up its attempts.
    if failure.reason == Reason::Preempted && Duration::from_millis(age_ms) < GIVES_WAY_FREELY {
        return Consequence {
            status: Status::Received,
            reason: failure.reason,
            next_attempt_in: Some(retry.delay(1, fastrand::f64())),
            gives_attempt_back: true,
        };
    }
    let attempt = u32::try_from(event.attempt).unwrap_or(u32::MAX);
    let next_attempt_in = if failure.is_permanent {
        None
    } else {
        let after = retry.after(attempt, fastrand::f64());
        after.map(|after| failure.retry_after.unwrap_or(after))
    };
    let status = match next_attempt_in {
        Some(_) => Status::Failed,
        None => Status::DeadLetter,
    };
    Consequence {
        status,
        reason: failure.reason,
        next_attempt_in,
        gives_attempt_back: false,
    }
}
