//! What nodes share about reconciling: who runs it, how far it got, what is missing, and the provider's pauses.
//!
//! The lease only saves requests. If two runs overlap, admission still stores each event once.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, Rows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_model::clock::millis;

use super::EventKey;

const STEP: &str = "record the state of reconciling";

/// The right to reconcile a source.
#[derive(Clone)]
pub(crate) struct RunLease {
    pub(crate) source: Arc<str>,
    pub(crate) token: String,
}

impl RunLease {
    /// How long it lasts without renewal.
    pub(crate) const DURATION: Duration = Duration::from_secs(15);

    /// Returns the values for `where source = ? and lease_token = ?`, after `first`.
    fn after<'v>(&'v self, first: &[Value<'v>]) -> Vec<Value<'v>> {
        [
            first,
            &[Value::Text(&self.source), Value::Text(&self.token)],
        ]
        .concat()
    }
}

/// Takes the lease if it is free, and if the last scheduled run ended at least `every` ago.
pub(crate) struct LeaseRun {
    pub(crate) lease: RunLease,
    pub(crate) api_host: String,
    pub(crate) every: Duration,
}

/// The result of asking for the lease.
pub(crate) enum RunStart {
    Leased(Leased),
    /// Ask again after this time.
    Wait(Duration),
}

/// What a run starts with.
#[derive(Default)]
pub(crate) struct Leased {
    pub(crate) now_ms: i64,
    /// The end of the last scheduled run's window.
    pub(crate) checked_until: Option<i64>,
    /// When the newest pruned event was received.
    pub(crate) pruned_until: Option<i64>,
    /// Where the next command and the next scheduled run continue, as JSON.
    pub(crate) manual_rest: Option<String>,
    pub(crate) scheduled_rest: Option<String>,
}

static NEW_SOURCE: Insert = Insert::new(
    "webhook_reconciliations",
    &[("source", Kind::Key), ("api_host", Kind::Key)],
    OnConflict::Update {
        key: "source",
        columns: &["api_host"],
    },
);

impl Transaction for LeaseRun {
    type Output = RunStart;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<RunStart> {
        const STATE: &str = "select lease_until, scheduled_at, checked_until, pruned_until, manual_rest, scheduled_rest \
            from webhook_reconciliations where source = ?";
        const TAKE: &str =
            "update webhook_reconciliations set lease_until = ?, lease_token = ? where source = ?";
        let source = Value::Text(&self.lease.source);
        // The upsert also locks the row.
        let mut rows = Rows::with_capacity(2, 1);
        rows.push([source, Value::Text(&self.api_host)]);
        conn.change(BulkWrite::insert(&NEW_SOURCE, rows))
            .await
            .step(STEP)?;
        let now_ms = conn.now_ms().await.step(STEP)?;
        let (lease_until, scheduled_at, leased): (i64, i64, Leased) = conn
            .query_one(STATE, &[source], |row| {
                Ok((
                    row.get("lease_until")?,
                    row.get("scheduled_at")?,
                    Leased {
                        now_ms,
                        checked_until: row.get("checked_until")?,
                        pruned_until: row.get("pruned_until")?,
                        manual_rest: row.get("manual_rest")?,
                        scheduled_rest: row.get("scheduled_rest")?,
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
pub(crate) struct RenewRun(pub(crate) RunLease);

impl Transaction for RenewRun {
    type Output = bool;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const RENEW: &str = "update webhook_reconciliations set lease_until = ? where source = ? and lease_token = ?";
        let until = conn.now_ms().await.step(STEP)? + millis(RunLease::DURATION);
        Ok(conn
            .execute(RENEW, &self.0.after(&[until.into()]))
            .await
            .step(STEP)?
            > 0)
    }
}

/// Releases the lease. Does nothing if it was lost.
pub(crate) struct FinishRun {
    pub(crate) lease: RunLease,
    /// The time from which the next scheduled run continues. `None` after a manual run.
    pub(crate) checked_until: Option<i64>,
    pub(crate) problem: Option<String>,
    /// Where the next run continues, as JSON.
    pub(crate) rest: Option<String>,
}

impl Transaction for FinishRun {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const SCHEDULE: &str = "update webhook_reconciliations set scheduled_at = ?, checked_until = ?, problem = ?, scheduled_rest = ? \
            where source = ? and lease_token = ?";
        const MANUAL: &str = "update webhook_reconciliations set manual_rest = ? where source = ? and lease_token = ?";
        const RELEASE: &str = "update webhook_reconciliations set lease_until = 0, lease_token = null where source = ? and lease_token = ?";
        if let Some(until) = self.checked_until {
            let now = conn.now_ms().await.step(STEP)?;
            let values = self.lease.after(&[
                now.into(),
                until.into(),
                self.problem.as_deref().into(),
                self.rest.as_deref().into(),
            ]);
            conn.execute(SCHEDULE, &values).await.step(STEP)?;
        } else {
            conn.execute(MANUAL, &self.lease.after(&[self.rest.as_deref().into()]))
                .await
                .step(STEP)?;
        }
        conn.execute(RELEASE, &self.lease.after(&[]))
            .await
            .step(STEP)
            .map(drop)
    }
}

/// Replaces the missing events of a window, and forgets those that have left the provider's log.
pub(crate) struct SaveMissing {
    pub(crate) source: Arc<str>,
    /// The window, unless the events are only added.
    pub(crate) replaces: Option<RangeInclusive<i64>>,
    pub(crate) log_start_ms: i64,
    /// Without a schedule, the problem of an earlier one is cleared.
    pub(crate) has_schedule: bool,
    /// Each event with the time under which it is listed.
    pub(crate) events: Vec<(EventKey, i64)>,
}

static MISSING: Insert = Insert::new(
    "webhook_missing",
    &[
        ("source", Kind::Key),
        ("scope", Kind::Key),
        ("event_id", Kind::Key),
        ("listed_at", Kind::Int),
    ],
    OnConflict::Ignore,
);

impl Transaction for SaveMissing {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const CLEAR: &str = "delete from webhook_missing where source = ? and (listed_at between ? and ? or listed_at < ?)";
        const COMPARED: &str = "update webhook_reconciliations set compared_at = ?, problem = case when ? = 1 then problem end where source = ?";
        let source = Value::Text(&self.source);
        let (since_ms, until_ms) = self
            .replaces
            .clone()
            .map_or((1, 0), RangeInclusive::into_inner);
        let window = [
            source,
            since_ms.into(),
            until_ms.into(),
            self.log_start_ms.into(),
        ];
        conn.execute(CLEAR, &window).await.step(STEP)?;
        for events in self.events.chunks(500) {
            let mut rows = Rows::with_capacity(4, events.len());
            for (key, at) in events {
                rows.push([
                    source,
                    Value::Text(&key.scope),
                    Value::Text(&key.event_id),
                    (*at).into(),
                ]);
            }
            conn.change(BulkWrite::insert(&MISSING, rows))
                .await
                .step(STEP)?;
        }
        let now = conn.now_ms().await.step(STEP)?;
        conn.execute(
            COMPARED,
            &[now.into(), i64::from(self.has_schedule).into(), source],
        )
        .await
        .step(STEP)
        .map(drop)
    }
}

/// Keeps all nodes from calling a source's API host for a while.
pub(crate) struct PauseApi {
    pub(crate) source: Arc<str>,
    pub(crate) pause: Duration,
}

impl Transaction for PauseApi {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const PAUSE: &str = "update webhook_reconciliations set paused_until = ? where source = ?";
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
