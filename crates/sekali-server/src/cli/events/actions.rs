//! `sekali events redrive`, `accept`, `dismiss` and `erase`.

use std::io::{IsTerminal as _, stdin, stdout};

use anyhow::{Context as _, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use sekali_db::Store;
use sekali_db::error::Error;
use sekali_engine::admit::readmit::ReadmissionResult;
use sekali_engine::store::EventFilter;
use sekali_model::reason::{Detail, Status};
use sekali_model::text::counted;
use sekali_node::config::Config;
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_repair::actions;
use sekali_repair::bulk;
use sekali_repair::bulk::{BulkResult, BulkSelection, expect_unfinished};
use sekali_repair::corrections::Erase;
use sekali_repair::erasure;
use sekali_repair::erasure::HideResult;
use sekali_repair::replays::check_effect_names;
use sekali_repair::retry::FindRetryable;
use sekali_status::reports::ReadDepth;
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;
use serde_json::json;

use super::EventArgs;
use super::filter::{FilterArgs, ResultArgs};
use crate::cli::audit;
use crate::cli::confirm::{RepeatOptions, confirm_repeats};

#[derive(Debug, Args)]
pub(crate) struct RedriveArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Event ids, or '#NUMBER' from `events list`
    ///
    /// If omitted, the filter options select the events, by default among the dead letters. Use
    /// `--result failed` to include those whose handlers or messages failed.
    #[arg(conflicts_with = "kinds")]
    ids: Vec<String>,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    results: ResultArgs,
    /// Only count the events that would be retried
    #[arg(long)]
    dry_run: bool,
    /// Retry the dead letters that were unusable when they arrived, for example because they lacked
    /// an entity id. They are read again under the current configuration
    #[arg(long, conflicts_with_all = ["ids", "kinds"])]
    unusable: bool,
    /// Retry all dead letters. At a terminal, this is required if there are no ids and no filter
    ///
    /// If a script omits it, the command prints a warning and still retries all dead letters.
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    /// Print JSON
    ///
    /// The fields are `count` and `dry_run`. If events were skipped because they would overwrite
    /// later ones, `overtaken` has their number and `note` explains it.
    #[arg(long)]
    json: bool,
}

impl RedriveArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        let config = self.config.load_for_source(self.filter.source.as_deref())?;
        let store = run::open_store(&config).await?;

        if self.unusable {
            let filter = EventFilter {
                status: Some(Status::DeadLetter),
                ..self.filter.to_filter()?
            };
            let sources = config.sources_without_secrets()?;
            let unusable =
                bulk::unusable(&store, filter, self.filter.tenant.clone(), &sources).await?;
            let count = self.readmit(&config, &store, unusable).await?;
            return self.print(count, 0);
        }
        if self.ids.is_empty() {
            return self.redrive_many(&config, &store).await;
        }

        // An event that was unusable on arrival has to be read again under the current
        // configuration. The others are just retried.
        let mut seqs = Vec::new();
        let mut unusable = Vec::new();
        for id in &self.ids {
            let event = self.filter.find(&store, id).await?;
            if bulk::is_unusable(&event) {
                unusable.push(event.seq);
            } else {
                seqs.push(event.seq);
            }
        }

        let named = seqs.len();
        let count = if self.dry_run || seqs.is_empty() {
            store.read(FindRetryable(seqs)).await?.len()
        } else {
            actions::retry_events(&store, &audit::actor(), seqs, None).await?
        };
        if count < named {
            output::note(&format!(
                "{} of these events had nothing to retry; `sekali events show` has their results",
                named - count
            ));
        }

        // If other events are retried, a failure to readmit is only a note.
        match self.readmit(&config, &store, unusable).await {
            Ok(readmitted) => self.print(count + readmitted, 0),
            Err(error) if count > 0 => {
                output::note(&format!("{error:#}"));
                self.print(count, 0)
            }
            Err(error) => Err(error),
        }
    }

    /// Reads events again and queues them.
    /// Returns how many are queued, and fails if all are still unusable.
    async fn readmit(
        &self,
        config: &Config,
        store: &Store,
        seqs: Vec<i64>,
    ) -> anyhow::Result<usize> {
        if seqs.is_empty() || self.dry_run {
            return Ok(seqs.len());
        }

        let sources = config.sources_without_secrets()?;
        let mut queued = 0;
        let mut refusals = Vec::new();
        for seq in &seqs {
            match actions::readmit_event(store, &audit::actor(), &sources, *seq).await {
                Ok(ReadmissionResult::Queued) => queued += 1,
                Ok(ReadmissionResult::Duplicate(other)) => output::note(&format!(
                    "#{seq} is a duplicate of #{other}, and was discarded"
                )),
                Err(error @ Error::Conflict { .. }) => refusals.push(error),
                Err(error) => return Err(error.into()),
            }
        }

        let count = refusals.len();
        let Some(first) = refusals.into_iter().next() else {
            return Ok(queued);
        };

        if count == seqs.len() {
            return Err(first.into());
        }
        output::note(&format!(
            "{} of them remain dead letters; for example, {first}",
            count
        ));
        Ok(queued)
    }

    async fn redrive_many(self, config: &Config, store: &Store) -> anyhow::Result<u8> {
        let mut filter = self.filter.to_filter()?;
        let results = self.results.kinds.clone();
        let has_reason = filter.reason.is_some();
        let tenant = self.filter.tenant.clone();
        let is_filtered =
            filter != EventFilter::default() || !results.is_empty() || tenant.is_some();
        let is_unconfirmed = !is_filtered && !self.all && !self.dry_run;
        expect_unfinished(&mut filter, &results).map_err(anyhow::Error::msg)?;

        // Retrying all dead letters needs --all at a terminal. A script gets only a warning.
        let must_stop = is_unconfirmed && stdin().is_terminal() && stdout().is_terminal();
        if is_unconfirmed && !must_stop {
            output::note(
                "warning: without ids or a filter, all dead letters are retried; add --all to confirm that",
            );
        }

        let selection = BulkSelection::Events {
            filter,
            tenant,
            results,
            before: None,
        };
        let BulkResult {
            count,
            overtaken,
            refused,
            ..
        } = if self.dry_run || must_stop {
            bulk::count(store, selection).await?
        } else {
            bulk::redrive(store, &audit::actor(), selection, None)
                .await?
                .unless_all_refused()?
        };

        if must_stop && count > 0 {
            bail!(
                "this would retry {} of all sources; add --all to do that, or a filter such as --source",
                counted(count, "dead letter")
            );
        }
        if refused > 0 {
            output::note(&format!(
                "{} cannot be retried in bulk; run `sekali events redrive ID` for each, which \
                 either says why or reads an unusable event again",
                counted(refused, "matching event")
            ));
        }

        if self.results.kinds.is_empty() {
            note_dead_messages(store).await?;
        } else if config.has_forwards() && !has_reason {
            output::note(
                "events that a forward's application refused are left out; `--reason message_refused` retries those",
            );
        }

        self.print(count, overtaken)
    }

    fn print(&self, count: usize, overtaken: usize) -> anyhow::Result<u8> {
        if self.json {
            let mut result = json!({ "count": count, "dry_run": self.dry_run });
            if let Some(note) = bulk::overtaken_note(overtaken) {
                result["overtaken"] = overtaken.into();
                result["note"] = note.into();
            }
            output::json(&result)?;
        } else {
            let verb = if self.dry_run { "would" } else { "will" };
            output::line(&format!("{} {verb} be retried", counted(count, "event")));
            if let Some(note) = bulk::overtaken_note(overtaken) {
                output::line(&note);
            }
        }
        Ok(DONE)
    }
}

/// If any messages are dead letters, prints a note that `--result failed` also retries failed
/// handlers and messages.
async fn note_dead_messages(store: &Store) -> anyhow::Result<()> {
    let destinations = store.read(ReadDepth).await?.destinations;
    let count: i64 = destinations.values().map(|depth| depth.dead_letters).sum();
    if count > 0 {
        output::note(&format!(
            "{} for handlers or destinations failed too; `--result failed` retries those as well",
            counted(count, "message")
        ));
    }
    Ok(())
}

#[derive(Debug, Args)]
pub(crate) struct AcceptArgs {
    #[command(flatten)]
    event: EventArgs,
    /// Variant number, from `events show`
    #[arg(long, value_name = "NUMBER")]
    variant: i64,
    /// Run only this effect for the variant. Can be given several times
    #[arg(long = "effect", value_name = "NAME")]
    effects: Vec<String>,
    /// Do not ask before effects add, send or call a handler a second time
    #[arg(long)]
    yes: bool,
    /// The reason, for the event's history and the audit log
    #[arg(long, value_name = "REASON", value_parser = NonEmptyStringValueParser::new())]
    because: Option<String>,
}

impl AcceptArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        let (store, history) = self.event.find().await?;
        let name = format!("{} of {}", self.variant, history.event.event_id);
        let variant = history
            .variants
            .iter()
            .find(|variant| variant.id == self.variant)
            .ok_or(Error::NotFound {
                what: "variant",
                name,
            })?;

        let sources = self.event.config.load()?.sources()?;
        let source = sources
            .get(&history.event.source)
            .with_context(|| format!("source {} is not configured", history.event.source))?;
        check_effect_names(&sources, Some(&source.id), &self.effects)?;

        let names_effects = !self.effects.is_empty();
        let mut preview = actions::preview_variant(source, variant)?;
        if names_effects {
            preview.keep_only(&self.effects);
        }
        let options = RepeatOptions {
            is_confirmed: self.yes,
            names_effects,
        };
        let mut actor = audit::actor().with_reason(self.because);
        confirm_repeats(&preview, options, &mut actor).await?;

        let effects = names_effects.then_some(self.effects);
        let accepted =
            actions::accept_variant(&store, &actor, source, &history.event, variant, effects)
                .await?;
        output::line(&format!(
            "the variant was accepted as event {}",
            accepted.event_id
        ));
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct DismissEventsArgs {
    #[command(flatten)]
    event: EventArgs,
    /// The reason, for the event's history and the audit log
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    because: String,
}

impl DismissEventsArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        let (store, history) = self.event.find().await?;
        let actor = audit::actor().with_reason(Some(self.because));
        actions::dismiss_event(&store, &actor, history.event.seq).await?;
        let way_back = match history.event.status_detail {
            Some(Detail::SignatureContradicted) => "",
            _ if history.event.status != Status::DeadLetter.code() => {
                "; `sekali events replay` with --id and --to can still send it"
            }
            // It became a dead letter at admission, so it has no fields to apply.
            _ if history.event.attempts == 0 => {
                "; it was unusable when it arrived, so no replay can apply it"
            }
            _ => "; `sekali events replay ID --force` can still apply it",
        };
        output::line(&format!("dismissed {}{way_back}", history.event.event_id));
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct EraseEventsArgs {
    #[command(flatten)]
    event: EventArgs,
    /// Confirm the erasure, which cannot be undone
    #[arg(long)]
    yes: bool,
}

impl EraseEventsArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        if !self.yes {
            bail!("erasing cannot be undone; repeat the command with --yes");
        }

        let (store, history) = self.event.find().await?;
        let event = &history.event;
        let subject = format!("#{} {} of {}", event.seq, event.event_id, event.source);
        let erase = Erase { seq: event.seq };
        audit::actor()
            .commit(&store, "event.erase", &subject, erase)
            .await?;
        output::line(&format!(
            "erased the content of {}; its id and hashes remain",
            history.event.event_id
        ));

        let sources =
            crate::cli::entities::sources_if_valid(&self.event.config.load_for_source(None)?)?;
        match erasure::hide_if_last(&store, &sources, event).await? {
            HideResult::HasOtherEvents => {}
            HideResult::Everywhere => {
                output::line("it was its entity's last event, so the entity's id is hidden too")
            }
            HideResult::ExceptInOrder => output::line(
                "it was its entity's last event, so the entity's id is hidden too, except in the \
                 records that keep your rows in order; to remove it there as well, run `sekali \
                 entities erase` with that id",
            ),
        }
        Ok(DONE)
    }
}
