//! One destination's messages, last error and next attempt.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::store::chunks::parse_seqs;
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::{Reason, Status};

use crate::reports::messages::{MessageRow, read_messages};

const STEP: &str = "read a destination's messages";
const PAGE_LEN: usize = 50;
/// The most rows that are scanned if no index has the answer.
const SCAN_LEN: i64 = 5_000;

/// Reads a page of a destination's messages.
/// Delivered ones are listed newest first, and the others oldest first.
#[derive(Clone, Debug)]
pub struct PageMessages {
    destination: String,
    status: Status,
    cursor: Option<i64>,
}

impl PageMessages {
    /// The list includes at least this many of the messages that were never tried.
    pub const MIN_QUEUED: i64 = SCAN_LEN;

    /// Selects the messages that are `processed` or `dead_letter`.
    /// Any other status selects all that wait.
    pub fn new(destination: &str, status: Status, cursor: Option<i64>) -> Self {
        Self {
            destination: destination.to_owned(),
            status,
            cursor,
        }
    }

    /// Lists the dead letters, or the waiting messages.
    /// Those are either scheduled, or still in a chunk.
    async fn unsent(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        const QUEUED: &str =
            "select seqs from webhook_outbox_parcels where destination = ? order by id limit ?";
        let (id, after) = (Value::Text(&self.destination), self.cursor.unwrap_or(0));
        let is_dead = self.status == Status::DeadLetter;

        // `+ 0` keeps the planner from walking the primary key through the delivered messages.
        let (due, order) = if is_dead {
            (">=", "next_attempt_at, seq")
        } else {
            ("<", "seq + 0")
        };
        let sql = format!(
            "select seq from webhook_outbox where destination = ? and next_attempt_at {due} {NEVER_MS} \
             and seq + 0 > ? order by {order} limit {}",
            PAGE_LEN + 1
        );
        let mut seqs = conn
            .query_column::<i64>(&sql, &[id, after.into()])
            .await
            .step(STEP)?;

        if !is_dead {
            let chunks = conn
                .query(QUEUED, &[id, SCAN_LEN.into()], |row| {
                    Ok(parse_seqs(&row.get::<String>("seqs")?))
                })
                .await
                .step(STEP)?;
            seqs.extend(chunks.into_iter().flatten().filter(|seq| *seq > after));
            seqs.sort_unstable();
            seqs.dedup();
        }
        Ok(seqs)
    }

    /// Lists the delivered messages. Also returns where the scan stopped, unless it reached the
    /// oldest message.
    async fn delivered(&self, conn: &mut Conn<'_>) -> Result<(Vec<i64>, Option<i64>)> {
        const LOWEST: &str =
            "select seq from webhook_outbox where seq < ? order by seq desc limit 1 offset ?";
        const DELIVERED: &str = "select seq from webhook_outbox where seq >= ? and seq < ? \
            and coalesce(destination, '') = ? and processing_status = 'processed' order by seq desc limit ?";
        let below = Value::Int(self.cursor.unwrap_or(i64::MAX));
        let lowest = conn
            .query_value::<i64>(LOWEST, &[below, SCAN_LEN.into()])
            .await
            .step(STEP)?;
        let values = [
            Value::Int(lowest.unwrap_or(0)),
            below,
            Value::Text(&self.destination),
            Value::Int(PAGE_LEN as i64 + 1),
        ];
        Ok((
            conn.query_column::<i64>(DELIVERED, &values)
                .await
                .step(STEP)?,
            lowest,
        ))
    }
}

impl Transaction for PageMessages {
    /// The messages, and the cursor of the next page.
    type Output = (Vec<MessageRow>, Option<i64>);
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let is_delivered = self.status == Status::Processed;
        let (mut seqs, mut next) = if is_delivered {
            self.delivered(conn).await?
        } else {
            (self.unsent(conn).await?, None)
        };
        if seqs.len() > PAGE_LEN {
            seqs.truncate(PAGE_LEN);
            next = seqs.last().copied();
        }
        let mut messages = read_messages(conn, &seqs).await.step(STEP)?;
        if is_delivered {
            messages.reverse();
        }
        Ok((messages, next))
    }
}

/// A destination's last error and next attempt.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct DestinationAttempts {
    /// The last error, if it is recent or its message is still unsent. It may quote the payload.
    pub error: Option<String>,
    /// The reason of that error.
    pub(crate) reason: Option<Reason>,
    /// When that happened, in milliseconds UTC.
    pub error_at: i64,
    /// The sequence number of the event whose message failed.
    pub error_event_seq: i64,
    /// When the next message is due, in milliseconds UTC. It may be in the past.
    pub next_at: Option<i64>,
}

/// Reads a destination's last error and next attempt.
#[derive(Clone, Debug)]
pub struct ReadDestinationAttempts(String);

impl ReadDestinationAttempts {
    /// Selects the destination with this id.
    pub fn new(id: &str) -> Self {
        Self(id.to_owned())
    }
}

impl Transaction for ReadDestinationAttempts {
    type Output = DestinationAttempts;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<DestinationAttempts> {
        const ENDS: &str = "select \
            (select received_at from webhook_outbox_parcels where destination = ? order by id limit 1) as queued_at, \
            (select case when next_attempt_at < 0 then created_at else next_attempt_at end \
             from webhook_outbox where destination = ? and next_attempt_at is not null \
             and processing_status <> 'processing' and coalesce(status_reason, '') <> 'waiting_for_message' \
             order by next_attempt_at limit 1) as scheduled_at, \
            (select max(id) from webhook_outbox_attempts) as last_attempt_id, \
            (select seq from webhook_outbox where destination = ? and next_attempt_at is not null \
             and error_message is not null order by next_attempt_at desc, seq desc limit 1) as unsent_seq";

        let id = Value::Text(&self.0);
        let (next_at, last_attempt, unsent) = conn
            .query_one(ENDS, &[id, id, id], |row| {
                let next_at = row
                    .get::<Option<i64>>("queued_at")?
                    .or(row.get("scheduled_at")?)
                    .filter(|at| *at < NEVER_MS);
                Ok((
                    next_at,
                    row.get::<Option<i64>>("last_attempt_id")?.unwrap_or(0),
                    row.get::<Option<i64>>("unsent_seq")?.unwrap_or(0),
                ))
            })
            .await
            .step(STEP)?
            .unwrap_or_default();

        // Look for the last error among the newest attempts first.
        // If it is older, look at the attempts of a message that is still unsent.
        for (among, bound, order) in [
            ("a.id > ?", last_attempt - SCAN_LEN, "a.id"),
            ("a.message_seq = ?", unsent, "a.started_at"),
        ] {
            let sql = format!(
                "select a.message, a.reason, a.started_at, \
                 (select o.inbox_seq from webhook_outbox o where o.seq = a.message_seq) as inbox_seq \
                 from webhook_outbox_attempts a where {among} and a.status in ('failed', 'dead_letter') \
                 and (select o.destination from webhook_outbox o where o.seq = a.message_seq) = ? order by {order} desc limit 1"
            );
            let found = conn
                .query_one(&sql, &[Value::Int(bound), id], |row| {
                    Ok(DestinationAttempts {
                        error: row.get("message")?,
                        reason: row.get("reason")?,
                        error_at: row.get("started_at")?,
                        error_event_seq: row.get("inbox_seq")?,
                        next_at,
                    })
                })
                .await
                .step(STEP)?;
            if let Some(found) = found {
                return Ok(found);
            }
        }

        Ok(DestinationAttempts {
            next_at,
            ..DestinationAttempts::default()
        })
    }
}
