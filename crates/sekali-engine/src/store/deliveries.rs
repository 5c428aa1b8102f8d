//! Delivery rows, one per request.
//!
//! Rows for rejected deliveries are limited so that forged traffic cannot fill the disk.
//! Beyond the limit, rejections are only counted by source, outcome and minute.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_model::event::{Delivery, Receipt, Rejected};
use sekali_model::reason::{Outcome, Reason};

static DELIVERIES: Insert = Insert::new(
    "webhook_deliveries",
    &[
        ("received_at", Kind::Int),
        ("source", Kind::Key),
        ("inbox_seq", Kind::Int),
        ("outcome", Kind::Key),
        ("reason", Kind::Key),
        ("http_status", Kind::Int),
        ("payload_hash", Kind::Bytes),
        ("signature_valid", Kind::Int),
        ("remote_address", Kind::Text),
        ("duration_us", Kind::Int),
    ],
    OnConflict::Fail,
);

/// Builds the insert for admitted deliveries.
pub(super) fn record<'d>(
    admitted: impl ExactSizeIterator<Item = (&'d Delivery, &'d Receipt)>,
) -> BulkWrite<'d> {
    let mut rows = ValueRows::with_capacity(10, admitted.len());
    for (delivery, receipt) in admitted {
        let duration_us = i64::try_from(delivery.started.elapsed().as_micros()).unwrap_or(i64::MAX);
        // An unusable event is stored, although its sender may be told that it is malformed.
        let is_refused = delivery.event.refusal.is_some() && receipt.outcome != Outcome::Timestamp;
        let answered = if is_refused {
            Outcome::Malformed
        } else {
            receipt.outcome
        };
        let status = match &receipt.stored {
            Some(stored_answer) => stored_answer.status,
            None => delivery.source.answers.status(answered),
        };
        let signature_valid = if delivery.event.is_signed {
            Some(1_i64)
        } else {
            None
        };

        rows.push([
            delivery.received_at.into(),
            Value::Text(&delivery.source.id),
            receipt.seq.into(),
            Value::Text(receipt.outcome.code()),
            receipt.reason.map(Reason::code).into(),
            i64::from(status).into(),
            Value::Bytes(&delivery.event.payload_hash),
            signature_valid.into(),
            delivery.remote_address.as_deref().into(),
            duration_us.into(),
        ]);
    }
    BulkWrite::insert(&DELIVERIES, rows)
}

/// Records rejected deliveries after they have been answered.
pub(crate) struct WriteRejected {
    /// Rejections within the limit, which get a row each.
    pub(crate) rows: Vec<Rejected>,
    /// Rejections beyond the limit, as `(minute, source, outcome, count)`.
    pub(crate) counted: Vec<(i64, std::sync::Arc<str>, Outcome, i64)>,
}

static COUNTS: Insert = Insert::new(
    "webhook_rejections",
    &[
        ("minute", Kind::Int),
        ("source", Kind::Key),
        ("outcome", Kind::Key),
        ("count", Kind::Int),
    ],
    OnConflict::Add {
        key: "minute, source, outcome",
        column: "count",
    },
);

impl Transaction for WriteRejected {
    type Output = ();
    const STEP: &'static str = "record rejected deliveries";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let mut rows = ValueRows::with_capacity(10, self.rows.len());
        for row in &self.rows {
            rows.push([
                row.received_at.into(),
                Value::Text(&row.source),
                Value::Null(Kind::Int),
                Value::Text(row.outcome.code()),
                Value::Text(row.reason.code()),
                i64::from(row.http_status).into(),
                row.payload_hash.as_ref().map(|hash| &hash[..]).into(),
                row.signature_valid.map(i64::from).into(),
                row.remote_address.as_deref().into(),
                row.duration_us.into(),
            ]);
        }
        conn.change(BulkWrite::insert(&DELIVERIES, rows))
            .await
            .step(Self::STEP)?;

        // One statement per count. Two counts may share a key, and an upsert can change a row only
        // once.
        for (minute, source, outcome, count) in &self.counted {
            let mut row = ValueRows::with_capacity(4, 1);
            row.push([
                (*minute).into(),
                Value::Text(source),
                Value::Text(outcome.code()),
                (*count).into(),
            ]);
            conn.change(BulkWrite::insert(&COUNTS, row))
                .await
                .step(Self::STEP)?;
        }
        Ok(())
    }
}

/// The SQL for whether the row `d` of `webhook_deliveries` records a request.
///
/// An imported object or a filled-in event has such a row too. A request nearly always has a
/// signature, which spares the look at its event. An address proves less, since the row that stores
/// a filled-in event has that of the API.
#[macro_export]
macro_rules! is_request {
    () => {
        "(d.signature_valid is not null or (d.remote_address is not null and d.outcome <> 'accepted') \
         or (select i.origin from webhook_inbox i where i.seq = d.inbox_seq) is null)"
    };
}
