//! The watchdog: notices that events are due while none is applied, logs it, and records the
//! workers' error.
//!
//! A failure of the store uses up no attempt and makes no dead letter, so nothing else would draw
//! attention to it.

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
    /// Signalled when an event is due or leased.
    pending: WakeSignal,
    /// For the `seq` of each source's oldest due event: when the watchdog first saw it, in
    /// milliseconds UTC.
    oldest_since_ms: HashMap<i64, i64>,
    /// The sources whose stall has been logged.
    stalled: HashSet<String>,
}

impl Watchdog {
    pub(crate) fn new(consumer: QueueConsumer, clock: Clock, pending: WakeSignal) -> Self {
        Self {
            consumer,
            clock,
            pending,
            oldest_since_ms: HashMap::new(),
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

    /// Looks for stalled sources, and logs when a stall begins or ends.
    async fn check(&mut self) -> Result<()> {
        let store = &self.consumer.store;
        let error = self.consumer.take_store_error();
        let has_pending_events = self.pending.take_pending();
        if !has_pending_events && error.is_none() && self.stalled.is_empty() {
            return Ok(());
        }

        let is_idle = is_idle(store).await;
        if error.is_none() && !is_idle && self.stalled.is_empty() {
            // Counting a long queue is expensive, and this one is moving.
            return Ok(());
        }

        let now_ms = self.clock.now_ms();
        let mut oldest_since_ms = HashMap::new();
        let mut stalled = HashSet::new();
        for mut due in store.read(ReadDue).await? {
            let since_ms = self
                .oldest_since_ms
                .get(&due.oldest_seq)
                .copied()
                .unwrap_or(now_ms);
            oldest_since_ms.insert(due.oldest_seq, since_ms);

            // If the source's oldest event is stuck, the workers' error is stored with that event,
            // where operators can see it.
            let is_stuck = !due.is_held && now_ms - since_ms >= timings::STUCK_AFTER.ms();
            if let Some(error) = &error
                && is_stuck
                && due.error.as_ref() != Some(error)
            {
                due.error = Some(error.clone());
                // If the inbox cannot be written either, only the log has the error.
                let _ = store
                    .write(RecordStall {
                        seq: due.oldest_seq,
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

        self.oldest_since_ms = oldest_since_ms;
        self.stalled = stalled;
        Ok(())
    }
}
