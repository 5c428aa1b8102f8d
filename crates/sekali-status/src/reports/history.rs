//! History queries: event lists, the full history of an event, and entities with their version
//! gaps.

use sekali_db::NamedRow;
use sekali_db::error::DbError;
use sekali_engine::store::details;
use sekali_model::facts::EventOrigin;
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::{Detail, Reason, Status};
use serde::Serialize;

use super::results::EventResult;

mod bodies;
mod cause;
mod changed_entities;
mod counts;
mod entity;
mod entity_list;
mod entity_page;
mod event;
mod failures;
mod gaps;
mod latest;
mod lengths;
mod list;
mod notices;
mod retryable;
mod search;
mod variants;

pub use bodies::{EventWithBody, ReadEvents};
pub use changed_entities::ChangedEntities;
pub use counts::{CountStatuses, StatusCounts};
pub use entity::{EntityHistory, GapRow, ShowEntity};
pub use entity_list::{EntityRow, EntityTypes, FindEntity, ListEntities};
pub use entity_page::{EntityPage, ReadEntityPage};
pub(crate) use entity_page::{ReadOrigins, events_by_seq};
pub use event::{AttemptRow, DeliveryRow, EventHistory, ShowEvent};
pub use failures::{FailedEvent, FailedPart, FailureGroup, GroupFailures};
pub use gaps::{ListGaps, ListGapsAfter, WaitingEntity};
pub use latest::{Latest, ReadLatest};
pub use lengths::{CountLists, CountedList, ListLength};
pub use list::{EventPage, FindEvents, ListEvents};
pub(crate) use notices::CountUnfetched;
pub use notices::ReadNotice;
pub use retryable::{CountRetryable, NextRetryable, RetryBounds, Retryable};
pub use search::{IdMatches, SearchIds};
pub(crate) use variants::CountRepeats;
pub use variants::{ListVariants, OpenVariant};

/// An event in the inbox.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EventRow {
    /// The event's sequence number in the inbox.
    pub seq: i64,
    /// The source's stable id.
    pub source: String,
    /// The tenant.
    pub scope: String,
    /// The id that the sender gave the event.
    pub event_id: String,
    /// The event type.
    pub event_type: String,
    /// The entity type.
    pub entity_type: String,
    /// The entity's id.
    pub entity_id: String,
    /// The entity version stated in the event.
    pub source_version: Option<i64>,
    /// When it happened, in nanoseconds UTC.
    pub occurred_at: Option<i64>,
    /// The URL that its content comes from.
    pub source_url: Option<String>,
    /// The sender's hash of the content.
    pub content_hash: Option<String>,
    /// The producer named in the event.
    pub producer: Option<String>,
    /// SHA-256 of its body, in hex.
    pub payload_hash: String,
    /// Whether its signature was verified.
    /// Not set for an unsigned source, and false if its origin is not a webhook.
    pub signature_valid: Option<bool>,
    /// When it was received, in milliseconds UTC.
    pub received_at: i64,
    /// When it was finished, in milliseconds UTC.
    pub processed_at: Option<i64>,
    /// The processing status.
    pub status: String,
    /// The reason code for the status.
    pub reason: Option<String>,
    /// A more precise code than the reason, if there is one. Later releases add codes.
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub status_detail: Option<Detail>,
    /// The last error.
    pub error_message: Option<String>,
    /// How many attempts were made.
    pub attempts: i64,
    /// When the next attempt is due, in milliseconds UTC.
    pub next_attempt_at: Option<i64>,
    /// How it entered the inbox: `webhook`, `reconciled` or `imported`.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub origin: EventOrigin,
    /// When it happened, in milliseconds UTC. JavaScript cannot hold `occurred_at` exactly.
    pub occurred_at_ms: Option<i64>,
    /// What became of it in the end.
    #[serde(flatten)]
    pub result: EventResult,
}

impl EventRow {
    /// Returns the explanation of the event's detail code, or else of its reason code.
    pub fn explanation(&self) -> Option<&'static str> {
        if let Some(detail) = self.status_detail {
            return Some(detail.sentence());
        }
        match Reason::from_code(self.reason.as_deref()?)? {
            // An event from the wrong environment has this reason too, although an effect may match
            // its type. Its message says why it was ignored.
            Reason::NoEffect if self.error_message.is_some() => None,
            reason => Some(reason.sentence()),
        }
    }

    /// Returns whether the application that the event is forwarded to has refused it permanently.
    pub fn is_refused(&self) -> bool {
        self.status == Status::Processed.code()
            && self.reason.as_deref() == Some(Reason::MessageRefused.code())
    }

    /// Formats the reason code and the detail code, as in `constraint (wait_timed_out)`.
    pub fn codes(&self) -> Option<String> {
        match (&self.reason, self.status_detail) {
            (Some(reason), Some(detail)) => Some(format!("{reason} ({detail})")),
            (None, Some(detail)) => Some(format!("({detail})")),
            (reason, None) => reason.clone(),
        }
    }
}

macro_rules! event_columns {
    () => {
        "seq, source, scope, event_id, event_type, entity_type, entity_id, source_version, occurred_at, source_url, \
         content_hash, producer, payload_hash, signature_valid, received_at, processed_at, processing_status, \
         status_reason, status_detail, status_detail_at, error_message, attempts, next_attempt_at, origin"
    };
}
use event_columns;

/// Reads an event without its result, which `fill_results` sets.
fn event_row(row: &NamedRow<'_>) -> Result<EventRow, DbError> {
    let occurred_at: Option<i64> = row.get("occurred_at")?;
    let payload_hash = row
        .get::<Option<Vec<u8>>>("payload_hash")?
        .unwrap_or_default();
    let signature_valid = row.get("signature_valid")?;

    Ok(EventRow {
        seq: row.get("seq")?,
        source: row.get("source")?,
        scope: row.get("scope")?,
        event_id: row.get("event_id")?,
        event_type: row.get("event_type")?,
        entity_type: row.get("entity_type")?,
        entity_id: row.get("entity_id")?,
        source_version: row.get("source_version")?,
        occurred_at,
        source_url: row.get("source_url")?,
        content_hash: row.get("content_hash")?,
        producer: row.get("producer")?,
        payload_hash: hex::encode(&payload_hash),
        signature_valid,
        received_at: row.get("received_at")?,
        processed_at: row.get("processed_at")?,
        status: row.get("processing_status")?,
        reason: row.get("status_reason")?,
        status_detail: details::of_event(row)?,
        error_message: row.get("error_message")?,
        attempts: row.get("attempts")?,
        next_attempt_at: row
            .get::<Option<i64>>("next_attempt_at")?
            .filter(|at| *at < NEVER_MS),
        origin: row
            .get::<Option<EventOrigin>>("origin")?
            .unwrap_or_default(),
        occurred_at_ms: occurred_at.map(|at| at.div_euclid(1_000_000)),
        result: EventResult::default(),
    })
}
