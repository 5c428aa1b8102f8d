//! Finds the sources and destinations whose events or messages keep failing, before those become dead letters.

use std::time::Duration;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::Reason;
use sekali_model::timings;

/// This many that have failed only once count as well, if nothing has succeeded since.
const MIN_FAILED_ONCE: i64 = 3;

/// The events of a source, or the messages of a destination, that keep failing.
#[derive(Clone, Debug)]
pub(crate) struct Failing {
    pub(crate) subject: String,
    pub(crate) count: i64,
    /// When the oldest was stored, in milliseconds UTC.
    pub(crate) since: i64,
    /// Why the newest failed.
    pub(crate) reason: Option<Reason>,
    pub(crate) error: Option<String>,
}

/// Reads the failing events, and then the failing messages.
pub(crate) struct ReadFailing;

/// The names in which the inbox and the outbox differ.
struct Queue {
    table: &'static str,
    subject: &'static str,
    stored_at: &'static str,
    /// Leaves out the failures that this rule is not about.
    condition: &'static str,
}

/// Only its client can retry the event of a route.
const EVENTS: Queue = Queue {
    table: "webhook_inbox",
    subject: "source",
    stored_at: "received_at",
    condition: "seq > 0 and status_reason <> 'route_failed'",
};

/// An outage has a rule of its own, which ends when the destination answers again.
const MESSAGES: Queue = Queue {
    table: "webhook_outbox",
    subject: "destination",
    stored_at: "created_at",
    condition: "(status_reason <> 'destination_unavailable' or http_status not in (502, 503, 504))",
};

impl Transaction for ReadFailing {
    type Output = [Vec<Failing>; 2];
    const STEP: &'static str = "read what keeps failing";

    fn within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let before = conn.now_ms().await.step(Self::STEP)? - timings::FAILING_AFTER.ms();
        Ok([
            EVENTS.failing(conn, before).await.step(Self::STEP)?,
            MESSAGES.failing(conn, before).await.step(Self::STEP)?,
        ])
    }
}

impl Queue {
    async fn failing(&self, conn: &mut Conn<'_>, before: i64) -> Result<Vec<Failing>, DbError> {
        let Self {
            table,
            subject,
            stored_at,
            condition,
        } = self;
        // An attempt that is running is already counted in `attempts`.
        let failed = format!(
            "select {subject} as subject, count(*) as total, min({stored_at}) as since, min(seq) as oldest, max(seq) as newest, \
             max(case when processing_status = 'failed' then attempts else attempts - 1 end) as failures from {table} \
             where next_attempt_at < ? and (processing_status = 'failed' or (processing_status = 'processing' and attempts > 1)) \
             and {stored_at} < ? and {condition} group by {subject}"
        );
        let succeeded = format!(
            "select count(*) from (select {subject} as subject, processing_status from {table} where seq > ? order by seq limit 1000) later \
             where subject = ? and processing_status = 'processed'"
        );
        let last_error = format!("select status_reason, error_message from {table} where seq = ?");
        let groups = conn
            .query(&failed, &[NEVER_MS.into(), before.into()], |row| {
                let failing = Failing {
                    subject: row.get("subject")?,
                    count: row.get("total")?,
                    since: row.get("since")?,
                    reason: None,
                    error: None,
                };
                let seqs: [i64; 2] = [row.get("oldest")?, row.get("newest")?];
                Ok((failing, seqs, row.get::<i64>("failures")?))
            })
            .await?;
        let mut all = Vec::new();
        for (mut failing, [oldest, newest], failures) in groups {
            let later = [oldest.into(), failing.subject.as_str().into()];
            let keeps_failing = failures > 1
                || (failing.count >= MIN_FAILED_ONCE
                    && conn.query_value::<i64>(&succeeded, &later).await? == Some(0));
            if keeps_failing {
                let last = conn
                    .query_one(&last_error, &[newest.into()], |row| {
                        Ok((row.get("status_reason")?, row.get("error_message")?))
                    })
                    .await?;
                (failing.reason, failing.error) = last.unwrap_or_default();
                all.push(failing);
            }
        }
        Ok(all)
    }
}
