//! `sekali events replay`: requeues one event, or starts a rate-limited background replay of all
//! matching events.
//!
//! With `--handler`, the command calls the application itself.

use anyhow::bail;
use clap::Args;
use sekali_db::Store;
use sekali_db::error::Error;
use sekali_engine::store::{ChooseReplayed, EventFilter, WithoutOvertaken};
use sekali_model::reason::Status;
use sekali_model::text::counted;
use sekali_node::config::Config;
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_repair::replays::StartReplay;
use sekali_repair::{actions, bulk};
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;
use sekali_verify::Environment;

use super::scan::EventSelection;
use super::wait;
use crate::cli::audit;

mod handler;

#[derive(Debug, Args)]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Event id, or '#NUMBER' from `events list`
    ///
    /// If omitted, the running server replays all events that match the filter options in the
    /// background.
    #[arg(value_name = "ID", conflicts_with_all = ["to", "payload", "per_second", "dry_run"])]
    event: Option<String>,
    #[command(flatten)]
    chosen: EventSelection,
    /// Deliver the events to this destination again instead of applying them
    ///
    /// The messages get new ids, and your tables do not change. An event is skipped if it was never
    /// applied, or if no effect sends it to this destination.
    #[arg(long, value_name = "DESTINATION")]
    to: Option<String>,
    /// Run only this handler of an application, for events that the application received without
    /// running that handler. If the application is called by a source's forward, use
    /// `--to forward`
    #[arg(long, value_name = "NAME", requires = "to", conflicts_with_all = ["event", "force"])]
    handler: Option<String>,
    /// An earlier name of the --handler. Events that were handled under that name are skipped
    ///
    /// Receipts keep the old name, so pass it in later replays too.
    #[arg(long, value_name = "OLD_NAME", requires = "handler")]
    renamed_from: Vec<String>,
    /// Confirm that this handler was removed, and that --handler is not just its new name
    #[arg(long, value_name = "OLD_NAME", requires = "handler")]
    removed: Vec<String>,
    /// Run the handler. Without this, the command only counts the events, and exits with 1
    #[arg(long, requires = "handler", conflicts_with = "dry_run")]
    yes: bool,
    /// Also apply finished and overtaken events. Their handlers, SQL effects and messages run again
    ///
    /// So a handler that adds credits adds them twice. An event is overtaken if a later event of
    /// its entity was applied while it waited.
    #[arg(long, conflicts_with = "to")]
    force: bool,
    /// Reason to record with the replay. Required for a replay by filter
    ///
    /// It is optional with an event id, --dry-run or --handler.
    #[arg(long, value_name = "REASON", required_unless_present_any = ["event", "dry_run", "handler"])]
    because: Option<String>,
    /// Maximum number of events per second
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(i64).range(1..=100_000))]
    per_second: i64,
    /// Only count the matching events
    #[arg(long)]
    dry_run: bool,
    /// Show progress until the end, then the outcome.
    /// Exits with 1 if an event failed or the replay was cancelled
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
}

impl ReplayArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        let config = self
            .config
            .load_for_source(self.chosen.filter.source.as_deref())?;
        let store = run::open_store(&config).await?;
        let actor = audit::actor().with_reason(self.because.clone());
        if self.force {
            note_skipped_upserts(&config, self.chosen.filter.source.as_deref());
        }

        if let Some(id) = &self.event {
            let event = self.chosen.filter.find(&store, id).await?;
            let note = actor.note("replayed");
            actions::replay_event(&store, &actor, event.seq, self.force, note).await?;
            if self.wait {
                return wait::for_event(&store, event.seq).await;
            }
            output::line(&format!(
                "{} will be applied again; run `sekali events show` to see the result",
                event.event_id
            ));
            return Ok(DONE);
        }

        if let Some((to, handler)) = self.to.as_deref().zip(self.handler.as_deref()) {
            return self.run_handler(&config, &store, &actor, to, handler).await;
        }
        if let Some(to) = &self.to {
            check_destination(&config, to)?;
        }

        let filter = self.chosen.filter.to_filter()?;
        let mut seqs = self.chosen.scan(&store).await?.seqs().await?;
        if !self.force && self.to.is_none() {
            if filter.status == Some(Status::IgnoredUnmatched) {
                seqs = ignored_live_events(&store, &filter, &seqs).await?;
                warn_if_still_test(&config, &filter);
            } else {
                note_overtaken(&store, &seqs).await?;
            }
        }

        let count = seqs.len();
        let events = counted(count, "event");
        if self.dry_run {
            let verb = if count == 1 { "matches" } else { "match" };
            output::line(&format!("{events} {verb}"));
            return Ok(DONE);
        }
        if count == 0 {
            bail!("no events match the filter");
        }

        let replay = StartReplay {
            filter,
            payload_filter: self.chosen.payload.clone(),
            destination: self.to.clone(),
            force: self.force,
            per_second: self.per_second,
            started_by: actor.person.name.clone(),
            reason: self.because.clone().unwrap_or_default(),
        };
        let subject = self.audit_subject()?;
        let id = actor
            .commit(&store, "replay.start", &subject.to_string(), replay)
            .await?;

        if self.wait {
            output::note(&format!(
                "the replay {id} of {events} has started; it continues if you stop waiting"
            ));
            return wait::for_replay(&store, &id, count).await;
        }
        output::line(&format!(
            "the replay {id} of {events} has started; run `sekali replays list` to see its progress"
        ));
        Ok(DONE)
    }

    fn audit_subject(&self) -> anyhow::Result<serde_json::Value> {
        let mut subject = serde_json::to_value(self.chosen.filter.to_filter()?)?;
        if let Some(tenant) = &self.chosen.filter.tenant {
            subject["tenant"] = tenant.as_str().into();
        }
        subject["destination"] = self.to.clone().into();
        subject["force"] = self.force.into();
        // The jq filter itself may hold private values.
        subject["filtered_by_body"] = self.chosen.payload.is_some().into();
        Ok(subject)
    }
}

/// Prints that a replay does not fill a new table, if a chosen source writes tables in order. The
/// replay's summary cannot show that, since it counts such an event as applied.
fn note_skipped_upserts(config: &Config, chosen: Option<&str>) {
    let Ok(sources) = config.sources_without_secrets() else {
        return;
    };
    let writes_in_order = sources.iter().any(|source| {
        chosen.is_none_or(|id| id == &*source.id) && !source.ordered_tables().is_empty()
    });
    if writes_in_order {
        output::note(
            "note: a replay does not fill the table of a new upsert, because it skips each \
             entity's newest event; `sekali rebuild TABLE` fills it",
        );
    }
}

/// Returns the ignored events that a replay applies without `--force`, and prints how many others
/// there are.
async fn ignored_live_events(
    store: &Store,
    filter: &EventFilter,
    seqs: &[i64],
) -> anyhow::Result<Vec<i64>> {
    let mut live = Vec::new();
    for batch in seqs.chunks(bulk::BATCH_LEN) {
        let choose = ChooseReplayed::new(batch, filter, false);
        live.extend(store.read(choose).await?.seqs);
    }

    if live.len() < seqs.len() {
        output::note(&format!(
            "note: this replays only the live events that were ignored because their source was \
             set to test, and leaves out {}",
            counted(seqs.len() - live.len(), "other ignored event")
        ));
    }
    Ok(live)
}

/// Warns if the replay's source would ignore its live events again.
/// That is no error, because the server may have other variables.
fn warn_if_still_test(config: &Config, filter: &EventFilter) {
    let (Ok(sources), Some(id)) = (config.sources_without_secrets(), &filter.source) else {
        return;
    };
    if sources.get(id).and_then(|source| source.only_environment()) == Some(Environment::Test) {
        output::note(&format!(
            "warning: source {id} still has environment = \"test\" in this configuration; if the \
             server has the same setting, it ignores these events again"
        ));
    }
}

/// Prints how many of these events a replay skips because newer events have overtaken them.
async fn note_overtaken(store: &Store, seqs: &[i64]) -> anyhow::Result<()> {
    let mut overtaken = 0;
    for batch in seqs.chunks(bulk::BATCH_LEN) {
        overtaken += batch.len() - store.read(WithoutOvertaken(batch.to_vec())).await?.len();
    }
    if let Some(note) = bulk::overtaken_note(overtaken) {
        output::note(&note);
    }
    Ok(())
}

/// Fails unless the destination exists and an effect delivers to it.
/// Otherwise the replay would send nothing.
fn check_destination(config: &Config, to: &str) -> anyhow::Result<()> {
    if !config
        .destination
        .iter()
        .any(|destination| destination.id == to)
    {
        let (what, name) = ("destination", to.to_owned());
        return Err(Error::NotFound { what, name }.into());
    }

    let sources = config.sources()?;
    let mut effects = sources.iter().flat_map(|source| &source.effects);
    if !effects.any(|effect| effect.destination() == Some(to)) {
        bail!("no source delivers events to {to}; first add an effect with to = \"{to}\"");
    }
    Ok(())
}
