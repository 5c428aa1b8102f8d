//! Scans all matching events, oldest first, for bulk operations such as replay and export.
//!
//! Unlike [`super::list`], this covers the whole inbox. Each step reads a limited number of rows.

use std::collections::{BTreeMap, HashMap};

use super::filter::EventFilter;
use super::{EventRow, candidates, event_columns, event_row, ids, times};
use crate::db::rows::{Kind, Rows, Select};
use crate::db::{Conn, Transaction};
use crate::model::error::{Result, StepContext as _};

/// The number of rows scanned per step.
const ROWS: i64 = 5_000;
/// A batch ends once its bodies reach this size. The last body may exceed the limit.
pub(in crate::store) const MAX_BYTES: usize = 16 << 20;

/// Finds the half-open range of sequence numbers in which events can match a filter.
#[derive(Clone, Debug)]
pub struct FindSpan {
    /// Selects the events.
    pub filter: EventFilter,
}

const END: &str = "select max(seq) from webhook_inbox";

impl Transaction for FindSpan {
    type Output = (i64, i64);
    const STEP: &'static str = "find the range of matching events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<(i64, i64)> {
        let mut end = conn
            .fetch_one(END, &[], |row| row.opt_int(0))
            .await
            .step(Self::STEP)?
            .flatten()
            .unwrap_or(0)
            + 1;
        let mut begin = 0;
        if let Some(since_ms) = self.filter.since_ms {
            begin = times::first_since(conn, since_ms).await?;
        }
        if let Some(until_ms) = self.filter.until_ms {
            end = end.min(times::first_after(conn, until_ms).await?);
        }
        // A new or small source may begin late in a large inbox.
        let of_source = EventFilter {
            source: self.filter.source.clone(),
            ..EventFilter::default()
        };
        if let Some(all) = candidates::find(conn, &of_source, end).await? {
            begin = begin.max(all.seqs.last().copied().unwrap_or(end));
        }
        Ok((begin, end))
    }
}

/// Reads the sequence numbers of the next matching events, in ascending order.
#[derive(Clone, Debug)]
pub struct NextEvents {
    /// Selects the events.
    pub filter: EventFilter,
    /// The first sequence number to scan.
    pub from: i64,
    /// The end of the range (exclusive).
    pub below: i64,
    /// Maximum number of results.
    pub limit: usize,
}

const HIGHEST: &str = "select seq from webhook_inbox where seq >= ? order by seq limit 1 offset ?";

impl Transaction for NextEvents {
    /// The sequence numbers, and the next value for `from`. That value equals `below` when the scan is complete.
    type Output = (Vec<i64>, i64);
    const STEP: &'static str = "find the next events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<(Vec<i64>, i64)> {
        let from = [self.from.into(), ROWS.into()];
        let end = conn
            .fetch_one(HIGHEST, &from, |row| row.int(0))
            .await
            .step(Self::STEP)?
            .unwrap_or(i64::MAX)
            .min(self.below);
        let last_id = self
            .filter
            .id_prefix
            .as_deref()
            .map(ids::prefix_upper_bound);
        let condition = self.filter.condition(last_id.as_deref());
        let sql = format!(
            "select seq from webhook_inbox where seq >= ? and seq < ?{} order by seq limit ?",
            condition.sql
        );
        let limit = i64::try_from(self.limit).unwrap_or(i64::MAX);
        let between = [self.from.into(), end.into()];
        let values = [&between, &*condition.values, &[limit.into()]].concat();
        let found = conn
            .fetch(&sql, &values, |row| row.int(0))
            .await
            .step(Self::STEP)?;
        let next = match found.last() {
            Some(last) if found.len() >= self.limit => last + 1,
            _ => end,
        };
        Ok((found, next))
    }
}

/// An event with its headers and body.
#[derive(Clone, Debug)]
pub struct StoredEvent {
    /// The event's metadata and status.
    pub row: EventRow,
    /// The stored headers, as a JSON object.
    pub headers: String,
    /// The raw body, or `None` if it was pruned or erased.
    pub body: Option<Vec<u8>>,
}

/// Reads events in the given order until their bodies reach 16 MiB.
#[derive(Clone, Debug)]
pub struct ReadEvents {
    /// The events' sequence numbers.
    pub seqs: Vec<i64>,
}

const NUMBER: &[Kind] = &[Kind::Int];

static EVENTS: Select = Select::new(event_columns!(), "webhook_inbox", "seq = {0}", NUMBER);
static PAYLOADS: Select = Select::new("headers, body", "webhook_payloads", "seq = {0}", NUMBER);
static LENGTHS: Select = Select::new("length(body)", "webhook_payloads", "seq = {0}", NUMBER);

impl Transaction for ReadEvents {
    /// The events, and how many entries of `seqs` were consumed.
    type Output = (Vec<StoredEvent>, usize);
    const STEP: &'static str = "read events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<(Vec<StoredEvent>, usize)> {
        if self.seqs.is_empty() {
            return Ok((Vec::new(), 0));
        }
        let consumed = self.fitting(conn).await?;
        let rows: Rows<'_> = self.seqs[..consumed].iter().copied().collect();
        let events: BTreeMap<usize, EventRow> = conn
            .select_all(&EVENTS, &rows, |index, row| Ok((index, event_row(row)?)))
            .await
            .step(Self::STEP)?
            .into_iter()
            .collect();
        let mut payloads: HashMap<usize, _> = conn
            .select_all(&PAYLOADS, &rows, |index, row| {
                Ok((index, (row.opt_text(0)?, row.opt_bytes(1)?)))
            })
            .await
            .step(Self::STEP)?
            .into_iter()
            .collect();
        let event = |(index, row)| {
            let (headers, body) = payloads.remove(&index).unwrap_or_default();
            StoredEvent {
                headers: headers.unwrap_or_default(),
                body,
                row,
            }
        };
        Ok((events.into_iter().map(event).collect(), consumed))
    }
}

impl ReadEvents {
    /// Returns how many leading events fit in one batch.
    async fn fitting(&self, conn: &mut Conn<'_>) -> Result<usize> {
        let rows: Rows<'_> = self.seqs.iter().copied().collect();
        let lengths: HashMap<usize, Option<i64>> = conn
            .select_all(&LENGTHS, &rows, |index, row| Ok((index, row.opt_int(0)?)))
            .await
            .step(Self::STEP)?
            .into_iter()
            .collect();
        let mut bytes = 0;
        let fits = |index: &usize| {
            let fits = bytes < MAX_BYTES;
            let len = lengths.get(index).copied().flatten().unwrap_or(0);
            bytes += usize::try_from(len).unwrap_or(0);
            fits
        };
        Ok((0..self.seqs.len()).take_while(fits).count())
    }
}
