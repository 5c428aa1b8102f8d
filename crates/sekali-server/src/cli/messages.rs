//! `sekali messages`: those that are not sent, and what can be done about them.

use anyhow::bail;
use clap::{Args, Subcommand};
use sekali::store::{ChangeMessages, ListMessages, MessageAct, MessageRow, ReadDepth, SendRow};
use sekali::{Error, Reason, Store};

use super::output::{self, or_dash, time};
use super::{ConfigArgs, DONE};
use crate::config::Config;
use crate::run;

/// Look at messages that are not sent, and give them another try.
#[derive(Debug, Subcommand)]
pub(crate) enum Messages {
    /// List the messages to a destination that wait for another try, or that were given up
    List(ListMessagesArgs),
    /// Send messages anew that failed or were given up
    Redrive(ChangeMessagesArgs),
    /// Have messages never sent that failed or were given up, so that those behind them may go
    Discard(ChangeMessagesArgs),
}

impl Messages {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        match self {
            Self::List(args) => args.run().await,
            Self::Redrive(args) => args.run(MessageAct::Redrive).await,
            Self::Discard(args) => args.run(MessageAct::Discard).await,
        }
    }
}

/// Messages to one destination.
#[derive(Debug, Args)]
struct MessageSelection {
    #[command(flatten)]
    config: ConfigArgs,
    /// Only messages to this destination
    #[arg(long, value_name = "DESTINATION")]
    to: Option<String>,
}

impl MessageSelection {
    /// Lists the destinations that are meant; one that nobody knows is a typing error.
    fn destinations(&self, config: &Config) -> anyhow::Result<Vec<String>> {
        Ok(match &self.to {
            Some(id) if !known(config).any(|known| known == id) => {
                let (what, name) = ("destination", id.clone());
                return Err(Error::NotFound { what, name }.into());
            }
            Some(id) => vec![id.clone()],
            None => known(config).map(str::to_owned).collect(),
        })
    }
}

#[derive(Debug, Args)]
pub(crate) struct ListMessagesArgs {
    #[command(flatten)]
    chosen: MessageSelection,
    /// Those that were given up, and not those that wait
    #[arg(long)]
    dead: bool,
    /// How many messages to each destination at most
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
        if self.json {
            output::json(&messages)?;
            return Ok(DONE);
        }
        tell(&messages);
        let depth = store.read(ReadDepth).await?.destinations;
        let waiting: i64 = depth
            .iter()
            .filter(|(id, _)| self.chosen.to.as_ref().is_none_or(|to| to == *id))
            .map(|(_, depth)| depth.pending)
            .sum();
        let others = waiting - messages.len() as i64;
        if !self.dead && others > 0 {
            output::note(&format!(
                "{others} more wait for their first try, or are on their way"
            ));
        }
        Ok(DONE)
    }
}

/// Lists the destinations that are configured or retired.
fn known(config: &Config) -> impl Iterator<Item = &str> {
    config
        .destination
        .iter()
        .map(|of| of.id.as_str())
        .chain(config.retired.iter().map(String::as_str))
}

/// Tells about messages to a person.
pub(super) fn tell(messages: &[MessageRow]) {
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

/// Tells about tries at sending to a person.
pub(super) fn tell_sends(sends: &[SendRow]) {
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
    /// Numbers of messages, as `messages list` gives them
    #[arg(required_unless_present = "all")]
    numbers: Vec<String>,
    /// All messages that were given up, with --to those to one destination
    #[arg(long, conflicts_with = "numbers")]
    all: bool,
    /// Only say how many messages it would be
    #[arg(long)]
    dry_run: bool,
}

impl ChangeMessagesArgs {
    async fn run(self, act: MessageAct) -> anyhow::Result<u8> {
        let config = self.chosen.config.load()?;
        let store = run::open_store(&config).await?;
        let verb = match act {
            MessageAct::Redrive => "sent anew",
            MessageAct::Discard => "discarded",
        };
        let mut count = 0;
        if self.all {
            for destination in self.chosen.destinations(&config)? {
                count += self.change_dead(&store, destination, act).await?;
            }
        } else {
            let seqs = self
                .numbers
                .iter()
                .map(|text| number(text))
                .collect::<anyhow::Result<Vec<i64>>>()?;
            count = if self.dry_run {
                seqs.len()
            } else {
                store.write(ChangeMessages { seqs, act }).await?
            };
        }
        let are = if self.dry_run { "would be" } else { "are" };
        output::line(&format!("{count} messages {are} {verb}"));
        Ok(DONE)
    }
}

impl ChangeMessagesArgs {
    /// Changes everything that was given up at a destination; what is given up meanwhile is not met twice.
    async fn change_dead(
        &self,
        store: &Store,
        destination: String,
        act: MessageAct,
    ) -> anyhow::Result<usize> {
        /// Messages that are changed in one transaction.
        const PAGE: i64 = 200;
        let (mut count, mut after) = (0, 0);
        loop {
            let list = ListMessages {
                destination: destination.clone(),
                dead: true,
                after,
                limit: PAGE,
            };
            let found = store.read(list).await?;
            let seqs: Vec<i64> = found.iter().map(|message| message.seq).collect();
            let Some(last) = seqs.last().copied() else {
                return Ok(count);
            };
            after = last;
            count += if self.dry_run {
                seqs.len()
            } else {
                match store.write(ChangeMessages { seqs, act }).await {
                    // Somebody else was quicker.
                    Err(Error::Conflict { .. }) => 0,
                    changed => changed?,
                }
            };
        }
    }
}

/// Reads `#17`, `17`, or the id that a destination was given: `msg_17_…`.
fn number(text: &str) -> anyhow::Result<i64> {
    let digits = text.trim_start_matches("msg_").trim_start_matches('#');
    let digits = digits.split('_').next().unwrap_or_default();
    match digits.parse() {
        Ok(number) => Ok(number),
        Err(_) => bail!("{text} is no message; `sekali messages list` gives their numbers"),
    }
}
