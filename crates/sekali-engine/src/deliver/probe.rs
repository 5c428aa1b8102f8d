//! Ends a circuit breaker's pause early if an operator redrives a message, on any node or from the
//! command line.
//!
//! The destination then gets one probe. If that fails, the next pause begins as usual.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::Relay;
use crate::store::ReadRecentRedrive;

/// How often the relay looks for redrives. It asks the database only during a pause.
const INTERVAL: Duration = Duration::from_secs(1);

impl Relay {
    /// Ends the pause of each destination that has a new redrive, until the engine stops.
    pub(super) async fn watch_redrives(&self) {
        let mut stop = self.claims.stop.clone();
        // The time of each destination's last redrive that has ended a pause.
        // One redrive must not end several.
        let mut last_redrive_ms: HashMap<Arc<str>, i64> = HashMap::new();

        loop {
            tokio::select! {
                () = tokio::time::sleep(INTERVAL) => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }

            for (id, state) in self.destinations.iter() {
                if state.health.is_paused()
                    && let Some(redriven_at_ms) = self.recent_redrive(id).await
                    && last_redrive_ms
                        .get(id)
                        .is_none_or(|last_ms| redriven_at_ms > *last_ms)
                {
                    last_redrive_ms.insert(id.clone(), redriven_at_ms);
                    // A backoff of zero ends at once, but still limits the destination to one
                    // message at a time.
                    state
                        .health
                        .end_pause(|| self.claims.scheduler.back_off(id, Duration::ZERO));
                    self.claims.scheduler.mark_all_pending();
                    self.claims.wake.announce();
                }
            }
        }
    }

    /// Returns the time of a recent redrive to a destination, in milliseconds UTC.
    /// A failed read is reported, and counts as none.
    async fn recent_redrive(&self, id: &str) -> Option<i64> {
        let read = ReadRecentRedrive {
            destination: id.to_owned(),
        };
        self.claims.store.read(read).await.unwrap_or_else(|error| {
            self.claims
                .store_failed("look for redriven messages", &error);
            None
        })
    }
}
