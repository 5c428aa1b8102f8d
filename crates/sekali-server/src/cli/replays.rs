//! `sekali replays`: which events are applied or handed on anew, how far that is, and an end to it.

use clap::{Args, Subcommand};
use sekali::reason::ReplayStatus;
use sekali::store::{ChangeReplay, ListReplays, ReplayRow};

use super::output::{self, time};
use super::{ConfigArgs, DONE};
use crate::run;

/// Look at replays, and pause or cancel them.
#[derive(Debug, Subcommand)]
pub(crate) enum Replays {
    /// List replays, newest first, and how far they are
    List(ListReplaysArgs),
    /// Have a replay rest
    Pause(ReplayIdArgs),
    /// Go on with a replay that was paused
    Resume(ReplayIdArgs),
    /// End a replay; what was done stays so
    Cancel(ReplayIdArgs),
}

impl Replays {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        match self {
            Self::List(args) => args.run().await,
            Self::Pause(one) => one.change(ReplayStatus::Paused).await,
            Self::Resume(one) => one.change(ReplayStatus::Running).await,
            Self::Cancel(one) => one.change(ReplayStatus::Cancelled).await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ListReplaysArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// How many at most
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
        let replays = store.read(list).await?;
        if self.json {
            output::json(&replays)?;
            return Ok(DONE);
        }
        let head = [
            "replay",
            "status",
            "looked at",
            "replayed",
            "passed over",
            "does",
            "by",
            "why",
            "started",
        ];
        output::table(&head, replays.iter().map(row).collect());
        Ok(DONE)
    }
}

fn row(replay: &ReplayRow) -> Vec<String> {
    let does = match &replay.destination {
        Some(to) => format!("hands on to {to}"),
        None => "applies".to_owned(),
    };
    vec![
        replay.id.clone(),
        replay.status.to_string(),
        format!("#{} of #{}", replay.next_seq, replay.end_seq),
        replay.replayed.to_string(),
        replay.passed_over.to_string(),
        does,
        replay.started_by.clone(),
        replay.reason.clone(),
        time(replay.started_at),
    ]
}

#[derive(Debug, Args)]
pub(crate) struct ReplayIdArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// What the replay is called, as `replays list` gives it
    id: String,
}

impl ReplayIdArgs {
    async fn change(self, to: ReplayStatus) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load()?).await?;
        let id = self.id.clone();
        store.write(ChangeReplay { id, to }).await?;
        output::line(&format!("the replay {} is {to}", self.id));
        Ok(DONE)
    }
}
