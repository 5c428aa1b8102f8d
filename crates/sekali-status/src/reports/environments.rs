//! Finds out whether a source's events are live or from the provider's test mode.
//! The field that marks the environment is not stored separately, so this reads bodies.

use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::store::EventPages;
use sekali_model::reason::Status;
use sekali_sources::Source;
use sekali_verify::Environment;

const STEP: &str = "read the environments of events";

/// How many of a source's events [`has_run_any`] looks at.
const MAX_RECENT: i64 = 5000;
/// How many of the newest events [`GetsLiveEvents`] reads.
const CHUNK: usize = 50;

/// Checks whether a source is set to `test`, and has a live event among its newest.
pub struct GetsLiveEvents(pub Arc<Source>);

impl Transaction for GetsLiveEvents {
    type Output = bool;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        let Self(source) = self;
        if source.only_environment() != Some(Environment::Test) {
            return Ok(false);
        }

        let newest = ReadRecent {
            source: source.id.clone(),
            limit: CHUNK as i64,
        };
        let seqs = newest.run(conn).await?;
        let marks = ReadEnvironmentMarks(source.clone(), seqs).run(conn).await?;
        Ok(marks.contains(&Environment::Live))
    }
}

/// Reads the `seq` of a source's newest events, up to a limit.
struct ReadRecent {
    source: Arc<str>,
    limit: i64,
}

impl Transaction for ReadRecent {
    type Output = Vec<i64>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        const RECENT: &str =
            "select seq from webhook_inbox where source = ? order by seq desc limit ?";
        conn.query_column(RECENT, &[Value::Text(&self.source), self.limit.into()])
            .await
            .step(STEP)
    }
}

struct ReadEnvironmentMarks(Arc<Source>, Vec<i64>);

impl Transaction for ReadEnvironmentMarks {
    type Output = Vec<Environment>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<Environment>> {
        let mut marks = Vec::new();
        let mut pages = EventPages::new(&self.1);
        while let Some(events) = pages.next(conn).await? {
            marks.extend(
                events
                    .iter()
                    .filter_map(|event| self.0.environment_of(event)),
            );
        }
        Ok(marks)
    }
}

/// A source that has run nothing, because all of its events are of the other environment.
pub(crate) struct AllExcluded {
    pub(crate) environment: Environment,
    /// How many events were sampled.
    pub(crate) count: usize,
    pub(crate) latest_at: i64,
}

/// Checks whether a source ignores all of its events because of their environment.
/// For a source that works, this costs one short query.
// A new live source whose first events are test events looks the same as a wrong setting. So it is
// reported too, until its first live event arrives.
pub(crate) struct FindAllExcluded(pub(crate) Arc<Source>);

impl Transaction for FindAllExcluded {
    type Output = Option<AllExcluded>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        // The order is that of the unique key, so the query reads no more rows than it returns.
        const SOME: &str = "select seq, processing_status, received_at from webhook_inbox where source = ? order by scope, event_id limit 50";
        let source = &self.0;
        let values = [Value::Text(&source.id)];
        let rows = conn.query(SOME, &values, |row| {
            Ok((
                row.get("seq")?,
                row.get("processing_status")?,
                row.get("received_at")?,
            ))
        });
        let mut rows: Vec<(i64, Option<Status>, i64)> = rows.await.step(STEP)?;

        rows.retain(|(_, status, _)| !status.is_some_and(Status::is_pending));
        if rows
            .iter()
            .any(|(_, status, _)| *status != Some(Status::IgnoredUnmatched))
        {
            return Ok(None);
        }

        let marks =
            ReadEnvironmentMarks(source.clone(), rows.iter().map(|(seq, ..)| *seq).collect())
                .run(conn)
                .await?;
        let is_wanted = |mark: &Environment| Some(*mark) == source.only_environment();
        if marks.is_empty() || marks.iter().any(is_wanted) || has_run_any(conn, source).await? {
            return Ok(None);
        }

        Ok(marks.first().map(|environment| AllExcluded {
            environment: *environment,
            count: marks.len(),
            latest_at: rows.iter().map(|(.., at)| *at).max().unwrap_or_default(),
        }))
    }
}

/// Returns whether any event has run, in a much larger sample that needs no bodies.
/// Without this, a live source that gets mostly test events would look idle.
async fn has_run_any(conn: &mut Conn<'_>, source: &Source) -> Result<bool> {
    const RUN: &str = "select count(*) from (select processing_status from webhook_inbox where source = ? order by scope, event_id limit ?) e \
        where processing_status not in ('ignored_unmatched', 'received', 'processing')";
    let values = [Value::Text(&source.id), MAX_RECENT.into()];
    let count: Option<i64> = conn.query_value(RUN, &values).await.step(STEP)?;
    Ok(count.is_some_and(|count| count > 0))
}
