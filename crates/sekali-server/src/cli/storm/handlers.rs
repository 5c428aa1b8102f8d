//! Reports what an application's handlers answered in the calm rounds, if the endpoint is Sekali itself.
//!
//! The check cannot show an `after` handler that fails, or an event that no handler matches. Sekali's store can.

use sekali_db::Store;
use sekali_model::reason::{Reason, Status};
use sekali_ops::messages::{MessageRow, NewestMessages};

use crate::cli::trial::{Case, CaseResult, Report};
use crate::config::Config;
use crate::run;

const NAME: &str = "handlers";
/// More than the calm rounds send, unless their requests are large batches.
const MAX_MESSAGES: i64 = 10_000;

/// Watches the messages from one source to the applications of a configuration.
pub(super) struct HandlerWatch {
    config: Config,
    source: String,
    /// The store, and its newest message before the storm.
    start: anyhow::Result<(Store, i64)>,
}

impl HandlerWatch {
    /// Returns `None` if no destination is an application.
    pub(super) async fn start(config: Config, source: &str) -> Option<Self> {
        config.destination.iter().find(|to| config.is_app(&to.id))?;
        let start = async {
            let store = run::open_store(&config).await?;
            let newest = store.read(NewestMessages::new(source, 0, 1)).await?;
            Ok((store, newest.first().map_or(0, |message| message.seq)))
        };
        Some(Self {
            start: start.await,
            source: source.to_owned(),
            config,
        })
    }

    /// Adds a case to the report, unless no message went to an application.
    pub(super) async fn report(self, report: &mut Report) {
        match self.messages().await {
            Ok(messages) if messages.is_empty() => {}
            Ok(messages) => judge(&messages, report),
            Err(error) => report.cases.push(Case::new(
                NAME,
                CaseResult::Skipped,
                format!("could not read their answers from Sekali's store: {error:#}"),
            )),
        }
    }

    /// Reads the messages since the start, oldest first.
    async fn messages(self) -> anyhow::Result<Vec<MessageRow>> {
        let (store, after) = self.start?;
        let since = NewestMessages::new(&self.source, after, MAX_MESSAGES);
        let mut messages = store.read(since).await?;
        messages.retain(|message| self.config.is_app(&message.destination));
        messages.reverse();
        Ok(messages)
    }
}

fn judge(messages: &[MessageRow], report: &mut Report) {
    let (mut failures, mut odd) = (Vec::new(), Vec::new());
    for message in messages {
        let (Some(reason), Some(said)) = (&message.reason, &message.message) else {
            continue;
        };
        let lines = match Reason::from_code(reason) {
            // These may be intended, so they are only notes.
            Some(Reason::NoEffect | Reason::WaitingForRow | Reason::MessageRefused) => &mut odd,
            _ if message.status == Status::Processed.code() => continue,
            _ => &mut failures,
        };
        if !lines.contains(said) {
            lines.push(said.clone());
        }
    }
    report
        .notes
        .extend(odd.iter().map(|said| format!("{NAME}: {said}")));
    report.cases.push(match failures.split_first() {
        None => Case::new(NAME, CaseResult::Ok, "none failed in the calm rounds"),
        Some((first, others)) => Case {
            details: others.to_vec(),
            remedy: Some(
                "fix this first; `sekali messages list` shows the messages that are retried"
                    .to_owned(),
            ),
            ..Case::new(NAME, CaseResult::Fault, first)
        },
    });
}
