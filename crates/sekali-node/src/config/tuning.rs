//! Finds limits that do not suit each other. None of them loses an event, so only `doctor` reports
//! them.

use std::time::Duration;

use sekali_sources::{Effect, Sources};

use super::Config;

impl Config {
    /// Lists what could be tuned, each with the change to make.
    pub fn tuning_advice(&self, sources: &Sources) -> Vec<(String, String)> {
        let limits = self.limits();
        let workers = self.worker.count.unwrap_or(2);
        let mut advice = Vec::new();

        for source in sources.iter() {
            let id = &source.id;
            let timeouts = source.effects.iter().filter_map(Effect::timeout);
            let longest = timeouts.fold(limits.effect_timeout, Ord::max);
            // A lease is renewed after a third of its duration, and once more if that fails.
            if !source.effects.is_empty() && longest > limits.lease / 2 {
                advice.push((
                    format!(
                        "source {id}: an effect may take {longest:?}, but a worker's claim on an \
                         event (its lease) lasts {:?}, so after one failed renewal another worker \
                         can take over an event that is still running",
                        limits.lease
                    ),
                    format!(
                        "set worker.lease to at least {:?}",
                        longest.saturating_mul(2)
                    ),
                ));
            }

            if source
                .work
                .concurrency
                .is_some_and(|most| most as usize > workers)
            {
                advice.push((
                    format!(
                        "source {id}: worker.concurrency is higher than the number of workers per \
                         process ({workers}), so it limits nothing"
                    ),
                    "lower it, or raise worker.count".to_owned(),
                ));
            }
        }

        if limits.apply_budget > Duration::from_secs(1) {
            advice.push((
                format!(
                    "on SQLite, deliveries may wait up to {:?} for an answer while a worker \
                     applies events",
                    limits.apply_budget
                ),
                "set worker.apply_budget to 1s or less".to_owned(),
            ));
        }
        advice
    }
}
