//! `sekali events`: lists, shows, retries, replays, exports and erases events.

use clap::{Args, Subcommand};
use sekali_db::Store;
use sekali_model::text::{or_dash, time};
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_status::display::format::origin_mark;
use sekali_status::display::redact::Audience;
use sekali_status::reports::results::REFUSALS_AMONG;
use sekali_status::reports::{
    CountStatuses, EventHistory, EventPage, EventRow, ResultKind, ShowEvent, StatusCounts,
};
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;

mod actions;
mod compact;
mod export;
mod filter;
mod replay;
mod scan;
mod show;
mod tail;
mod wait;

use actions::{AcceptArgs, DismissEventsArgs, EraseEventsArgs, RedriveArgs};
use export::ExportArgs;
use filter::ListFilterArgs;
use replay::ReplayArgs;
use show::ShowEventArgs;
use tail::TailArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum EventsCommand {
    /// List events, newest first
    ///
    /// At a terminal, long values are cut. A pipe gets one line for each event with every column in
    /// full, and --json has every field.
    ///
    /// With --type, or a --status or --reason of finished events, the command searches only the
    /// newest 21,000 events, and prints where it stopped. Continue with --before.
    List(ListEventsArgs),
    /// Follow new events and status changes until interrupted
    Tail(TailArgs),
    /// Show an event with its deliveries, attempts and outgoing messages
    ///
    /// For a notice that waits for its object (see `sekali explain source.fetch`), ID may also be
    /// the provider's event id or object id.
    Show(ShowEventArgs),
    /// Retry the failed effects, handlers or messages of events now
    ///
    /// The parts that succeeded do not run again. A retry by filter skips an event if it would
    /// overwrite the values of a later event. To retry such an event anyway, name its id.
    Redrive(RedriveArgs),
    /// Apply or deliver stored events again (ordering rules and guards still apply)
    ///
    /// Without --effect, --force or --to, it applies only events that failed. If it fails for a
    /// finished event, that event stays as it was.
    ///
    /// It leaves out events that arrive after the start, that are queued, or whose bodies are gone.
    /// It leaves out a dismissed event too, unless you name its id.
    Replay(Box<ReplayArgs>),
    /// Export events with their headers and bodies as JSON lines
    Export(Box<ExportArgs>),
    /// Accept a variant (a known id with different content, or a repeated body) as a separate event
    ///
    /// A variant is a delivery that Sekali stored but did not apply. The new event runs its effects
    /// and handlers, so a handler that adds credits adds them a second time.
    Accept(AcceptArgs),
    /// Give up on a failed event, with a reason. Its body is kept
    ///
    /// It also gives up on an event's failed messages, and on a notice that waits for the
    /// provider's API.
    ///
    /// A replay can still apply or send the event. But an event that was unusable when it arrived
    /// can never be applied afterwards.
    Dismiss(DismissEventsArgs),
    /// Erase an event's content, but keep its id so that duplicates are still detected
    ///
    /// To erase all events of a person, use `sekali entities erase`.
    Erase(EraseEventsArgs),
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
            Self::Dismiss(args) => args.run().await,
            Self::Erase(args) => args.run().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ListEventsArgs {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    filter: ListFilterArgs,
    /// Maximum number of events
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(i64).range(1..=10_000))]
    limit: i64,
    /// Only events with a lower number (for paging)
    #[arg(long, value_name = "NUMBER")]
    before: Option<i64>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl ListEventsArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let config = self
            .config
            .load_for_source(self.filter.common.source.as_deref())?;
        let store = run::open_store(&config).await?;

        let list = self.filter.page(self.before, self.limit)?;
        let mut page = store.read(list).await?;
        Audience::with_content(config.private())
            .redact_rows(&mut page.events, &store)
            .await?;

        if self.json {
            output::json(&page.events)?;
        } else if let Some(width) = output::terminal_width() {
            compact::print(&page.events, width);
        } else {
            let rows = page.events.iter().map(list_row).collect();
            output::table(
                &[
                    "number",
                    "event",
                    "type",
                    "entity",
                    "version",
                    "status",
                    "reason",
                    "received",
                    "result",
                    "what happened",
                ],
                rows,
            );
            output::note(&status_summary(&store.read(CountStatuses).await?));
        }

        if config.has_forwards() && self.filter.results.kinds.contains(&ResultKind::Failed) {
            output::note(&format!(
                "a forward's refusals are listed only among the newest {REFUSALS_AMONG} events; `--reason message_refused` finds older ones"
            ));
        }
        if let Some(next) = page.next {
            output::note(&self.next_page_hint(&page, next));
        }
        Ok(DONE)
    }

    fn next_page_hint(&self, page: &EventPage, next: i64) -> String {
        if page.events.len() as i64 == self.limit {
            format!("there may be more: --before {next}")
        } else {
            format!(
                "events below #{next} were not searched yet: continue with --before {next}, or skip back with --until TIME"
            )
        }
    }
}

/// Formats the number of events per status. In a large inbox, only the newest events are counted.
fn status_summary(counted: &StatusCounts) -> String {
    let counts: Vec<String> = counted
        .counts
        .iter()
        .map(|(status, count)| format!("{count} {status}"))
        .collect();
    if counts.is_empty() {
        "\nthere are no events yet".to_owned()
    } else if counted.is_cut {
        format!(
            "\nby stored status, of the newest {}: {}",
            counted.total(),
            counts.join(", ")
        )
    } else {
        format!(
            "\nby stored status, {} in total: {}",
            counted.total(),
            counts.join(", ")
        )
    }
}

fn list_row(event: &EventRow) -> Vec<String> {
    vec![
        format!("#{}", event.seq),
        event.event_id.clone(),
        event.event_type.clone(),
        event.entity_id.clone(),
        or_dash(event.source_version),
        event.status.clone() + origin_mark(event),
        or_dash(event.codes()),
        time(event.received_at),
        event.result.kind.to_string(),
        event.result.text(),
    ]
}

/// Arguments that identify one event.
#[derive(Debug, Args)]
struct EventArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Event id, or '#NUMBER' from `events list`
    id: String,
    /// Source id, if the event id is ambiguous
    #[arg(long)]
    source: Option<String>,
}

impl EventArgs {
    async fn find(&self) -> anyhow::Result<(Store, EventHistory)> {
        let store = run::open_store(&self.config.load_for_source(self.source.as_deref())?).await?;
        let history = store
            .read(ShowEvent {
                id: self.id.clone(),
                source: self.source.clone(),
            })
            .await?;
        Ok((store, history))
    }
}
