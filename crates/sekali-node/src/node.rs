//! This process as a node: its report, its heartbeat, and its records of outages and handlers.
//!
//! **Reports.** Each `serve` process writes a report to its row in `webhook_nodes`. It sends this
//! heartbeat every ten seconds, and within a second if the report changes. `sekali_status::health`
//! checks the reports of all nodes for problems.
//!
//! **Reloads.** `sekali reload` uses the same rows. It writes a request number there, which the
//! node reads with its next heartbeat. The node answers in its report, as `run::reload` describes.
//! The [`LocalNode`] itself outlives reloads.
//!
//! **Outages.** While the database is down, the node cannot record that it refuses deliveries. What
//! it cannot write stays in memory until the database is back. These records are evidence for
//! people, and no event depends on them.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_http::receive::TenantReporter;
use sekali_model::clock::Clock;
use sekali_model::error::{chain, storable};
use sekali_model::handled::HandlerResults;
use sekali_model::observer::{DeliveryAttempt, Observer, Received, Settled};
use sekali_model::reason::{Outcome, Reason};
use sekali_model::timings;
use sekali_status::handlers::HandlerLog;
use sekali_status::incidents::strays::StrayLog;
use sekali_status::nodes::{
    ClockOffset, Leave, NodeConfig, NodeReport, SettingName, SharedSetting, StoreFailure,
    probe_store, send_heartbeat,
};
use sekali_status::outages::{Outage, OutageKind, REPORT_TIMEOUT, RecordOutage};
use tokio::sync::watch;

use crate::role::Role;
use crate::tls::Tls;

/// How often the node checks whether it has something new to report.
const TICK: Duration = Duration::from_secs(1);

/// A sender's clock offset is reported again only if it changes by more than this.
/// Each change causes a heartbeat.
const SAME_OFFSET_SECONDS: u64 = 5;

const NO_ANSWER: &str = "the database did not answer in time";

/// This process, as a node of the cluster.
pub(crate) struct LocalNode {
    report: watch::Sender<NodeReport>,
    /// The number of the latest `sekali reload`.
    reload_request: watch::Sender<i64>,
    /// Whether the next tick sends a heartbeat even if the report has not changed.
    is_heartbeat_wanted: AtomicBool,
    has_traffic: AtomicBool,
    active_at: Mutex<Instant>,
    unrecorded: Mutex<UnrecordedOutages>,
    handlers: HandlerLog,
    strays: StrayLog,
    /// The tenants of the configuration that runs.
    tenants: Mutex<TenantReporter>,
    /// The certificate that the node serves, if it terminates TLS.
    tls: Option<Arc<Tls>>,
}

/// The outages that are still going on, or that are not recorded in the database yet.
#[derive(Default)]
struct UnrecordedOutages {
    /// The sources whose senders do not retry, so that a refused delivery is lost.
    at_risk: HashSet<String>,
    /// The lost deliveries, by source.
    lost: BTreeMap<String, Outage>,
    /// The period in which the node could not write to the database.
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
    /// Notes a failed write, which begins or extends the outage of the database.
    /// Without a `cause`, the previous one is kept.
    fn store_failed(&mut self, cause: Option<String>) -> &mut Outage {
        let now_ms = Clock::System.now_ms();
        let failure = self
            .store
            .get_or_insert_with(|| outage(OutageKind::StoreUnavailable, "", now_ms));
        failure.last_at = now_ms;
        failure.cause = cause.map(|cause| storable(&cause)).or(failure.cause.take());
        failure
    }

    /// Counts a delivery that was answered 503.
    fn refused(&mut self, source: &str, reason: Option<Reason>) {
        if reason == Some(Reason::StoreUnavailable) {
            self.store_failed(None).refused += 1;
        }
        if self.at_risk.contains(source) {
            let now_ms = Clock::System.now_ms();
            let lost = self.lost.entry(source.to_owned());
            let lost = lost.or_insert_with(|| outage(OutageKind::DeliveriesLost, source, now_ms));
            lost.last_at = now_ms;
            lost.refused += 1;
            lost.cause = reason.map(|reason| reason.code().to_owned());
        }
    }
}

impl LocalNode {
    /// Creates the node. Its name consists of the host name and `port`.
    pub(crate) fn new(role: Role, port: u16, tls: Option<Arc<Tls>>) -> Self {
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
            certificate_expires_at: tls.as_deref().and_then(Tls::expires_at_ms),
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
            strays: StrayLog::default(),
            tenants: Mutex::default(),
            tls,
        }
    }

    /// Returns a receiver that always has the node's current report.
    pub(crate) fn report(&self) -> watch::Receiver<NodeReport> {
        self.report.subscribe()
    }

    /// Returns a receiver that always has the number of the latest `sekali reload` request.
    pub(crate) fn reload_requests(&self) -> watch::Receiver<i64> {
        self.reload_request.subscribe()
    }

    /// Sets what the node reports about its configuration.
    pub(crate) fn set_config(&self, config: NodeConfig) {
        self.report.send_modify(|report| report.config = config);
    }

    /// Sets the settings on which all nodes should agree. One that has not changed keeps its time.
    pub(crate) fn set_shared_settings(&self, settings: Vec<(SettingName, String)>) {
        let now_ms = Clock::System.now_ms();
        self.report.send_modify(|report| {
            let former = std::mem::take(&mut report.shared_settings);
            for (name, value) in settings {
                let same = former
                    .iter()
                    .find(|own| own.name == name && own.value == value);
                let since = same.map_or(now_ms, |own| own.since);
                report
                    .shared_settings
                    .push(SharedSetting { name, value, since });
            }
        });
    }

    /// Sets the addresses at which the sources read their customers.
    pub(crate) fn set_customer_apis(&self, addresses: BTreeMap<String, String>) {
        self.report
            .send_modify(|report| report.customer_apis = addresses);
    }

    /// Sets the sources whose refused deliveries are lost.
    pub(crate) fn set_sources_at_risk(&self, sources: HashSet<String>) {
        self.unrecorded().at_risk = sources;
    }

    /// Sets the tenants that the node reports about.
    pub(crate) fn set_tenants(&self, tenants: TenantReporter) {
        *lock(&self.tenants) = tenants;
    }

    /// Makes the next tick send a heartbeat, so that a reload request is seen without waiting for
    /// the regular heartbeat.
    pub(crate) fn expect_reload_request(&self) {
        self.is_heartbeat_wanted.store(true, Ordering::Relaxed);
    }

    /// Returns whether the node had traffic, or a change in its report, within
    /// [`timings::ACTIVE_FOR`].
    pub(crate) fn is_active(&self) -> bool {
        lock(&self.active_at).elapsed() < timings::ACTIVE_FOR.get()
    }

    /// Sends the first heartbeat, so that `sekali status` knows the node as soon as it is ready.
    pub(crate) async fn join(&self, store: &Store) {
        // A failure is reported with the next heartbeat.
        let _ = self.try_heartbeat(store).await;
    }

    /// Sends heartbeats, and records outages and handler runs, until the future is dropped.
    pub(crate) async fn run(&self, store: &Store) {
        tokio::join!(self.keep_reporting(store), self.keep_recording(store));
    }

    /// Periodically records what handlers have done, and the webhooks that came to an unknown path.
    ///
    /// This is separate from [`Self::keep_reporting`], so that a failure here does not count as an
    /// outage that refuses deliveries.
    async fn keep_recording(&self, store: &Store) {
        loop {
            tokio::time::sleep(timings::RECORD_HANDLERS.get()).await;
            let handlers = self.handlers.record_if_due(store).await;
            if let Err(error) = handlers.and(self.strays.record(store).await) {
                tracing::warn!(
                    target: "sekali::node",
                    event = "node.report_failed",
                    error = chain(&error),
                    "could not record what handlers have done, or a webhook at an unknown path"
                );
            }
        }
    }

    async fn keep_reporting(&self, store: &Store) {
        let mut sent = self.report.borrow().clone();
        let mut sent_at = Instant::now();
        loop {
            tokio::time::sleep(TICK).await;
            self.publish_failure();
            self.publish_tenants();
            let is_heartbeat_due = sent_at.elapsed() + TICK / 2 >= timings::HEARTBEAT.get();
            if is_heartbeat_due {
                self.publish_certificate();
            }

            let report = self.report.borrow().clone();
            let has_news = report.clone().without_read_times() != sent.clone().without_read_times();
            if self.has_traffic.swap(false, Ordering::Relaxed) || has_news {
                *lock(&self.active_at) = Instant::now();
            }

            // During an outage every tick sends a heartbeat, so that the node soon notices when the
            // database is back.
            let is_wanted = self.is_heartbeat_wanted.swap(false, Ordering::Relaxed)
                || report.store_failure.is_some();
            let mut written = Ok(());
            if is_wanted || is_heartbeat_due || report != sent {
                sent = report;
                sent_at = Instant::now();
                written = self.try_heartbeat(store).await;
            }
            if written.is_ok() {
                written = within_timeout(self.record_outages(store, false)).await;
            }

            // On SQLite, a timeout may only mean that the single writer is busy with a slow effect,
            // which is not an outage. If deliveries really fail, the observer's methods record
            // that.
            let is_only_slow = store.is_alone()
                && matches!(written, Err(Error::Unreachable { .. } | Error::Busy { .. }));
            if let Err(error) = written
                && !is_only_slow
            {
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

    /// Records the outages and handler runs that are still in memory, and that the node has
    /// stopped.
    pub(crate) async fn leave(&self, store: &Store) {
        let left = async {
            self.record_outages(store, true).await?;
            let id = self.report.borrow().id.clone();
            store.report(Leave(id)).await?;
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

        // If lost deliveries could not be recorded, the log is the last place to report them.
        self.unrecorded().lost.values().for_each(log_unrecorded);
    }

    /// Writes the report, and reads the number of the latest reload request.
    async fn try_heartbeat(&self, store: &Store) -> Result<()> {
        let (report, known) = (self.report.borrow().clone(), *self.reload_request.borrow());
        let request = within_timeout(send_heartbeat(store, &report, known)).await?;
        self.reload_request
            .send_if_modified(|known| std::mem::replace(known, request) != request);
        Ok(())
    }

    /// Copies the current outage of the database into the report, or clears it there.
    fn publish_failure(&self) {
        let failure = self.unrecorded().store.as_ref().map(|outage| StoreFailure {
            since: outage.first_at,
            refused: outage.refused,
            cause: outage.cause.clone().unwrap_or_else(|| NO_ANSWER.to_owned()),
        });
        self.report
            .send_modify(|report| report.store_failure = failure);
    }

    /// Copies the state of each `secrets_query` and its tenants into the report.
    fn publish_tenants(&self) {
        let tenants = lock(&self.tenants).reports(Clock::System.now_ms());
        self.report.send_modify(|report| report.tenants = tenants);
    }

    /// Copies the expiry of the certificate into the report.
    /// That also loads a renewed certificate if no sender connects.
    fn publish_certificate(&self) {
        let expires_at = self.tls.as_deref().and_then(Tls::expires_at_ms);
        self.report
            .send_modify(|report| report.certificate_expires_at = expires_at);
    }

    /// Records the lost deliveries. Also records the outage of the database, once it is over or the
    /// node stops.
    async fn record_outages(&self, store: &Store, is_stopping: bool) -> Result<()> {
        let node_id = self.report.borrow().id.clone();
        let record = async |outage: &Outage| {
            let record = RecordOutage {
                outage: outage.clone(),
                node_id: node_id.clone(),
            };
            store.report(record).await
        };
        let is_calm = |outage: &Outage| {
            is_stopping || Clock::System.now_ms() - outage.last_at >= timings::CALM_AFTER.ms()
        };

        let all_lost: Vec<Outage> = self.unrecorded().lost.values().cloned().collect();
        for lost in all_lost {
            record(&lost).await?;

            // The entry stays in memory until the refusals have stopped, so that later ones are
            // added to the same row. It also stays if a delivery was refused during the write
            // above.
            let is_done = |_: &String, current: &mut Outage| {
                current.subject == lost.subject
                    && current.refused == lost.refused
                    && is_calm(current)
            };
            self.unrecorded()
                .lost
                .extract_if(.., is_done)
                .for_each(drop);
        }

        // The outage is over once nothing has failed for a while and a probe succeeds. A heartbeat
        // does not prove that deliveries can be stored, because a heartbeat needs no free disk
        // space and uses different privileges.
        let Some(failure) = self.unrecorded().store.clone().filter(is_calm) else {
            return Ok(());
        };
        if !is_stopping {
            probe_store(store, &node_id).await?;
        }

        // A short outage that refused no delivery is not worth a record.
        if failure.refused > 0 || failure.last_at - failure.first_at >= timings::MIN_OUTAGE.ms() {
            record(&failure).await?;
        }

        // If another write has failed in the meantime, the outage goes on.
        self.unrecorded()
            .store
            .take_if(|current| current.last_at == failure.last_at);
        Ok(())
    }

    fn unrecorded(&self) -> MutexGuard<'_, UnrecordedOutages> {
        lock(&self.unrecorded)
    }

    fn note_clock_offset(&self, source: &str, seconds: i64) {
        self.report.send_if_modified(|report| {
            let known = report.clock_offsets.get(source);
            let has_changed =
                known.is_none_or(|known| known.seconds.abs_diff(seconds) > SAME_OFFSET_SECONDS);
            if has_changed {
                let at = Clock::System.now_ms();
                let offset = ClockOffset { seconds, at };
                report.clock_offsets.insert(source.to_owned(), offset);
            }
            has_changed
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

    fn strayed(&self, source: &str, path: &str) {
        self.note_traffic();
        self.strays.observe(source, path, Clock::System.now_ms());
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

/// Adds a timeout to work that may wait for SQLite's writer or for a connection.
async fn within_timeout<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let no_answer = |_| Error::Unreachable {
        problem: NO_ANSWER.to_owned(),
    };
    tokio::time::timeout(REPORT_TIMEOUT.get(), work)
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
