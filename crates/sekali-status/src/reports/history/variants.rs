//! Variants that await an operator's decision.

use std::collections::BTreeMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, from_row};
use sekali_engine::store::VariantRow;
use serde::Serialize;

use super::EventHistory;

/// The SQL for whether the variant `v` repeats the signed content of its event `i` under another
/// key. The event ids may be equal, because the keys may differ only in the tenant.
macro_rules! is_repeat {
    () => {
        "case when v.event_id <> i.event_id or v.payload_hash = i.payload_hash then 1 else 0 end"
    };
}

impl EventHistory {
    /// Returns whether a variant repeats the event's signed content under another key, instead of
    /// changing its content.
    pub fn is_repeat(&self, variant: &VariantRow) -> bool {
        // Compare the bodies, because the hashes may be redacted.
        variant.event_id != self.event.event_id
            || (variant.body.is_some() && variant.body == self.body)
    }

    /// Describes how a variant differs from the event.
    pub fn variant_words(&self, variant: &VariantRow) -> &'static str {
        variant_words(self.is_repeat(variant))
    }
}

fn variant_words(is_repeat: bool) -> &'static str {
    if is_repeat {
        "repeated body, new id"
    } else {
        "same id, different content"
    }
}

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
    /// Whether it repeats the original's signed content under a new id.
    /// Otherwise it has the original's id and different content.
    pub is_repeat: bool,
}

impl OpenVariant {
    /// Describes how the variant differs from the original.
    pub fn words(&self) -> &'static str {
        variant_words(self.is_repeat)
    }
}

/// Lists the variants that await a decision, newest first.
#[derive(Clone, Copy, Debug)]
pub struct ListVariants {
    /// Only variants below this id, for pagination.
    pub before: Option<i64>,
    /// Maximum number of results.
    pub limit: i64,
}

const OPEN: &str = concat!(
    "select v.id, i.source, v.inbox_seq, v.event_id, v.seen, v.last_at, ",
    is_repeat!(),
    " as is_repeat \
    from (select id, inbox_seq, event_id, payload_hash, seen, last_at from webhook_variants where decision is null and id < ? \
        order by id desc limit ?) v \
    join webhook_inbox i on i.seq = v.inbox_seq order by v.id desc"
);

impl Transaction for ListVariants {
    type Output = Vec<OpenVariant>;
    const STEP: &'static str = "list variants";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<OpenVariant>> {
        let values = [self.before.unwrap_or(i64::MAX).into(), self.limit.into()];
        let open = conn.query(OPEN, &values, |row| {
            Ok(from_row!(row => OpenVariant {
                id, source,
                event_seq: row.get("inbox_seq")?,
                event_id, seen, last_at, is_repeat,
            }))
        });
        open.await.step(Self::STEP)
    }
}

/// Counts the repeats among the variants that [`AlertConditions`](crate::reports::AlertConditions)
/// counts, by source.
pub(crate) struct CountRepeats;

const REPEATS: &str = concat!(
    "select i.source, count(*) as total \
    from (select inbox_seq, event_id, payload_hash from webhook_variants where decision is null order by id desc limit 10000) v \
    join webhook_inbox i on i.seq = v.inbox_seq where ",
    is_repeat!(),
    " = 1 group by i.source"
);

impl Transaction for CountRepeats {
    type Output = BTreeMap<String, i64>;
    const STEP: &'static str = "count repeated bodies";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let counts = conn.query(REPEATS, &[], |row| {
            Ok((row.get("source")?, row.get("total")?))
        });
        Ok(counts.await.step(Self::STEP)?.into_iter().collect())
    }
}
