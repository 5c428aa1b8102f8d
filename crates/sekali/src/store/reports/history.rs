//! What can be asked about the past: lists, the whole story of an event, an entity and its gaps.

use serde::Serialize;

use crate::db::Row;
use crate::model::error::DbError;
use crate::model::limits::NEVER_MS;

mod ahead;
mod counts;
mod entity;
mod few;
mod filter;
mod gaps;
mod ids;
mod kinds;
mod latest;
mod list;
mod story;
mod times;
mod variants;

pub(in crate::store) use ahead::MAX_BYTES;
pub use ahead::{FindSpan, NextEvents, ReadEvents, StoredEvent};
pub use counts::{CountStatuses, StatusCounts};
pub use entity::{EntityHistory, GapRow, ShowEntity};
pub use filter::EventFilter;
pub use gaps::{ListGaps, WaitingEntity};
pub use kinds::{EntityRow, EntityTypes, FindEntity, ListEntities};
pub use latest::{Latest, ReadLatest};
pub use list::{EventPage, ListEvents};
pub use story::{AttemptRow, DeliveryRow, ShowEvent, Story, VariantRow};
pub use variants::{ListVariants, OpenVariant};

/// An event as it stands in the inbox.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EventRow {
    /// Its number in the inbox.
    pub seq: i64,
    /// The source's stable id.
    pub source: String,
    /// The tenant.
    pub scope: String,
    /// The sender's id.
    pub event_id: String,
    /// Its type.
    pub event_type: String,
    /// The kind of entity.
    pub entity_type: String,
    /// The entity's id.
    pub entity_id: String,
    /// The version it claims.
    pub source_version: Option<i64>,
    /// When it happened, in nanoseconds UTC.
    pub occurred_at: Option<i64>,
    /// Where its content comes from.
    pub source_url: Option<String>,
    /// The sender's hash of the content.
    pub content_hash: Option<String>,
    /// Who produced it.
    pub producer: Option<String>,
    /// SHA-256 of its body, in hex.
    pub payload_hash: String,
    /// Whether its signature was checked; `None` on an unsigned source.
    pub signature_valid: Option<bool>,
    /// When it was received, in milliseconds UTC.
    pub received_at: i64,
    /// When it was finished, in milliseconds UTC.
    pub processed_at: Option<i64>,
    /// Where it stands.
    pub status: String,
    /// Why.
    pub reason: Option<String>,
    /// The last error.
    pub error_message: Option<String>,
    /// How many attempts were made.
    pub attempts: i64,
    /// When it is looked at again, in milliseconds UTC.
    pub next_attempt_at: Option<i64>,
}

macro_rules! event_columns {
    () => {
        "seq, source, scope, event_id, event_type, entity_type, entity_id, source_version, occurred_at, source_url, \
         content_hash, producer, payload_hash, signature_valid, received_at, processed_at, processing_status, \
         status_reason, error_message, attempts, next_attempt_at"
    };
}
use event_columns;

fn event_row(row: &Row<'_>) -> Result<EventRow, DbError> {
    Ok(EventRow {
        seq: row.int(0)?,
        source: row.text(1)?,
        scope: row.text(2)?,
        event_id: row.text(3)?,
        event_type: row.text(4)?,
        entity_type: row.text(5)?,
        entity_id: row.text(6)?,
        source_version: row.opt_int(7)?,
        occurred_at: row.opt_int(8)?,
        source_url: row.opt_text(9)?,
        content_hash: row.opt_text(10)?,
        producer: row.opt_text(11)?,
        payload_hash: row.opt_bytes(12)?.map(hex::encode).unwrap_or_default(),
        signature_valid: row.opt_int(13)?.map(|valid| valid != 0),
        received_at: row.int(14)?,
        processed_at: row.opt_int(15)?,
        status: row.text(16)?,
        reason: row.opt_text(17)?,
        error_message: row.opt_text(18)?,
        attempts: row.int(19)?,
        next_attempt_at: row.opt_int(20)?.filter(|at| *at < NEVER_MS),
    })
}
