//! Records the history that charts and the health check need.

use std::time::Duration;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::error::chain;
use sekali_repair::refusals::RefusalWatch;
use sekali_sources::Sources;
use sekali_status::customers::addresses::index_addresses;
use sekali_status::findings::rows::RowWatch;
use sekali_status::idle::IdleWatch;
use sekali_status::incidents::disagreements::watch_nodes;
use sekali_status::watch::event_types::count_event_types;
use sekali_status::watch::fields::watch_fields;
use sekali_status::watch::traffic::TrafficRecorder;

use crate::config::Config;

/// The time between two rounds. It is half of the minute that a chart's bar covers, so that each
/// bar has a sample of the backlog.
const INTERVAL: Duration = Duration::from_secs(30);
/// If this many rows are left to record, the next round starts sooner.
/// Until they are recorded, every page of the console has to count those rows itself.
const BUSY_ROWS: i64 = 1_000;

/// What a round has left for later rounds.
#[derive(Default)]
struct Unrecorded {
    /// The rows of the audit trail that are not summed up yet, and the events not yet indexed.
    rows: i64,
    /// Whether messages wait. The chart of the backlog needs a sample in every minute for as long
    /// as they do.
    has_backlog: bool,
    /// Whether two nodes differ, and that will become a problem if it lasts.
    has_young_difference: bool,
}

/// Records until the future is dropped. `loaded_at_ms` is when the configuration came into use.
pub(super) async fn record(store: Store, sources: Sources, config: Config, loaded_at_ms: i64) {
    let interval = config
        .alerts
        .as_ref()
        .map_or(INTERVAL, |alerts| INTERVAL.min(alerts.every.0));
    let mut recorder = TrafficRecorder::default();
    let mut rows = config.health().row_watches();
    let mut idle = IdleWatch::default();
    let public_url = config.public_url().ok().flatten();
    let mut refusals = RefusalWatch::new(public_url.map(|url| url.to_string()), loaded_at_ms);
    loop {
        if idle.can_skip_round(&store).await {
            tokio::time::sleep(interval).await;
            continue;
        }

        let round = async {
            let left = record_round(&store, &sources, &config, &mut recorder, &mut rows).await?;
            refusals.run_round(&store, &sources).await.map(|()| left)
        };
        let round = round.await;
        idle.end_round(matches!(
            round,
            Ok(Unrecorded {
                rows: 0,
                has_backlog: false,
                has_young_difference: false,
            })
        ));
        let pause = match round {
            Ok(left) if left.rows >= BUSY_ROWS => interval.min(TrafficRecorder::SETTLE_TIME),
            Ok(_) => interval,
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

async fn record_round(
    store: &Store,
    sources: &Sources,
    config: &Config,
    recorder: &mut TrafficRecorder,
    rows: &mut [RowWatch],
) -> Result<Unrecorded> {
    let mut left = Unrecorded {
        has_young_difference: watch_nodes(store, sources).await?,
        ..Unrecorded::default()
    };
    if config.admin.is_some() && !config.destination.is_empty() {
        left.has_backlog = recorder.sample_backlog(store).await?;
    }
    if config.admin.is_some() || config.alerts.is_some() {
        left.rows = recorder.record(store).await?;
    }

    for watch in rows {
        watch.run_round(store).await?;
    }
    watch_fields(store, sources).await?;
    count_event_types(store, sources).await?;
    if config.admin.is_some() {
        left.rows += index_addresses(store).await?;
    }
    Ok(left)
}
