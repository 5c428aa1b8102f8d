//! Previews, starts, pauses, resumes and cancels replays.

use sekali_access::actor::Actor;
use sekali_engine::store::{FindSpan, NextEvents};
use sekali_model::reason::ReplayStatus;
use sekali_repair::replays::StartReplay;

use super::input::EventQuery;
use super::problem::Problem;
use super::state::ConsoleState;

/// The most events that one query counts.
const BATCH_LEN: usize = 5_000;
/// A preview stops counting at this number.
const MAX_COUNT: usize = 1_000_000;

/// The destination and options of a replay.
pub(super) struct ReplayTarget {
    pub(super) destination: Option<String>,
    pub(super) force: bool,
    pub(super) per_second: i64,
}

impl ConsoleState {
    /// Counts the events that a replay would cover, up to a million.
    pub(super) async fn count(&self, query: &EventQuery) -> Result<usize, Problem> {
        let filter = query.filter()?;
        let span = FindSpan {
            filter: filter.clone(),
        };
        let (mut from, below) = self.store.read(span).await?;

        let mut count = 0;
        while from < below && count < MAX_COUNT {
            let next = NextEvents {
                filter: filter.clone(),
                from,
                below,
                limit: BATCH_LEN,
            };
            let (seqs, next) = self.store.read(next).await?;
            count += seqs.len();
            from = next;
        }
        Ok(count)
    }

    /// Starts a replay, and returns its id.
    pub(super) async fn replay(
        &self,
        actor: &Actor,
        query: &EventQuery,
        target: ReplayTarget,
    ) -> Result<String, Problem> {
        self.replay_below(actor, query, target, i64::MAX).await
    }

    /// Starts a replay of the events below a sequence number, and returns its id.
    pub(super) async fn replay_below(
        &self,
        actor: &Actor,
        query: &EventQuery,
        target: ReplayTarget,
        end_seq: i64,
    ) -> Result<String, Problem> {
        let reason = actor
            .why
            .clone()
            .ok_or_else(|| Problem::invalid("why: a replay needs a reason for the audit log"))?;
        if !(1..=100_000).contains(&target.per_second) {
            return Err(Problem::invalid("per_second: must be between 1 and 100000"));
        }
        if let Some(id) = &target.destination {
            self.expect_destination(id)?;
        }

        let filter = query.filter()?;
        let subject = serde_json::to_string(&filter).unwrap_or_default();
        let change = StartReplay {
            filter,
            payload_filter: None,
            destination: target.destination,
            force: target.force,
            per_second: target.per_second,
            started_by: actor.person.name.clone(),
            reason,
        };
        Ok(actor
            .commit(&self.store, "replay.start", &subject, change.below(end_seq))
            .await?)
    }
}

/// Returns the status that `pause`, `resume` or `cancel` leads to.
pub(super) fn replay_step(step: &str) -> Result<ReplayStatus, Problem> {
    match step {
        "pause" => Ok(ReplayStatus::Paused),
        "resume" => Ok(ReplayStatus::Running),
        "cancel" => Ok(ReplayStatus::Cancelled),
        _ => Err(Problem::not_found("replay action", step)),
    }
}
