//! Variants that await an operator's decision.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use serde::Serialize;

/// A variant that has been neither accepted nor dismissed.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpenVariant {
    /// The variant's id.
    pub id: i64,
    /// The source's stable id.
    pub source: String,
    /// The sequence number of the original event.
    pub event_seq: i64,
    /// The event id that it arrived with.
    pub event_id: String,
    /// The number of times it was received.
    pub seen: i64,
    /// When it was last received, in milliseconds UTC.
    pub last_at: i64,
}

/// Lists the variants that await a decision, newest first.
#[derive(Clone, Copy, Debug)]
pub struct ListVariants {
    /// Only variants below this id, for pagination.
    pub before: Option<i64>,
    /// Maximum number of results.
    pub limit: i64,
}

const OPEN: &str = "select v.id, i.source, v.inbox_seq, v.event_id, v.seen, v.last_at \
    from (select id, inbox_seq, event_id, seen, last_at from webhook_variants where decision is null and id < ? \
        order by id desc limit ?) v \
    join webhook_inbox i on i.seq = v.inbox_seq order by v.id desc";

impl Transaction for ListVariants {
    type Output = Vec<OpenVariant>;
    const STEP: &'static str = "list variants";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<OpenVariant>> {
        let values = [self.before.unwrap_or(i64::MAX).into(), self.limit.into()];
        let open = conn.query(OPEN, &values, |row| {
            Ok(OpenVariant {
                id: row.get("id")?,
                source: row.get("source")?,
                event_seq: row.get("inbox_seq")?,
                event_id: row.get("event_id")?,
                seen: row.get("seen")?,
                last_at: row.get("last_at")?,
            })
        });
        open.await.step(Self::STEP)
    }
}
