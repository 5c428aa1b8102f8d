//! `sekali destinations`: lists, pauses, resumes and tests destinations, and dismisses the problems
//! of their handlers.

use std::collections::BTreeSet;
use std::sync::Arc;

use clap::{Args, Subcommand};
use sekali_db::error::Error;
use sekali_http::applications::Applications;
use sekali_model::clock::Clock;
use sekali_model::error::chain;
use sekali_model::text::{or_dash, time};
use sekali_model::timings::Timeout;
use sekali_node::config::Config;
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_repair::actions;
use sekali_sources::forward::Forwarder;
use sekali_status::handlers::{ApplicationId, DismissHandlers, record_listing};
use sekali_status::health::{Health, unreachable_since};
use sekali_status::test_delivery::TestDelivery;
use sekali_terminal::exit_code::{DONE, FAILED};
use sekali_terminal::output;
use serde::Serialize;

use super::audit;

/// How long `test` waits for the database, which it needs only to record the test.
const AUDIT_TIMEOUT: Timeout = Timeout::seconds(3);

#[derive(Debug, Subcommand)]
pub(crate) enum DestinationsCommand {
    /// List destinations with their backlog
    List(ListDestinationsArgs),
    /// Pause delivery to a destination (its messages stay queued)
    Pause(PauseArgs),
    /// Resume delivery to a destination
    Resume(ResumeArgs),
    /// Send a test message of type sekali.test to a destination
    ///
    /// If the destination is an application with handlers, the command also lists those handlers.
    Test(TestDestinationArgs),
    /// Stop `status` from reporting a problem with an application's handlers, if it is intended
    ///
    /// Use it for a handler that you removed, for a handler that is allowed to write outside its
    /// transaction, or for a source that has handlers but is not in this config file.
    /// `sekali status` prints the exact command.
    Dismiss(DismissDestinationArgs),
}

impl DestinationsCommand {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        match self {
            Self::List(args) => args.run().await,
            Self::Pause(args) => args.run().await,
            Self::Resume(args) => args.run().await,
            Self::Test(args) => args.run().await,
            Self::Dismiss(args) => args.run().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ListDestinationsArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// One row of `destinations list`.
#[derive(Serialize)]
struct DestinationLine {
    id: String,
    state: DestinationSwitches,
    pending: i64,
    dead_letters: i64,
    oldest_at: Option<i64>,
    paused_at: Option<i64>,
    reason: Option<String>,
    /// Since when the destination has accepted no message.
    /// The relay then pauses delivery, except for single tries.
    unavailable_since: Option<i64>,
    /// Why the destination accepts no message, if that is known.
    cause: Option<String>,
}

/// A destination's state as operators and the config file have set it, regardless of whether it is
/// reachable.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum DestinationSwitches {
    On,
    Paused,
    #[serde(rename = "not configured")]
    NotConfigured,
}

impl DestinationLine {
    fn state_text(&self) -> &'static str {
        match self.state {
            DestinationSwitches::On if self.unavailable_since.is_some() => "unavailable",
            DestinationSwitches::On => "on",
            DestinationSwitches::Paused => "paused",
            DestinationSwitches::NotConfigured => "not configured",
        }
    }
}

impl ListDestinationsArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let config = self.config.load()?;
        let store = run::open_store(&config).await?;
        let health = Health::read_all(&store, &config.health()).await?;
        let depths = &health.facts.depth.destinations;
        let pauses = &health.facts.paused;

        // A destination that is not in the config file is listed too, if it still has messages or
        // is paused.
        let ids: BTreeSet<&str> = config
            .destination
            .iter()
            .map(|destination| destination.id.as_str())
            .chain(depths.keys().map(String::as_str))
            .chain(pauses.iter().map(|row| row.id.as_str()))
            .collect();

        let rows: Vec<DestinationLine> = ids
            .into_iter()
            .map(|id| {
                let depth = depths.get(id);
                let paused = pauses.iter().find(|row| row.id == id);
                DestinationLine {
                    id: id.to_owned(),
                    state: match paused {
                        Some(_) => DestinationSwitches::Paused,
                        None if is_configured(&config, id) => DestinationSwitches::On,
                        None => DestinationSwitches::NotConfigured,
                    },
                    pending: depth.map_or(0, |depth| depth.pending),
                    dead_letters: depth.map_or(0, |depth| depth.dead_letters),
                    oldest_at: depth.and_then(|depth| depth.oldest_received_at),
                    paused_at: paused.map(|row| row.paused_at),
                    reason: paused.and_then(|row| row.reason.clone()),
                    unavailable_since: unreachable_since(&health.facts.traffic, id),
                    cause: health.causes.get(id).map(ToString::to_string),
                }
            })
            .collect();

        if self.json {
            output::json(&rows)?;
            return Ok(DONE);
        }

        let now_ms = Clock::System.now_ms();
        let cells = rows.iter().map(|row| {
            let age_secs = row
                .oldest_at
                .map(|oldest_ms| (now_ms - oldest_ms).max(0) / 1000);
            vec![
                row.id.clone(),
                row.state_text().to_owned(),
                row.pending.to_string(),
                or_dash(age_secs.map(|seconds| format!("{seconds} s"))),
                row.dead_letters.to_string(),
                or_dash(row.paused_at.map(time)),
                or_dash(row.reason.as_ref().or(row.cause.as_ref())),
            ]
        });
        output::table(
            &[
                "destination",
                "state",
                "waiting",
                "oldest",
                "dead letters",
                "paused",
                "reason",
            ],
            cells.collect(),
        );
        Ok(DONE)
    }
}

fn is_configured(config: &Config, id: &str) -> bool {
    config
        .destination
        .iter()
        .any(|destination| destination.id == id)
}

fn not_configured(id: &str) -> Error {
    Error::NotFound {
        what: "destination",
        name: id.to_owned(),
    }
}

#[derive(Debug, Args)]
pub(crate) struct PauseArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Destination id
    id: String,
    /// Reason for the pause, shown by `destinations list`
    #[arg(long, value_name = "REASON")]
    because: Option<String>,
}

impl PauseArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let config = self.config.load()?;
        // A typo would otherwise pause nothing, unnoticed.
        if !is_configured(&config, &self.id) {
            return Err(not_configured(&self.id).into());
        }

        let store = run::open_store(&config).await?;
        let actor = audit::actor().with_reason(self.because);
        actions::pause_destination(&store, &actor, &self.id).await?;
        output::line(&format!(
            "{} is paused; delivery stops within two seconds. To resume, run `sekali destinations resume {}`",
            self.id, self.id
        ));
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct ResumeArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Destination id
    id: String,
}

impl ResumeArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load()?).await?;
        actions::resume_destination(&store, &audit::actor(), &self.id).await?;
        output::line(&format!("delivery to {} resumed", self.id));
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct TestDestinationArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Destination id
    id: String,
}

impl TestDestinationArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let forwarder: Arc<dyn Forwarder> = Arc::new(Applications::new()?);
        let config = self.config.load()?;
        let destinations = config.destinations(&forwarder)?;
        let destination = destinations
            .iter()
            .find(|known| *known.id == self.id)
            .ok_or_else(|| not_configured(&self.id))?;

        let delivery = TestDelivery::send(destination).await?;
        output::line(&delivery.sentence(&self.id));
        if let Some(handlers) = delivery
            .report
            .as_ref()
            .and_then(|report| report.handlers.as_ref())
        {
            let names = BTreeSet::from_iter(handlers.iter().map(|handler| &*handler.name));
            let names = if names.is_empty() {
                "none".to_owned()
            } else {
                Vec::from_iter(names).join(", ")
            };
            output::line(&format!("its handlers: {names}"));
        }

        // The test itself needs no database, so a database that is down only causes a note.
        match tokio::time::timeout(AUDIT_TIMEOUT.get(), run::open_store(&config)).await {
            Ok(Ok(store)) => {
                audit::record(&store, "destination.test", &self.id).await;
                if let Some(report) = &delivery.report
                    && let Err(error) =
                        record_listing(&store, &ApplicationId::of_destination(&self.id), report)
                            .await
                {
                    output::note(&format!("note: {}", chain(&error)));
                }
            }
            Ok(Err(error)) => audit::note_missing(&format!("{error:#}")),
            Err(_) => audit::note_missing("the database did not answer in time"),
        }
        Ok(if delivery.taken { DONE } else { FAILED })
    }
}

#[derive(Debug, Args)]
pub(crate) struct DismissDestinationArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Destination id, or `forward` for the forwards of sources
    id: String,
    /// The handlers or sources that the problem names
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// The reason, for the audit log
    #[arg(long, value_name = "TEXT")]
    because: Option<String>,
}

impl DismissDestinationArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let config = self.config.load()?;
        let applications: Vec<_> = config
            .applications()
            .into_iter()
            .map(|application| application.id)
            .filter(|id| id.destination == self.id)
            .collect();
        if applications.is_empty() {
            let (what, name) = ("destination with handlers", self.id);
            return Err(Error::NotFound { what, name }.into());
        }

        let store = run::open_store(&config).await?;
        let subject = format!("{} of {}", self.names.join(", "), self.id);
        let change = DismissHandlers {
            applications,
            sources: config.health().source_ids(),
            names: self.names,
        };
        let actor = audit::actor().with_reason(self.because);
        actor
            .commit(&store, "destination.dismiss", &subject, change)
            .await?;
        output::line(&format!("dismissed {subject}"));
        Ok(DONE)
    }
}
