//! Reports what an application's handlers answered during the storm, if the endpoint is Sekali itself.
//!
//! The check cannot show an `after` handler that fails, or an event that no handler matches. Sekali's store can.
//! A forward needs no such help, because its failure is the answer that the storm gets.

use std::time::Duration;

use anyhow::anyhow;
use sekali_db::Store;
use sekali_model::reason::{Reason, Status};
use sekali_ops::messages::{MessageRow, NewestMessages};
use tokio::time::{Instant, sleep};

use crate::cli::trial::{Case, CaseResult, Report, counted};
use crate::config::Config;
use crate::run;

const NAME: &str = "handlers";
const POLL: Duration = Duration::from_millis(100);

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

    /// Judges the messages so far. Pending ones get the time `within` to finish.
    pub(super) async fn findings(&self, within: Duration) -> Findings {
        let deadline = Instant::now() + within;
        loop {
            match self.messages().await {
                Ok(messages) if messages.iter().any(is_pending) && Instant::now() < deadline => {
                    sleep(POLL).await;
                }
                Ok(messages) => return judge(&messages),
                Err(error) => {
                    let why =
                        format!("could not read their answers from Sekali's store: {error:#}");
                    return Findings {
                        case: Some(Case::new(NAME, CaseResult::Skipped, why)),
                        notes: Vec::new(),
                    };
                }
            }
        }
    }

    /// Reads all messages since the start, oldest first.
    async fn messages(&self) -> anyhow::Result<Vec<MessageRow>> {
        let (store, after) = self.start.as_ref().map_err(|error| anyhow!("{error:#}"))?;
        let since = NewestMessages::new(&self.source, *after, i64::MAX);
        let mut messages = store.read(since).await?;
        messages.retain(|message| self.config.is_app(&message.destination));
        messages.reverse();
        Ok(messages)
    }
}

/// What the report says about the handlers.
pub(super) struct Findings {
    /// `None` if no message went to an application.
    case: Option<Case>,
    notes: Vec<String>,
}

impl Findings {
    pub(super) fn is_fault(&self) -> bool {
        self.case.as_ref().map(|case| case.result) == Some(CaseResult::Fault)
    }

    pub(super) fn add_to(self, report: &mut Report) {
        let notes = self.notes.iter().map(|said| format!("{NAME}: {said}"));
        report.notes.extend(notes);
        report.cases.extend(self.case);
    }
}

fn is_pending(message: &MessageRow) -> bool {
    Status::from_code(&message.status).is_some_and(Status::is_pending)
}

fn judge(messages: &[MessageRow]) -> Findings {
    let (mut failures, mut notes, mut unanswered) = (Vec::new(), Vec::new(), 0);
    for message in messages {
        let (Some(reason), Some(said)) = (&message.reason, &message.message) else {
            unanswered += usize::from(is_pending(message));
            continue;
        };
        let lines = match Reason::from_code(reason) {
            // These may be intended, so they are only notes.
            Some(Reason::NoEffect | Reason::WaitingForRow | Reason::MessageRefused) => &mut notes,
            _ if message.status == Status::Processed.code() => continue,
            _ => &mut failures,
        };
        if !lines.contains(said) {
            lines.push(said.clone());
        }
    }
    let case = match failures.split_first() {
        Some((first, others)) => Case {
            details: others.to_vec(),
            remedy: Some(
                "fix this first; `sekali messages list` shows the messages that are retried"
                    .to_owned(),
            ),
            ..Case::new(NAME, CaseResult::Fault, first)
        },
        None if unanswered > 0 => {
            let count = counted(unanswered, "message");
            let why = format!("{count} had no answer yet, and may still fail; raise --within");
            Case::new(NAME, CaseResult::Skipped, why)
        }
        None => Case::new(NAME, CaseResult::Ok, "none failed"),
    };
    Findings {
        case: (!messages.is_empty()).then_some(case),
        notes,
    }
}
