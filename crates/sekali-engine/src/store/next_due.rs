//! Reads when work is next due. This is the only statement that an idle node repeats.

use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};

/// A kind of work that a task waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WorkKind {
    Events,
    Messages,
    Replays,
    Pauses,
}

impl WorkKind {
    /// Returns queries for the time at which it is due. Leased work is due when its lease ends.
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

/// Reads how long it is until each kind of work is due. Reads no other table, since the database role may lack access.
pub(crate) struct ReadNextDue(pub(crate) Vec<WorkKind>);

impl Transaction for ReadNextDue {
    /// A kind without any work is left out.
    type Output = Vec<(WorkKind, Duration)>;
    const STEP: &'static str = "look for due work";

    fn within(&self) -> Duration {
        super::claim::WORKER_TIMEOUT
    }

    #[expect(clippy::disallowed_methods, reason = "there is one column per query")]
    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let (kinds, mut queries): (Vec<WorkKind>, Vec<&str>) = self
            .0
            .iter()
            .flat_map(|kind| kind.queries().iter().map(|query| (*kind, *query)))
            .unzip();
        let known_now = if let Some(query) = conn.clock_query() {
            queries.push(query);
            None
        } else {
            Some(conn.now_ms().await.step(Self::STEP)?)
        };
        let sql = format!("select ({})", queries.join("), ("));
        let due = conn.fetch_one(&sql, &[], |row| {
            let now = known_now.map_or_else(|| row.int(kinds.len()), Ok)?;
            let mut due = Vec::new();
            for (column, kind) in kinds.iter().enumerate() {
                if let Some(at) = row.opt_int(column)? {
                    due.push((
                        *kind,
                        Duration::from_millis(u64::try_from(at.saturating_sub(now)).unwrap_or(0)),
                    ));
                }
            }
            Ok(due)
        });
        Ok(due.await.step(Self::STEP)?.unwrap_or_default())
    }
}
