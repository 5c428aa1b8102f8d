//! Leases for the pull API. Each fetched message has its own lease, so the worker can report to any node.
//!
//! The attempt row is written with the lease, and its id is the fencing token. Tokens only increase. A later lease on
//! the message has a higher token, and so has a lease on the next message for the same entity.

use std::time::Duration;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Select, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_model::reason::Status;

use super::chunks::{ChunkRemainder, Lease};
use super::claim::WORKER_TIMEOUT;
use super::outbox::ATTEMPTS;
use super::queue::MESSAGES;

/// A claimed message to lease to a worker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageToLease {
    pub(crate) seq: i64,
    pub(crate) attempt: i64,
    /// Whether the claim leased it individually rather than through its chunk.
    pub(crate) is_scheduled: bool,
}

/// Leases messages individually, under the token of their claim. Fails with a conflict if any of them was taken over.
pub(crate) struct LeaseToPuller {
    pub(crate) leases: Vec<MessageToLease>,
    pub(crate) token: String,
    /// The remainders of their chunks.
    pub(crate) left: Vec<ChunkRemainder>,
    pub(crate) lease_ms: i64,
}

/// The leases that were granted.
#[derive(Debug)]
pub(crate) struct GrantedLeases {
    pub(crate) now: i64,
    pub(crate) until: i64,
    /// The fencing token of each message.
    pub(crate) fences: Vec<i64>,
}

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
        let until = now.saturating_add(self.lease_ms);
        let token = &self.token;
        let lease = Lease { until, token };
        let seqs = |is_scheduled| {
            self.leases
                .iter()
                .filter(|message| message.is_scheduled == is_scheduled)
                .map(|message| message.seq)
                .collect::<Vec<_>>()
        };
        let mut attempts = ValueRows::with_capacity(8, self.leases.len());
        for message in &self.leases {
            attempts.push([
                message.seq.into(),
                message.attempt.into(),
                now.into(),
                0.into(),
                Value::Text(Status::Processing.code()),
                None::<&str>.into(),
                None::<i64>.into(),
                None::<&str>.into(),
            ]);
        }
        let [kept, done] = MESSAGES.chunks.keep(&self.left, None);
        let changes = [
            MESSAGES.scheduled.renew(&seqs(true), &lease),
            MESSAGES.scheduled.lease(&seqs(false), &lease),
            kept,
            done,
            BulkWrite::insert(&ATTEMPTS, attempts),
        ];
        let changed = conn.change_all(&changes).await.step(Self::STEP)?;
        let held = (self.leases.len() + self.left.len()) as u64;
        if changed[..4].iter().sum::<u64>() != held {
            let problem = "another worker took over the messages".into();
            return Err(Error::Conflict { problem });
        }
        let seqs: ValueRows<'_> = self.leases.iter().map(|message| message.seq).collect();
        let mut fences = conn
            .select_all(&FENCING_TOKEN, &seqs, |index, row| {
                Ok((index, row.get("fencing_token")?))
            })
            .await
            .step(Self::STEP)?;
        fences.sort_unstable();
        Ok(GrantedLeases {
            now,
            until,
            fences: fences.into_iter().map(|(_, id)| id).collect(),
        })
    }
}

/// Extends a message's lease to `lease_ms` from now.
pub(crate) struct ExtendLease {
    pub(crate) seq: i64,
    pub(crate) token: String,
    pub(crate) lease_ms: i64,
}

impl Transaction for ExtendLease {
    /// The new expiry time, or `None` if the lease was lost.
    type Output = Option<i64>;
    const STEP: &'static str = "extend a lease";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<i64>> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let until = now.saturating_add(self.lease_ms);
        let token = &self.token;
        let renew = MESSAGES
            .scheduled
            .renew(&[self.seq], &Lease { until, token });
        let renewed = conn.change(renew).await.step(Self::STEP)?;
        Ok((renewed == 1).then_some(until))
    }
}

/// Reads the status in which an attempt left its message. Returns `None` if the attempt is unknown or in flight.
pub(crate) struct ReadAttemptStatus {
    pub(crate) seq: i64,
    pub(crate) fence: i64,
}

impl Transaction for ReadAttemptStatus {
    type Output = Option<Status>;
    const STEP: &'static str = "read how an attempt ended";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<Status>> {
        const END: &str =
            "select status from webhook_outbox_attempts where id = ? and message_seq = ?";
        let values = [self.fence.into(), self.seq.into()];
        let status = conn
            .query_value::<Option<Status>>(END, &values)
            .await
            .step(Self::STEP)?
            .flatten();
        Ok(status.filter(|status| *status != Status::Processing))
    }
}
