//! Variants: different content under a known id, or known content under a new id.
//!
//! Variants are stored as evidence and never applied automatically.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Value};
use sekali_model::event::Delivery;
use sekali_model::limits::MAX_VARIANTS;
use serde::Serialize;

/// A variant: different content under a known event id, or known content under a new id.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VariantRow {
    /// The variant's id.
    pub id: i64,
    /// The event id that it arrived with.
    pub event_id: String,
    /// SHA-256 of its body, in hex.
    pub payload_hash: String,
    /// The number of times it was received.
    pub seen: i64,
    /// When it was first received, in milliseconds UTC.
    pub first_at: i64,
    /// When it was last received, in milliseconds UTC.
    pub last_at: i64,
    /// The operator's decision, if any: `accepted` or `dismissed`. It is `reconciled` if one of the
    /// two bodies came from the provider's API, and no review is needed.
    pub decision: Option<String>,
    /// Its stored headers, as a JSON object.
    pub headers: String,
    /// Its body.
    #[serde(skip)]
    pub body: Option<Vec<u8>>,
}

const LOCK: &str = "select 1 from webhook_inbox where seq = ? for update";

const SEEN_AGAIN: &str = "update webhook_variants set seen = seen + 1, last_at = ? \
    where inbox_seq = ? and payload_hash = ? and event_id = ?";

const COUNT: &str = "select count(*) from webhook_variants where inbox_seq = ?";

const INSERT: &str = "insert into webhook_variants (inbox_seq, event_id, payload_hash, seen, first_at, last_at, headers, \
    body, decision) values (?, ?, ?, 1, ?, ?, ?, ?, ?)";

/// Stores a delivery as a variant of event `seq`.
/// Without a `decision`, the variant waits for an operator's review.
///
/// A variant that is stored already is only counted. Once the event has [`MAX_VARIANTS`] variants,
/// a further one is recorded only by its delivery row.
///
/// Example: `evt_1` is stored with the body A. Then `evt_1` arrives twice with the body B.
/// The event keeps A, and has one variant with B and `seen = 2`.
pub(super) async fn store_variant(
    conn: &mut Conn<'_>,
    seq: i64,
    delivery: &Delivery,
    decision: Option<&str>,
) -> Result<()> {
    const STEP: &str = "store a variant";
    if !conn.is_local() {
        // Lock the event so that concurrent nodes neither store a variant twice nor exceed the
        // limit.
        conn.fetch_one(LOCK, &[seq.into()], |_| Ok(()))
            .await
            .step(STEP)?;
    }

    let event = &delivery.event;
    let received_at_ms = delivery.received_at;
    let hash = Value::Bytes(&event.payload_hash);
    let values = [
        received_at_ms.into(),
        seq.into(),
        hash,
        Value::Text(&event.event_id),
    ];
    let counted = conn
        .execute(SEEN_AGAIN, &values)
        .await
        .step("count a variant")?;
    if counted > 0 {
        return Ok(());
    }

    let count = conn
        .query_value::<i64>(COUNT, &[seq.into()])
        .await
        .step("count variants")?;
    if count.unwrap_or(0) >= MAX_VARIANTS {
        return Ok(());
    }

    let values = [
        seq.into(),
        Value::Text(&event.event_id),
        hash,
        received_at_ms.into(),
        received_at_ms.into(),
        Value::Text(&event.headers),
        Value::Bytes(&event.body),
        decision.into(),
    ];
    conn.execute(INSERT, &values).await.step(STEP).map(drop)
}
