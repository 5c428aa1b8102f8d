//! Delivers the events in one order to the real engine, and reads their outcomes and the resulting
//! tables.
//!
//! The events arrive a millisecond apart. Then the clock leaps ahead until no event waits any more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use sekali_db::{Database, ReadTable, Sandbox, TableName, TextRows};
use sekali_engine::engine::{EngineOptions, Stepper};
use sekali_engine::store::results::{EventState, ReadEventResults, ReadQueuedMessages};
use sekali_model::clock::Clock;
use sekali_model::event::Delivery;
use sekali_model::reason::{Outcome, Reason, Status};
use sekali_sources::{Source, Sources};
use serde::Serialize;

use super::rows::{MESSAGES, Normalizer, RawTables};
use super::subject::TestSubject;
use super::tables::{self, FilledTables};
use crate::trial::noise::RunPeriod;
use crate::trial::orders::DeliveryOrder;

/// The resolution of `current_timestamp` on SQLite and MySQL.
const CLOCK_TICK: Duration = Duration::from_secs(1);
/// How much later the events arrive after each [`Runner::repeat`].
/// It changes every part of a date and time but the year and month.
const LATER_MS: i64 = ((24 + 1) * 3600 + 61) * 1000 + 1;
/// How far the clock leaps after each round in which no waiting event was finished, in seconds.
/// The last one passes any timeout.
const LEAPS_SECS: [i64; 7] = [1, 4, 16, 300, 7200, 2 * 86_400, 400 * 86_400];

pub(super) struct Runner<'s> {
    pub(super) subject: &'s TestSubject,
    pub(super) normalizer: Normalizer,
    sandbox: &'s Sandbox,
    options: EngineOptions,
    filled: FilledTables,
    /// The rows of the filled tables after the set-up statements.
    untouched: RawTables,
    watched: Vec<TableName>,
    before: Arc<RawTables>,
    /// When the transaction began, by the real clock.
    began_ms: i64,
    /// When the events arrive, by the engine's clock.
    arrival_ms: i64,
}

/// How one order ended.
pub(super) struct OrderResult {
    pub(super) order: DeliveryOrder,
    /// The rows before the first event.
    pub(super) before: Arc<RawTables>,
    /// The rows at the end, and the messages as if they were a table.
    pub(super) after: RawTables,
    /// When the run took place. It is needed to mask times such as `now()`.
    pub(super) period: RunPeriod,
    ended: Instant,
    pub(super) deliveries: Vec<DeliveryOutcome>,
    pub(super) messages: Vec<CapturedMessage>,
}

/// The deliveries of an order so far.
#[derive(Clone, Default)]
struct RunSoFar {
    deliveries: Vec<DeliveryOutcome>,
    /// For each event's number in the inbox, its index in `deliveries`.
    stored: BTreeMap<i64, usize>,
}

/// The outcome of one delivery of an event.
#[derive(Clone, Debug)]
pub(super) struct DeliveryOutcome {
    /// The event's index.
    pub(super) event: usize,
    pub(super) outcome: Outcome,
    /// The event's state at the end, if this delivery stored it.
    pub(super) result: Option<EventState>,
    pub(super) has_waited_for_row: bool,
}

/// A message or a forward that would have been sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct CapturedMessage {
    #[serde(skip)]
    index: usize,
    pub(super) event: String,
    pub(super) to: String,
    pub(super) topic: Option<String>,
    /// The output of the effect's transform.
    pub(super) body: Option<String>,
    /// Why the message could not be built.
    pub(super) problem: Option<String>,
}

impl<'s> Runner<'s> {
    /// Prepares the sandbox, and checks the effects against its tables.
    pub(super) async fn start(
        subject: &'s TestSubject,
        sandbox: &'s Sandbox,
        ignore: &[String],
    ) -> anyhow::Result<Self> {
        let mut runner = Self {
            subject,
            normalizer: Normalizer::default(),
            sandbox,
            options: subject.engine_options(sandbox.store().clock()),
            filled: FilledTables::find(sandbox, subject).await?,
            untouched: RawTables::new(),
            watched: Vec::new(),
            before: Arc::default(),
            began_ms: 0,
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
            &Vec::from_iter(runner.filled.names()),
            &subject.source,
            sandbox.store().database(),
        );

        for name in ignore {
            runner.normalizer.ignore(name, &described)?;
        }
        Ok(runner)
    }

    /// Runs each order twice more, and learns what differs from its first run.
    /// Returns the new runs.
    ///
    /// The new runs are in a new transaction, in which `now()` has another value, and their events
    /// arrive on another day. On a database server, the second run also gets other keys from the
    /// counters.
    pub(super) async fn repeat(
        &mut self,
        firsts: &[&OrderResult],
    ) -> anyhow::Result<Vec<[OrderResult; 2]>> {
        for first in firsts {
            tokio::time::sleep_until((first.ended + CLOCK_TICK).into()).await;
        }
        self.arrival_ms += LATER_MS;
        self.begin().await?;

        let mut all = Vec::new();
        for first in firsts {
            let again = [self.run(&first.order).await?, self.run(&first.order).await?];
            let runs = [*first, &again[0], &again[1]];
            self.normalizer
                .learn(&runs.map(|run| (&run.after, &run.period)));
            all.push(again);
        }
        Ok(all)
    }

    /// Lists the tables in which a change would not be noticed.
    pub(super) fn unchecked(&self) -> Vec<String> {
        self.filled
            .names()
            .filter(|name| !self.untouched.contains_key(*name))
            .map(str::to_owned)
            .collect()
    }

    /// Starts a transaction, runs the setup SQL and `--before`, and marks the state to which each
    /// order rewinds.
    async fn begin(&mut self) -> anyhow::Result<()> {
        let sandbox = self.sandbox;
        let subject = self.subject;

        self.began_ms = Clock::System.now_ms();
        let has_set_up = sandbox.begin(subject.setup.as_deref()).await?;
        for check in subject.source.checks() {
            sandbox
                .store()
                .write(check)
                .await
                .map_err(|error| subject.config.placed(error))
                .with_context(|| explain_mismatch(sandbox.store().database(), has_set_up))?;
        }

        self.untouched = self.filled.read(sandbox).await?;
        if let Some((name, sql)) = &subject.before {
            sandbox
                .script(sql)
                .await
                .map_err(|error| before_failed(name, error))?;
            self.filled.check(sandbox, &self.untouched, name).await?;
        }

        sandbox.mark(0).await?;
        self.watched = self.filled.others(sandbox).await?;
        self.before = Arc::new(tables::read(sandbox, &self.watched).await?);
        Ok(())
    }

    /// Runs an order from the start.
    pub(super) async fn run(&self, order: &[usize]) -> anyhow::Result<OrderResult> {
        self.rewind(0).await?;
        self.deliver(order, &self.subject.source, &self.options)
            .await
    }

    /// Runs an order from the start, and then delivers further events to a
    /// [variant](TestSubject::variant) of the source.
    pub(super) async fn run_with(
        &self,
        order: &[usize],
        further: &[usize],
        variant: Sources,
    ) -> anyhow::Result<OrderResult> {
        self.run(order).await?;

        let source = variant
            .iter()
            .next()
            .cloned()
            .context("there is no source")?;
        let options = EngineOptions {
            sources: variant,
            ..self.subject.engine_options(&self.options.clock)
        };
        self.deliver(further, &source, &options).await
    }

    /// Runs orders that share many of their beginnings, and delivers each beginning only once.
    /// `on_order` is called before each order.
    ///
    /// Example: after `a b c`, the order `a c b` goes on from the state after `a`.
    /// The 720 orders of six events thus take 1,956 deliveries instead of 4,320.
    pub(super) async fn run_together(
        &self,
        orders: &[DeliveryOrder],
        mut on_order: impl FnMut(),
    ) -> anyhow::Result<BTreeMap<DeliveryOrder, OrderResult>> {
        let mut results = BTreeMap::new();
        // The state after each number of deliveries of the previous order, as far as it is marked.
        let mut marked = vec![RunSoFar::default()];
        let mut previous: &[usize] = &[];

        for order in BTreeSet::from_iter(orders) {
            on_order();
            let shared = order
                .iter()
                .zip(previous)
                .take_while(|(one, other)| one == other);
            marked.truncate(shared.count() + 1);
            let start = marked.len() - 1;
            self.rewind(start).await?;

            let engine = Stepper::new(self.sandbox.store(), &self.options);
            let mut run = marked[start].clone();
            for (place, index) in order.iter().enumerate().skip(start) {
                self.deliver_one(&engine, *index, &self.subject.source, &mut run)
                    .await?;
                // With one event left, no other order begins like this.
                if order.len() - place > 2 {
                    self.sandbox.mark(place + 1).await?;
                    marked.push(run.clone());
                }
            }
            results.insert(order.clone(), self.finish(&engine, order, run).await?);
            previous = order;
        }
        Ok(results)
    }

    /// Returns to the state that was marked after this many deliveries.
    async fn rewind(&self, deliveries: usize) -> anyhow::Result<()> {
        // Calls to SQLite never yield, so yield here to let the command notice a signal.
        tokio::task::yield_now().await;
        self.sandbox.rewind(deliveries).await?;
        let clock = &self.options.clock;
        clock.advance(self.arrival_ms + i64::try_from(deliveries)? - clock.now_ms());
        Ok(())
    }

    async fn deliver(
        &self,
        order: &[usize],
        source: &Source,
        options: &EngineOptions,
    ) -> anyhow::Result<OrderResult> {
        let engine = Stepper::new(self.sandbox.store(), options);
        let mut run = RunSoFar::default();
        for index in order {
            self.deliver_one(&engine, *index, source, &mut run).await?;
        }
        self.finish(&engine, order, run).await
    }

    async fn deliver_one(
        &self,
        engine: &Stepper,
        index: usize,
        source: &Source,
        run: &mut RunSoFar,
    ) -> anyhow::Result<()> {
        let clock = &self.options.clock;
        clock.advance(1);
        let delivery = self.delivery(index, source, clock);

        for receipt in engine.deliver(vec![delivery]).await? {
            if receipt.outcome == Outcome::Accepted
                && let Some(seq) = receipt.seq
            {
                run.stored.insert(seq, run.deliveries.len());
            }
            run.deliveries.push(DeliveryOutcome {
                event: index,
                outcome: receipt.outcome,
                result: None,
                has_waited_for_row: false,
            });
        }
        Ok(())
    }

    /// Lets the waits of an order end, and reads its result.
    async fn finish(
        &self,
        engine: &Stepper,
        order: &[usize],
        RunSoFar {
            mut deliveries,
            stored,
        }: RunSoFar,
    ) -> anyhow::Result<OrderResult> {
        self.finish_waits(engine, &stored, &mut deliveries).await?;
        let mut after = tables::read(self.sandbox, &self.watched).await?;
        let messages = self.messages(&stored, &deliveries).await?;
        if !messages.is_empty() {
            after.insert(MESSAGES.to_owned(), as_table(&messages));
        }

        Ok(OrderResult {
            order: order.to_vec(),
            before: self.before.clone(),
            after,
            period: RunPeriod::since(self.began_ms, Some(self.arrival_ms)),
            ended: Instant::now(),
            deliveries,
            messages,
        })
    }

    /// Fails if the last run wrote a table that had rows, or one whose changes cannot be undone.
    pub(super) async fn check_last_run(&self) -> anyhow::Result<()> {
        let writer = "a trigger, a function or a foreign key";
        self.filled
            .check(self.sandbox, &self.untouched, writer)
            .await?;

        self.sandbox.rewind(0).await?;
        for (name, table) in tables::read(self.sandbox, &self.watched).await? {
            let before = self
                .before
                .get(&name)
                .map(|table| BTreeSet::from_iter(&table.rows));
            ensure!(
                before == Some(BTreeSet::from_iter(&table.rows)),
                "the table {name} has rows after a rollback, and they stay there. Another program \
                 writes it, or it has no transactions, as with MyISAM"
            );
        }
        Ok(())
    }

    fn delivery(&self, index: usize, source: &Source, clock: &Clock) -> Delivery {
        let tested = &self.subject.events[index];
        let mut event = tested.event.clone();
        if tested.has_random_id {
            event.event_id += &clock.now_ms().to_string();
        }
        // A state has no duplicates. Its repetition is a later read that finds the same objects.
        if tested.is_state() {
            event.position.occurred_at = Some(clock.now_ms() * 1_000_000);
        }
        Delivery {
            source: source.sender.clone(),
            event,
            received_at: clock.now_ms(),
            started: Instant::now(),
            remote_address: None,
            only_if_known: None,
        }
    }

    /// Advances the clock until no event is pending, or the pending events have outlasted every
    /// timeout.
    async fn finish_waits(
        &self,
        engine: &Stepper,
        stored: &BTreeMap<i64, usize>,
        deliveries: &mut [DeliveryOutcome],
    ) -> anyhow::Result<()> {
        let Some(&from_seq) = stored.keys().next() else {
            return Ok(());
        };

        let clock = &self.options.clock;
        let mut leaps = LEAPS_SECS.iter();
        let mut was_pending = usize::MAX;
        loop {
            let mut due = Vec::new();
            let store = self.sandbox.store();
            for result in store.read(ReadEventResults { from_seq }).await? {
                let index = stored
                    .get(&result.seq)
                    .context("another program stores events in the test database")?;
                if result.status.is_some_and(Status::is_pending) {
                    due.extend(result.due_at_ms);
                }

                let delivery = &mut deliveries[*index];
                delivery.has_waited_for_row |= result.reason == Some(Reason::WaitingForRow);
                delivery.result = Some(result);
            }

            // After an event has finished, start with short leaps again.
            if due.len() < was_pending {
                leaps = LEAPS_SECS.iter();
                was_pending = due.len();
            }

            let Some(due_at_ms) = due.into_iter().min() else {
                return Ok(());
            };
            let Some(leap_secs) = leaps.next() else {
                return Ok(());
            };
            clock.advance((due_at_ms - clock.now_ms()).max(leap_secs * 1000));
            engine.apply_due().await?;
        }
    }

    async fn messages(
        &self,
        stored: &BTreeMap<i64, usize>,
        deliveries: &[DeliveryOutcome],
    ) -> anyhow::Result<Vec<CapturedMessage>> {
        let source = &self.subject.source;
        let message = |delivery: &DeliveryOutcome, to: &str| CapturedMessage {
            index: delivery.event,
            event: self.subject.events[delivery.event].name.clone(),
            to: to.to_owned(),
            topic: None,
            body: None,
            problem: None,
        };

        let is_forwarded = |delivery: &&DeliveryOutcome| {
            source.forward().is_some()
                && delivery
                    .result
                    .as_ref()
                    .is_some_and(|result| result.status == Some(Status::Processed))
        };
        let mut messages: Vec<_> = deliveries
            .iter()
            .filter(is_forwarded)
            .map(|delivery| message(delivery, "the application"))
            .collect();

        let has_destination = source
            .effects
            .iter()
            .any(|effect| effect.destination().is_some());
        if has_destination && let Some(&from_seq) = stored.keys().next() {
            let store = self.sandbox.store();
            for queued in store.read(ReadQueuedMessages { from_seq }).await? {
                let Some(index) = stored.get(&queued.inbox_seq) else {
                    continue;
                };
                messages.push(CapturedMessage {
                    topic: queued.topic,
                    body: queued
                        .body
                        .map(|body| String::from_utf8_lossy(&body).into_owned()),
                    problem: queued.problem,
                    ..message(&deliveries[*index], &queued.destination)
                });
            }
        }

        // How many states a customer gets depends on chance, so that is no difference.
        messages.sort();
        messages.dedup_by(|one, other| one == other && self.subject.events[one.index].is_state());
        Ok(messages)
    }
}

fn as_table(messages: &[CapturedMessage]) -> TextRows {
    let row = |message: &CapturedMessage| {
        let CapturedMessage {
            event,
            to,
            topic,
            body,
            ..
        } = message.clone();
        vec![Some(event), Some(to), topic, body]
    };
    TextRows {
        columns: ["event", "to", "topic", "body"].map(str::to_owned).into(),
        rows: messages.iter().map(row).collect(),
    }
}

/// Adds the rule that the statements of `--before` have broken, if any.
/// The database servers' own errors are hard to understand.
fn before_failed(name: &str, error: sekali_db::error::Error) -> anyhow::Error {
    let error = anyhow::Error::new(error);
    let text = format!("{error:#}");
    let rule = if text.contains("XAER_") {
        "; it must not commit, lock or truncate tables, or change their definitions"
    } else if text.contains("transaction commands") {
        "; it must not commit"
    } else {
        ""
    };
    error.context(format!("--before {name} failed{rule}"))
}

/// Explains why the test database may lack what an effect needs.
fn explain_mismatch(database: &Database, has_set_up: bool) -> String {
    let advice = if !has_set_up {
        "store.setup was not run, because MySQL could not undo it; run it on the test database \
         first"
    } else if let Database::Sqlite(path) = database
        && !path.exists()
    {
        "the file does not exist; create your tables in it, or name their SQL in store.setup"
    } else {
        "it needs your application's tables"
    };
    format!("an effect does not fit the test database {database}: {advice}")
}
