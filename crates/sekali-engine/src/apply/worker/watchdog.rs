//! The watchdog: notices that events are due while none is applied, logs it, and records the workers' error.
//!
//! A failure of the store uses up no attempt and makes no dead letter, so nothing else would draw attention to it.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use sekali_db::error::Result;
use sekali_model::clock::Clock;
use sekali_model::error::chain;
use sekali_model::timings;

use crate::queue::claims::QueueConsumer;
use crate::queue::wake::WakeSignal;
use crate::store::{ReadDue, RecordStall, is_idle};

/// The watchdog checks once per five polls of the workers, within these bounds.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
const MAX_INTERVAL: Duration = Duration::from_secs(5);

/// Watches the queue of events.
#[derive(Clone)]
pub(crate) struct Watchdog {
    consumer: QueueConsumer,
    clock: Clock,
    /// Woken if an event is due or leased.
    pending: WakeSignal,
    /// The oldest due event of each source, and when it was first seen.
    oldest_since: HashMap<i64, i64>,
    /// The sources whose stall has been logged.
    stalled: HashSet<String>,
}

impl Watchdog {
    pub(crate) fn new(consumer: QueueConsumer, clock: Clock, pending: WakeSignal) -> Self {
        Self {
            consumer,
            clock,
            pending,
            oldest_since: HashMap::new(),
            stalled: HashSet::new(),
        }
    }

    /// Runs until the stop signal.
    pub(crate) async fn run(mut self) {
        let interval = self
            .consumer
            .limits
            .poll
            .saturating_mul(5)
            .clamp(MIN_INTERVAL, MAX_INTERVAL);
        let mut stop = self.consumer.stop.clone();
        let watch = async {
            loop {
                tokio::time::sleep(interval).await;
                if let Err(error) = self.check().await {
                    // The workers and `/readyz` already report an unreachable database.
                    tracing::debug!(
                        target: "sekali::worker::watchdog",
                        event = "watchdog.check_failed",
                        error = chain(&error),
                        "could not check for stalled sources"
                    );
                }
            }
        };
        tokio::select! {
            () = watch => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    async fn check(&mut self) -> Result<()> {
        let store = &self.consumer.store;
        let error = self.consumer.take_store_error();
        if !self.pending.take() && error.is_none() && self.stalled.is_empty() {
            return Ok(());
        }
        let is_idle = is_idle(store).await;
        if error.is_none() && !is_idle && self.stalled.is_empty() {
            // Counting a long queue is expensive, and this one is moving.
            return Ok(());
        }
        let now = self.clock.now_ms();
        let (mut oldest_since, mut stalled) = (HashMap::new(), HashSet::new());
        for mut due in store.read(ReadDue).await? {
            let since = self.oldest_since.get(&due.oldest).copied().unwrap_or(now);
            oldest_since.insert(due.oldest, since);
            if let Some(error) = &error
                && !due.is_held
                && now - since >= timings::STUCK_AFTER.ms()
                && due.error.as_ref() != Some(error)
            {
                due.error = Some(error.clone());
                // If the inbox cannot be written either, only the log has the error.
                let _ = store
                    .write(RecordStall {
                        seq: due.oldest,
                        error: error.clone(),
                    })
                    .await;
            }
            if let Some(stall) = due.stall(is_idle) {
                if !self.stalled.contains(&stall.source) {
                    tracing::error!(
                        target: "sekali::worker::watchdog",
                        event = "source.stalled",
                        source = stall.source,
                        "{stall}"
                    );
                }
                stalled.insert(stall.source);
            }
        }
        for source in self.stalled.difference(&stalled) {
            tracing::info!(
                target: "sekali::worker::watchdog",
                event = "source.recovered",
                source,
                "events are being applied again"
            );
        }
        self.oldest_since = oldest_since;
        self.stalled = stalled;
        Ok(())
    }
}
