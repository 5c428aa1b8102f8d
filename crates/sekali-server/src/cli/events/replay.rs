//! `sekali events replay`: one event at once, or all that a filter chooses, by and by.

use anyhow::bail;
use clap::Args;
use sekali::Error;
use sekali::store::{Redrive, ShowEvent, StartReplay};

use super::walk::EventSelection;
use crate::cli::{ConfigArgs, DONE, output};
use crate::config::{Config, environment};
use crate::run;

#[derive(Debug, Args)]
pub(crate) struct Replay {
    #[command(flatten)]
    config: ConfigArgs,
    /// The event's id, or `#` and its number; without one, a filter chooses, and the running server does it by and by
    #[arg(value_name = "ID", conflicts_with_all = ["to", "payload", "per_second", "dry_run"])]
    event: Option<String>,
    #[command(flatten)]
    chosen: EventSelection,
    /// Hand the events on to this destination anew, instead of applying them
    #[arg(long, value_name = "DESTINATION")]
    to: Option<String>,
    /// Also apply events that are finished; what only counts in your tables counts them again
    #[arg(long, conflicts_with = "to")]
    force: bool,
    /// Why, for the record
    #[arg(long, value_name = "REASON", required_unless_present_any = ["event", "dry_run"])]
    because: Option<String>,
    /// How many events a second at most
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(i64).range(1..=100_000))]
    per_second: i64,
    /// Only say how many events are chosen
    #[arg(long)]
    dry_run: bool,
}

impl Replay {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        let config = self
            .config
            .load_about(self.chosen.filter.source.as_deref())?;
        let store = run::open_store(&config).await?;
        if let Some(id) = &self.event {
            let show = ShowEvent {
                id: id.clone(),
                source: self.chosen.filter.source.clone(),
            };
            let event = store.read(show).await?.event;
            let why = self.because.as_deref();
            let why = why.map_or(String::new(), |why| format!(": {why}"));
            let redrive = Redrive {
                seqs: vec![event.seq],
                force: self.force,
                note: Some(format!("replayed by {}{why}", operator())),
            };
            store.write(redrive).await?;
            output::line(&format!(
                "{} is applied again; `sekali events show` tells what became of it",
                event.event_id
            ));
            return Ok(DONE);
        }
        if let Some(to) = &self.to {
            check_destination(&config, to)?;
        }
        let count = self.chosen.walk(&store).await?.count().await?;
        if self.dry_run {
            output::line(&format!("{count} events are chosen"));
            return Ok(DONE);
        }
        if count == 0 {
            bail!("no event is chosen");
        }
        let replay = StartReplay {
            filter: self.chosen.filter.meant()?,
            payload_filter: self.chosen.payload.clone(),
            destination: self.to.clone(),
            force: self.force,
            per_second: self.per_second,
            started_by: operator(),
            reason: self.because.clone().unwrap_or_default(),
        };
        let id = store.write(replay).await?;
        output::line(&format!(
            "the replay {id} of {count} events is started; `sekali replays list` tells how far it is"
        ));
        Ok(DONE)
    }
}

/// A destination that gets nothing of any source would get nothing now either.
fn check_destination(config: &Config, to: &str) -> anyhow::Result<()> {
    if !config.destination.iter().any(|of| of.id == to) {
        let (what, name) = ("destination", to.to_owned());
        return Err(Error::NotFound { what, name }.into());
    }
    let sources = config.sources()?;
    let mut effects = sources.iter().flat_map(|source| &source.effects);
    if !effects.any(|effect| effect.destination() == Some(to)) {
        bail!("no source hands events on to {to}; give one an effect with to = \"{to}\" first");
    }
    Ok(())
}

/// Returns who is at the terminal, for the record.
fn operator() -> String {
    ["SUDO_USER", "USER", "LOGNAME"]
        .into_iter()
        .filter_map(environment)
        .find(|name| !name.is_empty())
        .unwrap_or_else(|| "somebody".to_owned())
}
