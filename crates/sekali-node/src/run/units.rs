//! Checks the units of the amounts that this node writes, since a migration can change a column at
//! any time.

use sekali_db::Store;
use sekali_model::error::chain;
use sekali_model::timings;
use sekali_status::incidents::units::UnitWatch;

/// Checks until the future is dropped. It sends no statement while nothing is written.
///
/// A write just before a reload or a stop is not checked. The next write to that table is.
pub(super) async fn watch(store: Store, mut watches: Vec<UnitWatch>) {
    loop {
        tokio::time::sleep(timings::CHECK_UNITS.get()).await;
        for watch in &mut watches {
            if let Err(error) = watch.record_written(&store).await {
                tracing::warn!(
                    target: "sekali::run::history",
                    event = "history.failed",
                    error = chain(&error),
                    "could not check the units of amounts"
                );
            }
        }
    }
}
