//! `sekali check`: validates a configuration, and lists its risks.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context as _;
use clap::Args;
use sekali_db::Migration;
use sekali_db::error::Error;
use sekali_db::{CheckAll, Database, Setup, Store, Transaction as _};
use sekali_engine::apply::{find_table_lock, find_table_risks};
use sekali_engine::engine::{check_grants, check_retired};
use sekali_engine::store::{check_environments, check_renamed};
use sekali_model::error::chain;
use sekali_model::text::counted;
use sekali_model::warning::{Accepted, Warning};
use sekali_node::config::Config;
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_sources::outbox::Destination;
use sekali_sources::{Source, Sources};
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;
use serde_json::{Value, json};
use tempfile::TempDir;

mod providers;
pub(super) mod tenants;

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// Also fail on warnings that `check.accept` does not list
    ///
    /// A later release may add a warning, so use it in CI, and not in a start script.
    #[arg(long, value_name = "all", num_args = 0..=1, require_equals = true, default_missing_value = "all", value_parser = ["all"], hide_possible_values = true)]
    strict: Option<String>,
    /// Print JSON, even if the command fails
    ///
    /// The fields are `ok`, `error`, `notes` and `warnings`. Each warning has `code`, `message`,
    /// `effect`, `accepted` and `is_error`.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    config: ConfigArgs,
}

impl CheckArgs {
    /// Validates a configuration: its sources, its secrets, and its effects against the database.
    ///
    /// Changes nothing. If the SQLite file does not exist yet, a temporary database is used
    /// instead.
    pub(crate) async fn run(&self) -> anyhow::Result<u8> {
        let mut report = CheckReport {
            is_json: self.json,
            ..CheckReport::default()
        };
        let result = validate(self, &mut report).await;
        if self.json {
            output::json(&report.to_json(result.as_ref().err()))?;
        }
        result
    }
}

async fn validate(args: &CheckArgs, report: &mut CheckReport) -> anyhow::Result<u8> {
    let mut config = args.config.load()?;
    report.check.clone_from(&config.check);
    let (sources, destinations) = run::validate(&config)?;
    report.warn(config.warnings(&sources));
    sources
        .check_confirmation()
        .map_err(|error| config.placed(error))?;
    for address in run::Listeners::in_use(&config).await? {
        report.line(&format!(
            "{address} is in use; unless this receiver is already running there, `serve` will not start"
        ));
    }

    // `check` must change nothing, so a temporary database takes the place of a SQLite file that
    // does not exist yet.
    let database = config.database()?;
    let scratch = match &database {
        Database::Sqlite(path) if !path.exists() => Some(scratch_folder(path)?),
        _ => None,
    };
    let is_new = scratch.is_some();
    let store = if let Some(folder) = &scratch {
        let trial = folder.path().join("trial.db");
        config.store.url = Some(format!("sqlite:{}", trial.display()));
        run::migrate_store(&config, false).await?
    } else {
        run::open_store_unmigrated(&config).await?
    };
    report.warn(store.warnings().to_vec());

    store.check_edition(config.edition).await?;
    let granted = match store.due_migration() {
        Some(Migration { from, to }) => {
            report.line(&format!(
                "`sekali serve` or `sekali migrate` will migrate the schema from version {from} to \
                 {to}, once every node of the earlier version has stopped"
            ));
            Ok(())
        }
        None => check_grants(&store, &sources, &destinations).await,
    };
    let retired = check_retired(&store, &sources, &destinations, &config.retired).await;
    let renamed = check_renamed(&store, &sources, &config.retired).await;
    let environments = check_environments(&store, &sources).await;
    // Ignore other errors: a database that still needs migrating cannot run these queries.
    for result in [granted, retired, renamed, environments] {
        if let Err(error @ Error::Config { .. }) = result {
            return Err(config.placed(error).into());
        }
    }

    // A temporary database has already run the setup SQL when it was migrated.
    let setup = config.setup()?.filter(|_| !is_new);
    let awaits_setup = setup.is_some();
    let warnings = check_effects(&config, &store, &sources, setup, report).await?;
    report.warn(warnings);

    report.warn(find_table_risks(&store, &sources, &config.check).await);

    if sources.received().next().is_none() {
        report.line("no source is configured, so every webhook is answered 404; add a [[source]]");
    }
    for source in sources.iter() {
        describe_source(source, report);
        tenants::check(&config, &store, source, awaits_setup, report).await?;
        if config.public_url()?.is_none() && source.public_url.is_none() && source.signs_url() {
            report.line(
                "  its signatures cover the URL, which is currently inferred from each request: set public_url",
            );
        }
    }
    for provider in config.providers(&sources) {
        providers::check(&provider, &store, awaits_setup, report).await?;
    }
    for Destination { id, .. } in destinations {
        report.line(&format!(
            "destination {id}: configured (connection not tested)"
        ));
    }

    if let Some(max_packet) = store.max_packet() {
        report.warn(config.oversized_bodies(&sources, max_packet));
    }
    let state = if is_new { "will be created" } else { "reached" };
    report.line(&format!("database {database}: {state}"));
    if config.lock.is_some() {
        report.line("lock in Redis: configured; a Redis outage never fails a delivery");
    }

    report.point_to_explanation();
    report.verdict(args.strict.is_some())?;
    report.line("the configuration can be used");
    Ok(DONE)
}

/// Creates a folder for the temporary database that `check` uses in place of a missing SQLite file.
///
/// A container often has no temporary folder. The database's own folder can be written, or `serve`
/// would not start either.
fn scratch_folder(database: &Path) -> anyhow::Result<TempDir> {
    let beside_database = || {
        let database = std::path::absolute(database)?;
        tempfile::tempdir_in(database.parent().unwrap_or(&database))
    };
    tempfile::tempdir().or_else(|_| beside_database()).context(
        "could not create a temporary database in TMPDIR or beside the file of store.url; \
         make one of those folders writable",
    )
}

/// The findings of one check. Text is printed at once, and JSON at the end.
#[derive(Default)]
struct CheckReport {
    is_json: bool,
    check: Accepted,
    shown: Vec<Warning>,
    notes: Vec<String>,
}

impl CheckReport {
    fn line(&mut self, text: &str) {
        if self.is_json {
            self.notes.push(text.trim().to_owned());
        } else {
            output::line(text);
        }
    }

    fn to_json(&self, error: Option<&anyhow::Error>) -> Value {
        let warnings: Vec<Value> = self
            .shown
            .iter()
            .map(|warning| {
                let accepted = self.check.accepts(warning);
                json!({
                    "code": warning.code,
                    "message": warning.message,
                    "effect": warning.effect,
                    "accepted": accepted,
                "is_error": warning.is_error,
                })
            })
            .collect();
        let error = error.map(|error| format!("{error:#}"));
        json!({ "ok": error.is_none(), "warnings": warnings, "notes": self.notes, "error": error })
    }

    /// Prints each warning once, although several effects on one table may raise it.
    fn warn(&mut self, warnings: Vec<Warning>) {
        for warning in warnings {
            let is_same = |shown: &Warning| {
                shown.message == warning.message
                    && self.check.accepts(shown) == self.check.accepts(&warning)
            };
            if !self.shown.iter().any(is_same) {
                if !self.is_json {
                    output::line(&self.describe(&warning));
                }
                self.shown.push(warning);
            }
        }
    }

    fn point_to_explanation(&self) {
        let mut open = self.shown.iter().filter(|shown| !self.check.accepts(shown));
        if let Some(first) = open.next()
            && !self.is_json
        {
            output::line(&super::explain::hint(first.code));
        }
    }

    fn describe(&self, warning: &Warning) -> String {
        if self.check.accepts(warning) {
            format!("accepted: {warning}")
        } else if warning.is_error {
            format!("error: {}", warning.with_hint())
        } else {
            format!("warning: {warning}")
        }
    }

    /// Fails for each error that `check.accept` does not lift, and with `--strict` for each such
    /// warning too.
    fn verdict(&self, is_strict: bool) -> anyhow::Result<()> {
        let open = self.shown.iter().filter(|shown| !self.check.accepts(shown));
        let (errors, warnings): (Vec<_>, Vec<_>) = open.partition(|shown| shown.is_error);

        let codes = BTreeSet::from_iter(errors.iter().map(|error| error.code.to_string()));
        anyhow::ensure!(
            errors.is_empty(),
            "the configuration has {} ({})",
            counted(errors.len(), "error"),
            Vec::from_iter(codes).join(", ")
        );

        let entries = BTreeSet::from_iter(warnings.into_iter().filter_map(Warning::accept_entry));
        anyhow::ensure!(
            !is_strict || entries.is_empty(),
            "--strict allows no warnings; remove their causes, or write accept = {:?} under [check]",
            Vec::from_iter(entries)
        );
        Ok(())
    }
}

/// Checks all effects against the tables as they would be after the setup SQL has run.
async fn check_effects(
    config: &Config,
    store: &Store,
    sources: &Sources,
    setup: Option<String>,
    report: &mut CheckReport,
) -> anyhow::Result<Vec<Warning>> {
    let checks = |setup: Option<Setup>| {
        let checks = sources.iter().flat_map(|source| source.checks());
        CheckAll::new(store.database(), setup, checks.collect())
    };

    let has_setup = setup.is_some();
    let all = checks(setup.map(|sql| Setup { sql }));
    let mut tries_setup = all.tries_setup();
    let mut checked = store.write(all.with_codes()).await;
    let is_inconclusive = |error: &Error| error.is_forbidden() || run::is_interrupted(error);
    if tries_setup && checked.as_ref().is_err_and(is_inconclusive) {
        // Neither error stops `serve`: it continues without the privilege, and lets slow setup SQL
        // finish.
        tries_setup = false;
        checked = store.write(checks(None).with_codes()).await;
    }

    // If the check failed while a table is locked, the lock is the more useful thing to report.
    if let Err(error @ Error::Store { .. }) = &checked
        && let Ok(Some(lock)) = find_table_lock(store, sources).await
    {
        anyhow::bail!("{lock}, so check again later: {}", chain(error));
    }

    let warnings = match checked.map_err(|error| config.placed(error)) {
        Err(
            error @ Error::Store {
                step: Setup::STEP, ..
            },
        ) => {
            return Err(config.setup_failed(error));
        }
        checked if has_setup && !tries_setup => {
            report.line("store.setup: read, but not tested; `sekali migrate` runs it");
            checked
                .context("if `store.setup` creates what is missing, run `sekali migrate` first")?
        }
        checked => checked?,
    };

    // The check returns one list of warnings for each effect, in the order of the effects.
    // Label each with its effect and source.
    let named = sources
        .iter()
        .flat_map(|source| {
            source
                .checks_by_effect()
                .map(move |(effect, _)| (&source.id, effect))
        })
        .zip(warnings)
        .flat_map(|((id, effect), warnings)| {
            warnings
                .into_iter()
                .map(move |warning| warning.about(effect.name()).of_source(id))
        });
    Ok(named.collect())
}

fn describe_source(source: &Source, report: &mut CheckReport) {
    let id = &source.id;
    let effects = match source.effects.len() {
        1 => "1 effect".to_owned(),
        count => format!("{count} effects"),
    };
    let Some(path) = source.hook() else {
        report.line(&format!("source {id}: alerts, {effects}"));
        return;
    };
    let guard = if source.has_replay_guard() {
        "replay guard on"
    } else {
        "replay guard not needed"
    };
    let signed = if source.is_signed() {
        "signed"
    } else if source.allow_from.is_some() {
        "NOT signed: the addresses in allow_from can send"
    } else {
        "NOT signed: anybody can send"
    };
    let forward = source.forward().map_or_else(String::new, |forward| {
        format!(", answered by {}", forward.url)
    });
    let tail = source.secrets_query().map_or_else(String::new, |query| {
        format!("/{}", query.tail_for("TENANT"))
    });
    report.line(&format!(
        "source {id}: POST /hooks/{path}{tail}, {signed}, {guard}, {effects}{forward}"
    ));
}
