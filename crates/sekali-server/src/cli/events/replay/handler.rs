//! `sekali events replay --handler`: runs one handler for the events that were handled without it.

use anyhow::bail;
use sekali_access::actor::Actor;
use sekali_db::Store;
use sekali_db::error::Error;
use sekali_engine::apply::side_paths::resend::ResendObstacle;
use sekali_engine::store::PausedDestinations;
use sekali_model::text::{counted, shell_word};
use sekali_node::config::Config;
use sekali_repair::handler_replay::{
    EventFailure, FormerNames, HandlerReplay, LeftOut, ReplayPlan, ReplayTally,
};
use sekali_status::handlers::ConfiguredApplication;
use sekali_terminal::exit_code::{DONE, FAILED};
use sekali_terminal::output;

use super::{ReplayArgs, check_destination};

/// The most failed events that are listed.
const MAX_LISTED: usize = 20;

impl ReplayArgs {
    pub(super) async fn run_handler(
        &self,
        config: &Config,
        store: &Store,
        actor: &Actor,
        to: &str,
        handler: &str,
    ) -> anyhow::Result<u8> {
        let former = self.former_names()?;
        let sources = config.sources()?;
        let clients = self
            .applications(config, to)?
            .into_iter()
            .map(|application| config.app_client(application, &sources))
            .collect::<anyhow::Result<_>>()?;

        if store
            .read(PausedDestinations)
            .await?
            .iter()
            .any(|row| row.id == to)
        {
            let problem = format!(
                "{to} is paused; first run `sekali destinations resume {}`",
                shell_word(to)
            );
            return Err(Error::Conflict { problem }.into());
        }

        // Ask the application which events lack the handler. No handler runs yet.
        let mut replay = HandlerReplay::connect(
            store,
            &sources,
            clients,
            handler,
            self.per_second.try_into()?,
        )
        .await?;
        let seqs = self.chosen.scan(store).await?.seqs().await?;
        let progress =
            |done| output::progress(&format!("inspected {done} of {} events", seqs.len()));
        let plan = replay.plan(&seqs, &former, progress).await;
        output::progress("");
        let plan = plan?;
        print_plan(&plan, handler);
        check_gone(&plan, handler)?;

        let count = plan.count();
        let is_whole = plan.is_whole();
        if self.dry_run && count > 0 {
            return Ok(if is_whole { DONE } else { FAILED });
        }
        if count == 0 {
            return self.conclude(&replay, is_whole).await;
        }
        if !self.yes {
            bail!("nothing has run; to run {handler}, repeat the command with --yes");
        }

        let mut subject = serde_json::to_value(self.chosen.filter.to_filter()?)?;
        subject["destination"] = to.into();
        // The jq filter itself may hold private values.
        subject["filtered_by_body"] = self.chosen.payload.is_some().into();
        subject["handler"] = handler.into();
        subject["renamed_from"] = former.renamed_from.into();
        subject["removed"] = former.removed.into();
        actor
            .record(store, "replay.handler", &subject.to_string())
            .await?;

        let progress = |done| output::progress(&format!("sent {done} of {count} events"));
        let tally = replay.run(plan, actor, progress).await;
        output::progress("");
        print_tally(&tally, handler);
        match tally.stopped {
            Some(error) => Err(anyhow::Error::new(error)
                .context("the replay has stopped; repeat the command to finish it")),
            None if !tally.failures.is_empty() => {
                bail!("some events are not finished; remove the cause, and repeat the command")
            }
            None => self.conclude(&replay, is_whole).await,
        }
    }

    /// Returns the exit code of a replay that has nothing left to send, and tells `status` of it.
    async fn conclude(&self, replay: &HandlerReplay<'_>, is_whole: bool) -> anyhow::Result<u8> {
        if !is_whole {
            return Ok(FAILED);
        }
        if self.chosen.payload.is_none() && self.chosen.filter.tenant.is_none() {
            replay.settle(&self.chosen.filter.to_filter()?).await?;
        }
        Ok(DONE)
    }

    fn former_names(&self) -> anyhow::Result<FormerNames> {
        if let Some(name) = self
            .renamed_from
            .iter()
            .find(|name| self.removed.contains(name))
        {
            bail!(
                "{name} cannot be both renamed and removed; give it only one of --renamed-from and --removed"
            );
        }
        Ok(FormerNames {
            renamed_from: self.renamed_from.clone(),
            removed: self.removed.clone(),
        })
    }

    /// Returns the applications that `--to` and `--source` name.
    fn applications(
        &self,
        config: &Config,
        to: &str,
    ) -> anyhow::Result<Vec<ConfiguredApplication>> {
        let mut applications = config.applications();
        applications.retain(|application| {
            application.id.destination == to && !application.sources.is_empty()
        });

        if applications.is_empty() {
            check_destination(config, to)?;
            bail!("--handler needs a destination with kind = \"app\", and {to} is of another kind");
        }

        if let Some(source) = &self.chosen.filter.source {
            applications.retain(|application| application.gets_events_from(source));
            if applications.is_empty() {
                bail!("the source {source} sends no events to {to}");
            }
        }

        // Put forwards first. A forward gets every event of its source, while a destination of the
        // same name may get only some.
        applications.sort_by_key(|application| application.id.forward_of.is_none());
        Ok(applications)
    }
}

fn print_plan(plan: &ReplayPlan, handler: &str) {
    output::line(&format!(
        "events that lack {handler}: {}",
        plan.count() - plan.with_pending_calls
    ));
    if plan.without_receipt > 0 {
        output::line(&format!(
            "  {} of them ran no handler while it was missing, and will run all of their handlers",
            plan.without_receipt
        ));
    }
    if plan.with_pending_calls > 0 {
        output::line(&format!(
            "events that it has handled, but whose tasks have not run: {}",
            plan.with_pending_calls
        ));
    }
    if plan.with_pruned_history > 0 {
        output::note(&format!(
            "warning: the history of {} was pruned, so Sekali cannot tell whether they were \
             replayed. If you replayed them with --force while the application used version 0.1.2 \
             of the library, {handler} may have run already and would run again. Leave them out \
             with --since",
            counted(plan.with_pruned_history, "event")
        ));
    }
    for (why, count) in &plan.left_out {
        output::line(&format!("  {count} left out: {}", explain(*why)));
    }
    if !plan.failures.is_empty() {
        output::line(&format!(
            "  {} left out: the application failed to inspect them",
            plan.failures.len()
        ));
        print_failures(&plan.failures);
    }
}

fn explain(why: LeftOut) -> &'static str {
    match why {
        LeftOut::Done => "the handler has already handled them",
        LeftOut::DoneUnderFormerName => {
            "the handler has already handled them under an earlier name"
        }
        LeftOut::Skipped => "the handler's `when` is false",
        LeftOut::NoReceipt => {
            "the application has no receipt for them; a replay without --handler runs all of their \
             handlers"
        }
        LeftOut::NoNames => "their receipts name no handler, so it is unknown what has run",
        LeftOut::NotMatched => {
            "a process of the application that lacks the handler has answered; repeat the command \
             after the deploy"
        }
        LeftOut::Unsendable(ResendObstacle::NotRouted) => {
            "the configuration does not send them to this application"
        }
        LeftOut::Unsendable(ResendObstacle::NotApplied) => {
            "they are pending, dead letters or dismissed"
        }
        LeftOut::Unsendable(ResendObstacle::BodyGone) => "their bodies were erased or pruned",
        LeftOut::Unsendable(ResendObstacle::Damaged) => {
            "their stored data is damaged; restore it from a backup"
        }
        LeftOut::Unsendable(ResendObstacle::Contradicted) => {
            "they contradict their signatures, and may be forged"
        }
    }
}

/// Fails if a handler that has run for these events is gone, and the user has not said whether it
/// was renamed or removed.
///
/// If `handler` is just its new name, the replay would repeat its work, such as paying everybody
/// again.
fn check_gone(plan: &ReplayPlan, handler: &str) -> Result<(), Error> {
    let question = |(name, count): (&String, &usize)| {
        let (events, word) = (counted(count, "event"), shell_word(name));
        format!(
            "{name} has handled {events} among these, and is gone from the application. If \
             {handler} is its new name, add `--renamed-from {word}`. If it did other work, add \
             `--removed {word}`"
        )
    };
    let questions: Vec<_> = plan.gone.iter().map(question).collect();
    if questions.is_empty() {
        return Ok(());
    }
    Err(Error::Conflict {
        problem: format!("nothing has run. {}", questions.join(". ")),
    })
}

fn print_tally(tally: &ReplayTally, handler: &str) {
    print_failures(&tally.failures);
    let ReplayTally {
        ran,
        late,
        calls_finished,
        ..
    } = tally;
    let mut line = format!(
        "{handler}: {ran} ran, {late} late, {} failed or waiting",
        tally.failures.len()
    );
    if *calls_finished > 0 {
        line += &format!(
            "; finished the pending calls of {}",
            counted(calls_finished, "event")
        );
    }
    output::line(&line);
}

fn print_failures(failures: &[EventFailure]) {
    for EventFailure {
        seq,
        event_id,
        problem,
    } in failures.iter().take(MAX_LISTED)
    {
        output::line(&format!("{event_id} (#{seq}): {problem}"));
    }
    if failures.len() > MAX_LISTED {
        output::line(&format!("and {} more", failures.len() - MAX_LISTED));
    }
}
