//! Runs one handler for the stored events that were handled before it existed.
//!
//! The command calls the application itself, with the action `only`, and queues nothing. A queued
//! message would run all handlers.
//!
//! If a deploy lost an event's only handler, the event has no receipt, and `only` does not apply.
//! Within a period that `status` reports, such an event is sent as usual, so that one command
//! repairs that period.
//!
//! The only state is in the application's receipts, which say which handlers have had an event.
//! So the command may be interrupted and repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sekali_access::actor::Actor;
use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_engine::apply::side_paths::resend::{PrepareResend, ResendObstacle, ResendableEvent};
use sekali_engine::store::{EventFilter, ReadPast, UnleasedEvent};
use sekali_model::handled::{HandlerKind, HandlerReport, HandlerResults, Registration};
use sekali_model::reason::Reason;
use sekali_sources::Sources;
use sekali_sources::app::{AppEvent, LibraryAction, TooOld};
use sekali_status::handlers::{
    HandlerLog, MissedPeriod, SettleMissed, missed_periods, record_listing,
};
use sekali_status::test_delivery::AppClient;
use tokio::time::{Interval, MissedTickBehavior};

mod history;
mod verdict;

use history::NoteRun;
use verdict::ReplayVerdict;
pub use verdict::{FormerNames, LeftOut};

/// The most events that one read returns.
const BATCH_LEN: usize = 200;

/// A replay of one handler.
pub struct HandlerReplay<'r> {
    store: &'r Store,
    sources: &'r Sources,
    handler: &'r str,
    targets: Vec<ListedApplication>,
    pace: Interval,
}

/// An application with the handlers that it has listed.
struct ListedApplication {
    client: AppClient,
    registered: Vec<Registration>,
    /// The periods that the replayed handler has missed.
    missed: Vec<MissedPeriod>,
}

/// What a replay would do.
#[derive(Default)]
pub struct ReplayPlan {
    /// The events to send, oldest first, each with what its receipt said.
    due: Vec<(i64, HandlerReport)>,
    /// How many of those have had the handler, and only wait for calls of tasks.
    pub with_pending_calls: usize,
    /// How many of those ran no handler at all, and now run all of theirs.
    pub without_receipt: usize,
    /// How many of those are too old for Sekali to know whether a forced replay has run the
    /// handler.
    pub with_pruned_history: usize,
    /// How many events of the handler's types are not sent, by reason.
    pub left_out: BTreeMap<LeftOut, usize>,
    /// The handlers that are gone without an explanation, and how many of the due events have had
    /// each.
    pub gone: BTreeMap<String, usize>,
    /// The events that could not be inspected.
    pub failures: Vec<EventFailure>,
}

impl ReplayPlan {
    /// Returns the number of events to send.
    pub fn count(&self) -> usize {
        self.due.len()
    }

    /// Returns whether the plan is certain, for every event, whether it lacks the handler.
    pub fn is_whole(&self) -> bool {
        let unknown = [
            LeftOut::NotMatched,
            LeftOut::Unsendable(ResendObstacle::Damaged),
        ];
        self.failures.is_empty() && !unknown.iter().any(|why| self.left_out.contains_key(why))
    }
}

/// What a replay has done.
#[derive(Default)]
pub struct ReplayTally {
    /// For how many events the handler ran.
    pub ran: usize,
    /// How many were late for a `latest` handler.
    pub late: usize,
    /// For how many only pending calls of tasks ran.
    pub calls_finished: usize,
    /// The events that failed, wait or were rejected.
    pub failures: Vec<EventFailure>,
    /// Why the remaining events were not sent.
    pub stopped: Option<Error>,
}

/// An event that the application did not finish.
pub struct EventFailure {
    /// Its number in the inbox.
    pub seq: i64,
    /// Its id.
    pub event_id: String,
    /// The reason, without private values.
    pub problem: String,
}

impl<'r> HandlerReplay<'r> {
    /// Asks the applications for their handlers.
    /// Fails unless one of them has an `each` or `latest` handler with this name.
    pub async fn connect(
        store: &'r Store,
        sources: &'r Sources,
        clients: Vec<AppClient>,
        handler: &'r str,
        per_second: u32,
    ) -> Result<Self> {
        let mut targets = Vec::new();
        for client in clients {
            let reply = client.probe().await;
            let id = &client.application.id;
            if let Some(failure) = reply.failure() {
                return Err(unreachable(&client, &failure.message));
            }

            record_listing(store, id, &reply.report).await?;
            let mut registered = reply
                .report
                .handlers
                .ok_or_else(|| unreachable(&client, TooOld))?;
            registered
                .retain(|registration| client.application.gets_events_from(&registration.source));
            let missed = missed_periods(store, id, handler).await?;
            targets.push(ListedApplication {
                client,
                registered,
                missed,
            });
        }

        check_handler(
            handler,
            targets.iter().flat_map(|target| &target.registered),
        )?;

        let mut pace = tokio::time::interval(Duration::from_secs(1) / per_second.max(1));
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self {
            store,
            sources,
            handler,
            targets,
            pace,
        })
    }

    /// Inspects the receipts of these events, and changes nothing.
    /// `progress` gets the number of events so far.
    pub async fn plan(
        &mut self,
        seqs: &[i64],
        former: &FormerNames,
        progress: impl Fn(usize),
    ) -> Result<ReplayPlan> {
        let mut plan = ReplayPlan::default();
        let mut done = 0;
        while done < seqs.len() {
            let seqs = seqs[done..].iter().take(BATCH_LEN).copied().collect();
            let (events, consumed) = self.store.read(ReadPast { seqs }).await?;
            for past in events {
                self.plan_event(past, former, &mut plan).await?;
            }
            done += consumed;
            progress(done);
        }
        Ok(plan)
    }

    /// Asks the application for one event's receipts, and adds the event to the plan or to the
    /// reasons for leaving it out.
    async fn plan_event(
        &mut self,
        past: UnleasedEvent,
        former: &FormerNames,
        plan: &mut ReplayPlan,
    ) -> Result<()> {
        let seq = past.event.seq;
        let Some(index) = self.target_of(&past) else {
            return Ok(());
        };

        let ResendableEvent {
            mut event,
            forced_at,
            is_history_pruned,
            has_pending_message,
            had_no_handler,
        } = match self.read_to_resend(past, index).await? {
            Ok(resendable) => resendable,
            Err(why) => {
                *plan.left_out.entry(LeftOut::Unsendable(why)).or_default() += 1;
                return Ok(());
            }
        };

        // An old receipt may lack the handlers of a forced replay, so each replay's is inspected
        // too.
        let mut receipts = Vec::new();
        for replayed_at in [None].into_iter().chain(forced_at.into_iter().map(Some)) {
            event.placed.replayed_at = replayed_at;
            match self
                .ask(index, &event, Some(&LibraryAction::Inspect))
                .await?
            {
                (report, None) => receipts.push(report),
                (_, Some(problem)) => {
                    plan.failures.push(failure(seq, &event, problem));
                    return Ok(());
                }
            }
        }

        let first = receipts.remove(0);
        let message = &event.message;
        let is_registered = |name: &str| {
            let mut registered = self.targets[index].registered.iter();
            registered.any(|registration| {
                registration.name == name
                    && registration.matches(&message.source, &message.event_type)
            })
        };
        let mut missed = self.targets[index].missed.iter();
        let was_missed = missed.any(|period| {
            period.contains(&message.source, &message.event_type, message.received_at)
        });

        match ReplayVerdict::of(self.handler, &first, &receipts, former, is_registered) {
            ReplayVerdict::LeftOut(LeftOut::NoReceipt) if was_missed && had_no_handler => {
                plan.without_receipt += 1;
                plan.due.push((seq, first));
            }
            ReplayVerdict::LeftOut(why) => *plan.left_out.entry(why).or_default() += 1,
            // The message may be running those calls right now, and otherwise its retry will.
            //
            // An event that lacks the handler is sent even so. Its message would have to be in
            // flight to an instance of the application that does not have the new handler yet.
            ReplayVerdict::FinishCalls if has_pending_message => {
                *plan.left_out.entry(LeftOut::Done).or_default() += 1;
            }
            ReplayVerdict::FinishCalls => {
                plan.with_pending_calls += 1;
                plan.due.push((seq, first));
            }
            ReplayVerdict::Run { gone } => {
                plan.with_pruned_history += usize::from(is_history_pruned);
                for name in gone {
                    *plan.gone.entry(name).or_default() += 1;
                }
                plan.due.push((seq, first));
            }
        }
        Ok(())
    }

    /// Sends the events of a plan, one at a time. `progress` gets the number of events so far.
    pub async fn run(
        &mut self,
        plan: ReplayPlan,
        actor: &Actor,
        progress: impl Fn(usize),
    ) -> ReplayTally {
        let mut tally = ReplayTally::default();
        let log = HandlerLog::default();
        for (done, (seq, receipt)) in plan.due.into_iter().enumerate() {
            progress(done);
            if let Err(error) = self.run_event(seq, receipt, actor, &log, &mut tally).await {
                tally.stopped = Some(error);
                break;
            }
        }
        let recorded = log.record(self.store).await;
        tally.stopped = tally.stopped.or(recorded.err());
        tally
    }

    /// Ends the problem of the missed periods that a filter covers. Call it once no event of that
    /// filter lacks the handler.
    pub async fn settle(&self, filter: &EventFilter) -> Result<()> {
        for target in &self.targets {
            let mut periods = target.missed.clone();
            periods.retain(|period| {
                let is_registered = |own: &Registration| {
                    own.name == self.handler && own.matches(&period.source, &period.event_type)
                };
                period.is_within(filter) && target.registered.iter().any(is_registered)
            });
            if !periods.is_empty() {
                let settle = SettleMissed(target.client.application.id.clone(), periods);
                self.store.write(settle).await?;
            }
        }
        Ok(())
    }

    async fn run_event(
        &mut self,
        seq: i64,
        receipt: HandlerReport,
        actor: &Actor,
        log: &HandlerLog,
        tally: &mut ReplayTally,
    ) -> Result<()> {
        // The event is read again, since it may have been erased or given a higher sort key since
        // the plan was made.
        let changed = || Error::Conflict {
            problem: format!("the event #{seq} was erased, pruned or queued again meanwhile"),
        };
        let (mut events, _) = self.store.read(ReadPast { seqs: vec![seq] }).await?;
        let past = events.pop().ok_or_else(changed)?;
        let status = past.status;
        let index = self.target_of(&past).ok_or_else(changed)?;
        let event = self
            .read_to_resend(past, index)
            .await?
            .map_err(|_| changed())?
            .event;

        let has_receipt = receipt.duplicate;
        let action = has_receipt.then(|| LibraryAction::Only(self.handler.to_owned()));
        let (report, problem) = self.ask(index, &event, action.as_ref()).await?;

        // The answer for a duplicate lists the handlers of the stored receipt. Another replay may
        // have added this handler since the plan was made, and then this run did nothing.
        let is_new = !report.duplicate
            && !receipt.has_finished(self.handler)
            && report.has_finished(self.handler);
        let is_late = report.late.iter().any(|name| name == self.handler);

        match problem {
            Some(problem) => tally.failures.push(failure(seq, &event, problem)),
            None if is_new && is_late => tally.late += 1,
            None if is_new => tally.ran += 1,
            None if receipt.has_finished(self.handler) => tally.calls_finished += 1,
            None if report.has_finished(self.handler) => {}
            None => {
                let problem = format!(
                    "the application did not run {}; its handlers or receipts have changed",
                    self.handler
                );
                tally.failures.push(failure(seq, &event, problem));
            }
        }

        if !is_new {
            return Ok(());
        }

        let id = &self.targets[index].client.application.id;
        let message = &event.message;
        log.observe(HandlerResults {
            destination: id.forward_of.is_none().then_some(&id.destination),
            source: &message.source,
            event_type: &message.event_type,
            received_at: message.received_at,
            is_for_all: false,
            is_done: true,
            report: &report,
        });

        let note = NoteRun {
            seq,
            status,
            destination: id.destination.clone(),
            handler: self.handler.to_owned(),
            is_late,
            receipt,
            first_answer: (!has_receipt).then_some(report),
            by: actor.note("replayed"),
        };
        self.store.write(note).await
    }

    /// Returns the index of the application in which the handler is registered for this event's
    /// source and type.
    fn target_of(&self, UnleasedEvent { event, .. }: &UnleasedEvent) -> Option<usize> {
        let handles = |registration: &Registration| {
            registration.name == self.handler
                && registration.matches(&event.source, &event.event_type)
        };
        self.targets
            .iter()
            .position(|target| target.registered.iter().any(handles))
    }

    /// Reads a stored event with the sort key that it was sent with, or returns why it cannot be
    /// sent again.
    async fn read_to_resend(
        &self,
        past: UnleasedEvent,
        index: usize,
    ) -> Result<Result<ResendableEvent, ResendObstacle>> {
        let destination = self.targets[index].client.destination.as_ref();
        Ok(match PrepareResend::new(past, self.sources, destination) {
            Ok(recall) => Ok(self.store.read(recall).await?),
            Err(why) => Err(why),
        })
    }

    /// Sends an event, and returns the library's report with this event's problem, if any.
    /// Fails if other events would fail too.
    async fn ask(
        &mut self,
        index: usize,
        event: &AppEvent,
        action: Option<&LibraryAction>,
    ) -> Result<(HandlerReport, Option<String>)> {
        self.pace.tick().await;
        let client = &self.targets[index].client;
        let reply = match action {
            Some(action) => client.handlers.ask(event, action).await,
            None => Ok(client.handlers.run_all(event).await),
        };
        let reply = reply.map_err(|too_old| unreachable(client, too_old))?;
        let Some(failure) = reply.failure() else {
            return Ok((reply.report, None));
        };
        let source = self.sources.get(&event.message.source);
        let private = source.map(|source| source.private_values(&event.message.body));
        let problem = private.unwrap_or_default().left_out_of(&failure.message);
        if failure.reason == Reason::DestinationUnavailable {
            return Err(unreachable(client, problem));
        }
        Ok((reply.report, Some(problem)))
    }
}

fn failure(seq: i64, event: &AppEvent, problem: String) -> EventFailure {
    EventFailure {
        seq,
        event_id: event.message.event_id.clone(),
        problem,
    }
}

fn unreachable(client: &AppClient, problem: impl std::fmt::Display) -> Error {
    Error::config(client.application.id.to_string(), problem.to_string())
}

fn check_handler<'a>(name: &str, registered: impl Iterator<Item = &'a Registration>) -> Result<()> {
    let (after, others): (Vec<_>, Vec<_>) =
        registered.partition(|registration| registration.kind == HandlerKind::After);
    if others.iter().any(|registration| registration.name == name) {
        return Ok(());
    }
    let problem = if after.iter().any(|registration| registration.name == name) {
        format!(
            "{name} is an `after` handler, so --handler cannot run it. Replay without --handler: \
             that runs it for the events that lack it, and repeats no other handler"
        )
    } else if others.is_empty() {
        format!(
            "the application has no handler {name}, and no other `each` or `latest` handler for these sources"
        )
    } else {
        let known = BTreeSet::from_iter(others.iter().map(|registration| &*registration.name));
        format!(
            "the application has no handler {name}; it has {}",
            Vec::from_iter(known).join(", ")
        )
    };
    Err(Error::config("--handler", problem))
}
