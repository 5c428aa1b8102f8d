//! `sekali rebuild`: rebuilds a table from stored events, either in place or in a second table that
//! then replaces it.

use std::io::{IsTerminal as _, stderr, stdin};

use anyhow::ensure;
use clap::Args;
use indicatif::ProgressBar;
use sekali_db::{Database, ReadTable, Store, is_same_table};
use sekali_model::text::counted;
use sekali_node::config::LogConfig;
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_node::telemetry::start_logs;
use sekali_repair::rebuild::{
    CheckSwap, Rebuild, RebuildReport, RebuildScope, Rebuilt, SwapTables,
};
use sekali_sources::Sources;
use sekali_status::display::format::parse_time;
use sekali_status::ordered_names;
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;

use super::audit;
use super::confirm::is_agreed;

mod summary;

use summary::RebuildSummary;

/// The maximum number of passes before the swap.
/// One more pass after the swap picks up the remaining changes.
const MAX_PASSES: usize = 5;
/// Catching up stops once a pass finds at most this many changed entities.
const MAX_CHANGES_BEFORE_SWAP: u64 = 200;

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("elsewhere").multiple(true).args(["into", "dry_run"]))]
pub(crate) struct RebuildArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Table to rebuild, which `upsert`, `update` and `delete` effects maintain
    table: String,
    /// Fill only these columns, such as a,b. No row is created or deleted
    #[arg(
        long,
        value_name = "NAMES",
        value_delimiter = ',',
        conflicts_with = "into"
    )]
    columns: Vec<String>,
    /// Only recompute Sekali's record of which event wrote each column, and change no row of the
    /// table. Use it after you rename the table, a key or a column
    #[arg(long, conflicts_with_all = ["columns", "into", "dry_run", "ask", "max_changes"])]
    order_only: bool,
    /// Write the rows. A rebuild also overwrites what your application has written to mapped
    /// columns, so without this or --ask it only prints what would change
    #[arg(long, conflicts_with_all = ["dry_run", "ask"])]
    yes: bool,
    /// Print what would change, and ask before changing it. It needs a terminal
    #[arg(long, conflicts_with = "dry_run")]
    ask: bool,
    /// Write to this table instead. It must exist and have the columns and keys that the effects
    /// need
    #[arg(long, value_name = "TABLE")]
    into: Option<String>,
    /// Replace the original table with the --into table. The original is renamed to TABLE_old
    #[arg(long, requires = "into")]
    swap: bool,
    /// Swap even if some events are no longer usable, which may leave rows incomplete
    #[arg(long, requires = "swap")]
    force: bool,
    /// Swap even if views, triggers, grants or row-level security stay with the old table
    #[arg(long, requires = "swap")]
    leave_behind: bool,
    /// Use only stored events; do not copy other rows and values from the original table
    ///
    /// It needs --into.
    #[arg(long, requires = "into")]
    events_only: bool,
    /// Change nothing; print how many rows of the table would be created, changed and deleted
    ///
    /// With --config, it previews the mapping of another file.
    #[arg(long, conflicts_with = "swap")]
    dry_run: bool,
    /// Fail, and change nothing, if more than this many rows would be created, changed or deleted
    #[arg(long, value_name = "N")]
    max_changes: Option<u64>,
    /// Use only the events up to this time, such as 2026-01-02T03:04:05Z or 2d (ago)
    ///
    /// It needs --into or --dry-run. Lookups still search your tables as they are today.
    #[arg(
        long,
        value_name = "TIME",
        requires = "elsewhere",
        conflicts_with = "swap", value_parser = parse_time)]
    until: Option<i64>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl RebuildArgs {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        ensure!(
            !self.ask || (stdin().is_terminal() && stderr().is_terminal()),
            "--ask needs a terminal, so nothing was changed; in a script, use --dry-run to see the changes, or --yes to write them"
        );

        let config = self.config.load()?;
        // Start the log, because the engine reports a damaged record only there.
        let _log = start_logs(&LogConfig {
            level: Some("error".to_owned()),
            ..LogConfig::default()
        })?;
        let until = self.until;
        let store = run::open_store(&config).await?;
        let sources = config.sources()?;

        if self.dry_run || self.ask || self.max_changes.is_some() || self.is_unconfirmed() {
            self.preview(&store, &sources).await?;
        }
        if self.dry_run {
            return Ok(DONE);
        }
        if !self.order_only {
            for source in sources.iter() {
                config.unit_watch(source).enforce(&store).await?;
            }
        }

        let into = self.into.as_ref().unwrap_or(&self.table);
        let mut rebuild = Rebuild::of(&store, &sources, &self.table, into, self.scope()).await?;
        if self.events_only {
            rebuild = rebuild.events_only();
        }
        if let Some(until) = until {
            rebuild = rebuild.until(until);
        }

        if self.swap {
            let left = self.check_swap(&store, into).await?;
            if left.is_empty() && matches!(store.database(), Database::MySql(_)) {
                output::note(
                    "note: found no trigger that would stay with the old table, but triggers are \
                     only visible if the database role has the TRIGGER privilege",
                );
            }
        }

        let rebuilt = self.fill(&store, &rebuild, into).await?;
        let what = if self.order_only { "order" } else { "rows" };
        self.say(&format!(
            "{into} has the {what} of {} entities",
            rebuilt.entities
        ));
        if self.order_only {
            ordered_names::record_rebuilt(&store, &sources, into).await?;
            self.say(&format!(
                "no row was written; run `sekali rebuild {into} --dry-run` to see whether a late \
                 event changed a row while the order was missing"
            ));
        }
        self.report_gaps(&rebuild, rebuilt)?;

        if self.swap {
            self.swap(&store, &sources, &rebuild, rebuilt).await?;
        } else if self.into.is_some() && until.is_none() {
            self.say(
                "repeat the command with --swap to bring the new table up to date and replace the original",
            );
        }

        let has_every_value = matches!(self.scope(), RebuildScope::Rows)
            && until.is_none()
            && rebuilt.incomplete == 0;
        if has_every_value && (self.swap || *into == self.table) {
            for source in sources.iter() {
                let is_rebuilt = |table: &str| is_same_table(table, &self.table);
                config.unit_watch(source).settle(&store, is_rebuilt).await?;
            }
        }
        Ok(DONE)
    }

    /// Returns whether the command would overwrite any row, although nothing in it says so.
    fn is_unconfirmed(&self) -> bool {
        let is_confirmed = self.yes || self.ask || self.dry_run;
        let is_in_place = self.into.as_ref().is_none_or(|into| *into == self.table);
        !is_confirmed && is_in_place && !self.order_only
    }

    fn scope(&self) -> RebuildScope {
        if self.order_only {
            RebuildScope::Order
        } else if self.columns.is_empty() {
            RebuildScope::Rows
        } else {
            RebuildScope::Columns(
                self.columns
                    .iter()
                    .map(|name| name.trim().to_owned())
                    .collect(),
            )
        }
    }

    /// Prints a line of text. With `--json` it goes to standard error, so that standard output has
    /// only the summary.
    fn say(&self, text: &str) {
        if self.json {
            output::note(text);
        } else {
            output::line(text);
        }
    }

    fn print(&self, summary: &RebuildSummary<'_>) -> anyhow::Result<()> {
        if self.json {
            return output::json(summary);
        }
        summary.lines().iter().for_each(|line| output::line(line));
        Ok(())
    }

    /// Prints what a rebuild in place would change.
    /// Fails if that is more than allowed, or if the operator declines it.
    async fn preview(&self, store: &Store, sources: &Sources) -> anyhow::Result<()> {
        let mut rebuild = Rebuild::of(store, sources, &self.table, &self.table, self.scope())
            .await?
            .dry_run();
        if let Some(until) = self.until {
            rebuild = rebuild.until(until);
        }

        let rebuilt = with_progress(&rebuild).await?;
        let report = rebuild.report();
        let mut summary = RebuildSummary::new(self, &rebuild, rebuilt).of_preview();
        if self.dry_run {
            summary.unknown_rows = Some(rebuild.unknown_rows().await?);
            self.print(&summary)?;
            warn_of_contradictions(&report);
            self.report_gaps(&rebuild, rebuilt)?;
            self.say("nothing was changed");
            fail_if_refused(&report)?;
        } else if self.ask {
            // The question is on standard error, and standard output may be a file.
            summary.lines().iter().for_each(|line| output::note(line));
        } else {
            summary.lines().iter().for_each(|line| self.say(line));
        }

        ensure!(
            !self.is_unconfirmed() || report.total() == 0,
            "nothing was changed; to write {}, add --yes",
            sekali_model::text::counted(report.total(), "row")
        );
        if let Some(max) = self.max_changes {
            let total = report.total();
            ensure!(
                total <= max,
                "{total} rows would change, and --max-changes allows {max}"
            );
        }
        if self.ask {
            self.confirm(&report).await?;
        }
        Ok(())
    }

    /// Asks whether to continue, and fails unless the answer is yes.
    async fn confirm(&self, report: &RebuildReport) -> anyhow::Result<()> {
        for row in &report.refused.examples {
            output::note(&format!("would be refused and skipped: {row}"));
        }
        ensure!(
            is_agreed(&format!("Rebuild {}?", self.table)).await?,
            "the rebuild was declined, so nothing was changed"
        );
        Ok(())
    }

    /// Prints which rows could not be computed. Incomplete rows stop a swap without `--force`.
    fn report_gaps(&self, rebuild: &Rebuild, rebuilt: Rebuilt) -> anyhow::Result<()> {
        for effect in rebuild.effects_of_unknown_rows() {
            output::note(&format!(
                "{effect} does not say which row it writes, so the columns that it writes are not \
                 rebuilt, except in rows that have a newer event; add `table` and `key` to that \
                 effect to rebuild the other rows too"
            ));
        }
        if let incomplete @ 1.. = rebuilt.incomplete {
            let result = if self.events_only {
                "may be incomplete"
            } else if self.order_only {
                "may lack a part of their order"
            } else {
                "keep old values and may be out of date"
            };
            let problem = format!(
                "events of {incomplete} entities are no longer stored, lack fields that the effects need, or no longer match any effect, \
                 so their rows {result}"
            );
            ensure!(
                !self.swap || self.force,
                "{problem}; use --force to swap the tables anyway"
            );
            output::note(&problem);
        }
        Ok(())
    }

    /// Fills the table, then runs catch-up passes until few entities have changed. Returns the
    /// counts of the first pass and the start time of the last, from which the pass after the swap
    /// continues.
    async fn fill(&self, store: &Store, rebuild: &Rebuild, into: &str) -> anyhow::Result<Rebuilt> {
        let subject = if into == self.table {
            into.to_owned()
        } else {
            format!("{} into {into}", self.table)
        };
        audit::record(store, "table.rebuild", &subject).await;

        let mut all = with_progress(rebuild).await?;
        self.print(&RebuildSummary::new(self, rebuild, all))?;
        warn_of_contradictions(&rebuild.report());
        fail_if_refused(&rebuild.report())?;
        if let (copied @ 1.., None) = (rebuild.copied_rows(), &self.until) {
            output::note(&format!(
                "{copied} rows that no stored event writes were copied from {}; if you changed the \
                 effect's key, rebuild into an empty table with --events-only",
                self.table
            ));
        }

        if into == self.table || self.until.is_some() {
            // An in-place rebuild locks the entities, so it misses no changes.
            return Ok(all);
        }

        // Catch up with the entities that changed while the second table was being filled.
        let opaque_events = rebuild.opaque_events();
        for _ in 1..MAX_PASSES {
            let next = rebuild.pass(Some(all.began_ms), |_| {}).await?;
            all.began_ms = next.began_ms;
            if next.entities <= MAX_CHANGES_BEFORE_SWAP {
                break;
            }
        }

        ensure!(
            !self.swap || self.events_only || rebuild.opaque_events() == opaque_events,
            "SQL effects or handlers wrote to {} during the rebuild, and {into} lacks those \
             changes; repeat the command while the server has worker.count = 0, or rebuild in \
             place",
            self.table
        );
        Ok(all)
    }

    /// Returns the views, triggers and the like that would stay with the old table.
    /// Any of them stops a swap without `--leave-behind`.
    async fn check_swap(&self, store: &Store, fresh: &str) -> anyhow::Result<Vec<String>> {
        let table = &self.table;
        let check = CheckSwap {
            table: table.clone(),
            fresh: fresh.to_owned(),
        };
        let left = store.write(check).await?;
        ensure!(
            left.is_empty() || self.leave_behind,
            "nothing is swapped, because these would stay with the old table: {}. Rebuild in place \
             with `sekali rebuild {table}`, or add --leave-behind and create them again \
             afterwards. If you do that, give {fresh} its grants and row-level security before the \
             swap",
            left.join(", ")
        );
        Ok(left)
    }

    async fn swap(
        &self,
        store: &Store,
        sources: &Sources,
        filled: &Rebuild,
        rebuilt: Rebuilt,
    ) -> anyhow::Result<()> {
        let table = &self.table;
        let fresh = self.into.clone().unwrap_or_default();
        let old = format!("{table}_old");
        let [before, after] = [
            store.read(ReadTable::new(table)).await?,
            store.read(ReadTable::new(&fresh)).await?,
        ]
        .map(Option::unwrap_or_default);
        for key in before.foreign_keys.iter().filter(|key| {
            after
                .foreign_keys
                .iter()
                .all(|other| other.columns != key.columns)
        }) {
            output::note(&format!(
                "the new table lacks the foreign key to {}; add it if you still want it",
                key.parent
            ));
        }

        // Check again, because filling the table may have taken hours.
        let left = self.check_swap(store, &fresh).await?;
        store
            .write(SwapTables {
                table: table.clone(),
                fresh: fresh.clone(),
                old: old.clone(),
            })
            .await?;
        // MySQL commits a rename at once, so the audit entry cannot share its transaction.
        audit::record(store, "table.swap", &format!("{table} with {fresh}")).await;

        output::note(&format!(
            "the tables are swapped; if this command is interrupted now, run `sekali rebuild {table}` to catch up"
        ));
        if !left.is_empty() {
            output::note(&format!(
                "warning: these stayed with {old}; create them again for {table}: {}",
                left.join(", ")
            ));
        }

        // A last pass picks up the entities that changed between the previous pass and the swap.
        let swapped = Rebuild::new(store, sources, table, table)
            .await?
            .after(filled);
        swapped.pass(Some(rebuilt.began_ms), |_| {}).await?;
        self.say(&format!(
            "{table} is the new table; the old one is {old}, which you can drop when you no longer need it"
        ));
        ensure!(
            self.events_only || swapped.opaque_events() == filled.opaque_events(),
            "SQL effects or handlers ran during the swap, so {old} may have changes that {table} \
             lacks; compare the two tables before you drop the old one"
        );
        Ok(())
    }
}

/// Runs a full pass with a spinner.
async fn with_progress(rebuild: &Rebuild) -> anyhow::Result<Rebuilt> {
    let progress = ProgressBar::new_spinner().with_message("reading events");
    progress.enable_steady_tick(std::time::Duration::from_millis(200));
    let rebuilt = rebuild
        .write_all(None, |entities| {
            progress.set_message(format!("{entities} entities"))
        })
        .await;
    progress.finish_and_clear();
    Ok(rebuilt?)
}

fn warn_of_contradictions(report: &RebuildReport) {
    let events = &report.contradicted;
    if events.count > 0 {
        output::note(&format!(
            "warning: an earlier release applied {} whose status contradicts the signature and may be forged: {}. Forged values \
             stay unless a genuine event replaces them; ask the provider, and correct those rows",
            counted(events.count, "event"),
            events.examples.join(", ")
        ));
    }
}

fn fail_if_refused(report: &RebuildReport) -> anyhow::Result<()> {
    let refused = &report.refused;
    refused
        .examples
        .iter()
        .for_each(|row| output::note(&format!("refused: {row}")));
    ensure!(
        refused.count == 0,
        "the database refuses {} rows, which were skipped; the others are not affected, and nothing is swapped",
        refused.count
    );
    Ok(())
}
