//! Leases for the pull API. Each fetched message has its own lease, so the worker can report to any
//! node.
//!
//! The attempt row is written with the lease, and its id is the fencing token. Tokens only
//! increase. A later lease on the message has a higher token, and so has a lease on the next
//! message for the same entity.
//!
//! Example: a worker gets a message with the token 7 and stalls. The lease expires, and another
//! worker gets the message with the token 8. If the workers store the token with their data, the
//! first one can see that its write is outdated.

use std::time::Duration;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Select, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_model::reason::Status;

use super::chunks::{ChunkRemainder, Lease};
use super::outbox::ATTEMPTS;
use super::queue::MESSAGES;
use super::timeout::WORKER_TIMEOUT;

/// A claimed message to lease to a worker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageToLease {
    pub(crate) seq: i64,
    pub(crate) attempt: i64,
    /// Whether the claim leased it individually rather than through its chunk.
    pub(crate) is_scheduled: bool,
}

/// Leases messages individually, under the token of their claim.
/// Fails with a conflict if any of them was taken over.
pub(crate) struct LeaseToPuller {
    pub(crate) leases: Vec<MessageToLease>,
    pub(crate) token: String,
    /// The remainders of the messages' chunks. Their leases are released.
    pub(crate) remainders: Vec<ChunkRemainder>,
    pub(crate) lease_ms: i64,
}

/// The leases that were granted.
#[derive(Debug)]
pub(crate) struct GrantedLeases {
    /// When the leases began, in milliseconds UTC.
    pub(crate) now_ms: i64,
    /// When they expire, in milliseconds UTC.
    pub(crate) until_ms: i64,
    /// The fencing token of each message.
    pub(crate) fences: Vec<i64>,
}

/// Finds a message's newest attempt row, which is the one that was written with the lease.
static FENCING_TOKEN: Select = Select::new(
    "max(id) as fencing_token",
    "webhook_outbox_attempts",
    "message_seq = {0}",
    &[Kind::Int],
)
.summing();

impl Transaction for LeaseToPuller {
    type Output = GrantedLeases;
    const STEP: &'static str = "lease messages to a worker";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<GrantedLeases> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let lease = Lease {
            until_ms: now.saturating_add(self.lease_ms),
            token: &self.token,
        };

        // A scheduled message has its own lease already, which only gets a new end.
        // A message in a chunk leaves that chunk.
        let scheduled = self.seqs_where(|message| message.is_scheduled);
        let in_chunks = self.seqs_where(|message| !message.is_scheduled);
        let [shrink_chunks, delete_chunks] =
            MESSAGES.chunks.shrink_or_delete(&self.remainders, None);
        let changes = [
            MESSAGES.scheduled.renew(&scheduled, &lease),
            MESSAGES.scheduled.lease_from_chunk(&in_chunks, &lease),
            shrink_chunks,
            delete_chunks,
            self.start_attempts(now),
        ];
        let counts = conn.change_all(&changes).await.step(Self::STEP)?;

        // The first four writes must together have changed every message and every chunk.
        let expected = (self.leases.len() + self.remainders.len()) as u64;
        if counts[..4].iter().sum::<u64>() != expected {
            let problem = "another worker took over the messages".into();
            return Err(Error::Conflict { problem });
        }

        Ok(GrantedLeases {
            now_ms: now,
            until_ms: lease.until_ms,
            fences: self.read_fences(conn).await?,
        })
    }
}

impl LeaseToPuller {
    fn seqs_where(&self, matches: impl Fn(&MessageToLease) -> bool) -> Vec<i64> {
        self.leases
            .iter()
            .filter(|message| matches(message))
            .map(|message| message.seq)
            .collect()
    }

    /// Builds the insert for the attempt rows.
    /// Duration, reason, HTTP status and message are filled in when the worker reports.
    fn start_attempts(&self, now_ms: i64) -> BulkWrite<'static> {
        let mut rows = ValueRows::with_capacity(8, self.leases.len());
        for message in &self.leases {
            rows.push([
                message.seq.into(),
                message.attempt.into(),
                now_ms.into(),
                0.into(),
                Value::Text(Status::Processing.code()),
                None::<&str>.into(),
                None::<i64>.into(),
                None::<&str>.into(),
            ]);
        }
        BulkWrite::insert(&ATTEMPTS, rows)
    }

    /// Reads the fencing tokens, in the order of `self.leases`.
    async fn read_fences(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        let seqs: ValueRows<'_> = self.leases.iter().map(|message| message.seq).collect();
        let mut fences = conn
            .select_all(&FENCING_TOKEN, &seqs, |index, row| {
                Ok((index, row.get("fencing_token")?))
            })
            .await
            .step(Self::STEP)?;
        fences.sort_unstable();
        Ok(fences.into_iter().map(|(_, fence)| fence).collect())
    }
}

/// Extends a message's lease to `lease_ms` from now.
pub(crate) struct ExtendLease {
    pub(crate) seq: i64,
    pub(crate) token: String,
    pub(crate) lease_ms: i64,
}

impl Transaction for ExtendLease {
    /// The new expiry time in milliseconds UTC, or `None` if the lease was lost.
    type Output = Option<i64>;
    const STEP: &'static str = "extend a lease";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<i64>> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let lease = Lease {
            until_ms: now_ms.saturating_add(self.lease_ms),
            token: &self.token,
        };
        let renew = MESSAGES.scheduled.renew(&[self.seq], &lease);
        let renewed = conn.change(renew).await.step(Self::STEP)?;
        Ok(if renewed == 1 {
            Some(lease.until_ms)
        } else {
            None
        })
    }
}

/// Reads the status in which an attempt left its message.
/// Returns `None` if the attempt is unknown or in flight.
pub(crate) struct ReadAttemptStatus {
    pub(crate) seq: i64,
    pub(crate) fence: i64,
}

impl Transaction for ReadAttemptStatus {
    type Output = Option<Status>;
    const STEP: &'static str = "read how an attempt ended";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<Status>> {
        const STATUS: &str =
            "select status from webhook_outbox_attempts where id = ? and message_seq = ?";
        let values = [self.fence.into(), self.seq.into()];
        let status = conn
            .query_value::<Option<Status>>(STATUS, &values)
            .await
            .step(Self::STEP)?
            .flatten();
        Ok(status.filter(|status| *status != Status::Processing))
    }
}
