//! Replays: how many events one would be about, its start, and what it is told on its way.

use sekali::reason::ReplayStatus;
use sekali::store::{ChangeReplay, FindSpan, NextEvents, StartReplay};

use super::Actor;
use crate::admin::Admin;
use crate::admin::input::Which;
use crate::admin::problem::Problem;

/// How many numbers of events are looked at in one step of a count.
const COUNTED_AT_ONCE: usize = 5_000;
/// How many events are counted at most before a replay.
const MOST_COUNTED: usize = 1_000_000;

/// What a replay does with its events.
pub(in crate::admin) struct ReplayTarget {
    pub(in crate::admin) destination: Option<String>,
    pub(in crate::admin) force: bool,
    pub(in crate::admin) per_second: i64,
}

impl Admin {
    /// Counts the events that a replay would be about, up to a million.
    pub(in crate::admin) async fn count(&self, which: &Which) -> Result<usize, Problem> {
        let filter = which.filter()?;
        let span = FindSpan {
            filter: filter.clone(),
        };
        let (mut from, below) = self.store.read(span).await?;
        let mut count = 0;
        while from < below && count < MOST_COUNTED {
            let next = NextEvents {
                filter: filter.clone(),
                from,
                below,
                limit: COUNTED_AT_ONCE,
            };
            let (seqs, next) = self.store.read(next).await?;
            (count, from) = (count + seqs.len(), next);
        }
        Ok(count)
    }

    /// Starts a replay, and returns what it is called.
    pub(in crate::admin) async fn replay(
        &self,
        by: &Actor,
        which: &Which,
        again: ReplayTarget,
    ) -> Result<String, Problem> {
        let reason = by.why.clone();
        let reason = reason
            .ok_or_else(|| Problem::invalid("why: a replay needs a reason, for the record"))?;
        if !(1..=100_000).contains(&again.per_second) {
            return Err(Problem::invalid("per_second: write 1 to 100000"));
        }
        if let Some(id) = &again.destination {
            self.expect_destination(id)?;
        }
        let filter = which.filter()?;
        let subject = serde_json::to_string(&filter).unwrap_or_default();
        let change = StartReplay {
            filter,
            payload_filter: None,
            destination: again.destination,
            force: again.force,
            per_second: again.per_second,
            started_by: by.person.name.clone(),
            reason,
        };
        self.record(by, by.act("replay.start", subject), change)
            .await
    }

    /// Pauses a replay, goes on with it or ends it.
    pub(in crate::admin) async fn change_replay(
        &self,
        by: &Actor,
        id: &str,
        to: ReplayStatus,
    ) -> Result<(), Problem> {
        let action = match to {
            ReplayStatus::Paused => "replay.pause",
            ReplayStatus::Running => "replay.resume",
            ReplayStatus::Cancelled | ReplayStatus::Done => "replay.cancel",
        };
        let change = ChangeReplay {
            id: id.to_owned(),
            to,
        };
        self.record(by, by.act(action, id), change).await?;
        Ok(())
    }
}
