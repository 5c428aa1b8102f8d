//! The command line: what can be typed, and what the exit codes mean.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Args, CommandFactory as _, Parser, Subcommand};

use crate::config::{Config, environment};
use crate::role::Role;
use crate::run;

mod capture;
mod completions;
mod demo;
mod destinations;
mod doctor;
mod entities;
mod events;
mod handshakes;
mod init;
mod listen;
mod messages;
pub(crate) mod output;
mod providers;
mod rebuild;
mod replays;
mod send;
mod store;
mod token;
mod traffic;
mod verify;

pub(crate) use events::parse_time;

/// The command did what was asked.
const DONE: u8 = 0;
/// It could not: the message says why.
const FAILED: u8 = 1;

/// Receives webhooks and applies each of them once.
///
/// Exit codes: 0 done, 1 failed (the message says why), 2 wrong use of the command line, 3 nothing found under that
/// name, 4 not possible in the present state (already served, already finished, …).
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

/// Which configuration a command works with.
#[derive(Clone, Debug, Args)]
pub(crate) struct ConfigArgs {
    /// The config file [default: sekali.toml, or the variable SEKALI_CONFIG]
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl ConfigArgs {
    pub(crate) fn load(&self) -> anyhow::Result<Config> {
        let path = self
            .config
            .clone()
            .or_else(|| environment("SEKALI_CONFIG").map(PathBuf::from));
        Config::load(path.as_deref()).inspect(|config| config.worker.filter_sandbox().enable())
    }

    /// Loads it for a running server. A pipe is empty the second time, which must not remove every source.
    fn reload(&self) -> anyhow::Result<Config> {
        let config = self.load()?;
        anyhow::ensure!(
            !config.is_empty(),
            "the config file is empty; if it is a pipe, restart to change the configuration"
        );
        Ok(config)
    }

    /// Loads it for a question about a source, and says so where it has none of that name: a slip must not look like a
    /// source without events.
    pub(crate) fn load_about(&self, source: Option<&str>) -> anyhow::Result<Config> {
        let config = self.load()?;
        if let Some(doubt) = source.and_then(|id| config.doubt_source(id)) {
            output::note(&doubt);
        }
        Ok(config)
    }
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Receive webhooks and apply them
    Serve {
        #[command(flatten)]
        config: ConfigArgs,
        /// Which part of the work this process does
        #[arg(long, value_enum, default_value_t)]
        role: Role,
    },
    /// Show everything on real data, in a new folder, without a config file
    Demo(demo::Demo),
    /// Write a config file: for a provider and a table, or with every key
    Init(init::Init),
    /// Tell whether a config file can be used
    Check {
        /// Fail on any warning whose code is not listed in `check.accept`
        #[arg(long)]
        strict: bool,
        #[command(flatten)]
        config: ConfigArgs,
    },
    /// Look at everything that the receiver needs around it, and say how to mend what is wrong
    Doctor {
        #[command(flatten)]
        config: ConfigArgs,
    },
    /// Bring the database up to date and run the set-up statements
    Migrate {
        #[command(flatten)]
        config: ConfigArgs,
    },
    /// Sign events and send them, as a provider would
    Send(send::Send),
    /// Hand the events of a running server on to an application on this machine
    Listen(listen::Listen),
    /// Tell whether a captured request verifies, and if not, why
    Verify(Box<verify::Verify>),
    /// List what providers asked beside sending events
    Handshakes(handshakes::Handshakes),
    /// List the providers that are known, or show everything about one
    Providers(providers::Providers),
    /// Look at events, and give them another try
    #[command(subcommand)]
    Events(events::EventsCommand),
    /// Look at replays, and pause or cancel them
    #[command(subcommand)]
    Replays(replays::Replays),
    /// Build a table that effects keep anew from the stored events
    Rebuild(rebuild::RebuildArgs),
    /// Look at entities, and clear their position
    #[command(subcommand)]
    Entities(entities::Entities),
    /// Look at destinations, and pause them
    #[command(subcommand)]
    Destinations(destinations::Destinations),
    /// Look at messages that are not sent, and give them another try
    #[command(subcommand)]
    Messages(messages::Messages),
    /// Say who may use the console and the API
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Remove what has outlived its retention
    Prune(store::PruneArgs),
    /// Write completions for a shell
    ///
    /// Where there is a config file, bash, zsh and fish complete its sources and destinations, too: write them anew when
    /// these change. Elvish and PowerShell complete commands and options only.
    Completions(completions::Completions),
}

/// Parses the command line and runs the command.
pub(crate) fn main() -> ExitCode {
    let done = match Cli::try_parse() {
        Ok(cli) => execute(cli.command),
        Err(usage) if usage.use_stderr() => usage.exit(),
        Err(help) => {
            output::write(|_| help.print());
            Ok(DONE)
        }
    };
    match done.and_then(|code| output::check().map(|()| code)) {
        Ok(code) => ExitCode::from(code),
        Err(error) => failed(&error),
    }
}

fn execute(command: Command) -> anyhow::Result<u8> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("could not start")?;
    let done = runtime.block_on(dispatch(command));
    // Nobody waits for a disk or a reader that hangs.
    runtime.shutdown_background();
    done
}

async fn dispatch(command: Command) -> anyhow::Result<u8> {
    match command {
        Command::Serve { config, role } => serve(config, role).await,
        Command::Demo(demo) => demo.run().await,
        Command::Init(init) => init.run().await,
        Command::Check { config, strict } => store::check(config.load()?, strict).await,
        Command::Doctor { config } => doctor::doctor(config.load()?).await,
        Command::Migrate { config } => store::migrate(config.load()?).await,
        Command::Send(send) => send.run().await,
        Command::Listen(listen) => listen.run().await,
        Command::Verify(verify) => verify.run().await,
        Command::Handshakes(handshakes) => handshakes.run().await,
        Command::Providers(providers) => providers.run(),
        Command::Events(events) => events.run().await,
        Command::Replays(replays) => replays.run().await,
        Command::Rebuild(rebuild) => rebuild.run().await,
        Command::Entities(entities) => entities.run().await,
        Command::Destinations(destinations) => destinations.run().await,
        Command::Messages(messages) => messages.run().await,
        Command::Token(token) => token.run().await,
        Command::Prune(prune) => prune.run().await,
        Command::Completions(completions) => completions.run(Cli::command()),
    }
}

async fn serve(file: ConfigArgs, role: Role) -> anyhow::Result<u8> {
    let config = file.load()?;
    role.check(&config)?;
    let _log = crate::telemetry::start_logs(&config.log)?;
    let asked_to_stop = run::asked_to_stop()?;
    let reload = Some(run::Reload::new(move || file.reload())?);
    // The database first: that it is served already says more than that the address is taken.
    let mut asked_to_stop = std::pin::pin!(asked_to_stop);
    let store = tokio::select! {
        store = run::make_store(&config, true) => store?,
        () = &mut asked_to_stop => return Ok(DONE),
    };
    let listeners = run::Listeners::bind(&config, role).await?;
    let orders = run::Orders {
        stop: asked_to_stop,
        reload,
    };
    run::run(config, role, store, listeners, orders).await?;
    Ok(DONE)
}

/// Prints an error with its causes, and finds its exit code.
fn failed(error: &anyhow::Error) -> ExitCode {
    output::error(error);
    if error.downcast_ref().is_some_and(run::is_forbidden) {
        output::note(
            "  hint: the role in store.url lacks a right; the role that owns the tables has it",
        );
    }
    let code = match error.downcast_ref::<sekali::Error>() {
        Some(sekali::Error::NotFound { .. }) => 3,
        Some(sekali::Error::Conflict { .. }) => 4,
        _ => FAILED,
    };
    ExitCode::from(code)
}

/// Returns whether an event matches `--where`. Prints a note if the filter does not finish.
fn matches_where(
    filter: Option<&sekali::effect::Filter>,
    event_id: &str,
    body: Option<&[u8]>,
) -> bool {
    filter.is_none_or(|filter| {
        filter.try_choose(body).unwrap_or_else(|problem| {
            output::note(&format!("{event_id} is left out: {problem}"));
            false
        })
    })
}
