//! `sekali messages`: lists, retries and discards undelivered messages.

use anyhow::bail;
use clap::{Args, Subcommand};
use sekali_db::Store;
use sekali_db::error::Error;
use sekali_db::error::Result;
use sekali_model::reason::Reason;
use sekali_model::text::{counted, or_dash, time};
use sekali_node::config::Config;
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_repair::bulk;
use sekali_repair::bulk::BulkSelection;
use sekali_repair::messages::{ChangeMessages, MessageAction};
use sekali_status::display::redact::Audience;
use sekali_status::reports::ReadDepth;
use sekali_status::reports::messages::{
    FindMessages, ListMessages, MessageRow, ReadMessageDestination, SendRow,
};
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;
use serde_json::json;

use super::audit;

#[derive(Debug, Subcommand)]
pub(crate) enum MessagesCommand {
    /// List messages that are waiting for a retry, or dead letters with --dead
    ///
    /// A message is an event on its way to a destination. A dead letter is a message that Sekali
    /// has stopped retrying.
    List(ListMessagesArgs),
    /// Retry failed or dead-lettered messages
    Redrive(ChangeMessagesArgs),
    /// Discard failed or dead-lettered messages, which unblocks the messages queued after them
    Discard(ChangeMessagesArgs),
}

impl MessagesCommand {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        match self {
            Self::List(args) => args.run().await,
            Self::Redrive(args) => args.run(MessageAction::Redrive).await,
            Self::Discard(args) => args.run(MessageAction::Discard).await,
        }
    }
}

/// The options that all `messages` subcommands share.
#[derive(Debug, Args)]
struct MessageSelection {
    #[command(flatten)]
    config: ConfigArgs,
    /// Only messages to this destination
    #[arg(long, value_name = "DESTINATION")]
    to: Option<String>,
}

impl MessageSelection {
    /// Fails if a message is not for the destination in `--to`.
    async fn expect_destination(&self, store: &Store, seqs: &[i64]) -> anyhow::Result<()> {
        let Some(to) = &self.to else { return Ok(()) };
        for seq in seqs {
            if store
                .read(ReadMessageDestination::new(*seq))
                .await?
                .as_ref()
                != Some(to)
            {
                let (what, name) = ("message", format!("{seq} to {to}"));
                return Err(Error::NotFound { what, name }.into());
            }
        }
        Ok(())
    }

    /// Returns the destination in `--to`, or all destinations.
    /// Fails on an unknown id, which is probably a typo.
    fn destinations(&self, config: &Config) -> anyhow::Result<Vec<String>> {
        Ok(match &self.to {
            Some(id) if !destination_ids(config).any(|known| known == id) => {
                let (what, name) = ("destination", id.clone());
                return Err(Error::NotFound { what, name }.into());
            }
            Some(id) => vec![id.clone()],
            None => destination_ids(config).map(str::to_owned).collect(),
        })
    }
}

#[derive(Debug, Args)]
pub(crate) struct ListMessagesArgs {
    #[command(flatten)]
    chosen: MessageSelection,
    /// List dead letters (no longer retried) instead of waiting messages
    #[arg(long)]
    dead: bool,
    /// Maximum number of messages per destination
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(i64).range(1..=10_000))]
    limit: i64,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl ListMessagesArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let config = self.chosen.config.load()?;
        let store = run::open_store(&config).await?;

        let mut messages = Vec::new();
        for destination in self.chosen.destinations(&config)? {
            let list = ListMessages {
                destination,
                dead: self.dead,
                after: 0,
                limit: self.limit,
            };
            messages.extend(store.read(list).await?);
        }

        let errors = messages
            .iter_mut()
            .map(|row| (row.event_seq, &mut row.message))
            .collect();
        Audience::with_content(config.private())
            .redact_errors(errors, &store)
            .await?;

        if self.json {
            output::json(&messages)?;
            return Ok(DONE);
        }
        print_messages(&messages);

        let depth = store.read(ReadDepth).await?.destinations;
        let waiting: i64 = depth
            .iter()
            .filter(|(id, _)| self.chosen.to.as_ref().is_none_or(|to| to == *id))
            .map(|(_, depth)| depth.pending)
            .sum();
        let others = waiting - messages.len() as i64;
        if !self.dead && others > 0 {
            output::note(&format!(
                "{others} more are not listed: they are being sent, wait for their first attempt, \
                 or are beyond --limit"
            ));
        }
        Ok(DONE)
    }
}

/// Lists the destinations that are configured or retired.
fn destination_ids(config: &Config) -> impl Iterator<Item = &str> {
    config
        .destination
        .iter()
        .map(|destination| destination.id.as_str())
        .chain(config.retired.iter().map(String::as_str))
}

/// Prints messages as a table.
pub(super) fn print_messages(messages: &[MessageRow]) {
    let rows = messages.iter().map(|message| {
        let reason = message.reason.as_deref().and_then(Reason::from_code);
        let why = message.message.as_deref();
        vec![
            message.seq.to_string(),
            message.destination.clone(),
            or_dash(message.event_id.as_deref()),
            message.status.clone(),
            message.attempts.to_string(),
            or_dash(message.http_status),
            or_dash(why.or(reason.map(Reason::sentence))),
            or_dash(message.next_attempt_at.map(time)),
        ]
    });
    output::table(
        &[
            "message", "to", "event", "status", "attempts", "answer", "why", "next try",
        ],
        rows.collect(),
    );
}

/// Prints send attempts as a table.
pub(super) fn print_sends(sends: &[SendRow]) {
    let rows = sends.iter().map(|send| {
        vec![
            send.message_seq.to_string(),
            time(send.started_at),
            send.attempt.to_string(),
            send.status.clone(),
            or_dash(send.http_status),
            or_dash(send.message.as_deref().or(send.reason.as_deref())),
            format!("{} µs", send.duration_us),
        ]
    });
    output::table(
        &[
            "message", "started", "attempt", "status", "answer", "why", "took",
        ],
        rows.collect(),
    );
}

#[derive(Debug, Args)]
pub(crate) struct ChangeMessagesArgs {
    #[command(flatten)]
    chosen: MessageSelection,
    /// Message numbers from `messages list`, or message ids
    #[arg(required_unless_present = "all")]
    numbers: Vec<String>,
    /// All dead letters, or with --to, those of one destination
    #[arg(long, conflicts_with = "numbers")]
    all: bool,
    /// Only count the messages that would be affected
    #[arg(long)]
    dry_run: bool,
    /// Print JSON, with the fields `count` and `dry_run`
    #[arg(long)]
    json: bool,
}

impl ChangeMessagesArgs {
    async fn run(self, act: MessageAction) -> anyhow::Result<u8> {
        let config = self.chosen.config.load()?;
        let store = run::open_store(&config).await?;
        let (action, verb) = match act {
            MessageAction::Redrive => ("messages.redrive", "requeued"),
            MessageAction::Discard => ("messages.discard", "discarded"),
        };

        let mut count = 0;
        if self.all {
            for destination in self.chosen.destinations(&config)? {
                count += self.change_dead(&store, &destination, act).await?;
            }
        } else {
            let mut seqs = Vec::new();
            for text in &self.numbers {
                // A derived message id does not contain the message's number, so look the id up
                // before parsing it.
                let found = store.read(FindMessages(text.clone())).await?;
                let same = found.iter().rfind(|message| message.id == *text);
                seqs.push(same.map_or_else(|| parse_number(text), |message| Ok(message.seq))?);
            }
            self.chosen.expect_destination(&store, &seqs).await?;

            count = if self.dry_run {
                seqs.len()
            } else {
                let numbers: Vec<String> =
                    seqs.iter().map(|seq| format!("message {seq}")).collect();
                let change = ChangeMessages { seqs, act };
                audit::actor()
                    .commit(&store, action, &numbers.join(", "), change)
                    .await?
            };
        }

        if self.json {
            output::json(&json!({ "count": count, "dry_run": self.dry_run }))?;
            return Ok(DONE);
        }
        let tense = match count {
            _ if self.dry_run => "would be",
            1 => "was",
            _ => "were",
        };
        output::line(&format!("{} {tense} {verb}", counted(count, "message")));
        Ok(DONE)
    }

    /// Redrives or discards all dead letters of a destination, and returns their number.
    async fn change_dead(
        &self,
        store: &Store,
        destination: &str,
        act: MessageAction,
    ) -> Result<usize> {
        let (actor, selection) = (audit::actor(), BulkSelection::dead_messages(destination));
        if self.dry_run {
            return Ok(bulk::count(store, selection).await?.count);
        }
        let result = match act {
            MessageAction::Redrive => bulk::redrive(store, &actor, selection, None).await?,
            MessageAction::Discard => bulk::discard(store, &actor, destination).await?,
        };
        if result.refused > 0 && act == MessageAction::Redrive {
            output::note(&format!(
                "{} of {destination} cannot be retried; `sekali events list --result failed` says why",
                counted(result.refused, "dead letter")
            ));
        }
        Ok(result.count)
    }
}

/// Parses `#17`, `17`, or the message id that a destination received (`msg_17_…`).
fn parse_number(text: &str) -> anyhow::Result<i64> {
    let digits = text.trim_start_matches("msg_").trim_start_matches('#');
    let digits = digits.split('_').next().unwrap_or_default();
    match digits.parse() {
        Ok(seq) => Ok(seq),
        Err(_) => bail!("{text} is not a message number; see `sekali messages list`"),
    }
}
