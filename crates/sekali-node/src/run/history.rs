//! Records the history that charts and the health check need.

use std::time::Duration;

use sekali_db::Store;
use sekali_engine::sources::source::Sources;
use sekali_model::error::chain;
use sekali_status::watch::event_types::count_event_types;
use sekali_status::watch::fields::watch_fields;
use sekali_status::watch::traffic::TrafficRecorder;

use crate::config::Config;

/// The time between two rounds. It is half of the minute that a chart's bar covers, so that each bar has a sample of the backlog.
const INTERVAL: Duration = Duration::from_secs(30);
/// If this many rows are left to record, the next round starts sooner. Until they are recorded, every page of the console has to
/// count those rows itself.
const BUSY_ROWS: i64 = 1_000;

/// Records until the future is dropped. Returns if the database role has no privileges on the history's tables.
pub(super) async fn record(store: Store, sources: Sources, config: Config) {
    let interval = config
        .alerts
        .as_ref()
        .map_or(INTERVAL, |alerts| INTERVAL.min(alerts.every.0));
    let mut recorder = TrafficRecorder::default();
    loop {
        let round = async {
            if config.admin.is_some() && !config.destination.is_empty() {
                recorder.record_backlog(&store).await?;
            }
            let left = if config.admin.is_some() || config.alerts.is_some() {
                recorder.record(&store).await?
            } else {
                0
            };
            watch_fields(&store, &sources).await?;
            count_event_types(&store, &sources).await.map(|()| left)
        };

        let pause = match round.await {
            Ok(BUSY_ROWS..) => interval.min(TrafficRecorder::SETTLE_TIME),
            Ok(_) => interval,
            Err(error) if error.is_forbidden() => {
                tracing::warn!(
                    target: "sekali::run::history",
                    event = "history.disabled",
                    error = chain(&error),
                    "charts and the verdict see only the newest deliveries, and no mapped field is watched; run this release's grants for the database role, and restart"
                );
                return;
            }
            Err(error) => {
                tracing::warn!(
                    target: "sekali::run::history",
                    event = "history.failed",
                    error = chain(&error),
                    "could not record the history for charts and the verdict"
                );
                interval
            }
        };
        tokio::time::sleep(pause).await;
    }
}
