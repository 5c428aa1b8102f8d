//! Makes a receiver do exactly the same work in each round.
//!
//! A batch is whatever arrives during the previous commit. So the database is held while two
//! duplicates, the *plugs*, occupy admission. The batch queues up behind them, and their own cost
//! is subtracted. The only worker is reserved for a plug, so it has to claim the batch, as it does
//! at full load.

use std::time::Duration;

use futures_util::future::try_join_all;
use sekali_model::clock::Clock;
use sekali_model::limits::Limits;
use sekali_testkit::proxy::{Fault, Proxy};
use tokio::time::sleep;

use super::callgrind::Callgrind;
use super::cost::{Cost, Count};
use super::database::{self, LogMark};
use crate::error::Result;
use crate::event::{ENTITIES, Event, Ids, Shape};
use crate::paths::scratch_folder;
use crate::processes::wait_until_idle;
use crate::product::{Mode, Product, WORKERS};
use crate::request::{Connection, Signer};
use crate::servers::BenchDatabase;
use crate::session::Session;

/// No limit on time may split a batch, however slow Callgrind is.
const WORKER: &str = "count = 1\nlease = \"20m\"\neffect_timeout = \"2m\"\napply_budget = \"1m\"";
/// Connections are idle while a batch is applied.
const SERVER: &str = "[server]\nheader_timeout = \"5m\"";
/// Each piece of an answer wakes the receiver, which shows in the instructions of a single event.
const WHOLE_ANSWERS: Fault = Fault::Gather(Duration::from_millis(5));
/// A new process starts with small batches, and has to prepare its statements.
const WARM_UP_ROUNDS: usize = 2;

pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) mode: Mode,
    pub(super) shape: Shape,
    pub(super) work: Work,
}

/// What the events of a round do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    Create,
    Update,
    /// They are stored already, and still do not find their customers.
    Retry,
}

/// What is counted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    Database,
    Receiver,
}

impl Case {
    /// Returns how many of its events are sure to fit into one commit.
    pub(super) fn batch_len(&self) -> usize {
        match self.shape {
            Shape::Shopify => 100,
            _ => Limits::default().admission_batch_len,
        }
    }
}

/// A running receiver, and the means to count its work.
pub(super) struct Subject<'c> {
    case: &'c Case,
    db: &'c BenchDatabase,
    product: Product,
    session: Session,
    _snapshot: Option<Session>,
    /// `None` on SQLite.
    proxy: Option<Proxy>,
    callgrind: Option<Callgrind>,
    connections: Vec<Connection>,
    plugs: usize,
    rounds: usize,
    sent: usize,
}

impl<'c> Subject<'c> {
    pub(super) async fn start(case: &'c Case, pass: Pass, db: &'c BenchDatabase) -> Result<Self> {
        let mut edits = vec![
            (format!("count = {WORKERS}"), WORKER.to_owned()),
            ("[server]".to_owned(), SERVER.to_owned()),
        ];
        let mut proxy = None;
        if let Ok(database) = db.on_server() {
            let (recording, url) = db.record(database.port()?)?;
            edits.push((database.url.clone(), url));
            proxy = Some(recording);
        }
        let callgrind = (pass == Pass::Receiver).then(Callgrind::new);
        // With one thread, tasks run in the same order each time.
        let mut wrapper = vec!["TOKIO_WORKER_THREADS=1".to_owned()];
        wrapper.extend(callgrind.iter().flat_map(Callgrind::wrapper));
        let product = Product::start_wrapped(case.mode, db.clone(), &edits, &wrapper)?;
        if pass == Pass::Database {
            database::prepare(db);
        }
        let mut subject = Self {
            case,
            db,
            session: product.session()?,
            _snapshot: database::prevent_purge(db)?,
            product,
            // SQLite commits one batch at a time.
            plugs: if proxy.is_some() { 2 } else { 1 },
            proxy,
            callgrind,
            connections: Vec::new(),
            rounds: 0,
            sent: 0,
        };
        subject.create_entities().await?;
        Ok(subject)
    }

    async fn create_entities(&mut self) -> Result<()> {
        let len = self.case.batch_len();
        if self.case.work == Work::Retry {
            self.session.run("delete from customers")?;
        }
        self.connect(self.plugs).await?;
        if self.case.work != Work::Retry {
            for plug in 0..self.plugs {
                self.send_plug(plug, 0).await?;
            }
            self.read_answers(self.plugs).await?;
        }
        // One by one, so that each run has the same rows in the same places.
        for number in self.next_events(len) {
            self.send(0, number).await?;
            self.read_answers(1).await?;
        }
        if self.case.work != Work::Retry {
            return self.product.wait_until_done().await;
        }
        self.session
            .wait_for_zero("select count(*) from webhook_parcels")
            .await?;
        // After an hour of waiting, retries are a minute apart.
        self.session
            .run("update webhook_attempts set started_at = started_at - 3600000")?;
        self.wait_for_retries().await
    }

    /// Returns what `len` events cost together.
    pub(super) async fn count(&mut self, len: usize) -> Result<Cost> {
        if len == 1 || self.case.work == Work::Retry {
            return self.cheapest_round(len).await;
        }
        let plugs = self.cheapest_round(0).await?;
        Ok(self.cheapest_round(len).await?.without(plugs))
    }

    /// Checks that every event was applied once, or still waits.
    pub(super) fn end(mut self) -> Result<()> {
        if self.case.work != Work::Retry {
            return self.product.count(self.sent + self.plugs, None);
        }
        let others = "select count(*) from webhook_inbox where coalesce(status_reason, '') <> 'waiting_for_row'";
        match self.session.number(others)? {
            0 => Ok(()),
            others => Err(format!("{others} events do not wait").into()),
        }
    }

    async fn cheapest_round(&mut self, len: usize) -> Result<Cost> {
        self.connect(len + self.plugs).await?;
        match &self.proxy {
            Some(proxy) if len == 1 && self.callgrind.is_some() => proxy.spoil(WHOLE_ANSWERS),
            Some(proxy) => proxy.resume(),
            None => {}
        }
        for _ in 0..WARM_UP_ROUNDS {
            self.round(len).await?;
        }
        // At least one round must be free of periodic work.
        // In a single event's instructions, even a timer shows.
        let rounds = match (&self.callgrind, len) {
            (None, _) => 9,
            (Some(_), 1) => 15,
            (Some(_), _) => 5,
        };
        let mut least = Cost::default();
        for _ in 0..rounds {
            least.keep_least(self.round(len).await?);
        }
        Ok(least)
    }

    async fn round(&mut self, len: usize) -> Result<Cost> {
        let pid = self.product.pid();
        let due_at = Clock::System.now_ms() + 300;
        if self.case.work == Work::Retry {
            self.session.run(&format!(
                "update webhook_inbox set next_attempt_at = {due_at} + case when source_version < {len} then 0 else 3600000 end"
            ))?;
        }
        let mark = if self.callgrind.is_some() {
            Callgrind::reset(pid);
            None
        } else {
            Some(LogMark::set(self.db)?)
        };
        if self.case.work == Work::Retry {
            sleep(Duration::from_millis(
                (due_at - 20 - Clock::System.now_ms())
                    .try_into()
                    .unwrap_or(0),
            ))
            .await;
        }
        self.proxy.as_ref().map(Proxy::take_transcript);

        match self.case.work {
            Work::Retry => self.retry().await?,
            Work::Create | Work::Update => self.deliver(len).await?,
        }
        wait_until_idle(pid).await;

        if let Some(callgrind) = &mut self.callgrind {
            let page_bytes = match self.db {
                BenchDatabase::File => self.session.number("pragma page_size")?,
                _ => 0,
            };
            return callgrind.read(pid, page_bytes);
        }
        let (proxy, mark) = self
            .proxy
            .as_ref()
            .zip(mark)
            .ok_or("a file has no server")?;
        let transcript = proxy.take_transcript();
        let mut cost = mark.read(self.db)?;
        cost.add(Count::Statements, transcript.statements.len().try_into()?);
        cost.add(Count::RoundTrips, transcript.round_trips.try_into()?);
        cost.add(Count::Commits, transcript.commits.try_into()?);
        std::fs::write(
            scratch_folder().join("statements.sql"),
            transcript.statements.join(";\n"),
        )?;
        Ok(cost)
    }

    async fn retry(&mut self) -> Result<()> {
        sleep(Duration::from_millis(25)).await;
        // An idle node on PostgreSQL polls rarely.
        if let BenchDatabase::Postgres(_) = self.db {
            self.session.run("notify sekali_events")?;
        }
        self.wait_for_retries().await
    }

    async fn wait_for_retries(&mut self) -> Result<()> {
        let soon = Clock::System.now_ms() + 30_000;
        let unfinished = format!(
            "select count(*) from webhook_inbox where next_attempt_at < {soon} or processing_status = 'processing'"
        );
        self.session.wait_for_zero(&unfinished).await
    }

    /// Sends one event alone, or any other number behind the plugs, and waits until they are
    /// applied.
    async fn deliver(&mut self, len: usize) -> Result<()> {
        let events = self.next_events(len);
        if let [alone] = events[..] {
            self.send(0, alone).await?;
            self.read_answers(1).await?;
            return self.product.wait_until_done().await;
        }
        match &self.proxy {
            Some(proxy) => proxy.spoil(Fault::Stall),
            None => self.session.run("begin immediate")?,
        }
        for plug in 0..self.plugs {
            self.send_plug(plug, 3_600_000).await?;
            wait_until_idle(self.product.pid()).await;
        }
        for (connection, number) in (self.plugs..).zip(events) {
            self.send(connection, number).await?;
        }
        wait_until_idle(self.product.pid()).await;
        match &self.proxy {
            Some(proxy) => proxy.resume(),
            None => self.session.run("rollback")?,
        }
        self.read_answers(self.plugs + len).await?;
        self.product.wait_until_done().await
    }

    fn next_events(&mut self, len: usize) -> Vec<usize> {
        let first = match self.case.work {
            Work::Create => self.sent,
            Work::Update | Work::Retry => self.rounds * ENTITIES,
        };
        self.rounds += 1;
        self.sent += len;
        (first..first + len).collect()
    }

    async fn connect(&mut self, len: usize) -> Result<()> {
        self.connections =
            try_join_all((0..len).map(|_| Connection::open(self.product.address))).await?;
        Ok(())
    }

    async fn send(&mut self, connection: usize, number: usize) -> Result<()> {
        self.send_signed(connection, number, self.case.shape, 0)
            .await
    }

    /// A plug whose signature has expired takes one transaction on every database.
    async fn send_plug(&mut self, plug: usize, age_ms: i64) -> Result<()> {
        self.send_signed(plug, ENTITIES - 1 - plug, Shape::Order, age_ms)
            .await
    }

    async fn send_signed(
        &mut self,
        connection: usize,
        number: usize,
        shape: Shape,
        age_ms: i64,
    ) -> Result<()> {
        let mut request = Vec::new();
        Signer::new(shape)?.write(
            &mut request,
            &Event::new(number, Ids::Rising, shape),
            Clock::System.now_ms() - age_ms,
        );
        self.connections[connection].send(&request).await
    }

    async fn read_answers(&mut self, len: usize) -> Result<()> {
        for connection in &mut self.connections[..len] {
            let status = connection.read_status().await?;
            if status / 100 != 2 {
                return Err(format!("answered {status}").into());
            }
        }
        Ok(())
    }
}
