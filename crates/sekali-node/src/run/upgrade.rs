//! Validates a configuration, and migrates the database of an earlier version if that succeeds.

use std::sync::Arc;

use sekali_db::{Migration, Store};
use sekali_engine::engine::{self, EngineOptions};
use sekali_http::applications::Applications;
use sekali_sources::Sources;
use sekali_sources::forward::Forwarder;
use sekali_sources::outbox::Destination;
use sekali_terminal::output;

use crate::config::Config;
use crate::telemetry;

/// Builds everything that needs no database, so that any mistake in it shows.
/// An unreachable Redis is not an error.
pub fn validate(config: &Config) -> anyhow::Result<(Sources, Vec<Destination>)> {
    let sources = config.sources()?;
    let forwarder: Arc<dyn Forwarder> = Arc::new(Applications::new()?);
    let destinations = config.destinations(&forwarder)?;
    sources
        .check_destinations(&destinations)
        .map_err(|error| config.placed(error))?;
    config
        .providers(&sources)
        .try_for_each(|provider| provider.check())?;

    telemetry::log_filter(&config.log)?;
    if let Some(lock) = &config.lock {
        lock.start(config)?;
    }
    if let Some(trace) = &config.trace {
        trace.headers(config)?;
    }
    config.receiver(None)?;
    config.pull_tokens()?;
    config.tls()?;
    config.listen()?;
    config.internal_listen()?;
    config.admin_listen()?;
    Ok((sources, destinations))
}

/// A migration that is due, for a configuration that is valid so far.
pub(super) struct Upgrade {
    migration: Migration,
    options: EngineOptions,
}

impl Upgrade {
    /// Fails for what can be known before the setup SQL runs. Changes nothing.
    pub(super) async fn prepare(config: &Config, store: &Store) -> anyhow::Result<Option<Self>> {
        let Some(migration) = store.due_migration() else {
            return Ok(None);
        };
        store.check_edition(config.edition).await?;
        let (sources, destinations) = validate(config)?;
        config.enforce(&sources)?;
        config
            .check
            .enforce(store.warnings().to_vec())
            .map_err(engine::refusal)?;
        store.check_nodes().await?;

        let options = EngineOptions {
            destinations,
            retired: config.retired.clone(),
            accepted: config.check.clone(),
            workers: config.worker.count.unwrap_or(1),
            ..EngineOptions::new(sources)
        };
        Ok(Some(Self { migration, options }))
    }

    /// Checks the effects against their tables, and migrates.
    pub(super) async fn run(
        self,
        config: &Config,
        store: &Store,
        is_serving: bool,
    ) -> anyhow::Result<()> {
        engine::migrate(store, &self.options, config.edition)
            .await
            .map_err(|error| config.placed(error))?;

        let Migration { from, to } = self.migration;
        let note = format!(
            "migrated {} from schema {from} to {to}, so the version of Sekali that wrote it can no \
             longer open it; to roll back, you need a backup from before the migration",
            store.database()
        );
        if is_serving {
            tracing::info!(target: "sekali::run", event = "store.migrated", from, to, "{note}");
        } else {
            output::note(&format!("note: {note}"));
        }
        Ok(())
    }
}
