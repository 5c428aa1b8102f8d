//! `sekali rebuild`: the rows of a table that effects keep are written anew, in place or in another table that takes its place.

use anyhow::bail;
use clap::Args;
use indicatif::ProgressBar;
use sekali::store::SwapTables;
use sekali::{Rebuild as Table, Rebuilt, Sources, Store};

use super::{ConfigArgs, DONE, output};
use crate::run;

/// After how many passes what still moves is left to the last one.
const MAX_PASSES: usize = 5;
/// How many entities may be left for the moment after the swap.
const FEW: u64 = 200;

/// Build a table of yours anew from the stored events.
#[derive(Debug, Args)]
pub(crate) struct RebuildArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// The table that `upsert` and `delete` effects keep
    table: String,
    /// Fill this table instead; it has to be there, with the columns and keys that the effects need
    #[arg(long, value_name = "TABLE")]
    into: Option<String>,
    /// Put it into the place of the old table, which is renamed to …_old
    #[arg(long, requires = "into")]
    swap: bool,
    /// Swap although some events cannot be used any more, so that rows may lack something
    #[arg(long, requires = "swap")]
    force: bool,
    /// Do not copy the rows and values of the old table that no stored event has
    #[arg(long, requires = "into")]
    events_only: bool,
}

impl RebuildArgs {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        let config = self.config.load()?;
        let (store, sources) = (run::open_store(&config).await?, config.sources()?);
        let into = self.into.as_ref().unwrap_or(&self.table);
        let whole = self.fill(&store, &sources, into).await?;
        let entities = whole.entities;
        output::line(&format!("{into} has the rows of {entities} entities"));
        if whole.incomplete > 0 {
            let incomplete = whole.incomplete;
            let result = if self.events_only {
                "may lack something"
            } else {
                "keep old values and may lack something new"
            };
            let problem = format!(
                "events of {incomplete} entities are not kept any more, lack what the effects need or no longer match any effect, \
                 so that their rows {result}"
            );
            if self.swap && !self.force {
                bail!("{problem}; --force swaps the tables all the same");
            }
            output::note(&problem);
        }
        if self.into.is_none() {
            return Ok(DONE);
        }
        if !self.swap {
            output::line(
                "the same command with --swap brings it up to date and puts it into place",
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
        output::note(&format!(
            "the tables are swapped; should this be interrupted now, `sekali rebuild {}` writes what moved meanwhile",
            self.table
        ));
        let placed = Table::new(&store, &sources, &self.table, &self.table).await?;
        placed.pass(Some(whole.began_ms), |_| {}).await?;
        output::line(&format!(
            "{} is the new table; the old one is {old}: drop it once you do not need it any more",
            self.table
        ));
        Ok(DONE)
    }

    /// Fills the new table, and goes on until few entities moved meanwhile; the result is told of the first pass, and since when the
    /// last one has to be repeated.
    async fn fill(&self, store: &Store, sources: &Sources, into: &str) -> anyhow::Result<Rebuilt> {
        let mut fresh = Table::new(store, sources, &self.table, into).await?;
        if self.events_only {
            fresh = fresh.events_only();
        }
        let progress = ProgressBar::new_spinner();
        let told = |entities| {
            progress.set_message(format!("{entities} entities"));
            progress.tick();
        };
        let mut all = fresh.pass(None, told).await?;
        if let copied @ 1.. = fresh.copied_rows() {
            output::note(&format!(
                "{copied} rows that no stored event writes were copied from {}; if you changed the key, use an empty table and --events-only",
                self.table
            ));
        }
        if into == self.table {
            // Under their locks nothing moved that was not met.
            return Ok(all);
        }
        for _ in 1..MAX_PASSES {
            let next = fresh.pass(Some(all.began_ms), |_| {}).await?;
            all.began_ms = next.began_ms;
            if next.entities <= FEW {
                break;
            }
        }
        progress.finish_and_clear();
        Ok(all)
    }
}
