//! Tracks payments that the provider has, but that no event has reported.
//!
//! A payment stops being a problem when its event arrives, or when an operator dismisses it.

use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, Select, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value, from_row};

use sekali_engine::store::entities::columns;
use sekali_model::event::EntityKey;

const STEP: &str = "look for payments that were never handled";

/// A payment that an import has not written.
pub(crate) struct UnhandledPayment {
    pub(crate) entity: EntityKey,
    /// The entity's last event when the payment was found, or 0.
    after_seq: i64,
    /// The event types that can report the payment.
    awaited: Vec<String>,
    pub(crate) found_at: i64,
}

/// An event that was allowed to run all of its effects. An imported object, for example, is not.
pub struct SentEvent {
    /// The event's sequence number in the inbox.
    pub seq: i64,
    /// The event's type.
    pub event_type: String,
}

static SENT: Select = Select::new(
    "i.seq, i.event_type",
    "webhook_positions p join webhook_inbox i on i.seq = p.seq",
    "p.source = {0} and p.scope = {1} and p.entity_type = {2} and p.entity_id = {3} and i.allowed_effects is null \
     and coalesce(i.status_detail, '') not in ('signature_contradicted', 'full_event')",
    &[Kind::Key, Kind::Key, Kind::Key, Kind::Key],
);

/// Lists the [`SentEvent`]s of each entity. Events that no worker has picked up yet are not included.
async fn sent_events(conn: &mut Conn<'_>, entities: &[&EntityKey]) -> Result<Vec<Vec<SentEvent>>> {
    let mut rows = ValueRows::with_capacity(4, entities.len());
    entities
        .iter()
        .for_each(|entity| rows.push(columns(entity)));

    let found = conn.select_all(&SENT, &rows, |index, row| {
        Ok((
            index,
            SentEvent {
                seq: row.get("seq")?,
                event_type: row.get("event_type")?,
            },
        ))
    });

    let mut events = Vec::from_iter(entities.iter().map(|_| Vec::new()));
    for (index, event) in found.await.step(STEP)? {
        events[index].push(event);
    }
    Ok(events)
}

/// Reads the [`SentEvent`]s of each entity.
pub struct ReadSent(pub Vec<EntityKey>);

impl Transaction for ReadSent {
    type Output = Vec<Vec<SentEvent>>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        sent_events(conn, &Vec::from_iter(&self.0)).await
    }
}

/// Records an unhandled payment.
pub struct SaveUnhandled {
    /// The object that was paid.
    pub entity: EntityKey,
    /// Only events after this one can end the problem.
    pub after_seq: i64,
    /// The types of the events that would end it.
    pub awaited: Vec<String>,
}

impl Transaction for SaveUnhandled {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        static SAVE: Insert = Insert::new(
            "webhook_unhandled",
            &[
                ("source", Kind::Key),
                ("scope", Kind::Key),
                ("entity_type", Kind::Key),
                ("entity_id", Kind::Key),
                ("after_seq", Kind::Int),
                ("awaited", Kind::Text),
                ("found_at", Kind::Int),
            ],
            OnConflict::Update {
                key: "source, scope, entity_type, entity_id",
                columns: &["after_seq", "awaited"],
            },
        );

        let awaited = serde_json::json!(self.awaited).to_string();
        let mut rows = ValueRows::with_capacity(7, 1);
        rows.push_both(
            columns(&self.entity),
            [
                self.after_seq.into(),
                Value::Text(&awaited),
                conn.now_ms().await.step(STEP)?.into(),
            ],
        );

        conn.change(BulkWrite::insert(&SAVE, rows))
            .await
            .step(STEP)
            .map(drop)
    }
}

/// Reads whether an operator has dismissed an entity's payment.
pub struct IsDismissed(pub EntityKey);

impl Transaction for IsDismissed {
    type Output = bool;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const READ: &str = "select dismissed from webhook_unhandled where source = ? and scope = ? and entity_type = ? and entity_id = ?";
        Ok(conn
            .query_value::<i64>(READ, &columns(&self.0))
            .await
            .step(STEP)?
            == Some(1))
    }
}

/// Reads a source's payments that are still unhandled and not dismissed.
pub(crate) struct ReadUnhandled(pub(crate) Arc<str>);

impl Transaction for ReadUnhandled {
    type Output = Vec<UnhandledPayment>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let payments = not_dismissed(conn, &self.0).await?.into_iter();
        Ok(payments
            .filter_map(|(payment, has_arrived)| (!has_arrived).then_some(payment))
            .collect())
    }
}

/// Lists a source's payments that are not dismissed, each with whether its event has arrived since.
async fn not_dismissed(
    conn: &mut Conn<'_>,
    source: &Arc<str>,
) -> Result<Vec<(UnhandledPayment, bool)>> {
    const OPEN: &str = "select scope, entity_type, entity_id, after_seq, awaited, found_at from webhook_unhandled where source = ? and dismissed = 0";

    let payments = conn
        .query(OPEN, &[Value::Text(source)], |row| {
            let entity = from_row!(row => EntityKey {
                source: source.clone(),
                scope, entity_type, entity_id,
            });
            Ok(UnhandledPayment {
                entity,
                after_seq: row.get("after_seq")?,
                awaited: serde_json::from_str(&row.get::<String>("awaited")?).unwrap_or_default(),
                found_at: row.get("found_at")?,
            })
        })
        .await
        .step(STEP)?;

    let mut have_arrived = Vec::new();
    for batch in payments.chunks(500) {
        let events = sent_events(
            conn,
            &Vec::from_iter(batch.iter().map(|payment| &payment.entity)),
        )
        .await?;
        for (payment, events) in batch.iter().zip(events) {
            have_arrived.push(events.iter().any(|event| {
                event.seq > payment.after_seq && payment.awaited.contains(&event.event_type)
            }));
        }
    }
    Ok(payments.into_iter().zip(have_arrived).collect())
}

/// Deletes the payments whose events have arrived. Otherwise they would count as unhandled again once those events are pruned.
pub async fn forget_handled(conn: &mut Conn<'_>, source: &str) -> Result<()> {
    if conn.may("select", "webhook_unhandled").await.step(STEP)? {
        for (payment, has_arrived) in not_dismissed(conn, &source.into()).await? {
            if has_arrived {
                forget(conn, &payment.entity).await?;
            }
        }
    }
    Ok(())
}

/// Dismisses a source's unhandled payments, so that the next import writes their rows.
pub struct DismissUnhandled(pub String);

impl Transaction for DismissUnhandled {
    type Output = ();
    const STEP: &'static str = "dismiss a problem";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const DISMISS: &str = "update webhook_unhandled set dismissed = 1 where source = ?";
        conn.execute(DISMISS, &[Value::Text(&self.0)])
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

/// Deletes the record of an entity's unhandled payment.
pub async fn forget(conn: &mut Conn<'_>, entity: &EntityKey) -> Result<()> {
    const DELETE: &str = "delete from webhook_unhandled where source = ? and scope = ? and entity_type = ? and entity_id = ?";
    conn.execute(DELETE, &columns(entity))
        .await
        .step(STEP)
        .map(drop)
}
