//! Entities whose events wait for earlier versions.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value, from_row};
use sekali_model::limits::NEVER_MS;
use serde::Serialize;

/// An entity with events that wait for earlier versions.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WaitingEntity {
    /// The source's stable id.
    pub source: String,
    /// The tenant.
    pub scope: String,
    /// The entity type.
    pub entity_type: String,
    /// The entity's id.
    pub entity_id: String,
    /// Its current version. Not set before its first event.
    pub stands_at: Option<i64>,
    /// The lowest version among the waiting events.
    pub lowest_waiting: i64,
    /// The number of waiting events.
    pub waiting: i64,
    /// When the first of them was received, in milliseconds UTC.
    pub since: i64,
}

/// Lists entities whose events wait for earlier versions, longest wait first.
///
/// Only the 20,000 scheduled events that are due first are scanned.
#[derive(Clone, Debug)]
pub struct ListGaps {
    /// Only entities from this source.
    pub source: Option<String>,
    /// Maximum number of results.
    pub limit: i64,
}

const GAPS: &str = "select w.source, w.scope, w.entity_type, w.entity_id, (select e.version from webhook_entities e \
    where e.source = w.source and e.scope = w.scope and e.entity_type = w.entity_type \
    and e.entity_id = w.entity_id) as entity_version, \
    min(w.source_version) as lowest_waiting, count(*) as waiting, min(w.received_at) as since, min(w.seq) as first_seq \
    from (select seq, source, scope, entity_type, entity_id, source_version, \
    received_at, status_reason from webhook_inbox where next_attempt_at < ? and seq > 0 order by next_attempt_at, seq limit 20000) w \
    where w.status_reason = 'waiting_for_version' and (? is null or w.source = ?) \
    group by w.source, w.scope, w.entity_type, w.entity_id \
    having min(w.received_at) > ? or (min(w.received_at) = ? and min(w.seq) > ?) \
    order by min(w.received_at), min(w.seq) limit ?";

impl Transaction for ListGaps {
    type Output = Vec<WaitingEntity>;
    const STEP: &'static str = "list gaps";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<WaitingEntity>> {
        let first_page = ListGapsAfter::new(self.source.clone(), None, self.limit);
        let gaps = first_page.run(conn).await?;
        Ok(gaps.into_iter().map(|(gap, _)| gap).collect())
    }
}

/// Lists one page of the entities that [`ListGaps`] finds.
#[derive(Clone, Debug)]
pub struct ListGapsAfter {
    source: Option<String>,
    after: Option<(i64, i64)>,
    limit: i64,
}

impl ListGapsAfter {
    /// Creates the query. `after` is the `since` and the sequence number of the last result on the
    /// previous page.
    pub fn new(source: Option<String>, after: Option<(i64, i64)>, limit: i64) -> Self {
        Self {
            source,
            after,
            limit,
        }
    }
}

impl Transaction for ListGapsAfter {
    /// Each entity with the sequence number of its first waiting event.
    type Output = Vec<(WaitingEntity, i64)>;
    const STEP: &'static str = "list gaps";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let (since, seq) = self.after.unwrap_or_default();
        let source: Value<'_> = self.source.as_deref().into();
        let values = [
            NEVER_MS.into(),
            source,
            source,
            since.into(),
            since.into(),
            seq.into(),
            self.limit.into(),
        ];
        let gaps = conn.query(GAPS, &values, |row| {
            let gap = from_row!(row => WaitingEntity {
                source, scope, entity_type, entity_id,
                stands_at: row.get("entity_version")?,
                lowest_waiting: row.get::<Option<i64>>("lowest_waiting")?.unwrap_or(0),
                waiting, since,
            });
            Ok((gap, row.get("first_seq")?))
        });
        gaps.await.step(Self::STEP)
    }
}
