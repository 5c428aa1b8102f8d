//! Restores the stored order of a table whose name, key or columns have changed.
//!
//! Until that is done, a late event could overwrite a newer value. It changes none of the user's
//! rows, so it needs nobody's consent.

use std::collections::BTreeSet;
use std::time::Duration;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::error::chain;
use sekali_repair::rebuild::{Rebuild, RebuildScope};
use sekali_sources::Sources;
use sekali_status::health::LostOrder;
use sekali_status::ordered_names;

/// How long the new effects wait for their order. A large table takes longer, and its order is then
/// restored while they run, because a starting node cannot receive webhooks yet.
const HEAD_START: Duration = Duration::from_secs(10);

/// Starts to restore each lost order, and returns when that is done or has had its head start.
///
/// A node that still has the old file goes on under the old names. After a rename in the database
/// it cannot write, so that matters only for a changed key, and only until its own reload.
pub(super) async fn restore(store: &Store, sources: &Sources) {
    let lost = LostOrder::find(store, sources).await.unwrap_or_default();
    let tables = BTreeSet::from_iter(lost.into_iter().map(|lost| lost.table));
    let (store, sources) = (store.clone(), sources.clone());

    let task = tokio::spawn(async move {
        for table in &tables {
            match restore_table(&store, &sources, table).await {
                Ok(()) => tracing::info!(
                    target: "sekali::run::order", event = "order.restored", table,
                    "restored the stored order of a table whose effects have changed"
                ),
                Err(error) => tracing::error!(
                    target: "sekali::run::order", event = "order.restore_failed", table, error = chain(&error),
                    "could not restore the stored order of a table; run `sekali rebuild TABLE --order-only`"
                ),
            }
        }
    });
    let _ = tokio::time::timeout(HEAD_START, task).await;
}

async fn restore_table(store: &Store, sources: &Sources, table: &str) -> Result<()> {
    let rebuild = Rebuild::of(store, sources, table, table, RebuildScope::Order).await?;
    rebuild.write_all(None, |_| {}).await?;
    ordered_names::record_rebuilt(store, sources, table).await
}
