//! Runs `store.setup` as `serve` starts.
//! Neither a missing privilege nor a locked table keeps the server from starting.
//!
//! In both cases, the schema check of the effects reports any table that is missing.

use std::time::Duration;

use sekali_db::error::Result;
use sekali_db::{Setup, Store};
use sekali_engine::apply::find_table_lock;
use sekali_model::error::chain;
use sekali_sources::Sources;

use crate::config::Config;

/// How often postponed statements check whether the lock is released.
const RECHECK: Duration = Duration::from_secs(2);

/// Runs the statements. If an effect's table is locked and the statements would wait for a lock, it
/// postpones them.
pub(super) async fn run_before_serving(store: &Store, config: &Config, sql: String) -> Result<()> {
    // An error in the sources is ignored here, because the start of the engine reports it.
    if !store.is_alone()
        && let Ok(sources) = config.sources()
        && find_table_lock(store, &sources).await?.is_some()
    {
        let tried = store.write_unless_locked(Setup { sql: sql.clone() }).await;
        if let Ok(Err(lock)) = &tried {
            tracing::warn!(
                target: "sekali::run::setup",
                event = "store.setup_postponed",
                error = lock.to_string(),
                "store.setup will run once the lock is released"
            );
            tokio::spawn(run_after_lock(store.clone(), sources, sql));
        }
        return skip_if_forbidden(tried.map(drop));
    }
    skip_if_forbidden(store.write(Setup { sql }).await)
}

async fn run_after_lock(store: Store, sources: Sources, sql: String) {
    while !matches!(find_table_lock(&store, &sources).await, Ok(None)) {
        tokio::time::sleep(RECHECK).await;
    }
    if let Err(error) = store.write(Setup { sql }).await {
        tracing::warn!(
            target: "sekali::run::setup",
            event = "store.setup_skipped",
            error = chain(&error),
            "the postponed store.setup has failed; run `sekali migrate`"
        );
    }
}

fn skip_if_forbidden(ran: Result<()>) -> Result<()> {
    match ran {
        Err(error) if error.is_forbidden() => {
            tracing::warn!(
                target: "sekali::run::setup",
                event = "store.setup_skipped",
                error = chain(&error),
                "this database role may not run store.setup; run `sekali migrate` with a role that may"
            );
            Ok(())
        }
        ran => ran,
    }
}
