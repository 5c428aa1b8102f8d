//! `sekali replays`: lists, pauses, resumes and cancels background replays.

use clap::{Args, Subcommand};
use sekali_engine::store::{ListReplays, ReplayRow};
use sekali_model::reason::ReplayStatus;
use sekali_model::text::{or_dash, time};
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_repair::actions;
use sekali_status::reports::replays::fill_outcome;
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;

use super::audit;

#[derive(Debug, Subcommand)]
pub(crate) enum ReplaysCommand {
    /// List replays with their progress, newest first
    List(ListReplaysArgs),
    /// Pause a replay
    Pause(ReplayIdArgs),
    /// Resume a paused replay
    Resume(ReplayIdArgs),
    /// Cancel a replay (events that were already replayed are not rolled back)
    Cancel(ReplayIdArgs),
}

impl ReplaysCommand {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        match self {
            Self::List(args) => args.run().await,
            Self::Pause(args) => args.change(ReplayStatus::Paused).await,
            Self::Resume(args) => args.change(ReplayStatus::Running).await,
            Self::Cancel(args) => args.change(ReplayStatus::Cancelled).await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ListReplaysArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Maximum number of replays
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(i64).range(1..=10_000))]
    limit: i64,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl ListReplaysArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load()?).await?;
        let list = ListReplays {
            status: None,
            limit: self.limit,
        };
        let mut replays = store.read(list).await?;
        for replay in &mut replays {
            fill_outcome(&store, replay).await?;
        }
        if self.json {
            output::json(&replays)?;
            return Ok(DONE);
        }
        let head = [
            "replay", "status", "progress", "replayed", "skipped", "outcome", "action", "by",
            "why", "started",
        ];
        output::table(&head, replays.iter().map(row).collect());
        Ok(DONE)
    }
}

fn row(replay: &ReplayRow) -> Vec<String> {
    let action = match (&replay.destination, &replay.effects) {
        (Some(to), _) => format!("delivers to {to}"),
        (None, Some(names)) => format!("runs {}", names.join(", ")),
        (None, None) => "applies".to_owned(),
    };
    vec![
        replay.id.clone(),
        replay.status.to_string(),
        format!("#{} of #{}", replay.next_seq, replay.end_seq),
        replay.replayed.to_string(),
        replay.passed_over.to_string(),
        or_dash(replay.outcome.as_ref()),
        action,
        replay.started_by.clone(),
        replay.reason.clone(),
        time(replay.started_at),
    ]
}

#[derive(Debug, Args)]
pub(crate) struct ReplayIdArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Replay id, from `replays list`
    id: String,
}

impl ReplayIdArgs {
    async fn change(self, to: ReplayStatus) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load()?).await?;
        actions::change_replay(&store, &audit::actor(), &self.id, to).await?;
        output::line(&format!("the replay {} is {to}", self.id));
        Ok(DONE)
    }
}
