//! Reads when work is next due. This is the only statement that an idle engine repeats.

use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};

use super::timeout::WORKER_TIMEOUT;

/// A kind of work that a task waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WorkKind {
    Events,
    Messages,
    Replays,
    /// Destinations that an operator has paused. They count as due for as long as there are any.
    Pauses,
}

impl WorkKind {
    /// Returns queries that each select one due time in milliseconds UTC, or null if there is no
    /// work.
    ///
    /// A queue has two: one for its chunks and one for its scheduled rows. A chunk without a lease
    /// is due at once, and leased work is due when its lease ends. Only 1,000 chunks are read, so
    /// that a backlog does not slow the poll. `seq > 0` is always true, and lets PostgreSQL use the
    /// partial index `webhook_inbox_open`.
    fn queries(self) -> &'static [&'static str] {
        match self {
            Self::Events => &[
                "select min(coalesce(lease_until, 0)) from (select lease_until from webhook_parcels order by source, id limit 1000) p",
                "select next_attempt_at from webhook_inbox where next_attempt_at is not null and seq > 0 order by next_attempt_at limit 1",
            ],
            Self::Messages => &[
                "select min(coalesce(lease_until, 0)) from (select lease_until from webhook_outbox_parcels order by destination, id limit 1000) p",
                "select next_attempt_at from webhook_outbox where next_attempt_at is not null order by next_attempt_at limit 1",
            ],
            Self::Replays => &["select min(due_at) from webhook_replays where status = 'running'"],
            Self::Pauses => &["select min(paused_at) from webhook_destinations"],
        }
    }
}

/// Reads how long it is until each of these kinds of work is due.
///
/// The tables of other kinds are not read, since the database role may lack access to them.
pub(crate) struct ReadNextDue(pub(crate) Vec<WorkKind>);

impl Transaction for ReadNextDue {
    /// A kind has one entry for each of its queries that found work.
    /// Overdue work has the duration zero.
    type Output = Vec<(WorkKind, Duration)>;
    const STEP: &'static str = "look for due work";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    #[expect(clippy::disallowed_methods, reason = "there is one column per query")]
    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        // Each query becomes one column of a single statement.
        let (kinds, mut queries): (Vec<WorkKind>, Vec<&str>) = self
            .0
            .iter()
            .flat_map(|kind| kind.queries().iter().map(|query| (*kind, *query)))
            .unzip();

        // A server's clock is read as the last column, which saves a round trip.
        // SQLite and a test's clock need no query.
        let mut local_now_ms = None;
        match conn.clock_query() {
            Some(query) => queries.push(query),
            None => local_now_ms = Some(conn.now_ms().await.step(Self::STEP)?),
        }

        let sql = format!("select ({})", queries.join("), ("));
        let waits = conn.fetch_one(&sql, &[], |row| {
            let now_ms = match local_now_ms {
                Some(now_ms) => now_ms,
                None => row.int(kinds.len())?,
            };
            let mut waits = Vec::new();
            for (column, kind) in kinds.iter().enumerate() {
                if let Some(due_at_ms) = row.opt_int(column)? {
                    let wait_ms = u64::try_from(due_at_ms.saturating_sub(now_ms)).unwrap_or(0);
                    waits.push((*kind, Duration::from_millis(wait_ms)));
                }
            }
            Ok(waits)
        });
        Ok(waits.await.step(Self::STEP)?.unwrap_or_default())
    }
}
