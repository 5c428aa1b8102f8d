//! The full history of an event: its deliveries, variants, attempts, messages and entity.

use sekali_db::error::{DbError, Error, Result, StepContext as _};
use sekali_db::{Conn, NamedRow, Transaction, Value, from_row};
use sekali_engine::store::VariantRow;
use sekali_engine::store::payloads::StoredBody;
use sekali_engine::store::scan::ids::{self, IdRange};
use sekali_model::event::EntityKey;
use sekali_model::facts::EventOrigin;
use sekali_model::reason::{Reason, Status};
use sekali_sources::{NOTICE_TYPE, Notice};
use serde::Serialize;

use super::notices::{self, IdMatch, ReadNotice};
use super::{EntityHistory, EventRow, ShowEntity, event_columns, event_row};
use crate::reports::messages::{MessageRow, SendRow, of_event, sends_of_event};
use crate::reports::results::fill_results;

/// A request that delivered an event.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeliveryRow {
    /// When it arrived, in milliseconds UTC.
    pub received_at: i64,
    /// The outcome code.
    pub outcome: String,
    /// The reason code for the outcome.
    pub reason: Option<String>,
    /// The HTTP status of the answer.
    pub http_status: i64,
    /// SHA-256 of its body, in hex.
    pub payload_hash: String,
    /// Whether its signature was valid.
    pub signature_valid: Option<bool>,
    /// The sender's address.
    pub remote_address: Option<String>,
    /// How long it took, in microseconds.
    pub duration_us: i64,
}

/// An attempt to apply an event, or an operator action.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AttemptRow {
    /// The attempt number, starting at 1. Operator actions have 0.
    pub attempt: i64,
    /// When it started, in milliseconds UTC.
    pub started_at: i64,
    /// How long it took, in microseconds.
    pub duration_us: i64,
    /// The event's status afterwards.
    pub status: String,
    /// The reason code for the status.
    pub reason: Option<String>,
    /// A human-readable explanation.
    pub message: Option<String>,
    /// The decision of each effect.
    pub decisions: serde_json::Value,
}

/// The full history of an event.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Story"))]
pub struct EventHistory {
    /// The event.
    pub event: EventRow,
    /// Its stored headers, as a JSON object.
    pub headers: Option<String>,
    /// Its body, if it is still stored and not damaged.
    #[serde(skip)]
    pub body: Option<Vec<u8>>,
    /// Whether the stored body differs from the one that arrived. Only present if it does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub body_damaged: bool,
    /// Its deliveries, oldest first.
    pub deliveries: Vec<DeliveryRow>,
    /// Its variants, oldest first.
    pub variants: Vec<VariantRow>,
    /// Its attempts, oldest first.
    pub attempts: Vec<AttemptRow>,
    /// Its messages to destinations, oldest first.
    pub messages: Vec<MessageRow>,
    /// The attempts to send those messages, oldest first.
    pub sends: Vec<SendRow>,
    /// Its entity, with that entity's latest events.
    pub entity: Option<EntityHistory>,
    /// What it announces, if it is a notice.
    #[serde(skip)]
    pub notice: Option<Notice>,
}

impl AttemptRow {
    /// Returns whether it records that an operator has admitted a refused request.
    /// Its duration is then the time for which the request was kept.
    pub fn is_admission(&self) -> bool {
        self.reason.as_deref() == Some(Reason::AdmittedByOperator.code())
    }
}

/// Gives the delivery of an admitted request the time and the answer that its sender saw.
fn restore_refusal(deliveries: &mut [DeliveryRow], attempts: &[AttemptRow]) {
    let admission = attempts.iter().find(|attempt| attempt.is_admission());
    if let Some((first, admission)) = deliveries.first_mut().zip(admission) {
        first.received_at = admission.started_at - admission.duration_us / 1000;
        first.http_status = 401;
        first.reason.clone_from(&admission.reason);
    }
}

impl EventHistory {
    /// Lists the deliveries that a sender made.
    /// An event that Sekali has read from the provider or from a file has one more.
    pub fn requests(&self) -> impl Iterator<Item = &DeliveryRow> {
        let is_webhook = self.event.origin == EventOrigin::Webhook;
        self.deliveries.iter().filter(move |delivery| {
            is_webhook || delivery.signature_valid.is_some() || delivery.remote_address.is_some()
        })
    }

    /// Describes what a notice announces, in the provider's words.
    pub fn announced(&self) -> Option<String> {
        let notice = self.notice.as_ref()?;
        let (event_type, id) = notice.type_and_id();
        let event = format!("{event_type} {id}");
        Some(if notice.has_object() && id != notice.id {
            format!("{event}, about the {} {}", notice.object, notice.id)
        } else {
            event
        })
    }

    /// Returns its body, if that is still stored. Fails if it is damaged.
    pub fn checked_body(&self) -> Result<Option<&[u8]>> {
        if self.body_damaged {
            let problem = format!(
                "the stored body of event #{} is damaged; restore it from a backup, or erase the event",
                self.event.seq
            );
            return Err(Error::Conflict { problem });
        }
        Ok(self.body.as_deref())
    }
}

/// Reads the full history of an event.
#[derive(Clone, Debug)]
pub struct ShowEvent {
    /// The event id, or `#` followed by the sequence number.
    pub id: String,
    /// The source, needed if the id is ambiguous.
    pub source: Option<String>,
}

/// Maximum number of events with the same id, across sources and tenants, to read individually.
const MAX_ID_MATCHES: usize = 50;

const BY_SEQ: &str = concat!(
    "select ",
    event_columns!(),
    " from webhook_inbox where seq = ?"
);
const BY_ID: &str = concat!(
    "select ",
    event_columns!(),
    " from webhook_inbox where event_id = ? and (? is null or source = ?)"
);
const PAYLOAD: &str = "select p.headers, p.body, p.encoding, p.raw_bytes, i.payload_hash \
    from webhook_payloads p join webhook_inbox i on i.seq = p.seq where p.seq = ?";
const DELIVERIES: &str = "select received_at, outcome, reason, http_status, payload_hash, signature_valid, remote_address, \
    duration_us from webhook_deliveries where inbox_seq = ? order by id limit 200";
const VARIANTS: &str = "select id, event_id, payload_hash, seen, first_at, last_at, decision, headers, body \
    from webhook_variants where inbox_seq = ? order by id";
const ATTEMPTS: &str = "select attempt, started_at, duration_us, status, reason, message, decisions from webhook_attempts \
    where inbox_seq = ? order by id limit 200";

impl Transaction for ShowEvent {
    type Output = EventHistory;
    const STEP: &'static str = "read an event's history";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<EventHistory> {
        let event = self.find(conn).await?;
        let seq = [event.seq.into()];
        let (headers, body) = conn
            .query_one(PAYLOAD, &seq, |row| {
                Ok((row.get("headers")?, StoredBody::read(row)?))
            })
            .await
            .step(Self::STEP)?
            .unwrap_or_default();

        let mut deliveries = conn
            .query(DELIVERIES, &seq, delivery_row)
            .await
            .step(Self::STEP)?;
        let variants = conn
            .query(VARIANTS, &seq, variant_row)
            .await
            .step(Self::STEP)?;
        let attempts = conn
            .query(ATTEMPTS, &seq, attempt_row)
            .await
            .step(Self::STEP)?;
        restore_refusal(&mut deliveries, &attempts);
        let messages = of_event(conn, event.seq).await.step(Self::STEP)?;
        let sends = sends_of_event(conn, event.seq).await.step(Self::STEP)?;

        let show_entity = ShowEntity {
            entity: entity_of(&event),
        };
        let entity = match show_entity.run(conn).await {
            Ok(entity) => Some(entity),
            // The event has no entity, or no worker has processed it yet.
            Err(Error::NotFound { .. }) => None,
            Err(error) => return Err(error),
        };

        let notice = if event.event_type == NOTICE_TYPE {
            ReadNotice(event.seq).run(conn).await?
        } else {
            None
        };

        Ok(EventHistory {
            notice,
            event,
            headers,
            body_damaged: body.as_ref().is_some_and(StoredBody::is_damaged),
            body: body.and_then(StoredBody::intact),
            deliveries,
            variants,
            attempts,
            messages,
            sends,
            entity,
        })
    }
}

impl ShowEvent {
    async fn find(&self, conn: &mut Conn<'_>) -> Result<EventRow> {
        let seq = self
            .id
            .strip_prefix('#')
            .and_then(|number| number.parse::<i64>().ok());
        let mut found = match seq {
            Some(seq) => self.by_seqs(conn, &[seq]).await?,
            None => self.by_id(conn).await?,
        };
        if found.is_empty() && seq.is_none() {
            found = self.notices(conn).await?;
        }

        if found.len() > 1 {
            let matches: Vec<_> = found
                .iter()
                .map(|event| match &*event.scope {
                    "" => format!("#{} at {}", event.seq, event.source),
                    tenant => format!("#{} at {} of tenant {tenant}", event.seq, event.source),
                })
                .collect();
            let problem = format!(
                "{} matches {} events: {}; select one by its #number",
                self.id,
                found.len(),
                matches.join(", ")
            );
            return Err(Error::Conflict { problem });
        }
        fill_results(conn, &mut found).await?;
        found.pop().ok_or_else(|| Error::NotFound {
            what: "event",
            name: self.id.clone(),
        })
    }

    /// Finds the notices that announce an event which is not stored.
    async fn notices(&self, conn: &mut Conn<'_>) -> Result<Vec<EventRow>> {
        let source = self.source.as_deref();
        let mut seqs = notices::of_thin_event(conn, source, &self.id).await?;
        if seqs.is_empty() {
            seqs = notices::find_unfinished(conn, source, IdMatch::Whole(&self.id)).await?;
        }

        let mut found = self.by_seqs(conn, &seqs).await?;
        found.retain(|notice| notice.status != Status::Erased.code());
        Ok(found)
    }

    async fn by_seqs(&self, conn: &mut Conn<'_>, seqs: &[i64]) -> Result<Vec<EventRow>> {
        let mut found = Vec::new();
        for seq in seqs {
            let event = conn.query_one(BY_SEQ, &[(*seq).into()], event_row).await;
            found.extend(event.step(Self::STEP)?);
        }
        Ok(found)
    }

    async fn by_id(&self, conn: &mut Conn<'_>) -> Result<Vec<EventRow>> {
        let source = self.source.as_deref();
        let (first, last) = (&*self.id, &*self.id);
        let ids = IdRange {
            source,
            first,
            last,
        };
        if let Some(seqs) = ids::find(conn, &ids, MAX_ID_MATCHES).await? {
            return self.by_seqs(conn, &seqs).await;
        }
        let values = [Value::Text(&self.id), source.into(), source.into()];
        conn.query(BY_ID, &values, event_row).await.step(Self::STEP)
    }
}

fn entity_of(event: &EventRow) -> EntityKey {
    EntityKey {
        source: event.source.as_str().into(),
        scope: event.scope.clone(),
        entity_type: event.entity_type.clone(),
        entity_id: event.entity_id.clone(),
    }
}

fn delivery_row(row: &NamedRow<'_>) -> Result<DeliveryRow, DbError> {
    Ok(from_row!(row => DeliveryRow {
        received_at, outcome, reason, http_status,
        payload_hash: row
            .get::<Option<Vec<u8>>>("payload_hash")?
            .map(hex::encode)
            .unwrap_or_default(),
        signature_valid, remote_address, duration_us,
    }))
}

fn variant_row(row: &NamedRow<'_>) -> Result<VariantRow, DbError> {
    Ok(from_row!(row => VariantRow {
        id, event_id,
        payload_hash: row
            .get::<Option<Vec<u8>>>("payload_hash")?
            .map(hex::encode)
            .unwrap_or_default(),
        seen, first_at, last_at, decision, headers, body,
    }))
}

fn attempt_row(row: &NamedRow<'_>) -> Result<AttemptRow, DbError> {
    Ok(from_row!(row => AttemptRow {
        attempt, started_at, duration_us, status, reason, message,
        decisions: serde_json::from_str(&row.get::<String>("decisions")?).unwrap_or_default(),
    }))
}
