//! Lets a periodic task skip its rounds while nothing changes in the database.
//!
//! A check for problems takes about 35 statements, and a round of the history a dozen. On an idle
//! node they find the same every time. So each task first reads the [`Indicators`], with one
//! statement. If they are still the same, the task rests: it skips its round.
//!
//! The indicators show what senders, workers, commands, scheduled jobs and other nodes write. They
//! do not show that time has passed, nor a change that leaves no entry in the audit log, such as an
//! operator's own SQL. So a task decides for itself whether it may rest, and runs a round after
//! [`MAX_REST`] in any case.
//!
//! If a new detector reads a table that can change while the indicators stay the same, add that
//! table to [`NUMBER_QUERIES`].

#![allow(
    rustdoc::private_intra_doc_links,
    reason = "this is for those who work on this crate"
)]

use std::time::{Duration, Instant};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction};
use sekali_model::timings;

use crate::nodes::NodeReport;
use crate::watch::fields;
use crate::watch::traffic::TrafficRecorder;

// An alert can be this late after a change that no indicator shows: a transaction of the Rust
// library, the end of a long `rebuild`, or refused deliveries that become too old to count.
/// The longest time for which a task skips its rounds.
pub const MAX_REST: Duration = Duration::from_mins(10);

/// Decides whether a periodic task can skip a round.
///
/// Example: a task has a round every 30 s, and an event arrives at 0:10. At 0:30 the indicators
/// have changed, so the round runs. It runs at 1:00 too, because a row with a lower id may have
/// committed just after 0:30. That round leaves nothing to do. The task then skips its rounds until
/// they change again, or until 11:00.
#[derive(Debug)]
pub struct IdleWatch {
    /// `None` if they could not be read.
    indicators: Option<Indicators>,
    /// When those indicators were first read.
    changed_at: Instant,
    /// When the last round began that could not be skipped.
    round_began_at: Instant,
    is_resting: bool,
}

impl Default for IdleWatch {
    fn default() -> Self {
        Self {
            indicators: None,
            changed_at: Instant::now(),
            round_began_at: Instant::now(),
            is_resting: false,
        }
    }
}

impl IdleWatch {
    /// Reads the indicators, and returns whether the round that is due can be skipped.
    /// If not, [`Self::end_round`] must follow it.
    ///
    /// No round is skipped if the indicators cannot be read. Nor is one skipped on SQLite, where
    /// rounds cost next to nothing, and one of them checks the free space on the disk.
    pub async fn can_skip_round(&mut self, store: &Store) -> bool {
        if store.is_alone() {
            return false;
        }

        let indicators = store.read(ReadIndicators).await;
        self.compare(indicators.ok(), Instant::now())
    }

    /// Records the end of a round. `may_rest` is true if nothing will become due within
    /// [`MAX_REST`], unless the database changes.
    pub fn end_round(&mut self, may_rest: bool) {
        let saw_late_commits =
            self.round_began_at >= self.changed_at + TrafficRecorder::SETTLE_TIME;
        self.is_resting = may_rest && saw_late_commits;
    }

    fn compare(&mut self, indicators: Option<Indicators>, now: Instant) -> bool {
        let has_changed = indicators.is_none() || indicators != self.indicators;
        if has_changed {
            self.indicators = indicators;
            self.changed_at = now;
        }

        if has_changed || now >= self.round_began_at + MAX_REST {
            self.is_resting = false;
        }
        if !self.is_resting {
            self.round_began_at = now;
        }
        self.is_resting
    }
}

/// Values of which at least one changes with anything that can begin or end a problem.
/// They are sorted, and only compared.
#[derive(Debug, PartialEq, Eq)]
struct Indicators(Vec<IndicatorRow>);

/// A row of the statement: which of its queries returned it, a number, and up to three texts.
type IndicatorRow = (i64, Option<i64>, [Option<String>; 3]);

/// The queries that select a number, each as its `select` and its `from`.
const NUMBER_QUERIES: [(&str, &str); 12] = [
    // Every request, event and attempt.
    ("max(id)", "webhook_deliveries"),
    ("max(seq)", "webhook_inbox"),
    ("max(id)", "webhook_attempts"),
    ("max(id)", "webhook_outbox_attempts"),
    // Commands, and changes from the console or the API.
    ("max(id)", "webhook_audit"),
    // What nodes find out in the background.
    ("max(last_at)", "webhook_outages"),
    ("max(updated_at)", "webhook_applications"),
    ("max(updated_at)", "webhook_incidents"),
    ("last_id", "webhook_cursors where name = '{fields}'"),
    ("count(problem)", "webhook_customer_reads"),
    (
        "count(problem)",
        "webhook_mirror_rows where due_at is not null",
    ),
    // An object counts as unhandled only once its webhook has had time to arrive.
    ("count(*)", "webhook_unhandled where found_at <= ({now})"),
];

/// Selects the reports of the running nodes, and the findings of the jobs that ask providers.
/// Each text has its own column, since MySQL refuses a union of texts with different collations.
const TEXT_QUERIES: &str = "select cast(-1 as {int}) as part, reload_request as amount, report, null as findings, null as problem \
    from webhook_nodes where stopped_at is null and seen_at > ({now}) - ? \
    union all select -2, compared_at, null, coalesce(findings, scheduled_rest), problem from webhook_reconciliations";

struct ReadIndicators;

impl Transaction for ReadIndicators {
    type Output = Indicators;
    const STEP: &'static str = "look for changes";

    fn within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Indicators> {
        let mut sql = TEXT_QUERIES.to_owned();
        for (part, (number, rows)) in NUMBER_QUERIES.iter().enumerate() {
            sql += &format!(" union all select {part}, {number}, null, null, null from {rows}");
        }

        // A server reads its clock within the statement.
        let now = match conn.clock_query() {
            Some(query) => query.to_owned(),
            None => conn.now_ms().await.step(Self::STEP)?.to_string(),
        };
        let sql = sql
            .replace("{int}", conn.integer())
            .replace("{now}", &now)
            .replace("{fields}", fields::CURSOR);

        let values = [timings::GONE_AFTER.ms().into()];
        let parts = conn.query(&sql, &values, |row| {
            let texts = [
                row.get::<Option<String>>("report")?
                    .map(|json| without_read_times(&json)),
                row.get("findings")?,
                row.get("problem")?,
            ];
            Ok((row.get("part")?, row.get("amount")?, texts))
        });
        let mut parts = parts.await.step(Self::STEP)?;
        parts.sort();
        Ok(Indicators(parts))
    }
}

/// Returns a node's report without the times that change whenever it repeats a `secrets_query`.
fn without_read_times(json: &str) -> String {
    let report: NodeReport = serde_json::from_str(json).unwrap_or_default();
    serde_json::to_string(&report.without_read_times()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays a round every 30 seconds with these indicators, and returns the indexes of those that
    /// run.
    fn rounds_run(numbers: &[Option<i64>], may_rest: bool) -> Vec<u32> {
        let (mut watch, began) = (IdleWatch::default(), Instant::now());
        let mut run = Vec::new();
        for (round, number) in (0..).zip(numbers) {
            let part = |number| Indicators(vec![(0, Some(number), [None, None, None])]);
            if !watch.compare(number.map(part), began + Duration::from_secs(30) * round) {
                watch.end_round(may_rest);
                run.push(round);
            }
        }
        run
    }

    #[test]
    fn a_change_takes_two_rounds_and_a_rest_ends_after_ten_minutes() {
        let numbers = [[Some(1); 5].as_slice(), &[Some(2); 30]].concat();
        assert_eq!(rounds_run(&numbers, true), [0, 1, 5, 6, 26]);
    }

    #[test]
    fn a_repeated_query_for_secrets_is_no_change_unless_its_result_is() {
        let report = |read_at: i64, tenants: i64| {
            without_read_times(&format!(
                r#"{{"tenants":{{"shop":{{"read_at":{read_at},"tenants":{tenants}}}}}}}"#
            ))
        };
        assert_eq!(report(10_000, 3), report(40_000, 3));
        assert_ne!(report(10_000, 3), report(40_000, 0));
    }

    #[test]
    fn no_round_is_skipped_without_indicators_or_while_work_is_left() {
        assert_eq!(rounds_run(&[None; 4], true), [0, 1, 2, 3]);
        assert_eq!(rounds_run(&[Some(1); 4], false), [0, 1, 2, 3]);
    }
}
