//! `sekali events`: lists, the whole story of an event, and another try for it.

use clap::{Args, Subcommand};
use sekali::Store;
use sekali::store::{CountStatuses, EventPage, EventRow, ShowEvent, StatusCounts, Story};

use super::output::{self, or_dash, time};
use super::{ConfigArgs, DONE};
use crate::hidden::hide_in_rows;
use crate::run;

mod act;
mod export;
mod filter;
mod replay;
mod story;
mod tail;
mod walk;

use act::{Accept, EraseArgs, RedriveArgs};
use export::Export;
use filter::FilterArgs;
pub(crate) use filter::parse_time;
use replay::Replay;
use story::ShowEventArgs;
use tail::TailArgs;

/// Look at events, and give them another try.
#[derive(Debug, Subcommand)]
pub(crate) enum EventsCommand {
    /// List events, newest first
    List(ListEventsArgs),
    /// Show events as they come, until it is interrupted
    Tail(TailArgs),
    /// Tell the whole story of an event
    Show(ShowEventArgs),
    /// Give events in the dead letter, or waiting for a retry, another try
    Redrive(RedriveArgs),
    /// Apply events again, or hand them on anew; order and guards count as always
    Replay(Box<Replay>),
    /// Write events with what was received, as lines of JSON
    Export(Box<Export>),
    /// Accept a variant as an event of its own
    Accept(Accept),
    /// Erase an event's content; its key stays, so that it never becomes new again
    Erase(EraseArgs),
}

impl EventsCommand {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        match self {
            Self::List(args) => args.run().await,
            Self::Tail(args) => args.run().await,
            Self::Show(args) => args.run().await,
            Self::Redrive(args) => args.run().await,
            Self::Replay(args) => args.run().await,
            Self::Export(args) => args.run().await,
            Self::Accept(args) => args.run().await,
            Self::Erase(args) => args.run().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ListEventsArgs {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    filter: FilterArgs,
    /// How many events at most
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(i64).range(1..=10_000))]
    limit: i64,
    /// Only events below this number: the next page
    #[arg(long, value_name = "NUMBER")]
    before: Option<i64>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl ListEventsArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let config = self.config.load_about(self.filter.source.as_deref())?;
        let store = run::open_store(&config).await?;
        let list = self.filter.page(self.before, self.limit)?;
        let mut page = store.read(list).await?;
        hide_in_rows(&mut page.events, &store, config.private()).await?;
        if self.json {
            output::json(&page.events)?;
        } else {
            let rows = page.events.iter().map(list_row).collect();
            output::table(
                &[
                    "number", "event", "type", "entity", "version", "status", "reason", "received",
                ],
                rows,
            );
            output::note(&foot(&store.read(CountStatuses).await?));
        }
        if let Some(next) = page.next {
            output::note(&self.how_to_go_on(&page, next));
        }
        Ok(DONE)
    }

    fn how_to_go_on(&self, page: &EventPage, next: i64) -> String {
        if page.events.len() as i64 == self.limit {
            format!("there may be more: --before {next}")
        } else {
            format!(
                "events below #{next} were not looked at yet: --before {next} goes on, --until TIME starts further back"
            )
        }
    }
}

/// Says where all events stand, or the newest ones.
fn foot(counted: &StatusCounts) -> String {
    let counts: Vec<String> = counted
        .counts
        .iter()
        .map(|(status, count)| format!("{count} {status}"))
        .collect();
    match counted.is_cut {
        _ if counts.is_empty() => "\nthere are no events yet".to_owned(),
        true => format!("\nof the newest {}: {}", counted.total(), counts.join(", ")),
        false => format!("\n{} in all: {}", counted.total(), counts.join(", ")),
    }
}

fn list_row(event: &EventRow) -> Vec<String> {
    vec![
        format!("#{}", event.seq),
        event.event_id.clone(),
        event.event_type.clone(),
        event.entity_id.clone(),
        or_dash(event.source_version),
        event.status.clone(),
        or_dash(event.reason.as_deref()),
        time(event.received_at),
    ]
}

/// One event.
#[derive(Debug, Args)]
struct EventArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// The event's id, or `#` and its number
    id: String,
    /// The source, where the id alone is not enough
    #[arg(long)]
    source: Option<String>,
}

impl EventArgs {
    async fn find(&self) -> anyhow::Result<(Store, Story)> {
        let store = run::open_store(&self.config.load_about(self.source.as_deref())?).await?;
        let story = store
            .read(ShowEvent {
                id: self.id.clone(),
                source: self.source.clone(),
            })
            .await?;
        Ok((store, story))
    }
}
