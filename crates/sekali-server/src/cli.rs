//! The command line: commands, their dispatch, and exit codes. Each command has a module in `cli/`.
//!
//! # Add a command
//!
//! 1. Add a module to `cli/`, to `sekali-setup` if the command sets a receiver up, or to
//!    `sekali-try` if it tries one. If the console offers the same action, write the action once in
//!    `sekali-repair`, and record it through `Actor`.
//! 2. Add a variant to [`Command`]. Its comments and those of its options are its help, and the
//!    only place that explains them.
//! 3. Tests then ask for its group in `cli/help.rs`, and for an example in `cli/help/examples.txt`.
//! 4. Run `SEKALI_WRITE_DOCS=1 cargo test --tests reference::`, which writes the page of commands.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use sekali_node::config::args::{ConfigArgs, log_env_file};
use sekali_node::role::Role;
use sekali_node::run;
use sekali_setup::{demo, init};
use sekali_terminal::exit_code::{DONE, FAILED};
use sekali_terminal::output;
use sekali_try::{listen, providers, send, storm, test, trial};

mod audit;
mod backup;
mod capture;
mod check;
mod completions;
mod confirm;
mod destinations;
mod doctor;
mod entities;
mod events;
mod explain;
mod handshakes;
mod help;
mod import;
mod import_keys;
mod messages;
mod rebuild;
mod reconcile;
#[cfg(test)]
mod reference;
mod refresh;
mod refusals;
mod reload;
mod replays;
mod sources;
mod status;
mod store;
mod token;
mod verify;
mod warnings;

/// Receives webhooks and applies each event once.
#[derive(Debug, Parser)]
#[command(
    name = "sekali",
    version,
    propagate_version = true,
    disable_help_subcommand = true
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Receive webhooks and apply them
    ///
    /// One running `sekali serve` is called a node. You can run the other commands while it runs,
    /// except `sekali restore`.
    Serve {
        #[command(flatten)]
        config: ConfigArgs,
        /// Which part of the work this process runs
        #[arg(long, value_enum, default_value_t)]
        role: Role,
    },
    /// Watch Sekali handle duplicate, late, lost and forged webhooks
    ///
    /// Runs Sekali in a new folder, against a simulated Stripe business and real research events.
    /// Exits with 0 only if every result is right.
    Demo(demo::DemoArgs),
    /// Create a config file, or add a table or handlers to it
    ///
    /// Without arguments, prompts for a provider, a database and a table. If there is no terminal,
    /// writes a file with every key and its default. Changes an existing file only with --add.
    Init(init::Init),
    /// Validate the config file against your tables
    ///
    /// Also checks the secrets that the file refers to, and prints warnings about risky settings.
    /// It changes nothing, so run it before you start or reload the server. `sekali explain CODE`
    /// explains a warning.
    Check(check::CheckArgs),
    /// Say whether all is well, or list the problems
    ///
    /// Exits with 1 if there is a problem. It reads the database, and so covers all nodes.
    /// To test whether one process is up, ask its /readyz.
    ///
    /// Each problem ends with its code, and `sekali explain CODE` says what to do. To find a fault
    /// in the machine, the database or the network, run `sekali doctor`.
    Status(status::StatusArgs),
    /// Make running servers load their changed config file
    ///
    /// Each node reads the file that it was started with, and the command prints each node's
    /// answer. If the file is invalid, the node keeps its old settings. Exits with 1 unless all
    /// nodes then run the settings of this file.
    Reload(reload::ReloadArgs),
    /// Diagnose secrets, the database, destinations and public URLs
    ///
    /// Checks the secrets, the database and its clock, free disk space, Redis, destinations, public
    /// URLs and your webhook endpoint's settings at the provider, and suggests fixes. It also
    /// estimates how large Sekali's tables will grow, and lists your handlers with the time of
    /// their last run.
    ///
    /// Each application with handlers gets a test request, which runs no handler. For other
    /// destinations, the command only opens a connection. Each public URL gets an unsigned request,
    /// which stores no event.
    ///
    /// Exits with 1 if a finding is an error, for example if the database, a destination or a
    /// public URL cannot be reached, if a `secrets_query` fails, or if deliveries, events or
    /// messages are failing now.
    ///
    /// Most other problems of `sekali status`, such as a dead letter, are only warnings here. For a
    /// command that fails for every problem, use `sekali status`.
    Doctor {
        /// Print JSON, even if the command fails
        ///
        /// The fields are `ok`, `findings` and `error`, which is set if the checks could not run.
        /// Each finding has `level`, `message` and `remedy`.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        config: ConfigArgs,
    },
    /// Say what a warning, problem, reason or key means, and what to do
    ///
    /// It needs no config file, database or network. It also explains outcomes, results and
    /// states. For the names `grants-postgres.sql` and `grants-mysql.sql`, it prints this version's
    /// script that creates the restricted database roles.
    Explain(explain::ExplainArgs),
    /// Migrate the database and run the SQL in store.setup
    ///
    /// Creates Sekali's tables, or upgrades them to this version. `sekali serve` also does so when
    /// it starts.
    Migrate(store::MigrateArgs),
    /// Take over the event ids that your earlier handler processed
    ///
    /// A retry of such an event is then a duplicate, whatever its body is. The ids are kept for
    /// `retention.keys`, counted from the import. Run `sekali migrate` first. It is safe to repeat
    /// the import.
    ///
    /// Reads these columns, of which only the id is required: `event_id` (or `idempotency_key`),
    /// `tenant`, `event_type`, `status`, `processed_at`, `response_code`, `response_body` and
    /// `content_type`. Rename others in --query.
    ///
    /// Rows that failed or are unfinished are skipped. A row with an unknown status fails the
    /// command, so list the statuses that mean success with --completed. If a table
    /// `processed_webhooks` has a column `order_id`, its `status` is read as the payment's status,
    /// so FAILED rows are imported too.
    ImportKeys(import_keys::ImportKeysArgs),
    /// Apply events in every order, and compare the resulting rows
    ///
    /// Runs the real engine without a port or a secret, calls no application or broker, and leaves
    /// the database as it found it. Exit codes: 0 all is right, 1 a fault was found, 2 the test
    /// could not run.
    Test(Box<test::TestArgs>),
    /// Send duplicates, races, late events and forgeries to any local endpoint, and check its data
    ///
    /// First sends the events one at a time and in order. Every other way of sending them must give
    /// --check the same result. Exit codes: 0 all is right, 1 a fault was found, 2 the storm could
    /// not run.
    Storm(Box<storm::Storm>),
    /// Sign and send events, as a provider would
    Send(Box<send::SendArgs>),
    /// Forward events from a running server to a local application
    Listen(listen::ListenArgs),
    /// Verify the signature of a captured request and explain any failure
    ///
    /// Reads raw HTTP, `curl -v` output, a HAR file, or JSON with url, headers and body. With
    /// --rejected, uses a request that the source stored (`keep_rejected`). Never prints the
    /// correct signature.
    ///
    /// Exits with 1 if the request does not verify.
    Verify(Box<verify::VerifyArgs>),
    /// List refused deliveries, and accept saved ones after you have corrected the secret
    #[command(subcommand)]
    Refusals(refusals::RefusalsCommand),
    /// List the event types of sources, and dismiss problems of what they send
    #[command(subcommand)]
    Sources(sources::SourcesCommand),
    /// List handshakes, such as providers' URL verification requests
    ///
    /// A handshake is a request with which a provider checks your webhook URL before it sends
    /// events.
    Handshakes(handshakes::HandshakesArgs),
    /// List supported providers, or show the details of one
    Providers(providers::ProvidersArgs),
    /// Inspect, retry, replay and export events
    #[command(subcommand)]
    Events(events::EventsCommand),
    /// Find webhooks that never arrived, by asking the provider what it sent
    ///
    /// Compares the provider's event log with the stored events. Needs `api.key` in the source.
    /// Without --fill, it only reports. It is safe to interrupt and to repeat.
    ///
    /// Exits with 0 even if events are missing, so a script should read --json.
    Reconcile(reconcile::ReconcileArgs),
    /// Give your handlers the current state of one customer, or of all
    ///
    /// The source needs `fetch_customers`. Without --yes, the handlers run and are rolled back, and
    /// the command lists what they would change. Their tasks do not run then.
    ///
    /// The reads share the provider's rate limit with the server, whose customers go first. Exits
    /// with 1 if a customer could not be read, or a handler failed.
    Refresh(refresh::RefreshArgs),
    /// Compare your rows with the provider's objects, and repair them
    ///
    /// Needs `api.key` in the source, or --file. Without --yes, it only reports. You can run it
    /// while the server runs, interrupt it and repeat it.
    ///
    /// Imported objects run your upserts, updates and deletes, but no SQL effects, transitions,
    /// messages, forwards or handlers. There are two exceptions. With --handlers or
    /// `import.handlers`, your `latest` handlers get the objects. At Midtrans and Xendit, an import
    /// that writes runs all effects and handlers, once, for a lost notification about a payment
    /// from after `reconcile.start`.
    ///
    /// Exits with 0 even if it finds differences or lost events, and with 1 if a difference has the
    /// label `failed`.
    Import(Box<import::ImportArgs>),
    /// List, pause, resume and cancel replays
    #[command(subcommand)]
    Replays(replays::ReplaysCommand),
    /// Rebuild a table from stored events
    ///
    /// Use it after you change an effect, for example to map a new column. The server can keep
    /// running. Without --columns, it overwrites what your application wrote into mapped columns,
    /// and also creates and deletes rows.
    ///
    /// If the database rejects a row, the command names it, rebuilds the others, and exits with 1.
    Rebuild(rebuild::RebuildArgs),
    /// Inspect, reset and erase entities (the objects that events are about)
    #[command(subcommand)]
    Entities(entities::EntitiesCommand),
    /// List, pause, resume and test destinations, and dismiss problems of their handlers
    #[command(subcommand)]
    Destinations(destinations::DestinationsCommand),
    /// List, retry and discard undelivered messages to destinations
    #[command(subcommand)]
    Messages(messages::MessagesCommand),
    /// Manage access tokens for the console and the API
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Delete data that is older than its retention period
    ///
    /// The server does this by itself every ten minutes. `sekali explain retention.payloads` and
    /// `sekali explain retention.keys` explain the periods for bodies and for event ids.
    Prune(store::PruneArgs),
    /// Copy the SQLite database into one file, also while it is served
    ///
    /// For PostgreSQL, MySQL and MariaDB, use the database's own tools.
    Backup(backup::BackupArgs),
    /// Replace the SQLite database with a backup, and keep the replaced files
    ///
    /// Stop the server first. The command then prints the next steps, such as how to get back the
    /// events that arrived after the backup.
    Restore(backup::RestoreArgs),
    /// Generate shell completions
    ///
    /// If there is a config file, bash, zsh and fish also complete its source and destination ids.
    /// Regenerate the completions when those change. Elvish and PowerShell complete only commands
    /// and options.
    Completions(completions::CompletionsArgs),
    /// Print the help of a command, or describe all commands
    Help(help::HelpArgs),
}

/// Parses the command line and runs the command.
pub(crate) fn main() -> ExitCode {
    let parsed = parse();
    let is_trial = parsed
        .as_ref()
        .is_ok_and(|cli| matches!(cli.command, Command::Test(_) | Command::Storm(_)));

    let result = match parsed {
        Ok(cli) => execute(cli.command),
        Err(usage) if usage.use_stderr() => usage.exit(),
        Err(help) => {
            output::write(|_| help.print());
            Ok(DONE)
        }
    };

    match result.and_then(|code| output::check().map(|()| code)) {
        Ok(code) => ExitCode::from(code),
        // For `test` and `storm`, exit code 1 means that they found a fault, so an error needs
        // another code.
        Err(error) if is_trial => {
            output::error(&error);
            ExitCode::from(trial::COULD_NOT_RUN)
        }
        Err(error) => report_error(&error),
    }
}

fn parse() -> Result<Cli, clap::Error> {
    let cli = help::short(help::with_examples(Cli::command()));
    Cli::from_arg_matches(&cli.try_get_matches()?)
}

fn execute(command: Command) -> anyhow::Result<u8> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("could not start")?;
    // A server's cancelled tasks hold the store, and SQLite removes its log only once they are
    // dropped. But a task that is blocked on a hung disk or reader must not keep the process alive.
    let patience = match command {
        Command::Serve { .. } => Duration::from_secs(2),
        _ => Duration::ZERO,
    };
    let result = runtime.block_on(dispatch(command));
    runtime.shutdown_timeout(patience);
    result
}

async fn dispatch(command: Command) -> anyhow::Result<u8> {
    match command {
        Command::Serve { config, role } => serve(config, role).await,
        Command::Demo(demo) => demo.run().await,
        Command::Init(init) => init.run().await,
        Command::Check(check) => check.run().await,
        Command::Status(status) => status.run().await,
        Command::Reload(reload) => reload.run().await,
        Command::Refusals(refusals) => refusals.run().await,
        Command::Sources(sources) => sources.run().await,
        Command::Doctor { config, json } => doctor::doctor(&config, json).await,
        Command::Explain(explain) => explain.run(),
        Command::Migrate(migrate) => migrate.run().await,
        Command::Import(import) => import.run().await,
        Command::ImportKeys(import) => import.run().await,
        Command::Test(test) => test.run().await,
        Command::Storm(storm) => storm.run().await,
        Command::Send(send) => send.run().await,
        Command::Listen(listen) => listen.run().await,
        Command::Verify(verify) => verify.run().await,
        Command::Handshakes(handshakes) => handshakes.run().await,
        Command::Providers(providers) => providers.run(),
        Command::Events(events) => events.run().await,
        Command::Reconcile(reconcile) => reconcile.run().await,
        Command::Refresh(refresh) => refresh.run().await,
        Command::Replays(replays) => replays.run().await,
        Command::Rebuild(rebuild) => rebuild.run().await,
        Command::Entities(entities) => entities.run().await,
        Command::Destinations(destinations) => destinations.run().await,
        Command::Messages(messages) => messages.run().await,
        Command::Token(token) => token.run().await,
        Command::Prune(prune) => prune.run().await,
        Command::Backup(backup) => backup.run(),
        Command::Restore(restore) => restore.run(),
        Command::Completions(completions) => completions.run(Cli::command()),
        Command::Help(help) => Ok(help.run(help::with_examples(Cli::command()))),
    }
}

async fn serve(file: ConfigArgs, role: Role) -> anyhow::Result<u8> {
    let config = file.load_quietly()?;
    role.check(&config)?;
    let _log = sekali_node::telemetry::start_logs(&config.log)?;
    log_env_file(&config);

    let shutdown_signal = run::shutdown_signal()?;
    let reload = Some(run::Reload::new(move || file.reload())?);

    // Open the database before binding: "already served" is a more useful error than "address in
    // use".
    let mut shutdown_signal = std::pin::pin!(shutdown_signal);
    let store = tokio::select! {
        store = run::migrate_store(&config, true) => store?,
        () = &mut shutdown_signal => return Ok(DONE),
    };

    let listeners = run::Listeners::bind(&config, role).await?;
    let signals = run::Signals {
        stop: shutdown_signal,
        reload,
    };
    run::run(config, role, store, listeners, signals).await?;
    Ok(DONE)
}

/// Prints an error with its causes and returns its exit code.
fn report_error(error: &anyhow::Error) -> ExitCode {
    output::error(error);

    if error
        .downcast_ref()
        .is_some_and(sekali_db::error::Error::is_forbidden)
    {
        output::note(
            "  hint: the database role in store.url lacks a privilege; use the role that owns the tables",
        );
    }

    let code = match error.downcast_ref::<sekali_db::error::Error>() {
        Some(sekali_db::error::Error::NotFound { .. }) => 3,
        Some(sekali_db::error::Error::Conflict { .. }) => 4,
        _ => FAILED,
    };
    ExitCode::from(code)
}
