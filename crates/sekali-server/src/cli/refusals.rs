//! `sekali refusals`: lists refused requests, admits a kept one, and settles lost deliveries.

use clap::{Args, Subcommand};
use sekali_model::text::{counted, or_dash, time};
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_repair::actions;
use sekali_repair::refusals;
use sekali_repair::refusals::{AdmittedAll, ListRefused, RefusedRow};
use sekali_status::reports::RejectedRow;
use sekali_terminal::exit_code::{DONE, FAILED};
use sekali_terminal::output;
use serde_json::json;

use super::audit;

#[derive(Debug, Subcommand)]
pub(crate) enum RefusalsCommand {
    /// List the newest refused deliveries, and the requests that were kept
    ///
    /// A kept request had a wrong signature, and Sekali stored it because the source sets
    /// `keep_rejected`. `sekali verify --rejected` explains why it failed.
    List(ListArgs),
    /// Verify kept requests again, such as after you corrected the secret, and store their events
    ///
    /// A request's events are stored only if its signature is now valid.
    Admit(AdmitArgs),
    /// Stop `status` from reporting a source's lost deliveries, after you have had them resent or
    /// given up on them
    Settle(SettleArgs),
}

impl RefusalsCommand {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        match self {
            Self::List(args) => args.run().await,
            Self::Admit(args) => args.run().await,
            Self::Settle(args) => args.run().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Only deliveries and requests of this source
    #[arg(long)]
    source: Option<String>,
    /// Maximum number of deliveries, and of kept requests
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(i64).range(1..=10_000))]
    limit: i64,
    /// Only deliveries with a lower number (for paging)
    #[arg(long, value_name = "NUMBER")]
    before: Option<i64>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl ListArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let Self {
            config,
            source,
            limit,
            before,
            json,
        } = self;

        let config = config.load_for_source(source.as_deref())?;
        let (store, sources) = (
            run::open_store(&config).await?,
            config.sources_without_secrets()?,
        );
        let kept = refusals::list_kept(&store, &sources, source.clone(), None, limit).await?;
        let (refused, next) = store
            .read(ListRefused {
                source,
                before,
                limit,
            })
            .await?;

        if json {
            output::json(&json!({ "refused": refused, "next": next, "kept": kept }))?;
            return Ok(DONE);
        }

        let row = |row: RefusedRow| {
            vec![
                time(row.received_at),
                row.source,
                row.http_status.to_string(),
                row.reason.unwrap_or(row.outcome),
                or_dash(row.remote_address),
                or_dash(row.event_seq.map(|seq| format!("#{seq}"))),
            ]
        };
        output::table(
            &[
                "received",
                "source",
                "answer",
                "reason",
                "from",
                "stored later",
            ],
            refused.into_iter().map(row).collect(),
        );
        if let Some(next) = next {
            output::note(&format!("there may be more: --before {next}"));
        }

        if !kept.is_empty() {
            output::line("");
            print_kept(&kept);
        }
        Ok(DONE)
    }
}

/// Prints kept requests as a table.
pub(super) fn print_kept(kept: &[RejectedRow]) {
    let row = |row: &RejectedRow| {
        vec![
            row.id.to_string(),
            time(row.at_ms),
            row.source.clone(),
            or_dash(row.event_id.as_deref()),
            or_dash(row.event_type.as_deref()),
            row.method.clone(),
            row.bytes.to_string(),
            row.reason.clone(),
        ]
    };
    output::table(
        &[
            "id", "at", "source", "event", "type", "method", "bytes", "reason",
        ],
        kept.iter().map(row).collect(),
    );
}

#[derive(Debug, Args)]
pub(crate) struct AdmitArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// The ids of kept requests, from `refusals list`
    #[arg(required_unless_present = "all")]
    ids: Vec<i64>,
    /// Admit every kept request that now verifies
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    /// With --all, only the requests of this source
    #[arg(long, requires = "all")]
    source: Option<String>,
    /// The reason, for the audit log
    #[arg(long, value_name = "TEXT")]
    because: Option<String>,
}

impl AdmitArgs {
    async fn run(mut self) -> anyhow::Result<u8> {
        let config = self.config.load_for_source(self.source.as_deref())?;
        let (store, sources) = (run::open_store(&config).await?, config.sources()?);
        let public_url = config.public_url()?.map(|url| url.to_string());
        let actor = audit::actor().with_reason(self.because);

        if self.all {
            let all =
                refusals::admit_all(&store, &actor, &sources, public_url.as_deref(), self.source);
            let AdmittedAll { admitted, left } = all.await?;
            left.iter().for_each(|why| output::note(why));
            output::line(&format!("admitted {}", counted(admitted, "request")));
            return Ok(if left.is_empty() { DONE } else { FAILED });
        }

        // Admit the requests in the order in which they arrived, because events without a time are
        // ordered by their arrival.
        self.ids.sort_unstable();
        self.ids.dedup();
        for id in self.ids {
            let seqs = refusals::admit(&store, &actor, &sources, public_url.as_deref(), id).await?;
            let numbers = String::from_iter(seqs.iter().map(|seq| format!(" #{seq}")));
            output::line(&format!(
                "request {id} was admitted: {}{numbers}",
                counted(seqs.len(), "event")
            ));
        }
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct SettleArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Source id
    source: String,
    /// The reason, for the audit log
    #[arg(long, value_name = "TEXT")]
    because: Option<String>,
}

impl SettleArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load_for_source(Some(&self.source))?).await?;
        let actor = audit::actor().with_reason(self.because);
        let count = actions::settle_lost(&store, &actor, &self.source).await?;
        output::line(&format!(
            "settled the lost deliveries of {}: {count}",
            self.source
        ));
        Ok(DONE)
    }
}
