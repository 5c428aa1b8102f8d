//! Counts the scheduled runs that have filled in events since a source's last webhook.
//!
//! A schedule repairs a blocked route so well that nothing else shows it. A run that finds nothing
//! does not end the count, because a small shop has no event in most runs.

use sekali_db::Store;
use sekali_db::error::Result;
use serde::{Deserialize, Serialize};

use crate::watch::traffic::{Series, Traffic};

/// The runs whose events are all newer than the last webhook.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FilledRuns {
    pub(crate) runs: i64,
    pub(crate) events: i64,
    /// The time of the oldest of those events, in milliseconds UTC.
    pub(crate) oldest_at: i64,
}

/// The events that one scheduled run has filled in.
#[derive(Clone, Copy, Debug, Default)]
pub struct FilledEvents {
    count: i64,
    /// The time of the oldest, in milliseconds UTC.
    oldest_at: Option<i64>,
}

impl FilledEvents {
    /// Adds an event, with its time at the provider in milliseconds UTC.
    pub fn add(&mut self, at_ms: i64) {
        self.count += 1;
        self.oldest_at = Some(self.oldest_at.map_or(at_ms, |oldest| oldest.min(at_ms)));
    }

    /// Records the run. If a webhook has arrived, this forgets the runs before it.
    pub async fn record(self, store: &Store, source: &str) -> Result<()> {
        let stored = super::read(store)
            .await?
            .remove(source)
            .and_then(|own| own.fills);
        if stored.is_none() && self.count == 0 {
            return Ok(());
        }

        let webhook_at = last_webhook_at(&Traffic::read(store).await?, source);
        if self.after(stored, webhook_at) == stored {
            return Ok(());
        }
        super::update(store, source, move |own| {
            own.fills = self.after(own.fills, webhook_at)
        })
        .await
    }

    fn after(self, earlier: Option<FilledRuns>, webhook_at: Option<i64>) -> Option<FilledRuns> {
        let earlier = earlier.filter(|runs| Some(runs.oldest_at) > webhook_at);
        let Some(oldest_at) = self.oldest_at.filter(|at| Some(*at) > webhook_at) else {
            return earlier;
        };
        Some(FilledRuns {
            runs: 1 + earlier.map_or(0, |runs| runs.runs),
            events: self.count + earlier.map_or(0, |runs| runs.events),
            oldest_at: earlier.map_or(oldest_at, |runs| runs.oldest_at.min(oldest_at)),
        })
    }
}

/// Returns when a source's last webhook arrived. The retry of a filled-in event counts too.
///
/// Without the console and alerts, nothing sums the traffic up. A webhook is then overlooked if
/// another source gets thousands before the next run.
pub(crate) fn last_webhook_at(traffic: &Traffic, source: &str) -> Option<i64> {
    let last_at = |series| traffic.last_at(series, source);
    last_at(Series::New).max(last_at(Series::Duplicate))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays runs, each with the times of its events and of the last webhook. Returns their count.
    fn counted_runs(runs: &[(&[i64], i64)]) -> i64 {
        let mut stored = None;
        for (times, webhook_at) in runs {
            let mut filled = FilledEvents::default();
            times.iter().for_each(|at| filled.add(*at));
            stored = filled.after(stored, Some(*webhook_at));
        }
        stored.map_or(0, |stored| stored.runs)
    }

    #[test]
    fn only_runs_since_the_last_webhook_count() {
        assert_eq!(counted_runs(&[(&[2, 3], 1), (&[4], 1)]), 2);
        assert_eq!(counted_runs(&[(&[2], 1), (&[], 1), (&[4], 1)]), 2);
        assert_eq!(counted_runs(&[(&[2], 1), (&[4], 3)]), 1);
        assert_eq!(counted_runs(&[(&[2, 4], 3), (&[5], 3)]), 1);
        assert_eq!(counted_runs(&[(&[2], 1), (&[3], 1), (&[], 4)]), 0);
    }
}
