//! Lists replays.

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value};
use sekali_engine::store::replays::SELECT_REPLAYS;
use sekali_engine::store::{BulkOutcome, OutcomeCounter, ReplayRow};

/// Lists one page of replays, the newest first.
#[derive(Clone, Debug)]
pub struct ListReplaysAfter {
    after: Option<(i64, String)>,
    limit: i64,
}

impl ListReplaysAfter {
    /// Creates the query. `after` is the start time and id of the last replay on the previous page.
    pub fn new(after: Option<(i64, String)>, limit: i64) -> Self {
        Self { after, limit }
    }
}

impl Transaction for ListReplaysAfter {
    type Output = Vec<ReplayRow>;
    const STEP: &'static str = "list replays";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<ReplayRow>> {
        let (at, id) = self.after.clone().unwrap_or((i64::MAX, String::new()));
        let values = [at.into(), at.into(), Value::Text(&id), self.limit.into()];
        let sql = format!(
            "{SELECT_REPLAYS} where started_at < ? or (started_at = ? and id > ?) order by started_at desc, id limit ?"
        );
        conn.query(&sql, &values, ReplayRow::read)
            .await
            .step(Self::STEP)
    }
}

/// Reads one replay.
#[derive(Clone, Debug)]
pub struct ShowReplay(String);

impl ShowReplay {
    /// Selects the replay with this id.
    pub fn new(id: &str) -> Self {
        Self(id.to_owned())
    }
}

impl Transaction for ShowReplay {
    type Output = ReplayRow;
    const STEP: &'static str = "read a replay";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<ReplayRow> {
        let sql = format!("{SELECT_REPLAYS} where id = ?");
        conn.query_one(&sql, &[Value::Text(&self.0)], ReplayRow::read)
            .await
            .step(Self::STEP)?
            .ok_or_else(|| Error::NotFound {
                what: "replay",
                name: self.0.clone(),
            })
    }
}

/// Sets the outcome of a replay whose events have all ended, if no worker has stored it yet.
pub async fn fill_outcome(store: &Store, replay: &mut ReplayRow) -> Result<()> {
    if replay.ended_at.is_some() && replay.outcome.is_none() {
        let outcome = OutcomeCounter::default().of_replay(store, replay).await?;
        replay.outcome = Some(outcome).filter(BulkOutcome::is_final);
    }
    Ok(())
}
