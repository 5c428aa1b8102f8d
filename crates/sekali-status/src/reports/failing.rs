//! Finds the sources and destinations whose events or messages keep failing, before those become
//! dead letters. Also reads the errors from which `health` derives a cause.

use std::collections::BTreeMap;
use std::time::Duration;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value, from_row};
use sekali_engine::detail_columns;
use sekali_engine::store::details;
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::{Detail, Reason};
use sekali_model::timings;

use super::destination::ReadDestinationAttempts;

/// Items that have failed only once count as failing if there are this many, and nothing has
/// succeeded since.
const MIN_FAILED_ONCE: i64 = 3;

/// The events of a source, or the messages of a destination, that keep failing.
#[derive(Clone, Debug)]
pub(crate) struct FailingItems {
    pub(crate) subject: String,
    pub(crate) count: i64,
    /// When the oldest was stored, in milliseconds UTC.
    pub(crate) since: i64,
    /// The sequence number of the oldest.
    oldest: i64,
    /// Why the newest failed.
    pub(crate) last: LastFailure,
    /// Whether the destination is unavailable for these messages, while it accepts others.
    pub(crate) is_partial_outage: bool,
}

/// A failed attempt.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastFailure {
    pub(crate) reason: Option<Reason>,
    /// It may quote a sender or a destination.
    pub(crate) error: Option<String>,
    /// The source and the type of the failed event.
    /// If several wait with the same error, this describes the oldest.
    pub(crate) event: Option<(String, String)>,
    /// The event's detail code.
    pub(crate) detail: Option<Detail>,
}

/// Reads the failing events, and then the failing messages.
pub(crate) struct ReadFailing;

/// The names in which the inbox and the outbox differ.
struct QueueNames {
    table: &'static str,
    subject: &'static str,
    stored_at: &'static str,
    /// The column with the sequence number of the row's event.
    event_seq: &'static str,
    /// An SQL condition that leaves out the failures which do not count.
    condition: &'static str,
}

/// The inbox. Failures of routes do not count, because only a route's client can retry its event.
const EVENTS: QueueNames = QueueNames {
    table: "webhook_inbox",
    subject: "source",
    stored_at: "received_at",
    event_seq: "seq",
    condition: "seq > 0 and status_reason <> 'route_failed'",
};

/// The outbox. Outages do not count, because they are a problem of their own, which ends when the
/// destination answers again.
const MESSAGES: QueueNames = QueueNames {
    table: "webhook_outbox",
    subject: "destination",
    stored_at: "created_at",
    event_seq: "inbox_seq",
    condition: "(status_reason <> 'destination_unavailable' or http_status not in (502, 503, 504))",
};

/// The messages that [`MESSAGES`] leaves out.
const UNANSWERED: QueueNames = QueueNames {
    condition: "status_reason = 'destination_unavailable' and coalesce(http_status, 503) in (502, 503, 504)",
    ..MESSAGES
};

impl Transaction for ReadFailing {
    type Output = [Vec<FailingItems>; 2];
    const STEP: &'static str = "read what keeps failing";

    fn within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let before = conn.now_ms().await.step(Self::STEP)? - timings::FAILING_AFTER.ms();
        let events = EVENTS.failing(conn, before).await.step(Self::STEP)?;
        let mut messages = MESSAGES.failing(conn, before).await.step(Self::STEP)?;
        for mut failing in UNANSWERED.failing(conn, before).await.step(Self::STEP)? {
            let is_listed = messages
                .iter()
                .any(|listed| listed.subject == failing.subject);
            if !is_listed && was_passed_over(conn, &failing).await.step(Self::STEP)? {
                failing.is_partial_outage = true;
                messages.push(failing);
            }
        }
        Ok([events, messages])
    }
}

/// Returns whether the destination accepted a later message between two failed attempts of the
/// oldest message. That distinguishes a handler that hangs for some events from a past outage whose
/// messages still wait for their retry.
async fn was_passed_over(conn: &mut Conn<'_>, failing: &FailingItems) -> Result<bool, DbError> {
    const TAKEN: &str = "select count(*) \
        from (select destination, processing_status, processed_at from webhook_outbox where seq > ? order by seq limit 1000) later, \
        (select min(started_at) as first_at, max(started_at) as last_at from webhook_outbox_attempts where message_seq = ?) tried \
        where destination = ? and processing_status = 'processed' and processed_at between first_at and last_at";
    let oldest = failing.oldest.into();
    let values = [oldest, oldest, failing.subject.as_str().into()];
    Ok(conn.query_value::<i64>(TAKEN, &values).await? > Some(0))
}

impl QueueNames {
    /// Lists the sources or destinations with rows that were stored before `before_ms` and keep
    /// failing.
    async fn failing(
        &self,
        conn: &mut Conn<'_>,
        before_ms: i64,
    ) -> Result<Vec<FailingItems>, DbError> {
        let Self {
            table,
            subject,
            stored_at,
            condition,
            ..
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

        let groups = conn
            .query(&failed, &[NEVER_MS.into(), before_ms.into()], |row| {
                let failing = from_row!(row => FailingItems {
                    subject,
                    count: row.get("total")?,
                    since, oldest,
                    last: LastFailure::default(),
                    is_partial_outage: false,
                });
                Ok((
                    failing,
                    row.get::<i64>("newest")?,
                    row.get::<i64>("failures")?,
                ))
            })
            .await?;

        let mut all = Vec::new();
        for (mut failing, newest, failures) in groups {
            let later = [failing.oldest.into(), failing.subject.as_str().into()];
            let keeps_failing = failures > 1
                || (failing.count >= MIN_FAILED_ONCE
                    && conn.query_value::<i64>(&succeeded, &later).await? == Some(0));
            if keeps_failing {
                let last = self.failure(conn, "seq = ?", &[newest.into()]).await?;
                failing.last = self.blame_oldest(conn, &failing.subject, last).await?;
                all.push(failing);
            }
        }
        Ok(all)
    }

    /// Replaces a failure's event with that of the oldest row that waits with the same error.
    ///
    /// The oldest is the likely culprit. A handler that hangs holds locks and threads, so later
    /// events time out too, although their handlers are fine.
    async fn blame_oldest(
        &self,
        conn: &mut Conn<'_>,
        id: &str,
        last: LastFailure,
    ) -> Result<LastFailure, DbError> {
        let Some(error) = &last.error else {
            return Ok(last);
        };
        // `+ 0` keeps the planner from walking the primary key through the finished rows.
        let oldest = format!(
            "{} = ? and next_attempt_at < ? and error_message = ? order by seq + 0 limit 1",
            self.subject
        );
        let values = [id.into(), NEVER_MS.into(), Value::Text(error)];
        let oldest = self.failure(conn, &oldest, &values).await?;
        Ok(LastFailure {
            event: oldest.event.or(last.event),
            ..last
        })
    }

    async fn last_dead_letter(
        &self,
        conn: &mut Conn<'_>,
        id: &str,
    ) -> Result<LastFailure, DbError> {
        let newest = format!(
            "{} = ? and next_attempt_at = ? and processing_status = 'dead_letter' order by seq desc limit 1",
            self.subject
        );
        self.failure(conn, &newest, &[id.into(), NEVER_MS.into()])
            .await
    }

    /// Reads the failure of the row that a condition selects.
    async fn failure(
        &self,
        conn: &mut Conn<'_>,
        condition: &str,
        values: &[Value<'_>],
    ) -> Result<LastFailure, DbError> {
        let Self {
            table, event_seq, ..
        } = self;
        let sql = format!(
            "select status_reason, error_message, {event_seq} as event_seq from {table} where {condition}"
        );
        let found = conn.query_one(&sql, values, |row| {
            Ok((
                row.get("status_reason")?,
                row.get("error_message")?,
                row.get("event_seq")?,
            ))
        });
        let (reason, error, event_seq) = found.await?.unwrap_or_default();
        Ok(LastFailure {
            reason,
            error,
            ..read_event(conn, event_seq).await?
        })
    }
}

/// Reads what a failure's event says about it, which leaves out the reason and the error.
async fn read_event(conn: &mut Conn<'_>, seq: i64) -> Result<LastFailure, DbError> {
    const EVENT: &str = concat!(
        "select source, event_type, ",
        detail_columns!(),
        " from webhook_inbox where seq = ?"
    );
    let values = [seq.into()];
    let found = conn.query_one(EVENT, &values, |row| {
        Ok(LastFailure {
            event: Some((row.get("source")?, row.get("event_type")?)),
            detail: details::of_event(row)?,
            ..LastFailure::default()
        })
    });
    Ok(found.await?.unwrap_or_default())
}

/// Reads whether an event or a message that is old enough to count as failing has yet to succeed.
///
/// This is needed after a redrive, which resets the attempts.
/// The item then no longer counts as failing, although nothing is fixed.
pub enum AwaitsRetry {
    /// Asks about the events of this source.
    Events(String),
    /// Asks about the messages of this destination.
    Messages(String),
}

impl Transaction for AwaitsRetry {
    type Output = bool;
    const STEP: &'static str = ReadFailing::STEP;

    fn within(&self) -> Duration {
        ReadFailing.within()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        let (queue, id) = match self {
            Self::Events(id) => (&EVENTS, id),
            Self::Messages(id) => (&MESSAGES, id),
        };
        let sql = format!(
            "select count(*) from {} where {} = ? and next_attempt_at < ? and {} < ? and status_reason <> 'route_failed' \
             and (processing_status in ('failed', 'processing') or status_reason = 'redriven')",
            queue.table, queue.subject, queue.stored_at
        );
        let before = conn.now_ms().await.step(Self::STEP)? - timings::FAILING_AFTER.ms();
        let values = [id.as_str().into(), NEVER_MS.into(), before.into()];
        let count = conn.query_value::<i64>(&sql, &values).await;
        Ok(count.step(Self::STEP)? > Some(0))
    }
}

/// Reads the last failure of each of these sources and destinations.
pub(crate) struct ReadLastFailures {
    /// The destinations that do not answer.
    pub(crate) outages: Vec<String>,
    /// The sources that have dead letters.
    pub(crate) dead_events: Vec<String>,
    /// The destinations that have dead letters.
    pub(crate) dead_messages: Vec<String>,
}

/// The result of [`ReadLastFailures`].
#[derive(Default)]
pub(crate) struct LastFailures {
    pub(crate) outages: BTreeMap<String, LastFailure>,
    pub(crate) dead_events: BTreeMap<String, LastFailure>,
    pub(crate) dead_messages: BTreeMap<String, LastFailure>,
}

impl Transaction for ReadLastFailures {
    type Output = LastFailures;
    const STEP: &'static str = "read the last errors";

    fn within(&self) -> Duration {
        ReadFailing.within()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<LastFailures> {
        let mut all = LastFailures::default();
        for id in &self.outages {
            let attempts = ReadDestinationAttempts::new(id).run(conn).await?;
            let event = read_event(conn, attempts.error_event_seq).await;
            let last = LastFailure {
                reason: attempts.reason,
                error: attempts.error,
                ..event.step(Self::STEP)?
            };
            let last = MESSAGES.blame_oldest(conn, id, last).await;
            all.outages.insert(id.clone(), last.step(Self::STEP)?);
        }
        for (queue, ids, found) in [
            (&EVENTS, &self.dead_events, &mut all.dead_events),
            (&MESSAGES, &self.dead_messages, &mut all.dead_messages),
        ] {
            for id in ids {
                let last = queue.last_dead_letter(conn, id).await.step(Self::STEP)?;
                found.insert(id.clone(), last);
            }
        }
        Ok(all)
    }
}
