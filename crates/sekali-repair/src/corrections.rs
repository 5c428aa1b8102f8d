//! Erases and dismisses events, resets entities, and accepts or dismisses variants.
//!
//! These actions are recorded as attempt rows, which appear in the event's history.

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows, placeholders};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_engine::store::attempts::insert_attempts;
use sekali_engine::store::outbox::wake;
use sekali_engine::store::{discard_reconciled, operator_attempt, read_state};
use sekali_model::event::{Delivery, EntityKey};
use sekali_model::reason::{Reason, Status};
use serde_json::json;

use crate::messages::{ChangeMessages, MessageAction};

/// Erases an event's body, customer id, stored answer, variant contents and message bodies, and
/// discards its unsent messages.
///
/// The key and hashes are kept, so a redelivery is still a duplicate.
#[derive(Clone, Debug)]
pub struct Erase {
    /// The event's sequence number.
    pub seq: i64,
}

impl Transaction for Erase {
    type Output = ();
    const STEP: &'static str = "erase an event";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let event_id = read_state(conn, self.seq).await?.event_id;
        if erase_events(conn, &[self.seq]).await?.erased.is_empty() {
            return Err(Error::Conflict {
                problem: format!("{event_id} is being processed; try again in a moment"),
            });
        }
        Ok(())
    }
}

/// What [`erase_events`] did. An event that was pruned meanwhile is in neither list.
pub(crate) struct ErasedEvents {
    pub(crate) erased: Vec<i64>,
    /// The events that were left, because a worker is processing them.
    pub(crate) running: Vec<i64>,
}

/// Erases events as [`Erase`] says.
pub(crate) async fn erase_events(conn: &mut Conn<'_>, seqs: &[i64]) -> Result<ErasedEvents> {
    const STEP: &str = Erase::STEP;
    static STATUS: Select = Select::new(
        "seq, processing_status",
        "webhook_inbox",
        "seq = {0}",
        &[Kind::Int],
    );
    static ORDERED_MESSAGES: Select = Select::new(
        "order_key, seq",
        "webhook_outbox",
        "inbox_seq = {0} and order_key is not null",
        &[Kind::Int],
    );
    conn.wake_nodes().await?;
    let now_ms = conn.now_ms().await.step(STEP)?;
    overwrite_deleted(conn).await?;

    const ERASE: &str = "update webhook_inbox set processing_status = 'erased', status_reason = 'erased_by_operator', \
        response = null, error_message = null, next_attempt_at = null, lease_until = null, lease_holder = null, \
        state_before_replay = null, customer_id = null where processing_status <> 'processing' and seq in (?)";
    run_for_events(conn, &[ERASE], seqs).await?;
    let all = ValueRows::from_iter(seqs.iter().copied());
    let found = conn.select_all(&STATUS, &all, |_, row| {
        Ok((row.get::<i64>("seq")?, row.get("processing_status")?))
    });
    let mut events = ErasedEvents {
        erased: Vec::new(),
        running: Vec::new(),
    };
    for (seq, status) in found.await.step(STEP)? {
        match status {
            Some(Status::Erased) => events.erased.push(seq),
            _ => events.running.push(seq),
        }
    }

    let erased = ValueRows::from_iter(events.erased.iter().copied());
    let messages = conn.select_all(&ORDERED_MESSAGES, &erased, |_, row| {
        Ok((row.get("order_key")?, row.get("seq")?))
    });
    let messages = messages.await.step(STEP)?;

    let contents = [
        "delete from webhook_payloads where seq in (?)",
        "delete from webhook_addresses where seq in (?)",
        "delete from webhook_row_keys where seq in (?)",
        "delete from webhook_customer_reads where inbox_seq in (?)",
        // Error messages may quote the payload. Operators' notes (attempt 0) are kept.
        "update webhook_attempts set message = null where attempt > 0 and inbox_seq in (?)",
        "update webhook_variants set body = null, headers = '{}' where inbox_seq in (?)",
        "update webhook_outbox set body = null, topic = null, error_message = null, \
         handler_response = null where inbox_seq in (?)",
        "update webhook_outbox_attempts set message = null \
         where message_seq in (select seq from webhook_outbox where inbox_seq in (?))",
        // This also discards a message that is being sent.
        // The relay thereby loses its lease, and stores no text of the answer.
        "update webhook_outbox set processing_status = 'discarded', status_reason = 'erased_by_operator', \
         next_attempt_at = null where processing_status in ('received', 'processing', 'failed', 'dead_letter') \
         and inbox_seq in (?)",
    ];
    run_for_events(conn, &contents, &events.erased).await?;

    // Discarded messages no longer block their successors.
    wake(conn, &messages, now_ms).await?;
    let note = |seq: &i64| operator_attempt(*seq, now_ms, Status::Erased, Reason::ErasedByOperator);
    insert_attempts(conn, &Vec::from_iter(events.erased.iter().map(note))).await?;
    Ok(events)
}

/// Runs statements whose one `?` stands for a list of events.
pub(crate) async fn run_for_events(
    conn: &mut Conn<'_>,
    statements: &[&str],
    seqs: &[i64],
) -> Result<()> {
    if seqs.is_empty() {
        return Ok(());
    }
    let values = Vec::from_iter(seqs.iter().copied().map(Value::Int));
    for sql in statements {
        let sql = sql.replace('?', &placeholders(seqs.len()));
        conn.execute(&sql, &values).await.step(Erase::STEP)?;
    }
    Ok(())
}

/// Makes SQLite overwrite what this connection deletes from now on.
///
/// Otherwise deleted data stays in the file until its pages are reused.
pub(crate) async fn overwrite_deleted(conn: &mut Conn<'_>) -> Result<()> {
    if conn.is_local() {
        conn.query_value::<i64>("pragma secure_delete = on", &[])
            .await
            .step(Erase::STEP)?;
    }
    Ok(())
}

/// Gives up on a dead letter, and on the dead letters among its messages. Also gives up on a notice
/// that waits for the provider's API, because that wait never ends if a tenant has withdrawn its
/// access.
///
/// The event keeps its body and its error, and a forced replay that names it still applies it.
#[derive(Clone, Debug)]
pub struct DismissEvent {
    /// The event's sequence number.
    pub seq: i64,
    /// Who dismissed it and why, for its history.
    pub note: String,
}

impl Transaction for DismissEvent {
    type Output = ();
    const STEP: &'static str = "dismiss a dead letter";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const DISMISS: &str = "update webhook_inbox set processing_status = 'discarded', status_reason = 'discarded_by_operator', \
            next_attempt_at = null where seq = ? and processing_status = 'dead_letter'";
        // Waiting counts no attempt, but an event without any is taken for one that was unusable
        // when it arrived.
        const DISMISS_NOTICE: &str = "update webhook_inbox set processing_status = 'discarded', status_reason = 'discarded_by_operator', \
            next_attempt_at = null, attempts = attempts + 1 \
            where seq = ? and processing_status = 'received' and status_reason = 'effect_failed' and allowed_effects = 'none'";
        const DEAD_MESSAGES: &str = "select seq from webhook_outbox where inbox_seq = ? and processing_status = 'dead_letter'";
        let event_id = read_state(conn, self.seq).await?.event_id;
        let seq = [self.seq.into()];
        let was_dead = conn.execute(DISMISS, &seq).await.step(Self::STEP)? == 1
            || conn.execute(DISMISS_NOTICE, &seq).await.step(Self::STEP)? == 1;

        let messages = ChangeMessages {
            seqs: conn
                .query_column(DEAD_MESSAGES, &seq)
                .await
                .step(Self::STEP)?,
            act: MessageAction::Discard,
        };
        if !messages.seqs.is_empty() {
            messages.run(conn).await?;
        } else if !was_dead {
            return Err(Error::Conflict {
                problem: format!("{event_id} is not a dead letter, and none of its messages is"),
            });
        }

        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let attempt = operator_attempt(
            self.seq,
            now_ms,
            Status::Discarded,
            Reason::DiscardedByOperator,
        );
        insert_attempts(conn, &[attempt.with_note(&self.note)]).await
    }
}

/// Clears an entity's position. Use this if a producer was restored from a backup and restarts at a
/// lower version.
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
        let now_ms = conn.now_ms().await.step(Self::STEP)?;

        let [source, scope, entity_type, entity_id] =
            sekali_engine::store::entities::columns(&self.entity);
        let values = [
            now_ms.into(),
            now_ms.into(),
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

        // The reset is noted in the history of the entity's last event.
        let last = conn
            .query_value::<Option<i64>>(LAST_EVENT, &[source, scope, entity_type, entity_id])
            .await;
        if let Some(seq) = last.step(Self::STEP)?.flatten() {
            let status = read_state(conn, seq)
                .await?
                .status
                .unwrap_or(Status::Processed);
            insert_attempts(
                conn,
                &[operator_attempt(seq, now_ms, status, Reason::EntityReset)],
            )
            .await?;
        }
        Ok(())
    }
}

/// Stores a variant as a new event that bypasses the equal-version rule.
/// Its id is `<id>#<first 16 hex digits of its hash>`.
#[derive(Clone, Debug)]
pub struct AcceptVariant {
    /// The variant's id.
    pub id: i64,
    /// The variant as an event, identified again from its stored body and headers.
    pub event: Box<sekali_model::event::Delivery>,
    /// The names of the only effects to run, if the operator chose some.
    pub effects: Option<Vec<String>>,
    /// Who accepted it and why, for its history.
    pub note: String,
}

const ACCEPT: &str = "update webhook_variants set decision = 'accepted' where id = ? and coalesce(decision, 'reconciled') = 'reconciled' and body is not null";
const RECONCILED: &str =
    "select v.inbox_seq from webhook_variants v where v.id = ? and v.decision = 'reconciled'";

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

const FIRST_CONTEXT: &str = "select p.context from webhook_variants v join webhook_payloads p on p.seq = v.inbox_seq where v.id = ?";

const FIRST_TENANT: &str = "select i.scope from webhook_variants v join webhook_inbox i on i.seq = v.inbox_seq where v.id = ?";

const BYPASS: &str = "update webhook_inbox set bypass_equal = 1, chosen_effects = ? where seq = ?";

impl Transaction for AcceptVariant {
    /// The new event's sequence number.
    type Output = i64;
    const STEP: &'static str = "accept a variant";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
        conn.wake_nodes().await?;

        // A variant may be the webhook of an event that `reconcile` took from the log.
        // Both are the same event, so only one may run.
        if let Some(seq) = conn
            .query_value(RECONCILED, &[self.id.into()])
            .await
            .step(Self::STEP)?
            && !discard_reconciled(conn, seq).await?
        {
            let problem = "this variant is the webhook of an event that `sekali reconcile` has \
                           already stored from the provider's log; it can replace that event only \
                           if the event has failed and none of it has run"
                .into();
            return Err(Error::Conflict { problem });
        }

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

        // A variant is stored without its context: the unlisted headers, and the fields around an
        // element of a batch. Columns that read those would become null, so the context of the
        // first delivery is used.
        let context = conn
            .query_value::<Option<String>>(FIRST_CONTEXT, &[self.id.into()])
            .await
            .step(Self::STEP)?;
        delivery.event.context = context.flatten().or(delivery.event.context);

        // Its URL is not stored either, so a tenant that came from there is that of the first
        // delivery.
        if delivery.event.scope.is_empty() {
            let tenant = conn.query_value(FIRST_TENANT, &[self.id.into()]).await;
            delivery.event.scope = tenant.step(Self::STEP)?.unwrap_or_default();
        }

        let admitted = sekali_engine::store::Admit {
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

        let effects = self.effects.as_ref().map(|names| json!(names).to_string());
        let values = [effects.as_deref().into(), seq.into()];
        conn.execute(BYPASS, &values).await.step(Self::STEP)?;
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let attempt = operator_attempt(seq, now_ms, Status::Received, Reason::VariantAccepted);
        insert_attempts(conn, &[attempt.with_note(&self.note)]).await?;
        Ok(seq)
    }
}
