//! `sekali migrate` and `prune`: commands that work on the whole database.

use clap::Args;
use sekali_db::{OtherTables, StoreSettings};
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_repair::prune::Cursor;
use sekali_sources::SourceDefinition;
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;

use super::audit;

/// Arguments of `migrate`, which also runs the setup SQL.
#[derive(Debug, Args)]
pub(crate) struct MigrateArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Move Sekali's tables from this PostgreSQL schema to store.schema, or without that key to the
    /// default schema. Stop the nodes first
    #[arg(long, value_name = "SCHEMA")]
    move_from: Option<String>,
    /// Create empty tables although another PostgreSQL schema has Sekali's tables.
    /// Events stored there will not count as duplicates
    #[arg(long, conflicts_with = "move_from")]
    second_set: bool,
}

impl MigrateArgs {
    pub(crate) async fn run(&self) -> anyhow::Result<u8> {
        let config = self.config.load()?;
        let mut settings = config.store_settings(StoreSettings::serving)?;
        settings.exclusive = false;
        settings.other_tables = match &self.move_from {
            Some(schema) => OtherTables::MoveFrom(schema.clone()),
            None if self.second_set => OtherTables::Ignore,
            None => OtherTables::Refuse,
        };

        let store = run::migrate_store_with(&config, settings).await?;
        if config.source.iter().any(SourceDefinition::has_mirror) {
            let prepared = run::prepare_mirrors(&store, &config.sources_without_secrets()?).await;
            prepared.map_err(|error| config.placed(error))?;
        }
        for warning in store
            .warnings()
            .iter()
            .filter(|warning| !config.check.accepts(warning))
        {
            output::note(&format!("warning: {warning}"));
        }

        output::line(&format!("database {}: schema up to date", store.database()));
        if self.move_from.is_some() {
            output::line(&format!(
                "Sekali's tables are in {}; start every node with this configuration",
                config
                    .store
                    .schema
                    .as_deref()
                    .unwrap_or("the default schema")
            ));
        }
        Ok(DONE)
    }
}

/// Arguments of `prune`, which deletes in small batches so that the server can keep running.
#[derive(Debug, Args)]
pub(crate) struct PruneArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl PruneArgs {
    pub(crate) async fn run(&self) -> anyhow::Result<u8> {
        let config = self.config.load()?;
        let store = run::open_store(&config).await?;

        audit::record(&store, "store.prune", "data past its retention period").await;
        let pruned = run::prune_all(&store, &config, Cursor::default()).await?.0;

        if self.json {
            output::json(&pruned)?;
            return Ok(DONE);
        }

        let rows = [
            ("payloads", pruned.payloads),
            ("variants", pruned.variants),
            ("deliveries", pruned.deliveries),
            ("attempts", pruned.attempts),
            ("messages", pruned.messages),
            ("keys", pruned.keys),
        ];
        output::table(
            &["removed", "rows"],
            rows.map(|(what, count)| vec![what.into(), count.to_string()])
                .into(),
        );
        Ok(DONE)
    }
}
