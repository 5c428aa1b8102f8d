//! Event counts by status. Only the newest events are counted, to limit the cost.

use std::collections::BTreeMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};

/// How many of the newest events are counted.
const COUNTED: i64 = 10_000;

const COUNTS: &str = "select processing_status, count(*) as total \
    from (select processing_status from webhook_inbox where seq > 0 order by seq desc limit ?) newest \
    group by processing_status";

/// Counts the newest events by status.
#[derive(Clone, Copy, Debug)]
pub struct CountStatuses;

/// How many of the newest events have each status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusCounts {
    /// Counts by status code. Statuses without events are omitted.
    pub counts: BTreeMap<String, i64>,
    /// Whether there are older events that were not counted.
    pub is_cut: bool,
}

impl StatusCounts {
    /// Returns how many events were counted.
    pub fn total(&self) -> i64 {
        self.counts.values().sum()
    }
}

impl Transaction for CountStatuses {
    type Output = StatusCounts;
    const STEP: &'static str = "count events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<StatusCounts> {
        let counted = [COUNTED.into()];
        let counts = conn
            .query(COUNTS, &counted, |row| {
                Ok((
                    row.get::<String>("processing_status")?,
                    row.get::<i64>("total")?,
                ))
            })
            .await
            .step(Self::STEP)?
            .into_iter()
            .collect();
        let mut counted = StatusCounts {
            counts,
            is_cut: false,
        };
        counted.is_cut = counted.total() == COUNTED;
        Ok(counted)
    }
}
