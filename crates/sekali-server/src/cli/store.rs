//! `sekali migrate` and `prune`: commands that work on the whole database.

use clap::Args;
use sekali_model::warning::WarningCode;
use sekali_ops::nodes::FinishUpgrade;
use sekali_ops::prune::Cursor;

use super::{ConfigArgs, DONE, audit, output};
use crate::config::Config;
use crate::run;

/// Migrates the database and runs the setup SQL. With `finish`, also records that no older node runs.
pub(crate) async fn migrate(config: Config, finish: bool) -> anyhow::Result<u8> {
    let store = run::migrate_store(&config, false).await?;
    for warning in store.warnings() {
        if !finish || warning.code != WarningCode::UnfinishedUpgrade {
            output::note(&format!("warning: {warning}"));
        }
    }
    output::line(&format!("database {}: schema up to date", store.database()));
    if finish && store.write(FinishUpgrade).await? > 0 {
        output::line(
            "upgrade finished; nodes with store.compression compress from their next start",
        );
    }
    Ok(DONE)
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
        if pruned.keys > 0 && !store.write(sekali_ops::prune::MayRecordPruning).await? {
            output::note(
                "warning: this database role may not record which keys it prunes, so `sekali reconcile` could apply their events again if you \
                 raise retention.keys; run this release's grants",
            );
        }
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
