//! Keeps the record of owed deliveries current on a running node.

use std::collections::BTreeSet;
use std::time::Duration;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::store::ReadWrongSignatures;
use sekali_sources::Sources;

use super::arrivals::remove_resent;
use super::owed::record_owed;

/// Refusals are written in the background, so the last ones before a reload take this long.
const WRITE_DELAY: Duration = Duration::from_secs(1);

/// Looks for owed deliveries whenever a wrong secret may have been corrected: once after the
/// settings were loaded, and whenever a source stops refusing by itself.
#[derive(Debug)]
pub struct RefusalWatch {
    public_url: Option<String>,
    /// When the settings were loaded. `None` after the first round.
    loaded_at_ms: Option<i64>,
    /// The sources that had the problem `wrong_signatures` in the last round.
    refusing: BTreeSet<String>,
}

impl RefusalWatch {
    /// Creates the watch for settings that were loaded at this time.
    pub fn new(public_url: Option<String>, loaded_at_ms: i64) -> Self {
        Self {
            public_url,
            loaded_at_ms: Some(loaded_at_ms),
            refusing: BTreeSet::new(),
        }
    }

    /// Records what has become owed since the last round, and what has arrived after all.
    pub async fn run_round(&mut self, store: &Store, sources: &Sources) -> Result<()> {
        if self.loaded_at_ms.is_some() {
            tokio::time::sleep(WRITE_DELAY).await;
        }
        let refusing = store.read(ReadWrongSignatures).await?;
        let refusing = BTreeSet::from_iter(refusing.into_iter().map(|found| found.source));

        for source in sources.received() {
            let has_recovered =
                self.refusing.contains(&*source.id) && !refusing.contains(&*source.id);
            if has_recovered || self.loaded_at_ms.is_some() {
                record_owed(store, source, self.public_url.as_deref(), self.loaded_at_ms).await?;
            }
        }
        self.loaded_at_ms = None;
        self.refusing = refusing;

        remove_resent(store).await
    }
}
