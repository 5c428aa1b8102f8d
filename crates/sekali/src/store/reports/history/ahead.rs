//! All events that match, from the oldest to the newest, for whoever does something about each of them.
//!
//! A list shows the newest and stops ([`super::list`]); this goes through the whole inbox, a bounded number of rows at a time.

use std::collections::{BTreeMap, HashMap};

use super::filter::EventFilter;
use super::{EventRow, event_columns, event_row, ids, times};
use crate::db::rows::{Kind, Rows, Select};
use crate::db::{Conn, Transaction};
use crate::model::error::{Result, StepContext as _};

/// How many rows are looked at in one step.
const ROWS: i64 = 5_000;
/// How many bytes of bodies are read at once, but for a single one that is longer.
pub(in crate::store) const MAX_BYTES: usize = 16 << 20;

/// Finds between which numbers the events are that can match: from the first and below the second.
#[derive(Clone, Debug)]
pub struct FindSpan {
    /// Which events.
    pub filter: EventFilter,
}

const END: &str = "select max(seq) from webhook_inbox";

impl Transaction for FindSpan {
    type Output = (i64, i64);
    const STEP: &'static str = "find where events begin and end";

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
        Ok((begin, end))
    }
}

/// Reads the numbers of the next events that match, in their order.
#[derive(Clone, Debug)]
pub struct NextEvents {
    /// Which events.
    pub filter: EventFilter,
    /// From this number on.
    pub from: i64,
    /// Below this number.
    pub below: i64,
    /// How many at most.
    pub limit: usize,
}

const HIGHEST: &str = "select seq from webhook_inbox where seq >= ? order by seq limit 1 offset ?";

impl Transaction for NextEvents {
    /// The numbers, and from which one it goes on: `below` at the end.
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
        let last_id = self.filter.id_prefix.as_deref().map(ids::last_with);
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

/// An event with what was received.
#[derive(Clone, Debug)]
pub struct StoredEvent {
    /// How it stands.
    pub row: EventRow,
    /// The headers that were kept, as a JSON object.
    pub headers: String,
    /// The body as it was received; `None` where it is not kept any more.
    pub body: Option<Vec<u8>>,
}

/// Reads events with their bodies, as many of the first as fit into the memory that is meant for that.
#[derive(Clone, Debug)]
pub struct ReadEvents {
    /// The events' numbers.
    pub seqs: Vec<i64>,
}

const NUMBER: &[Kind] = &[Kind::Int];

static EVENTS: Select = Select::new(event_columns!(), "webhook_inbox", "seq = {0}", NUMBER);
static PAYLOADS: Select = Select::new("headers, body", "webhook_payloads", "seq = {0}", NUMBER);
static LENGTHS: Select = Select::new("length(body)", "webhook_payloads", "seq = {0}", NUMBER);

impl Transaction for ReadEvents {
    /// The events, and how many of the numbers were looked at.
    type Output = (Vec<StoredEvent>, usize);
    const STEP: &'static str = "read events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<(Vec<StoredEvent>, usize)> {
        if self.seqs.is_empty() {
            return Ok((Vec::new(), 0));
        }
        let looked_at = self.fitting(conn).await?;
        let rows: Rows<'_> = self.seqs[..looked_at].iter().copied().collect();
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
        Ok((events.into_iter().map(event).collect(), looked_at))
    }
}

impl ReadEvents {
    /// Says how many of the first events fit.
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
