//! Alert conditions other than those that [`ReadDepth`](crate::reports::ReadDepth) reports.

use std::collections::BTreeMap;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_model::limits::NEVER_MS;

/// One kind of problem at a source or destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlertCondition {
    /// The number of affected items.
    pub count: i64,
    /// The time of the latest item, in milliseconds UTC.
    pub latest_at: i64,
}

/// The active alert conditions. Sources and destinations without any are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlertConditions {
    /// Messages that wait after repeated failures to reach their destination, by destination.
    pub unreachable: BTreeMap<String, AlertCondition>,
    /// Variants that await a decision, by source. Only the newest 10,000 are counted.
    pub variants: BTreeMap<String, AlertCondition>,
}

/// Reads the active alert conditions.
#[derive(Clone, Copy, Debug)]
pub struct ReadAlertConditions;

/// The threshold of 5 matches the consecutive failures after which the relay pauses a destination.
/// A message whose retry is in flight still counts as waiting.
const UNREACHABLE: &str = "select destination as subject, count(*) as total, max(created_at) as latest_at \
    from webhook_outbox \
    where next_attempt_at < ? and status_reason = 'destination_unavailable' \
    group by destination having sum(attempts) >= 5";

const VARIANTS: &str = "select i.source as subject, count(*) as total, max(v.last_at) as latest_at \
    from (select inbox_seq, last_at from webhook_variants where decision is null order by id desc limit 10000) v \
    join webhook_inbox i on i.seq = v.inbox_seq group by i.source";

impl Transaction for ReadAlertConditions {
    type Output = AlertConditions;
    const STEP: &'static str = "read alert conditions";

    fn within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<AlertConditions> {
        Ok(AlertConditions {
            unreachable: counted(conn, UNREACHABLE, &[NEVER_MS.into()]).await?,
            variants: counted(conn, VARIANTS, &[]).await?,
        })
    }
}

/// Counts the dead letters that contradict their signatures, by source.
pub(crate) struct ReadContradicted;

const CONTRADICTED: &str = "select source as subject, count(*) as total, max(processed_at) as latest_at from webhook_inbox \
    where next_attempt_at = ? and seq > 0 and processing_status = 'dead_letter' \
    and status_detail = 'signature_contradicted' and status_detail_at = processed_at group by source";

impl Transaction for ReadContradicted {
    type Output = BTreeMap<String, AlertCondition>;
    const STEP: &'static str = ReadAlertConditions::STEP;

    fn within(&self) -> Duration {
        ReadAlertConditions.within()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        counted(conn, CONTRADICTED, &[NEVER_MS.into()]).await
    }
}

async fn counted(
    conn: &mut Conn<'_>,
    statement: &'static str,
    values: &[Value<'_>],
) -> Result<BTreeMap<String, AlertCondition>> {
    let rows = conn
        .query(statement, values, |row| {
            let condition = AlertCondition {
                count: row.get("total")?,
                latest_at: row.get("latest_at")?,
            };
            Ok((row.get("subject")?, condition))
        })
        .await
        .step(ReadAlertConditions::STEP)?;
    Ok(rows.into_iter().collect())
}
