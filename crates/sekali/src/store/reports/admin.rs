//! Operator actions on events and entities. They are recorded as attempt rows, which appear in the event's history.

use crate::db::rows::{Rows, Select};
use crate::db::{Conn, Kind, Row, Transaction, Value};
use crate::model::error::{DbError, Error, Result, StepContext as _, storable};
use crate::model::event::{Delivery, EntityKey};
use crate::model::reason::{Reason, Status};
use crate::store::attempts::{Attempt, insert_attempts};
use crate::store::outbox::wake;

/// Retries events now: dead letters, events that wait for a retry, and events that an application refused.
#[derive(Clone, Debug)]
pub struct Redrive {
    /// The events' sequence numbers.
    pub seqs: Vec<i64>,
    /// Whether to also replay finished events. Ordering and guards still apply.
    pub force: bool,
    /// Who requested this and why. Shown in each event's history.
    pub note: Option<String>,
}

/// A replay clears the stored answer, so that the application is called again.
const REQUEUE: &str = "update webhook_inbox set processing_status = 'received', status_reason = ?, attempts = 0, \
    next_attempt_at = ?, lease_until = null, lease_token = null, error_message = null, processed_at = null, \
    response = case when ? = 0 then response end \
    where seq = ? and processing_status = ? and exists (select 1 from webhook_payloads p where p.seq = webhook_inbox.seq)";

const STATE: &str =
    "select processing_status, event_id, attempts, status_reason from webhook_inbox where seq = ?";

/// An event's state before an operator action.
struct StoredState {
    status: Option<Status>,
    event_id: String,
    attempts: i64,
    reason: Option<Reason>,
}

impl Transaction for Redrive {
    /// The number of requeued events. Ineligible events are skipped. It is an error if all are ineligible.
    type Output = usize;
    const STEP: &'static str = "redrive events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<usize> {
        conn.wake_nodes().await?;
        let now = conn.now_ms().await.step(Self::STEP)?;
        let (mut requeued, mut refused) = (0, None);
        for seq in &self.seqs {
            match self.requeue(conn, *seq, now).await {
                Ok(()) => requeued += 1,
                Err(error @ Error::Conflict { .. }) => refused = refused.or(Some(error)),
                Err(error) => return Err(error),
            }
        }
        match refused {
            Some(error) if requeued == 0 => Err(error),
            _ => Ok(requeued),
        }
    }
}

impl Redrive {
    async fn requeue(&self, conn: &mut Conn<'_>, seq: i64, now: i64) -> Result<()> {
        let found = find(conn, seq).await?;
        let status = self.check_eligible(&found)?;
        let reason = if self.force {
            Reason::Replayed
        } else {
            Reason::Redriven
        };
        let values = [
            Value::Text(reason.code()),
            now.into(),
            i64::from(self.force).into(),
            seq.into(),
            Value::Text(status.code()),
        ];
        if conn.execute(REQUEUE, &values).await.step(Self::STEP)? != 1 {
            let problem = format!("the payload of {} is gone", found.event_id);
            return Err(Error::Conflict { problem });
        }
        let attempt = Attempt {
            message: self.note.as_deref().map(storable),
            ..operator_attempt(seq, now, Status::Received, reason)
        };
        insert_attempts(conn, &[attempt]).await
    }

    /// Returns the event's current status if it can be redriven, or an error that says why not.
    fn check_eligible(&self, found: &StoredState) -> Result<Status> {
        let (id, why) = (&found.event_id, found.reason.map_or("", Reason::sentence));
        let problem = match found.status {
            // It became a dead letter at admission, so a retry cannot succeed.
            Some(Status::DeadLetter) if found.attempts == 0 => {
                format!("{id} can never be applied: {why}")
            }
            Some(status @ (Status::DeadLetter | Status::Failed)) => return Ok(status),
            Some(Status::Processed) if found.reason == Some(Reason::MessageRefused) => {
                return Ok(Status::Processed);
            }
            Some(Status::Received | Status::Processing) => {
                format!("{id} is already queued or being processed")
            }
            Some(Status::Erased) => format!("the payload of {id} was erased"),
            Some(status) if self.force => return Ok(status),
            _ => format!("{id} is finished; applying it again needs a replay with --force"),
        };
        Err(Error::Conflict { problem })
    }
}

/// Returns the events that a [`Redrive`] would take, oldest first.
#[derive(Clone, Debug)]
pub struct FindRedrivable(Redrive);

impl FindRedrivable {
    /// Creates the query. The arguments are those of [`Redrive`].
    pub fn new(seqs: &[i64], force: bool) -> Self {
        Self(Redrive {
            seqs: seqs.to_vec(),
            force,
            note: None,
        })
    }
}

static WITH_PAYLOAD: Select = Select::new(
    "i.processing_status, i.event_id, i.attempts, i.status_reason",
    "webhook_inbox i join webhook_payloads p on p.seq = i.seq",
    "i.seq = {0}",
    &[Kind::Int],
);

impl Transaction for FindRedrivable {
    type Output = Vec<i64>;
    const STEP: &'static str = "find the events that can be redriven";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        let Self(redrive) = self;
        if redrive.seqs.is_empty() {
            return Ok(Vec::new());
        }
        let rows: Rows<'_> = redrive.seqs.iter().copied().collect();
        let found = conn.select_all(&WITH_PAYLOAD, &rows, |index, row| {
            Ok(redrive
                .check_eligible(&stored_state(row)?)
                .is_ok()
                .then(|| redrive.seqs[index]))
        });
        let mut seqs: Vec<i64> = found
            .await
            .step(Self::STEP)?
            .into_iter()
            .flatten()
            .collect();
        seqs.sort_unstable();
        Ok(seqs)
    }
}

fn stored_state(row: &Row<'_>) -> Result<StoredState, DbError> {
    Ok(StoredState {
        status: Status::from_code(&row.text(0)?),
        event_id: row.text(1)?,
        attempts: row.int(2)?,
        reason: row.opt_text(3)?.as_deref().and_then(Reason::from_code),
    })
}

async fn find(conn: &mut Conn<'_>, seq: i64) -> Result<StoredState> {
    let values = [seq.into()];
    conn.fetch_one(STATE, &values, stored_state)
        .await
        .step("read an event's status")?
        .ok_or_else(|| Error::NotFound {
            what: "event",
            name: format!("number {seq}"),
        })
}

/// Creates the attempt row that records an operator action.
pub(in crate::store) fn operator_attempt(
    seq: i64,
    now: i64,
    status: Status,
    reason: Reason,
) -> Attempt {
    let message = Some(reason.sentence().to_owned());
    let decisions = "[]".to_owned();
    Attempt {
        seq,
        attempt: 0,
        started_at: now,
        duration_us: 0,
        status,
        reason: Some(reason),
        message,
        decisions,
    }
}

/// Erases an event's body, stored answer, variant contents and message bodies, and discards its unsent messages.
///
/// The key and hashes are kept, so a redelivery is still a duplicate.
#[derive(Clone, Debug)]
pub struct Erase {
    /// The event's sequence number.
    pub seq: i64,
}

const ERASE_EVENT: &str = "update webhook_inbox set processing_status = 'erased', status_reason = 'erased_by_operator', \
    response = null, error_message = null, next_attempt_at = null, lease_until = null, lease_token = null \
    where seq = ? and processing_status <> 'processing'";

/// Skips leased messages, which may have been sent already.
const DISCARD_MESSAGES: &str = "update webhook_outbox set processing_status = 'discarded', \
    status_reason = 'erased_by_operator', next_attempt_at = null \
    where inbox_seq = ? and processing_status in ('received', 'failed', 'dead_letter')";

impl Transaction for Erase {
    type Output = ();
    const STEP: &'static str = "erase an event";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        conn.wake_nodes().await?;
        let now = conn.now_ms().await.step(Self::STEP)?;
        let event_id = find(conn, self.seq).await?.event_id;
        if conn
            .execute(ERASE_EVENT, &[self.seq.into()])
            .await
            .step(Self::STEP)?
            != 1
        {
            return Err(Error::Conflict {
                problem: format!("{event_id} is being processed; try again in a moment"),
            });
        }
        const ORDERED_MESSAGES: &str = "select order_key, seq from webhook_outbox where inbox_seq = ? and order_key is not null";
        let seq = [self.seq.into()];
        let messages = conn
            .fetch(ORDERED_MESSAGES, &seq, |row| Ok((row.int(0)?, row.int(1)?)))
            .await
            .step(Self::STEP)?;
        for sql in [
            "delete from webhook_payloads where seq = ?",
            // Error messages may quote the payload. Operators' notes (attempt 0) are kept.
            "update webhook_attempts set message = null where inbox_seq = ? and attempt > 0",
            "update webhook_variants set body = null, headers = '{}' where inbox_seq = ?",
            "update webhook_outbox set body = null, topic = null, error_message = null where inbox_seq = ?",
            "update webhook_outbox_attempts set message = null \
             where message_seq in (select seq from webhook_outbox where inbox_seq = ?)",
            DISCARD_MESSAGES,
        ] {
            conn.execute(sql, &[self.seq.into()])
                .await
                .step(Self::STEP)?;
        }
        // Discarded messages no longer block their successors.
        wake(conn, &messages, now).await?;
        insert_attempts(
            conn,
            &[operator_attempt(
                self.seq,
                now,
                Status::Erased,
                Reason::ErasedByOperator,
            )],
        )
        .await
    }
}

/// Clears an entity's position. Use this if a producer was restored from a backup and restarts at a lower version.
#[derive(Clone, Debug)]
pub struct ResetEntity {
    /// The entity.
    pub entity: EntityKey,
}

const RESET: &str = "update webhook_entities set version = null, occurred_at = null, type_rank = 0, last_event_id = null, \
    deleted = 0, reset_at = ?, updated_at = ? where source = ? and scope = ? and entity_type = ? and entity_id = ?";

const LAST_EVENT: &str = "select max(seq) from webhook_positions where source = ? and scope = ? and entity_type = ? and entity_id = ?";

impl Transaction for ResetEntity {
    type Output = ();
    const STEP: &'static str = "reset an entity";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        conn.wake_nodes().await?;
        let now = conn.now_ms().await.step(Self::STEP)?;
        let [source, scope, entity_type, entity_id] = crate::store::entities::columns(&self.entity);
        let values = [
            now.into(),
            now.into(),
            source,
            scope,
            entity_type,
            entity_id,
        ];
        if conn.execute(RESET, &values).await.step(Self::STEP)? != 1 {
            return Err(Error::NotFound {
                what: "entity",
                name: self.entity.entity_id.clone(),
            });
        }
        let last = conn
            .fetch_one(
                LAST_EVENT,
                &[source, scope, entity_type, entity_id],
                |row| row.opt_int(0),
            )
            .await;
        if let Some(seq) = last.step(Self::STEP)?.flatten() {
            let status = find(conn, seq).await?.status.unwrap_or(Status::Processed);
            insert_attempts(
                conn,
                &[operator_attempt(seq, now, status, Reason::EntityReset)],
            )
            .await?;
        }
        Ok(())
    }
}

/// Stores a variant as a new event that bypasses the equal-version rule. Its id is `<id>#<first 16 hex digits of its
/// hash>`.
#[derive(Clone, Debug)]
pub struct AcceptVariant {
    /// The variant's id.
    pub id: i64,
    /// The variant as an event, identified again from its stored body and headers.
    pub event: Box<crate::model::event::Delivery>,
}

const ACCEPT: &str = "update webhook_variants set decision = 'accepted' where id = ? and decision is null and body is not null";

/// Marks a variant as needing no action. It is kept as evidence.
#[derive(Clone, Copy, Debug)]
pub struct DismissVariant {
    /// The variant's id.
    pub id: i64,
}

impl Transaction for DismissVariant {
    type Output = ();
    const STEP: &'static str = "dismiss a variant";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const DISMISS: &str =
            "update webhook_variants set decision = 'dismissed' where id = ? and decision is null";
        match conn
            .execute(DISMISS, &[self.id.into()])
            .await
            .step(Self::STEP)?
        {
            1 => Ok(()),
            _ => Err(Error::Conflict {
                problem: "the variant was already accepted or dismissed".into(),
            }),
        }
    }
}

const BYPASS: &str = "update webhook_inbox set bypass_equal = 1 where seq = ?";

impl Transaction for AcceptVariant {
    /// The new event's sequence number.
    type Output = i64;
    const STEP: &'static str = "accept a variant";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
        conn.wake_nodes().await?;
        if conn
            .execute(ACCEPT, &[self.id.into()])
            .await
            .step(Self::STEP)?
            != 1
        {
            return Err(Error::Conflict {
                problem: "the variant was already accepted or dismissed, or its content was erased"
                    .into(),
            });
        }
        let name = self.event.event.event_id.clone();
        let mut delivery = Delivery::clone(&self.event);
        delivery.event.replay_key = None;
        let admitted = crate::store::Admit {
            lease: None,
            deliveries: [delivery].into(),
        }
        .run(conn)
        .await?;
        let seq = admitted
            .receipts
            .first()
            .and_then(|receipt| receipt.seq)
            .ok_or(Error::NotFound {
                what: "event",
                name,
            })?;
        conn.execute(BYPASS, &[seq.into()]).await.step(Self::STEP)?;
        let now = conn.now_ms().await.step(Self::STEP)?;
        insert_attempts(
            conn,
            &[operator_attempt(
                seq,
                now,
                Status::Received,
                Reason::VariantAccepted,
            )],
        )
        .await?;
        Ok(seq)
    }
}
