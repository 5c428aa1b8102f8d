//! `sekali events replay`: requeues one event, or starts a rate-limited background replay of all
//! matching events.
//!
//! With `--handler`, the command calls the application itself.

use anyhow::{bail, ensure};
use clap::Args;
use sekali_access::actor::Actor;
use sekali_db::Store;
use sekali_db::error::Error;
use sekali_engine::store::{ChooseReplayed, ReplayScope};
use sekali_model::text::counted;
use sekali_node::config::Config;
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_repair::actions;
use sekali_repair::replays::{StartReplay, check_effect_names};
use sekali_sources::Sources;
use sekali_status::reports::ReplayPreview;
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output::{self, Spinner};
use sekali_verify::Environment;

use super::scan::EventSelection;
use super::wait;
use crate::cli::audit;
use crate::cli::confirm::{RepeatOptions, confirm_repeats, print_repeats};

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
    /// Run only this effect, for the finished events that it handles. Can be given several times
    ///
    /// An effect's name is its `name`, or else what `events show` calls it, such as
    /// 'upsert orders'. A source's forward is called `forward`.
    #[arg(long = "effect", value_name = "NAME", conflicts_with = "to")]
    effects: Vec<String>,
    /// Do not ask before effects add, send or call a handler a second time
    ///
    /// Without it, --handler only counts the events, and exits with 1.
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
    /// Run all effects, also for finished and overtaken events
    ///
    /// If that repeats a handler, an SQL effect or a message, the command asks first. Without a
    /// terminal, it needs --yes. An event is overtaken if a later event of its entity was applied
    /// while it waited.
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
    /// Only count the matching events, and name the effects that would be repeated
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
        let mut actor = audit::actor().with_reason(self.because.clone());

        if let Some((to, handler)) = self.to.as_deref().zip(self.handler.as_deref()) {
            return self.run_handler(&config, &store, &actor, to, handler).await;
        }
        if let Some(to) = &self.to {
            check_destination(&config, to)?;
        }

        let mut choose = self.choice(&config, &store).await?;
        let spinner = Spinner::new("checking what the replay would run");
        let preview = ReplayPreview::of_events(&store, &choose).await?;
        drop(spinner);

        if self.event.is_none() {
            for omission in preview.omissions() {
                output::note(&format!("leaves out {omission}"));
            }
        }
        if self.dry_run {
            print_repeats(&preview);
            let count = choose.seqs.len();
            let verb = if count == 1 { "matches" } else { "match" };
            output::line(&format!("{} {verb}", counted(count, "event")));
            return Ok(DONE);
        }

        let options = RepeatOptions {
            is_confirmed: self.yes,
            names_effects: !self.effects.is_empty(),
        };
        confirm_repeats(&preview, options, &mut actor).await?;
        choose.may_repeat = self.yes || preview.has_repeats();

        match &self.event {
            Some(id) => self.replay_one(&store, &actor, id, choose).await,
            None => self.start(&store, &actor, choose, &preview).await,
        }
    }

    /// Finds the events that match the command line, and what it runs for them.
    async fn choice(&self, config: &Config, store: &Store) -> anyhow::Result<ChooseReplayed> {
        let sources = config.sources_without_secrets()?;
        let mut source = self.chosen.filter.source.clone();
        let (seqs, filter) = if let Some(id) = &self.event {
            let event = self.chosen.filter.find(store, id).await?;
            source = Some(event.source);
            (vec![event.seq], None)
        } else {
            let seqs = self.chosen.scan(store).await?.seqs().await?;
            (seqs, Some(self.chosen.filter.to_filter()?))
        };
        check_effect_names(&sources, source.as_deref(), &self.effects)?;

        let scope = if let Some(to) = &self.to {
            ReplayScope::Destination(to.clone())
        } else if !self.effects.is_empty() {
            ReplayScope::Effects(self.effects.clone())
        } else if self.force {
            ReplayScope::AllEffects
        } else {
            filter
                .as_ref()
                .map_or(ReplayScope::Failed, ReplayScope::unforced)
        };
        if scope == ReplayScope::IgnoredLive {
            warn_if_still_test(&sources, source.as_deref());
        }

        Ok(ChooseReplayed {
            seqs,
            filter,
            scope,
            may_repeat: false,
            sources,
        })
    }

    async fn replay_one(
        &self,
        store: &Store,
        actor: &Actor,
        id: &str,
        choose: ChooseReplayed,
    ) -> anyhow::Result<u8> {
        let outcome = actions::replay_event(store, actor, choose).await?;
        if self.wait {
            return wait::for_event(store, id, outcome).await;
        }
        output::line(&format!(
            "{id} will be applied again; run `sekali events show` to see the result"
        ));
        Ok(DONE)
    }

    /// Starts a replay in the background.
    async fn start(
        &self,
        store: &Store,
        actor: &Actor,
        choose: ChooseReplayed,
        preview: &ReplayPreview,
    ) -> anyhow::Result<u8> {
        let matching = match choose.scope {
            ReplayScope::IgnoredLive => preview.replayed,
            _ => preview.total(),
        };
        ensure!(matching > 0, "no events match the filter");

        let replay = StartReplay {
            filter: choose.filter.unwrap_or_default(),
            payload_filter: self.chosen.payload.clone(),
            scope: choose.scope,
            may_repeat: choose.may_repeat,
            end_seq: preview.end_seq,
            total: preview.total(),
            per_second: self.per_second,
            started_by: actor.person.name.clone(),
            reason: actor.why.clone().unwrap_or_default(),
        };
        let subject = replay.audit_subject();
        let id = actor
            .commit(store, "replay.start", &subject, replay)
            .await?;

        let events = counted(preview.replayed, "event");
        if self.wait {
            output::note(&format!(
                "the replay {id} of {events} has started; it continues if you stop waiting"
            ));
            return wait::for_replay(store, &id).await;
        }
        output::line(&format!(
            "the replay {id} of {events} has started; run `sekali replays list` to see its progress"
        ));
        Ok(DONE)
    }
}

/// Warns if the replay's source would ignore its live events again.
/// That is no error, because the server may have other variables.
fn warn_if_still_test(sources: &Sources, source: Option<&str>) {
    let Some(id) = source else { return };
    if sources.get(id).and_then(|source| source.only_environment()) == Some(Environment::Test) {
        output::note(&format!(
            "warning: source {id} still has environment = \"test\" in this configuration; if the \
             server has the same setting, it ignores these events again"
        ));
    }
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
