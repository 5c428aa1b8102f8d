//! Finds the events that match a filter, oldest first, for bulk operations such as replay and
//! export.
//!
//! It covers the whole inbox. Each step reads a limited number of rows.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};

pub mod candidates;
mod filter;
pub mod ids;
pub mod times;

pub use filter::{EventFilter, WhereClause};

/// The number of rows scanned per step.
const ROWS_PER_STEP: i64 = 5_000;

/// Finds the half-open range of sequence numbers in which events can match a filter.
#[derive(Clone, Debug)]
pub struct FindSpan {
    /// Selects the events.
    pub filter: EventFilter,
}

const LAST_SEQ: &str = "select max(seq) from webhook_inbox";

impl Transaction for FindSpan {
    type Output = (i64, i64);
    const STEP: &'static str = "find the range of matching events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<(i64, i64)> {
        let last_seq = conn
            .query_value::<Option<i64>>(LAST_SEQ, &[])
            .await
            .step(Self::STEP)?;
        let mut begin = 0;
        let mut end = last_seq.flatten().unwrap_or(0) + 1;

        if let Some(since_ms) = self.filter.since_ms {
            begin = times::first_since(conn, since_ms).await?;
        }
        if let Some(until_ms) = self.filter.until_ms {
            end = end.min(times::first_after(conn, until_ms).await?);
        }

        // A new or small source may begin late in a large inbox.
        // If it has few events, the range starts at the first of them.
        let of_source = EventFilter {
            source: self.filter.source.clone(),
            ..EventFilter::default()
        };
        if let Some(events) = candidates::find(conn, &of_source, end).await? {
            let first_seq = events.seqs.last().copied().unwrap_or(end);
            begin = begin.max(first_seq);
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

/// Finds the `seq` that lies a given number of rows ahead.
/// The numbers have gaps, so it cannot be computed.
const END_OF_STEP: &str =
    "select seq from webhook_inbox where seq >= ? order by seq limit 1 offset ?";

impl Transaction for NextEvents {
    /// The sequence numbers, and the next value for `from`.
    /// That value equals `below` when the scan is complete.
    type Output = (Vec<i64>, i64);
    const STEP: &'static str = "find the next events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<(Vec<i64>, i64)> {
        let step = [self.from.into(), ROWS_PER_STEP.into()];
        let end = conn
            .query_value::<i64>(END_OF_STEP, &step)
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
            .query_column::<i64>(&sql, &values)
            .await
            .step(Self::STEP)?;

        // If the limit cut the result short, the next step continues right after the last match.
        let next = match found.last() {
            Some(last) if found.len() >= self.limit => last + 1,
            _ => end,
        };
        Ok((found, next))
    }
}
