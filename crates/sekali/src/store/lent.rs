//! Messages that workers fetched. Each has a lease of its own, so that whoever has it may speak to any process.
//!
//! The row of its attempt is written with the lease. That row's number only ever rises: a later holder has a higher one, and
//! so has whoever fetches the next message about the same thing once this one is done.

use std::time::Duration;

use super::chunks::{ChunkRemainder, Lease};
use super::claim::WORK_WITHIN;
use super::outbox::ATTEMPTS;
use super::queue::MESSAGES;
use crate::db::rows::{BulkWrite, Rows, Select};
use crate::db::{Conn, Kind, Transaction, Value};
use crate::model::error::{Error, Result, StepContext as _};
use crate::model::reason::Status;

/// A message that a claim holds, and a worker is to have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lend {
    pub(crate) seq: i64,
    pub(crate) attempt: i64,
    /// Whether the claim leased it by itself, and not with its parcel.
    pub(crate) is_scheduled: bool,
}

/// Leases messages one by one under the token of the claim that took them.
pub(crate) struct LendMessages {
    pub(crate) lend: Vec<Lend>,
    pub(crate) token: String,
    /// What is left of their parcels.
    pub(crate) left: Vec<ChunkRemainder>,
    pub(crate) lease_ms: i64,
}

/// What workers got.
#[derive(Debug)]
pub(crate) struct LentMessages {
    pub(crate) now: i64,
    pub(crate) until: i64,
    /// The number of each attempt's row.
    pub(crate) fences: Vec<i64>,
}

static FENCE: Select = Select::new(
    "max(id)",
    "webhook_outbox_attempts",
    "message_seq = {0}",
    &[Kind::Int],
)
.summing();

impl Transaction for LendMessages {
    type Output = LentMessages;
    const STEP: &'static str = "lease messages to a worker";

    fn within(&self) -> Duration {
        WORK_WITHIN
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<LentMessages> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let until = now.saturating_add(self.lease_ms);
        let token = &self.token;
        let lease = Lease { until, token };
        let seqs = |is_scheduled| {
            self.lend
                .iter()
                .filter(|one| one.is_scheduled == is_scheduled)
                .map(|one| one.seq)
                .collect::<Vec<_>>()
        };
        let mut attempts = Rows::with_capacity(8, self.lend.len());
        for one in &self.lend {
            attempts.push([
                one.seq.into(),
                one.attempt.into(),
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
        let held = (self.lend.len() + self.left.len()) as u64;
        if changed[..4].iter().sum::<u64>() != held {
            let problem = "the messages were taken over by somebody else".into();
            return Err(Error::Conflict { problem });
        }
        let numbers: Rows<'_> = self.lend.iter().map(|one| one.seq).collect();
        let mut fences = conn
            .select_all(&FENCE, &numbers, |index, row| Ok((index, row.int(0)?)))
            .await
            .step(Self::STEP)?;
        fences.sort_unstable();
        Ok(LentMessages {
            now,
            until,
            fences: fences.into_iter().map(|(_, id)| id).collect(),
        })
    }
}

/// Has the lease on a message go on for some time from now.
pub(crate) struct ExtendLease {
    pub(crate) seq: i64,
    pub(crate) token: String,
    pub(crate) lease_ms: i64,
}

impl Transaction for ExtendLease {
    /// Until when; `None` where it is held no more.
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

/// Reads where a message went at the end of an attempt, while that is not under way any more.
pub(crate) struct ReadEnd {
    pub(crate) seq: i64,
    pub(crate) fence: i64,
}

impl Transaction for ReadEnd {
    type Output = Option<Status>;
    const STEP: &'static str = "read how an attempt ended";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<Status>> {
        const END: &str =
            "select status from webhook_outbox_attempts where id = ? and message_seq = ?";
        let values = [self.fence.into(), self.seq.into()];
        let status = conn
            .fetch_one(END, &values, |row| row.text(0))
            .await
            .step(Self::STEP)?
            .and_then(|code| Status::from_code(&code));
        Ok(status.filter(|status| *status != Status::Processing))
    }
}
