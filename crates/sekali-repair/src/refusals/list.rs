//! Lists refused deliveries, and the requests that were kept.

use std::collections::HashMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value, from_row};
use sekali_sources::Sources;
use sekali_status::reports::{FindRejected, ListRejected, RejectedRow};
use serde::Serialize;

use super::subjects_of;

/// The most deliveries that one page scans, refused or not.
const SCAN_LEN: i64 = 20_000;

/// A delivery that stored no event.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RefusedRow {
    /// Its number among all deliveries.
    pub id: i64,
    /// The source's stable id.
    pub source: String,
    /// When it arrived, in milliseconds UTC.
    pub received_at: i64,
    /// The outcome's code.
    pub outcome: String,
    /// The reason's code.
    pub reason: Option<String>,
    /// The status that it was answered with.
    pub http_status: i64,
    /// The sender's address.
    pub remote_address: Option<String>,
    /// The number of the event with its body, if that was admitted or sent again soon afterwards.
    pub event_seq: Option<i64>,
    #[serde(skip)]
    payload_hash: Option<Vec<u8>>,
}

/// Lists refused deliveries, newest first.
#[derive(Clone, Debug)]
pub struct ListRefused {
    /// Only deliveries of this source.
    pub source: Option<String>,
    /// Only deliveries below this number.
    pub before: Option<i64>,
    /// The maximum number of results.
    pub limit: i64,
}

impl Transaction for ListRefused {
    /// The rows, and `before` for the next page if there are older deliveries.
    type Output = (Vec<RefusedRow>, Option<i64>);
    const STEP: &'static str = "list refused deliveries";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const LOWEST: &str =
            "select id from webhook_deliveries where id < ? order by id desc limit 1 offset ?";
        // `coalesce` keeps the planner from reading every refusal through the index on `inbox_seq`.
        const REFUSED: &str = "select id, source, received_at, outcome, reason, http_status, remote_address, payload_hash \
            from webhook_deliveries where id >= ? and id < ? and coalesce(inbox_seq, 0) = 0 and (? is null or source = ?) order by id desc limit ?";

        let before = self.before.unwrap_or(i64::MAX);
        let source = self.source.as_deref();
        let lowest = conn
            .query_value::<i64>(LOWEST, &[before.into(), SCAN_LEN.into()])
            .await
            .step(Self::STEP)?;

        let values = [
            lowest.unwrap_or(0).into(),
            before.into(),
            source.into(),
            source.into(),
            self.limit.into(),
        ];
        let mut rows = conn
            .query(REFUSED, &values, |row| {
                Ok(from_row!(row => RefusedRow {
                    id, source, received_at, outcome, reason, http_status, remote_address, payload_hash,
                    event_seq: None,
                }))
            })
            .await
            .step(Self::STEP)?;
        find_events(conn, &mut rows).await?;

        // A full page continues after its last row. Any other continues where the scan stopped.
        let next = match rows.last() {
            Some(last) if rows.len() as i64 == self.limit => Some(last.id),
            _ => lowest,
        };
        Ok((rows, next))
    }
}

/// Sets the event of each delivery whose body was stored within the next [`SCAN_LEN`] deliveries,
/// or within the newest. Those have the provider's first retries, and what was just admitted.
async fn find_events(conn: &mut Conn<'_>, rows: &mut [RefusedRow]) -> Result<()> {
    const STEP: &str = ListRefused::STEP;
    const LAST: &str = "select id from webhook_deliveries order by id desc limit 1";
    let hashes = Vec::from_iter(rows.iter().filter_map(|row| row.payload_hash.clone()));
    let (Some(newest), Some(oldest), false) = (rows.first(), rows.last(), hashes.is_empty()) else {
        return Ok(());
    };

    let sql = format!(
        "select source, payload_hash, inbox_seq from webhook_deliveries where id > ? and id <= ? \
         and coalesce(inbox_seq, 0) > 0 and payload_hash in ({})",
        vec!["?"; hashes.len()].join(", ")
    );
    let last: i64 = conn.query_value(LAST, &[]).await.step(STEP)?.unwrap_or(0);
    let next_end = newest.id + SCAN_LEN;
    let mut events = HashMap::<(String, Vec<u8>), i64>::new();
    for (after, end) in [(oldest.id, next_end), (next_end.max(last - SCAN_LEN), last)] {
        let mut values = vec![Value::Int(after), Value::Int(end)];
        values.extend(hashes.iter().map(|hash| Value::Bytes(hash)));
        let found = conn.query(&sql, &values, |row| {
            let key = (row.get("source")?, row.get("payload_hash")?);
            Ok((key, row.get("inbox_seq")?))
        });
        events.extend(found.await.step(STEP)?);
    }

    for row in rows {
        let key = row
            .payload_hash
            .take()
            .map(|hash| (row.source.clone(), hash));
        row.event_seq = key.and_then(|key| events.get(&key).copied());
    }
    Ok(())
}

/// Lists the newest kept requests below `before`, each with the id and type of its first event.
pub async fn list_kept(
    store: &Store,
    sources: &Sources,
    source: Option<String>,
    before: Option<i64>,
    limit: i64,
) -> Result<Vec<RejectedRow>> {
    // Listing all of them is cheap, because `keep_rejected` limits their number.
    let all = ListRejected {
        source,
        limit: i64::MAX,
    };
    let mut rows = store.read(all).await?;
    rows.retain(|row| before.is_none_or(|before| row.id < before));
    rows.truncate(usize::try_from(limit).unwrap_or(0));

    for row in &mut rows {
        let kept = store.read(FindRejected { id: row.id }).await?;
        let subjects = sources.get(&row.source).zip(kept);
        let subjects = subjects.and_then(|(source, kept)| subjects_of(source, &kept));
        if let Some(first) = subjects.into_iter().flatten().next() {
            row.event_id = Some(first.event_id);
            row.event_type = Some(first.event_type);
        }
    }
    Ok(rows)
}
