//! Lets a periodic task skip its rounds while nothing changes in the database.
//!
//! A check for problems takes about 35 statements, and a round of the history a dozen. On an idle node they find the same every time.
//! So each task first reads a [`Fingerprint`], which is one statement, and skips its round if that is still the same.
//!
//! The fingerprint covers what senders, workers, operators, scheduled jobs and other nodes write. It does not cover time, nor SQL that
//! an operator runs by hand. So a task decides for itself whether it may rest, and still runs a round after [`MAX_REST`].
//!
//! If a new detector reads a table that can change while the fingerprint stays the same, add that table to [`NUMBERS`].

use std::time::{Duration, Instant};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction};
use sekali_model::timings;

use crate::watch::fields;
use crate::watch::traffic::TrafficRecorder;

/// The longest time for which a task skips its rounds.
pub const MAX_REST: Duration = Duration::from_mins(10);

/// Decides whether a periodic task can skip a round.
///
/// Example: a task has a round every 30 s, and an event arrives at 0:10. At 0:30 the fingerprint has changed, so the round runs. It
/// runs at 1:00 too, because a row with a lower id may have committed just after 0:30. That round leaves nothing to do. The task then
/// skips its rounds until the fingerprint changes again, or until 11:00.
#[derive(Debug)]
pub struct IdleWatch {
    /// `None` if it could not be read.
    fingerprint: Option<Fingerprint>,
    /// When that fingerprint was first read.
    changed_at: Instant,
    /// When the last round began that could not be skipped.
    round_began_at: Instant,
    is_resting: bool,
}

impl Default for IdleWatch {
    fn default() -> Self {
        Self {
            fingerprint: None,
            changed_at: Instant::now(),
            round_began_at: Instant::now(),
            is_resting: false,
        }
    }
}

impl IdleWatch {
    /// Returns whether the round that is due can be skipped.
    ///
    /// No round is skipped if the fingerprint cannot be read, as with the grants of an earlier release. Nor is one skipped on SQLite,
    /// where rounds cost next to nothing, and one of them checks the free space on the disk.
    pub async fn can_skip_round(&mut self, store: &Store) -> bool {
        if store.is_alone() {
            return false;
        }
        let fingerprint = store.read(ReadFingerprint).await.ok();
        self.compare(fingerprint, Instant::now())
    }

    /// Records the end of a round. `may_rest` says that time alone gives the task nothing to do within [`MAX_REST`].
    pub fn end_round(&mut self, may_rest: bool) {
        let has_settled = self.round_began_at >= self.changed_at + TrafficRecorder::SETTLE_TIME;
        self.is_resting = may_rest && has_settled;
    }

    fn compare(&mut self, fingerprint: Option<Fingerprint>, now: Instant) -> bool {
        let has_changed = fingerprint.is_none() || fingerprint != self.fingerprint;
        if has_changed {
            self.fingerprint = fingerprint;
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

/// Values of which at least one changes with anything that can begin or end a problem. They are sorted, and only compared.
#[derive(Debug, PartialEq, Eq)]
struct Fingerprint(Vec<FingerprintPart>);

/// The number of a query, and the number and texts in one of its rows.
type FingerprintPart = (i64, Option<i64>, [Option<String>; 3]);

/// The numbers of the fingerprint, each with the rows that it is read from.
const NUMBERS: [(&str, &str); 9] = [
    // Every request, event and attempt.
    ("max(id)", "webhook_deliveries"),
    ("max(seq)", "webhook_inbox"),
    ("max(id)", "webhook_attempts"),
    ("max(id)", "webhook_outbox_attempts"),
    // Every command, and every change from the console or the API.
    ("max(id)", "webhook_audit"),
    // What nodes find out in the background.
    ("max(last_at)", "webhook_outages"),
    ("max(updated_at)", "webhook_applications"),
    ("last_id", "webhook_cursors where name = '{fields}'"),
    // An object counts as unhandled only once its webhook has had time to arrive.
    ("count(*)", "webhook_unhandled where found_at <= ({now})"),
];

/// The reports of the running nodes, and the findings of the jobs that ask providers. Each text has its own column, since MySQL
/// refuses a union of texts with different collations.
const TEXTS: &str = "select cast(-1 as {int}) as part, reload_request as amount, report, null as findings, null as problem \
    from webhook_nodes where stopped_at is null and seen_at > ({now}) - ? \
    union all select -2, compared_at, null, findings, problem from webhook_reconciliations";

struct ReadFingerprint;

impl Transaction for ReadFingerprint {
    type Output = Fingerprint;
    const STEP: &'static str = "look for changes";

    fn within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Fingerprint> {
        let mut sql = TEXTS.to_owned();
        for (part, (number, rows)) in NUMBERS.iter().enumerate() {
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
                row.get("report")?,
                row.get("findings")?,
                row.get("problem")?,
            ];
            Ok((row.get("part")?, row.get("amount")?, texts))
        });
        let mut parts = parts.await.step(Self::STEP)?;
        parts.sort();
        Ok(Fingerprint(parts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays a round every 30 seconds with these fingerprints, and returns the indexes of those that run.
    fn rounds_run(numbers: &[Option<i64>], may_rest: bool) -> Vec<u32> {
        let (mut watch, began) = (IdleWatch::default(), Instant::now());
        let mut run = Vec::new();
        for (round, number) in (0..).zip(numbers) {
            let part = |number| Fingerprint(vec![(0, Some(number), [None, None, None])]);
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
    fn no_round_is_skipped_without_a_fingerprint_or_while_work_is_left() {
        assert_eq!(rounds_run(&[None; 4], true), [0, 1, 2, 3]);
        assert_eq!(rounds_run(&[Some(1); 4], false), [0, 1, 2, 3]);
    }
}
