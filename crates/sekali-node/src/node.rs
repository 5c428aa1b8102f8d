//! This process as a node: its report, its heartbeat, and its records of outages and handlers.
//!
//! It outlives reloads. What it cannot write during an outage stays in memory until the database is back.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::Store;
use sekali_db::error::{Error, Result, if_granted};
use sekali_model::clock::Clock;
use sekali_model::error::{chain, storable};
use sekali_model::handled::HandlerResults;
use sekali_model::observer::{DeliveryAttempt, Observer, Received, Settled};
use sekali_model::reason::{Outcome, Reason};
use sekali_model::timings;
use sekali_status::handlers::HandlerLog;
use sekali_status::nodes::{
    ClockOffset, Leave, NodeConfig, NodeReport, StoreFailure, probe_store, send_heartbeat,
};
use sekali_status::outages::{Outage, OutageKind, REPORT_TIMEOUT, RecordOutage};
use tokio::sync::watch;

use crate::role::Role;

/// How often the node looks for something new to report.
const TICK: Duration = Duration::from_secs(1);
/// How long a node counts as active after traffic or a change.
const ACTIVE_FOR: Duration = Duration::from_secs(60);

/// An offset that differs less from the reported one is not news, and causes no heartbeat.
const SAME_OFFSET_SECONDS: u64 = 5;

const NO_ANSWER: &str = "the database did not answer in time";

/// This process.
pub(crate) struct LocalNode {
    report: watch::Sender<NodeReport>,
    /// The number of the latest `sekali reload`.
    reload_request: watch::Sender<i64>,
    /// Whether the next tick sends a heartbeat, although nothing is new.
    is_heartbeat_wanted: AtomicBool,
    has_traffic: AtomicBool,
    active_at: Mutex<Instant>,
    unrecorded: Mutex<UnrecordedOutages>,
    handlers: HandlerLog,
}

/// The outages that the database does not know yet.
#[derive(Default)]
struct UnrecordedOutages {
    /// The sources whose senders do not retry.
    at_risk: HashSet<String>,
    lost: BTreeMap<String, Outage>,
    store: Option<Outage>,
}

fn outage(kind: OutageKind, subject: &str, now_ms: i64) -> Outage {
    Outage {
        kind,
        subject: subject.to_owned(),
        first_at: now_ms,
        last_at: now_ms,
        refused: 0,
        cause: None,
    }
}

impl UnrecordedOutages {
    /// Begins or extends the failure to store.
    fn store_failed(&mut self, cause: Option<String>) -> &mut Outage {
        let now_ms = Clock::System.now_ms();
        let failure = self
            .store
            .get_or_insert_with(|| outage(OutageKind::StoreUnavailable, "", now_ms));
        failure.last_at = now_ms;
        failure.cause = cause.map(|cause| storable(&cause)).or(failure.cause.take());
        failure
    }

    fn refused(&mut self, source: &str, reason: Option<Reason>) {
        if reason == Some(Reason::StoreUnavailable) {
            self.store_failed(None).refused += 1;
        }
        if self.at_risk.contains(source) {
            let now_ms = Clock::System.now_ms();
            let lost = self.lost.entry(source.to_owned());
            let lost = lost.or_insert_with(|| outage(OutageKind::DeliveriesLost, source, now_ms));
            (lost.last_at, lost.refused) = (now_ms, lost.refused + 1);
            lost.cause = reason.map(|reason| reason.code().to_owned());
        }
    }
}

impl LocalNode {
    /// Creates the node that listens at a port.
    pub(crate) fn new(role: Role, port: u16) -> Self {
        let report = NodeReport {
            id: format!("{:016x}", fastrand::u64(..)),
            name: format!(
                "{}:{port}",
                rustix::system::uname().nodename().to_string_lossy()
            ),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            receives: role.receives(),
            applies: role.applies(),
            started_at: Clock::System.now_ms(),
            ..NodeReport::default()
        };
        Self {
            report: watch::Sender::new(report),
            reload_request: watch::Sender::new(0),
            is_heartbeat_wanted: AtomicBool::new(false),
            has_traffic: AtomicBool::new(false),
            active_at: Mutex::new(Instant::now()),
            unrecorded: Mutex::default(),
            handlers: HandlerLog::default(),
        }
    }

    /// Returns a view of its current report.
    pub(crate) fn report(&self) -> watch::Receiver<NodeReport> {
        self.report.subscribe()
    }

    /// Returns a view of the number of the latest `sekali reload`.
    pub(crate) fn reload_requests(&self) -> watch::Receiver<i64> {
        self.reload_request.subscribe()
    }

    /// Sets what it reports about its configuration.
    pub(crate) fn set_config(&self, config: NodeConfig) {
        self.report.send_modify(|report| report.config = config);
    }

    /// Sets the sources whose refused deliveries are lost.
    pub(crate) fn set_sources_at_risk(&self, sources: HashSet<String>) {
        self.unrecorded().at_risk = sources;
    }

    /// Looks for a reload request at the next tick, instead of at the next heartbeat.
    pub(crate) fn expect_reload_request(&self) {
        self.is_heartbeat_wanted.store(true, Ordering::Relaxed);
    }

    /// Returns whether it has lately had traffic, or something new to report.
    pub(crate) fn is_active(&self) -> bool {
        lock(&self.active_at).elapsed() < ACTIVE_FOR
    }

    /// Sends the first heartbeat, so that `sekali status` knows the node as soon as it is ready.
    pub(crate) async fn join(&self, store: &Store) {
        if self
            .try_heartbeat(store)
            .await
            .is_err_and(|error| error.is_forbidden())
        {
            tracing::warn!(
                target: "sekali::node",
                event = "node.report_disabled",
                "`sekali status` and `sekali reload` do not see this node; run this release's grants for the database role"
            );
        }
    }

    /// Keeps reporting, until the future is dropped.
    pub(crate) async fn run(&self, store: &Store) {
        tokio::join!(
            self.keep_reporting(store),
            self.keep_recording_handlers(store)
        );
    }

    /// This has its own loop, so that a failure here is not taken for one that refuses deliveries.
    async fn keep_recording_handlers(&self, store: &Store) {
        loop {
            tokio::time::sleep(timings::RECORD_HANDLERS.get()).await;
            if let Err(error) = self.handlers.record(store).await {
                tracing::warn!(
                    target: "sekali::node",
                    event = "node.report_failed",
                    error = chain(&error),
                    "could not record what handlers have done"
                );
            }
        }
    }

    async fn keep_reporting(&self, store: &Store) {
        let (mut sent, mut sent_at) = (self.report.borrow().clone(), Instant::now());
        loop {
            tokio::time::sleep(TICK).await;
            self.publish_failure();
            let report = self.report.borrow().clone();
            if self.has_traffic.swap(false, Ordering::Relaxed) || report != sent {
                *lock(&self.active_at) = Instant::now();
            }
            let is_wanted = self.is_heartbeat_wanted.swap(false, Ordering::Relaxed)
                || report.store_failure.is_some();
            let mut written = Ok(());
            if is_wanted
                || report != sent
                || sent_at.elapsed() + TICK / 2 >= timings::HEARTBEAT.get()
            {
                (sent, sent_at) = (report, Instant::now());
                written = if_granted(self.try_heartbeat(store).await).map(drop);
            }
            if written.is_ok() {
                written = within_timeout(self.record_outages(store, false)).await;
            }
            // SQLite's one writer may be busy with a slow effect. If deliveries fail, they say so themselves.
            let is_only_slow = store.is_alone()
                && matches!(written, Err(Error::Unreachable { .. } | Error::Busy { .. }));
            if let (Err(error), false) = (written, is_only_slow) {
                let error = chain(&error);
                tracing::warn!(
                    target: "sekali::node",
                    event = "node.report_failed",
                    error,
                    "could not report to the database"
                );
                self.unrecorded().store_failed(Some(error));
            }
        }
    }

    /// Records what is still in memory, and that the node has stopped.
    pub(crate) async fn leave(&self, store: &Store) {
        let left = async {
            self.record_outages(store, true).await?;
            let id = self.report.borrow().id.clone();
            if_granted(store.report(Leave(id)).await)?;
            self.handlers.record(store).await
        };
        if let Err(error) = within_timeout(left).await {
            tracing::warn!(
                target: "sekali::node",
                event = "node.report_failed",
                error = chain(&error),
                "could not record the shutdown"
            );
        }
        self.unrecorded().lost.values().for_each(log_unrecorded);
    }

    async fn try_heartbeat(&self, store: &Store) -> Result<()> {
        let (report, known) = (self.report.borrow().clone(), *self.reload_request.borrow());
        let request = within_timeout(send_heartbeat(store, &report, known)).await?;
        self.reload_request
            .send_if_modified(|known| std::mem::replace(known, request) != request);
        Ok(())
    }

    fn publish_failure(&self) {
        let failure = self.unrecorded().store.as_ref().map(|outage| StoreFailure {
            since: outage.first_at,
            refused: outage.refused,
            cause: outage.cause.clone().unwrap_or_else(|| NO_ANSWER.to_owned()),
        });
        self.report
            .send_modify(|report| report.store_failure = failure);
    }

    /// Records the lost deliveries, and the failure to store if it is over or the node stops.
    async fn record_outages(&self, store: &Store, is_stopping: bool) -> Result<()> {
        let node_id = self.report.borrow().id.clone();
        let record = async |outage: &Outage| {
            let record = RecordOutage {
                outage: outage.clone(),
                node_id: node_id.clone(),
            };
            if_granted(store.report(record).await)
        };
        let is_calm = |outage: &Outage| {
            is_stopping || Clock::System.now_ms() - outage.last_at >= timings::CALM_AFTER.ms()
        };
        let all_lost: Vec<Outage> = self.unrecorded().lost.values().cloned().collect();
        for lost in all_lost {
            let is_recorded = record(&lost).await?.is_some();
            // Until it is calm, later refusals are added to the same row.
            let is_done = |_: &String, now: &mut Outage| {
                now.subject == lost.subject && now.refused == lost.refused && is_calm(now)
            };
            if self.unrecorded().lost.extract_if(.., is_done).count() > 0 && !is_recorded {
                log_unrecorded(&lost);
            }
        }
        let Some(failure) = self.unrecorded().store.clone().filter(is_calm) else {
            return Ok(());
        };
        if !is_stopping {
            probe(store, &node_id).await?;
        }
        if failure.refused > 0 || failure.last_at - failure.first_at >= timings::MIN_OUTAGE.ms() {
            record(&failure).await?;
        }
        self.unrecorded()
            .store
            .take_if(|now| now.last_at == failure.last_at);
        Ok(())
    }

    fn unrecorded(&self) -> MutexGuard<'_, UnrecordedOutages> {
        lock(&self.unrecorded)
    }

    fn note_clock_offset(&self, source: &str, seconds: i64) {
        self.report.send_if_modified(|report| {
            let known = report.clock_offsets.get(source);
            let is_news =
                known.is_none_or(|known| known.seconds.abs_diff(seconds) > SAME_OFFSET_SECONDS);
            if is_news {
                let at = Clock::System.now_ms();
                let offset = ClockOffset { seconds, at };
                report.clock_offsets.insert(source.to_owned(), offset);
            }
            is_news
        });
    }

    fn note_traffic(&self) {
        // Every delivery calls this, so avoid writing to shared memory unless the value changes.
        if !self.has_traffic.load(Ordering::Relaxed) {
            self.has_traffic.store(true, Ordering::Relaxed);
        }
    }
}

impl Observer for LocalNode {
    fn received(&self, received: Received<'_>) {
        self.note_traffic();
        if received.outcome == Outcome::Unavailable {
            self.unrecorded().refused(received.source, received.reason);
        }
        if let (Outcome::Timestamp, Some(drift)) = (received.outcome, received.drift_seconds) {
            self.note_clock_offset(received.source, drift as i64);
        }
    }

    fn settled(&self, _: Settled<'_>) {
        self.note_traffic();
    }

    fn handed_on(&self, _: DeliveryAttempt<'_>) {
        self.note_traffic();
    }

    fn handled(&self, handled: HandlerResults<'_>) {
        self.handlers.observe(handled);
    }

    fn admission_failed(&self, error: &dyn std::error::Error) {
        self.unrecorded().store_failed(Some(chain(error)));
    }
}

/// Probes the store, unless the role may not report. A missing privilege on the inbox is then not seen either.
async fn probe(store: &Store, node_id: &str) -> Result<()> {
    if if_granted(store.read(sekali_status::nodes::ReadNodes).await)?.is_some() {
        probe_store(store, node_id).await?;
    }
    Ok(())
}

/// Limits work that may wait for SQLite's writer or for a connection.
async fn within_timeout<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let no_answer = |_| Error::Unreachable {
        problem: NO_ANSWER.to_owned(),
    };
    tokio::time::timeout(REPORT_TIMEOUT, work)
        .await
        .map_err(no_answer)?
}

fn log_unrecorded(lost: &Outage) {
    tracing::error!(
        target: "sekali::node",
        event = "delivery.lost",
        source = lost.subject,
        deliveries = lost.refused,
        since = sekali_model::text::time(lost.first_at),
        "these deliveries were answered 503, their sender does not retry, and the database has no record; reconcile or resend them"
    );
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
