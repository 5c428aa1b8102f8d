//! What a person should look at beside what [`ReadDepth`](crate::store::ReadDepth) counts.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::db::{Conn, Transaction, Value};
use crate::model::error::{Result, StepContext as _};
use crate::model::limits::NEVER_MS;

/// Things of one kind that a source or a destination has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlertCondition {
    /// How many there are.
    pub count: i64,
    /// When the last of them came to be, in milliseconds UTC.
    pub latest_at: i64,
}

/// What a person should look at; sources and destinations without anything are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlertConditions {
    /// Messages that wait because their destination could not be reached, and not only once.
    pub unreachable: BTreeMap<String, AlertCondition>,
    /// Other content under known ids that nobody decided about, by source; of a bounded number of the newest.
    pub variants: BTreeMap<String, AlertCondition>,
}

/// Reads what a person should look at.
#[derive(Clone, Copy, Debug)]
pub struct ReadAlertConditions;

/// After as many failed tries in a row the relay leaves a destination alone. A message that is on its way again waits still.
const UNREACHABLE: &str = "select destination, count(*), max(created_at) from webhook_outbox \
    where next_attempt_at < ? and status_reason = 'destination_unavailable' \
    group by destination having sum(attempts) >= 5";

const VARIANTS: &str = "select i.source, count(*), max(v.last_at) \
    from (select inbox_seq, last_at from webhook_variants where decision is null order by id desc limit 10000) v \
    join webhook_inbox i on i.seq = v.inbox_seq group by i.source";

impl Transaction for ReadAlertConditions {
    type Output = AlertConditions;
    const STEP: &'static str = "read what a person should look at";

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

async fn counted(
    conn: &mut Conn<'_>,
    statement: &'static str,
    values: &[Value<'_>],
) -> Result<BTreeMap<String, AlertCondition>> {
    let rows = conn.fetch(statement, values, |row| {
        let concern = AlertCondition {
            count: row.int(1)?,
            latest_at: row.int(2)?,
        };
        Ok((row.text(0)?, concern))
    });
    let rows = rows.await.step(ReadAlertConditions::STEP)?;
    Ok(rows.into_iter().collect())
}
