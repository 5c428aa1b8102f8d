//! Delivers the events in one order to the real engine, and reads what became of them and of the tables.
//!
//! The events arrive a millisecond apart. Then the clock leaps ahead until no event waits any more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use sekali_db::{Database, ReadTable, Sandbox, TableName};
use sekali_engine::engine::{EngineOptions, Stepper};
use sekali_engine::store::results::{EventResult, ReadEventResults, ReadQueuedMessages};
use sekali_model::clock::Clock;
use sekali_model::event::Delivery;
use sekali_model::reason::{Outcome, Reason, Status};
use serde::Serialize;

use super::rows::{Normalizer, RawTables};
use super::subject::Subject;
use super::tables::{self, Filled};

/// How much later the events arrive after [`Runner::start_over`]. It changes every part of a date and time but the year and month.
const LATER_MS: i64 = ((24 + 1) * 3600 + 61) * 1000 + 1;
/// How far the clock leaps after each round in which no waiting event was finished, in seconds. The last one passes any timeout.
const LEAPS: [i64; 7] = [1, 4, 16, 300, 7200, 2 * 86_400, 400 * 86_400];

pub(super) struct Runner<'s> {
    pub(super) subject: &'s Subject,
    pub(super) normalizer: Normalizer,
    sandbox: &'s Sandbox,
    options: EngineOptions,
    filled: Filled,
    /// The rows of the filled tables after the set-up statements.
    untouched: RawTables,
    watched: Vec<TableName>,
    before: Arc<RawTables>,
    arrival_ms: i64,
}

/// How one order ended.
pub(super) struct Run {
    /// The rows before the first event.
    pub(super) before: Arc<RawTables>,
    pub(super) after: RawTables,
    pub(super) fates: Vec<Fate>,
    pub(super) messages: Vec<Message>,
}

/// What became of one delivery of an event.
#[derive(Clone, Debug)]
pub(super) struct Fate {
    /// The index of its request, and its own index in that.
    pub(super) event: (usize, usize),
    pub(super) outcome: Outcome,
    /// The event's state at the end, if this delivery stored it.
    pub(super) result: Option<EventResult>,
    pub(super) has_waited_for_row: bool,
}

/// A message or a forward that would have been sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Message {
    #[serde(skip)]
    pub(super) index: usize,
    pub(super) event: String,
    pub(super) to: String,
    pub(super) topic: Option<String>,
    /// The output of its transform.
    pub(super) body: Option<String>,
    /// Why it could not be built.
    pub(super) problem: Option<String>,
}

impl<'s> Runner<'s> {
    /// Prepares the sandbox, and checks the effects against its tables.
    pub(super) async fn start(
        subject: &'s Subject,
        sandbox: &'s Sandbox,
        ignore: &[String],
    ) -> anyhow::Result<Self> {
        let mut runner = Self {
            subject,
            normalizer: Normalizer::default(),
            sandbox,
            options: subject.engine_options(sandbox.store().clock()),
            filled: Filled::find(sandbox, subject).await?,
            untouched: RawTables::new(),
            watched: Vec::new(),
            before: Arc::default(),
            arrival_ms: subject.arrival_ms(),
        };
        runner.begin().await?;
        let mut described = BTreeMap::new();
        for table in &runner.watched {
            let read = sandbox.store().read(ReadTable::new(&table.name)).await?;
            described.insert(table.name.clone(), read.unwrap_or_default());
        }
        runner.normalizer = Normalizer::new(
            &runner.watched,
            &described,
            &subject.source,
            sandbox.store().database(),
        );
        for name in ignore {
            runner.normalizer.ignore(name, &described)?;
        }
        Ok(runner)
    }

    /// Begins a new transaction, in which `now()` has another value, and lets later events arrive on another day.
    pub(super) async fn start_over(&mut self) -> anyhow::Result<()> {
        self.arrival_ms += LATER_MS;
        self.begin().await
    }

    async fn begin(&mut self) -> anyhow::Result<()> {
        let (sandbox, subject) = (self.sandbox, self.subject);
        let has_set_up = sandbox.begin(subject.setup.as_deref()).await?;
        for check in subject.source.checks() {
            let checked = sandbox.store().write(check).await;
            checked
                .map_err(|error| subject.config.placed(error))
                .with_context(|| misfit(sandbox.store().database(), has_set_up))?;
        }
        self.untouched = self.filled.read(sandbox).await?;
        if let Some((name, sql)) = &subject.before {
            let ran = sandbox.script(sql).await;
            ran.with_context(|| format!("--before {name} failed; it must not commit, and on MySQL must not change or truncate tables"))?;
            self.filled.check(sandbox, &self.untouched, name).await?;
        }
        sandbox.mark().await?;
        self.watched = self.filled.others(sandbox).await?;
        self.before = Arc::new(tables::read(sandbox, &self.watched).await?);
        Ok(())
    }

    /// Runs an order from the start.
    pub(super) async fn run(&self, order: &[usize]) -> anyhow::Result<Run> {
        // SQLite never yields, and a signal has to be noticed.
        tokio::task::yield_now().await;
        self.sandbox.rewind().await?;
        let (store, clock) = (self.sandbox.store(), &self.options.clock);
        clock.advance(self.arrival_ms - clock.now_ms());
        let engine = Stepper::new(store, &self.options);
        let (mut fates, mut stored) = (Vec::new(), BTreeMap::new());
        for index in order {
            clock.advance(1);
            let receipts = engine.deliver(self.deliveries(*index, clock)?).await?;
            for (part, receipt) in receipts.into_iter().enumerate() {
                if let (Outcome::Accepted, Some(seq)) = (receipt.outcome, receipt.seq) {
                    stored.insert(seq, fates.len());
                }
                fates.push(Fate {
                    event: (*index, part),
                    outcome: receipt.outcome,
                    result: None,
                    has_waited_for_row: false,
                });
            }
        }
        self.finish_waits(&engine, &stored, &mut fates).await?;
        Ok(Run {
            before: self.before.clone(),
            after: tables::read(self.sandbox, &self.watched).await?,
            messages: self.messages(&stored, &fates).await?,
            fates,
        })
    }

    /// Fails if the last run wrote a table that had rows, or one whose changes cannot be undone.
    pub(super) async fn check_last_run(&self) -> anyhow::Result<()> {
        let writer = "a trigger, a function or a foreign key";
        self.filled
            .check(self.sandbox, &self.untouched, writer)
            .await?;
        self.sandbox.rewind().await?;
        for (name, table) in tables::read(self.sandbox, &self.watched).await? {
            let before = self
                .before
                .get(&name)
                .map(|table| BTreeSet::from_iter(&table.rows));
            ensure!(
                before == Some(BTreeSet::from_iter(&table.rows)),
                "the table {name} has rows after a rollback, and they stay there. Another program writes it, or it has no transactions, as \
                 with MyISAM"
            );
        }
        Ok(())
    }

    /// Reads a request anew, because a source without ids gives each delivery another.
    fn deliveries(&self, index: usize, clock: &Clock) -> anyhow::Result<Vec<Delivery>> {
        let source = &self.subject.source;
        let events = self.subject.events[index].sample.events(source)?;
        let delivery = |event| Delivery {
            source: source.sender.clone(),
            event,
            received_at: clock.now_ms(),
            started: Instant::now(),
            remote_address: None,
            only_if_known: None,
        };
        Ok(events.into_iter().map(delivery).collect())
    }

    /// Lets time pass until no event is pending, or the pending ones have outlasted every timeout. `stored` maps each event's number in the
    /// inbox to its index in `fates`.
    async fn finish_waits(
        &self,
        engine: &Stepper,
        stored: &BTreeMap<i64, usize>,
        fates: &mut [Fate],
    ) -> anyhow::Result<()> {
        let Some(&from_seq) = stored.keys().next() else {
            return Ok(());
        };
        let (clock, mut leaps, mut was_pending) = (&self.options.clock, LEAPS.iter(), usize::MAX);
        loop {
            let mut due = Vec::new();
            for result in self
                .sandbox
                .store()
                .read(ReadEventResults { from_seq })
                .await?
            {
                let index = stored.get(&result.seq);
                let fate = &mut fates
                    [*index.context("another program stores events in the test database")?];
                due.extend(
                    result
                        .due_at
                        .filter(|_| result.status.is_some_and(Status::is_pending)),
                );
                fate.has_waited_for_row |= result.reason == Some(Reason::WaitingForRow);
                fate.result = Some(result);
            }
            if due.len() < was_pending {
                (leaps, was_pending) = (LEAPS.iter(), due.len());
            }
            let Some((due_at, leap)) = due.into_iter().min().zip(leaps.next()) else {
                return Ok(());
            };
            clock.advance((due_at - clock.now_ms()).max(leap * 1000));
            engine.apply_due().await?;
        }
    }

    async fn messages(
        &self,
        stored: &BTreeMap<i64, usize>,
        fates: &[Fate],
    ) -> anyhow::Result<Vec<Message>> {
        let source = &self.subject.source;
        let message = |fate: &Fate, to: &str| Message {
            index: fate.event.0,
            event: self.subject.events[fate.event.0].name.clone(),
            to: to.to_owned(),
            topic: None,
            body: None,
            problem: None,
        };
        let is_forwarded = |fate: &&Fate| {
            source.forward().is_some()
                && fate
                    .result
                    .as_ref()
                    .is_some_and(|result| result.status == Some(Status::Processed))
        };
        let forwarded = fates.iter().filter(is_forwarded);
        let mut messages: Vec<_> = forwarded
            .map(|fate| message(fate, "the application"))
            .collect();
        if let Some(&from_seq) = stored.keys().next()
            && source
                .effects
                .iter()
                .any(|effect| effect.destination().is_some())
        {
            for queued in self
                .sandbox
                .store()
                .read(ReadQueuedMessages { from_seq })
                .await?
            {
                messages.extend(stored.get(&queued.inbox_seq).map(|index| {
                    Message {
                        topic: queued.topic,
                        body: queued
                            .body
                            .map(|body| String::from_utf8_lossy(&body).into_owned()),
                        problem: queued.problem,
                        ..message(&fates[*index], &queued.destination)
                    }
                }));
            }
        }
        messages.sort();
        Ok(messages)
    }
}

/// Says why the test database may lack what an effect needs.
fn misfit(database: &Database, has_set_up: bool) -> String {
    let advice = match database {
        _ if !has_set_up => {
            "store.setup was not run, because MySQL could not undo it; run it on the test database first"
        }
        Database::Sqlite(path) if !path.exists() => {
            "the file does not exist; create your tables in it, or name their SQL in store.setup"
        }
        _ => "it needs your application's tables",
    };
    format!("an effect does not fit the test database {database}: {advice}")
}
