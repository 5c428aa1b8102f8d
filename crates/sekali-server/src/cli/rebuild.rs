//! `sekali rebuild`: rebuilds a table from stored events, either in place or in a second table that then replaces it.

use anyhow::bail;
use clap::Args;
use indicatif::ProgressBar;
use sekali_db::Store;
use sekali_engine::sources::source::Sources;
use sekali_ops::rebuild::{Rebuild, Rebuilt, SwapTables};

use super::{ConfigArgs, DONE, audit, output};
use crate::run;

/// The maximum number of passes before the swap. One more pass after the swap picks up the remaining changes.
const MAX_PASSES: usize = 5;
/// Catching up stops once a pass finds at most this many changed entities.
const MAX_CHANGES_BEFORE_SWAP: u64 = 200;

#[derive(Debug, Args)]
pub(crate) struct RebuildArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Table to rebuild, which `upsert` and `delete` effects maintain
    table: String,
    /// Write to this table instead. It must exist and have the columns and keys that the effects need
    #[arg(long, value_name = "TABLE")]
    into: Option<String>,
    /// Replace the original table with the --into table. The original is renamed to TABLE_old
    #[arg(long, requires = "into")]
    swap: bool,
    /// Swap even if some events are no longer usable, which may leave rows incomplete
    #[arg(long, requires = "swap")]
    force: bool,
    /// Use only stored events; do not copy other rows and values from the original table
    #[arg(long, requires = "into")]
    events_only: bool,
}

impl RebuildArgs {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        let config = self.config.load()?;
        let (store, sources) = (run::open_store(&config).await?, config.sources()?);
        let into = self.into.as_ref().unwrap_or(&self.table);
        let rebuilt = self.fill(&store, &sources, into).await?;
        let entities = rebuilt.entities;
        output::line(&format!("{into} has the rows of {entities} entities"));
        if rebuilt.incomplete > 0 {
            let incomplete = rebuilt.incomplete;
            let result = if self.events_only {
                "may be incomplete"
            } else {
                "keep old values and may be out of date"
            };
            let problem = format!(
                "events of {incomplete} entities are no longer stored, lack fields that the effects need, or no longer match any effect, \
                 so their rows {result}"
            );
            if self.swap && !self.force {
                bail!("{problem}; use --force to swap the tables anyway");
            }
            output::note(&problem);
        }
        if self.into.is_none() {
            return Ok(DONE);
        }
        if !self.swap {
            output::line(
                "repeat the command with --swap to bring the new table up to date and replace the original",
            );
            return Ok(DONE);
        }
        let old = format!("{}_old", self.table);
        let swap = SwapTables {
            table: self.table.clone(),
            fresh: into.clone(),
            old: old.clone(),
        };
        store.write(swap).await?;
        // MySQL commits a rename at once, so the entry cannot share its transaction.
        audit::record(&store, "table.swap", &format!("{} with {into}", self.table)).await;
        output::note(&format!(
            "the tables are swapped; if this command is interrupted now, run `sekali rebuild {}` to catch up",
            self.table
        ));
        let swapped = Rebuild::new(&store, &sources, &self.table, &self.table).await?;
        swapped.pass(Some(rebuilt.began_ms), |_| {}).await?;
        output::line(&format!(
            "{} is the new table; the old one is {old}, which you can drop when you no longer need it",
            self.table
        ));
        Ok(DONE)
    }

    /// Fills the table, then runs catch-up passes until few entities have changed. Returns the counts of the first pass
    /// and the start time of the last, from which the pass after the swap continues.
    async fn fill(&self, store: &Store, sources: &Sources, into: &str) -> anyhow::Result<Rebuilt> {
        let mut fresh = Rebuild::new(store, sources, &self.table, into).await?;
        if self.events_only {
            fresh = fresh.events_only();
        }
        let subject = if into == self.table {
            into.to_owned()
        } else {
            format!("{} into {into}", self.table)
        };
        audit::record(store, "table.rebuild", &subject).await;
        let progress = ProgressBar::new_spinner();
        let on_progress = |entities| {
            progress.set_message(format!("{entities} entities"));
            progress.tick();
        };
        let mut all = fresh.pass(None, on_progress).await?;
        if let copied @ 1.. = fresh.copied_rows() {
            output::note(&format!(
                "{copied} rows that no stored event writes were copied from {}; if you changed the key, use an empty table and --events-only",
                self.table
            ));
        }
        if into == self.table {
            // An in-place rebuild locks the entities, so it misses no changes.
            return Ok(all);
        }
        for _ in 1..MAX_PASSES {
            let next = fresh.pass(Some(all.began_ms), |_| {}).await?;
            all.began_ms = next.began_ms;
            if next.entities <= MAX_CHANGES_BEFORE_SWAP {
                break;
            }
        }
        progress.finish_and_clear();
        Ok(all)
    }
}
