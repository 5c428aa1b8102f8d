//! Ends a circuit breaker's pause early if an operator redrives a message, on any node or from the command line.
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
    /// Runs until the engine stops.
    pub(super) async fn watch_redrives(&self) {
        let mut stop = self.claims.stop.clone();
        let mut handled: HashMap<Arc<str>, i64> = HashMap::new();
        loop {
            tokio::select! {
                () = tokio::time::sleep(INTERVAL) => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
            for (id, state) in self.destinations.iter() {
                if state.health.is_paused()
                    && let Some(at) = self.recent_redrive(id).await
                    && handled.get(id).is_none_or(|last| at > *last)
                {
                    handled.insert(id.clone(), at);
                    state
                        .health
                        .end_pause(|| self.claims.scheduler.back_off(id, Duration::ZERO));
                    self.claims.scheduler.mark_all_pending();
                    self.claims.wake.announce();
                }
            }
        }
    }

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
