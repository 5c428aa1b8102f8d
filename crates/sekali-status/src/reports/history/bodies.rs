//! Reads events with their bodies, a limited amount at a time.

use std::collections::HashMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Kind, Select, ValueRows};
use sekali_db::{Conn, Transaction};
use sekali_engine::store::page_len;
use sekali_engine::store::payloads::StoredBody;

use super::{EventRow, events_by_seq};

/// An event with its headers and body.
#[derive(Clone, Debug)]
pub struct EventWithBody {
    /// The event's metadata and status.
    pub row: EventRow,
    /// The stored headers, as a JSON object.
    pub headers: String,
    /// The raw body, or `None` if it was pruned or erased, or is damaged.
    pub body: Option<Vec<u8>>,
    /// Whether the stored body differs from the one that arrived.
    pub body_damaged: bool,
}

/// Reads events in the given order until their bodies reach 16 MiB.
#[derive(Clone, Debug)]
pub struct ReadEvents {
    /// The events' sequence numbers.
    pub seqs: Vec<i64>,
}

const NUMBER: &[Kind] = &[Kind::Int];

static PAYLOADS: Select = Select::new(
    "p.headers, p.body, p.encoding, p.raw_bytes, i.payload_hash",
    "webhook_payloads p join webhook_inbox i on i.seq = p.seq",
    "p.seq = {0}",
    NUMBER,
);

impl Transaction for ReadEvents {
    /// The events, and how many entries of `seqs` were consumed.
    type Output = (Vec<EventWithBody>, usize);
    const STEP: &'static str = "read events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<(Vec<EventWithBody>, usize)> {
        if self.seqs.is_empty() {
            return Ok((Vec::new(), 0));
        }

        let consumed = page_len(conn, &self.seqs).await?;
        let rows: ValueRows<'_> = self.seqs[..consumed].iter().copied().collect();
        let events = events_by_seq(conn, &self.seqs[..consumed]).await?;
        let mut payloads: HashMap<i64, _> = conn
            .select_all(&PAYLOADS, &rows, |index, row| {
                Ok((
                    self.seqs[index],
                    (
                        row.get::<Option<String>>("headers")?,
                        StoredBody::read(row)?,
                    ),
                ))
            })
            .await
            .step(Self::STEP)?
            .into_iter()
            .collect();

        let event = |row: EventRow| {
            let (headers, body) = payloads.remove(&row.seq).unwrap_or_default();
            let headers = headers.unwrap_or_default();
            EventWithBody {
                body_damaged: body.as_ref().is_some_and(StoredBody::is_damaged)
                    || sekali_model::headers::decode(&headers).is_none(),
                headers,
                body: body.and_then(StoredBody::intact),
                row,
            }
        };
        Ok((events.into_iter().map(event).collect(), consumed))
    }
}
