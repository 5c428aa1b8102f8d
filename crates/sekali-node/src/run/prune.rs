//! Deletes rows that are past their retention period, in the background or for `sekali prune`.

use std::sync::Arc;
use std::time::Duration;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::error::chain;
use sekali_repair::prune::{Cursor, Prune, Pruned};
use tokio::time::Instant;

use crate::config::Config;

/// How often old rows are removed.
const INTERVAL: Duration = Duration::from_secs(600);
/// The delay before the first run. Right after startup, waiting senders have priority.
pub(super) const FIRST_DELAY: Duration = Duration::from_secs(60);
/// How often all rows are scanned. The other runs continue from the previous cursor.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The most rows per table that one transaction deletes.
/// It is small so that deliveries barely wait.
const BATCH_LEN: i64 = 500;

/// Prunes periodically, starting after `first_delay`.
/// Returns if the database role may not delete rows.
pub(super) async fn prune(store: Store, config: Config, first_delay: Duration) {
    let mut ticks = tokio::time::interval_at(Instant::now() + first_delay, INTERVAL);
    let mut from = Cursor::default();
    let mut scan_began = Instant::now();
    loop {
        ticks.tick().await;
        if scan_began.elapsed() >= FULL_SCAN_INTERVAL {
            from = Cursor::default();
            scan_began = Instant::now();
        }

        match prune_all(&store, &config, from).await {
            Ok((pruned, end)) => {
                from = end.go_on();
                if pruned.total() > 0 {
                    tracing::info!(
                        target: "sekali::run::prune",
                        event = "prune.finished",
                        rows = pruned.total(),
                        "old rows were removed"
                    );
                }
            }
            Err(error) if error.is_forbidden() => {
                tracing::warn!(
                    target: "sekali::run::prune",
                    event = "prune.disabled",
                    error = chain(&error),
                    "automatic pruning stopped: this database role may not remove old rows; run `sekali prune` regularly with a role that may"
                );
                return;
            }
            Err(error) => tracing::warn!(
                target: "sekali::run::prune",
                event = "prune.failed",
                error = chain(&error),
                "old rows could not be removed"
            ),
        }
    }
}

/// Deletes all expired rows from a cursor onward. Returns the counts and the final cursor.
pub async fn prune_all(
    store: &Store,
    config: &Config,
    mut from: Cursor,
) -> Result<(Pruned, Cursor)> {
    let mut all = Pruned::default();
    let of_sources = Arc::new(config.retention_overrides());

    while !from.is_done() {
        let step = Prune {
            retention: config.retention(),
            of_sources: Arc::clone(&of_sources),
            batch_len: BATCH_LEN,
            from,
        };
        let (pruned, next) = store.write(step).await?;
        all.add(pruned);
        from = next;
        tokio::task::yield_now().await;
    }
    Ok((all, from))
}

#[cfg(test)]
mod tests {
    use sekali_db::{Database, StoreSettings};
    use sekali_testkit::mysql::{self, Flavor};
    use sekali_testkit::postgres;

    use super::*;

    async fn open(url: &str) -> Store {
        let mut settings = StoreSettings::serving(Database::parse(url).unwrap());
        settings.allow_unsafe_durability = true;
        Store::open(settings).await.unwrap()
    }

    async fn assert_tries_once(url: &str) {
        let config = Config::parse("", "empty").unwrap();
        let pruning = prune(open(url).await, config, Duration::ZERO);
        let ended = tokio::time::timeout(sekali_testkit::PATIENCE, pruning).await;
        assert!(ended.is_ok(), "it goes on trying");
    }

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn a_role_that_may_not_remove_rows_tries_once_on_postgres() {
        let url = postgres::server().database();
        open(&url).await;
        let grants = "create role looker login; grant usage on schema sekali to looker; \
                      grant select on all tables in schema sekali to looker";
        postgres::query(&url, grants);
        assert_tries_once(&url.replace("postgres@", "looker@")).await;
    }

    #[tokio::test]
    #[ignore = "needs MariaDB"]
    async fn a_role_that_may_not_remove_rows_tries_once_on_mariadb() {
        let url = mysql::server(Flavor::MariaDb).database();
        open(&url).await;
        let grants =
            "create user looker identified by 'fake-password'; grant select on * to looker";
        mysql::query(&url, grants);
        assert_tries_once(&url.replace("sekali:", "looker:")).await;
    }
}
