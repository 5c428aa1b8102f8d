//! The state that nodes share for calling a provider: who runs each job, how far it got, and the
//! pauses for rate limits.
//!
//! The lease only saves requests. If two runs overlap, admission still stores each event once.

use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value};
use sekali_model::backoff::Backoff;
use sekali_model::clock::millis;
use sekali_model::error::{chain, storable};
use sekali_model::text::time;
use tokio::time::sleep;

const STEP: &str = "record the state of reconciling";

/// The right to run a job. `source` names the job's row. That is the source's id for reconciling,
/// and otherwise the key of a [`ProviderJob`](sekali_status::findings::ProviderJob).
#[derive(Clone)]
pub(crate) struct RunLease {
    pub(crate) source: Arc<str>,
    pub(crate) token: String,
}

impl RunLease {
    /// How long the lease lasts without renewal.
    pub(crate) const DURATION: Duration = Duration::from_secs(15);

    pub(crate) fn new(source: Arc<str>) -> Self {
        Self {
            source,
            token: format!("{:032x}", fastrand::u128(..)),
        }
    }

    /// Takes the lease if it is free, and if the last scheduled run ended at least `every` ago.
    pub(crate) async fn take(
        &self,
        store: &Store,
        api_host: &str,
        every: Duration,
    ) -> Result<RunStart> {
        store
            .write(LeaseRun {
                lease: self.clone(),
                api_host: api_host.to_owned(),
                every,
            })
            .await
    }

    /// Takes the lease as soon as any other run has ended.
    pub(crate) async fn wait_for(
        &self,
        store: &Store,
        api_host: &str,
        on_wait: impl Fn(),
    ) -> Result<LeasedState> {
        loop {
            match self.take(store, api_host, Duration::ZERO).await? {
                RunStart::Leased(leased) => return Ok(leased),
                RunStart::Wait(_) => on_wait(),
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Renews the lease while `work` runs, and cancels the work if the lease is lost.
    pub(crate) async fn during<T>(
        &self,
        store: &Store,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let renew = async {
            loop {
                sleep(Self::DURATION / 5).await;
                if let Ok(false) = store.write(RenewRun(self.clone())).await {
                    return Self::lost();
                }
            }
        };
        tokio::select! {
            report = work => report,
            lost = renew => Err(lost),
        }
    }

    pub(crate) fn lost() -> Error {
        Error::Conflict {
            problem: "another process took over asking this source's provider".into(),
        }
    }

    /// Returns the parameters `first`, followed by those for
    /// `where source = ? and lease_holder = ?`.
    pub(crate) fn after<'v>(&'v self, first: &[Value<'v>]) -> Vec<Value<'v>> {
        [
            first,
            &[Value::Text(&self.source), Value::Text(&self.token)],
        ]
        .concat()
    }
}

struct LeaseRun {
    lease: RunLease,
    api_host: String,
    every: Duration,
}

/// The result of asking for the lease.
pub(crate) enum RunStart {
    Leased(LeasedState),
    /// Ask again after this time.
    Wait(Duration),
}

/// What a run starts with.
#[derive(Default)]
pub(crate) struct LeasedState {
    pub(crate) now_ms: i64,
    /// The end of the last scheduled run's window, in milliseconds UTC.
    pub(crate) checked_until: Option<i64>,
    /// When the newest pruned event was received, in milliseconds UTC.
    pub(crate) pruned_until: Option<i64>,
    /// The checkpoints from which the next command and the next scheduled run continue, as JSON.
    pub(crate) manual_checkpoint: Option<String>,
    pub(crate) scheduled_checkpoint: Option<String>,
}

static NEW_SOURCE: Insert = Insert::new(
    "webhook_reconciliations",
    &[("source", Kind::Key), ("api_host", Kind::Key)],
    OnConflict::Update {
        key: "source",
        columns: &["api_host"],
    },
);

/// Creates or locks the row of a job.
pub(crate) async fn lock_row(conn: &mut Conn<'_>, source: &str, api_host: &str) -> Result<()> {
    let mut rows = ValueRows::with_capacity(2, 1);
    rows.push([source, api_host].map(Value::Text));
    conn.change(BulkWrite::insert(&NEW_SOURCE, rows))
        .await
        .step(STEP)
        .map(drop)
}

impl Transaction for LeaseRun {
    type Output = RunStart;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<RunStart> {
        const STATE: &str = "select lease_until, scheduled_at, checked_until, pruned_until, manual_rest, scheduled_rest \
            from webhook_reconciliations where source = ?";
        const TAKE: &str =
            "update webhook_reconciliations set lease_until = ?, lease_holder = ? where source = ?";

        let source = Value::Text(&self.lease.source);
        lock_row(conn, &self.lease.source, &self.api_host).await?;
        let now_ms = conn.now_ms().await.step(STEP)?;
        let (lease_until, scheduled_at, leased): (i64, i64, LeasedState) = conn
            .query_one(STATE, &[source], |row| {
                Ok((
                    row.get("lease_until")?,
                    row.get("scheduled_at")?,
                    LeasedState {
                        now_ms,
                        checked_until: row.get("checked_until")?,
                        pruned_until: row.get("pruned_until")?,
                        manual_checkpoint: row.get("manual_rest")?,
                        scheduled_checkpoint: row.get("scheduled_rest")?,
                    },
                ))
            })
            .await
            .step(STEP)?
            .unwrap_or_default();

        let free_at = lease_until.max(scheduled_at.saturating_add(millis(self.every)));
        if free_at > now_ms {
            return Ok(RunStart::Wait(Duration::from_millis(
                free_at.abs_diff(now_ms),
            )));
        }

        let until = now_ms + millis(RunLease::DURATION);
        conn.execute(
            TAKE,
            &[until.into(), Value::Text(&self.lease.token), source],
        )
        .await
        .step(STEP)?;
        Ok(RunStart::Leased(leased))
    }
}

/// Extends the lease, and returns whether it was still held.
struct RenewRun(RunLease);

impl Transaction for RenewRun {
    type Output = bool;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const RENEW: &str = "update webhook_reconciliations set lease_until = ? where source = ? and lease_holder = ?";
        let until = conn.now_ms().await.step(STEP)? + millis(RunLease::DURATION);
        Ok(conn
            .execute(RENEW, &self.0.after(&[until.into()]))
            .await
            .step(STEP)?
            > 0)
    }
}

/// Decides when a schedule tries again after a failure.
///
/// A daily run must not wait until tomorrow because the provider was down for a minute. The delay
/// doubles, since a run that fails near its end uses up as many requests as one that succeeds.
pub(crate) struct ScheduleRetry {
    every: Duration,
    backoff: Backoff,
    failures: u32,
}

impl ScheduleRetry {
    const BACKOFF: Backoff = Backoff {
        first: Duration::from_mins(1),
        cap: Duration::from_hours(1),
    };

    pub(crate) fn new(every: Duration) -> Self {
        Self {
            every,
            backoff: Self::BACKOFF,
            failures: 0,
        }
    }

    /// Creates the retries of a run that has no schedule.
    pub(crate) fn with_backoff(backoff: Backoff) -> Self {
        Self {
            every: backoff.cap,
            backoff,
            failures: 0,
        }
    }

    /// Returns the time until the next run.
    pub(crate) fn pause(&self) -> Duration {
        match self.failures.checked_sub(1) {
            Some(earlier) => self.backoff.delay(earlier).min(self.every),
            None => self.every,
        }
    }

    /// Returns how much sooner than usual that is.
    pub(crate) fn sooner_by(&self) -> Duration {
        self.every - self.pause()
    }

    /// Notes the result of a run. If it has failed, returns its error together with the time of the
    /// next try.
    pub(crate) fn note<T>(&mut self, result: &Result<T>, now_ms: i64) -> Option<String> {
        let Err(error) = result else {
            self.failures = 0;
            return None;
        };
        self.failures += 1;
        let next_at = time((now_ms + millis(self.pause())) / 1000 * 1000);
        Some(format!(
            "{}. The next try is at {next_at}",
            storable(&chain(error))
        ))
    }
}

/// Releases the lease. Does nothing if it was lost.
pub(crate) struct FinishRun {
    pub(crate) lease: RunLease,
    /// The time from which the next scheduled run continues. `None` after a manual run.
    pub(crate) checked_until: Option<i64>,
    /// How much sooner than usual the next scheduled run is due, on any node.
    pub(crate) sooner_by: Duration,
    pub(crate) problem: Option<String>,
    /// Where the next run continues, as JSON.
    pub(crate) checkpoint: Option<String>,
}

impl FinishRun {
    /// Ends a run that leaves the schedule as it is.
    pub(crate) fn manual(lease: RunLease, checkpoint: Option<String>) -> Self {
        Self {
            lease,
            checked_until: None,
            sooner_by: Duration::ZERO,
            problem: None,
            checkpoint,
        }
    }
}

impl Transaction for FinishRun {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const SCHEDULE: &str = "update webhook_reconciliations set scheduled_at = ?, checked_until = ?, problem = ?, scheduled_rest = ? \
            where source = ? and lease_holder = ?";
        const MANUAL: &str = "update webhook_reconciliations set manual_rest = ? where source = ? and lease_holder = ?";
        const RELEASE: &str = "update webhook_reconciliations set lease_until = 0, lease_holder = null where source = ? and lease_holder = ?";

        if let Some(until) = self.checked_until {
            let now_ms = conn.now_ms().await.step(STEP)?;
            let values = self.lease.after(&[
                (now_ms - millis(self.sooner_by)).into(),
                until.into(),
                self.problem.as_deref().into(),
                self.checkpoint.as_deref().into(),
            ]);
            conn.execute(SCHEDULE, &values).await.step(STEP)?;
        } else {
            conn.execute(
                MANUAL,
                &self.lease.after(&[self.checkpoint.as_deref().into()]),
            )
            .await
            .step(STEP)?;
        }

        conn.execute(RELEASE, &self.lease.after(&[]))
            .await
            .step(STEP)
            .map(drop)
    }
}

/// Keeps all nodes from calling a source's API host for a while.
pub(crate) struct PauseApi {
    pub(crate) source: Arc<str>,
    pub(crate) host: String,
    pub(crate) pause: Duration,
}

impl Transaction for PauseApi {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const PAUSE: &str = "update webhook_reconciliations set paused_until = ? where source = ?";
        lock_row(conn, &self.source, &self.host).await?;
        let until = conn.now_ms().await.step(STEP)? + millis(self.pause);
        conn.execute(PAUSE, &[until.into(), Value::Text(&self.source)])
            .await
            .step(STEP)
            .map(drop)
    }
}

/// Reads how much longer an API host is paused.
pub(crate) struct ReadApiPause(pub(crate) String);

impl Transaction for ReadApiPause {
    type Output = Duration;
    const STEP: &'static str = "read the provider's rate limit";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Duration> {
        const PAUSED: &str =
            "select max(paused_until) from webhook_reconciliations where api_host = ?";
        let until = conn
            .query_value::<Option<i64>>(PAUSED, &[Value::Text(&self.0)])
            .await
            .step(Self::STEP)?;
        let left = until.flatten().unwrap_or(0) - conn.now_ms().await.step(Self::STEP)?;
        Ok(Duration::from_millis(left.try_into().unwrap_or(0)))
    }
}

/// Reads the time up to which a source's events may have been pruned, in milliseconds UTC.
///
/// Admission no longer recognizes those events as duplicates, so admitting one again would apply it
/// twice.
pub(crate) struct ReadPruned(pub(crate) Arc<str>);

impl Transaction for ReadPruned {
    type Output = Option<i64>;
    const STEP: &'static str = "read how far events are pruned";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<i64>> {
        const PRUNED: &str = "select pruned_until from webhook_reconciliations where source = ?";
        let until = conn
            .query_value::<Option<i64>>(PRUNED, &[Value::Text(&self.0)])
            .await;
        Ok(until
            .step(Self::STEP)?
            .flatten()
            .map(|at| at + PRUNED_SKEW_MS))
    }
}

/// A margin for pruned events, since the provider's clock may be ahead of ours.
pub(crate) const PRUNED_SKEW_MS: i64 = 60_000;
