//! The problems of events and messages that are stored, but not applied or delivered.

use sekali_engine::store::Stall;
use sekali_model::clock::millis;
use sekali_model::reason::Status;
use sekali_model::timings;

use super::{Health, HealthProblem, HealthSettings, IsAlerted, ProblemKind, unreachable_since};
use crate::display::format::{counted, duration};
use crate::reports::{AlertCondition, AlertConditions, Failing};
use crate::traffic::Series;

/// Five failed attempts make a destination a problem sooner, if it has not answered for this long. Failures alone are not
/// enough, because a busy destination always has a few retries waiting.
const RECENT_ANSWER_MS: i64 = 5_000;

impl Health {
    pub(super) fn judge_queues(
        &mut self,
        settings: &HealthSettings,
        conditions: &AlertConditions,
        [events, messages]: [Vec<Failing>; 2],
        is_alerted: IsAlerted<'_>,
    ) {
        let now_ms = self.traffic.now_ms;
        self.problems
            .extend(self.queue_problems(millis(settings.backlog), is_alerted));
        self.problems
            .extend(self.stalls.iter().map(|stall| stalled(stall, now_ms)));
        for id in &settings.destinations {
            self.problems
                .extend(self.outage(id, conditions.unreachable.get(id), is_alerted));
        }
        for failing in events {
            self.problems.push(keeps_failing(
                ProblemKind::EventFailing,
                ["source", "event"],
                failing,
            ));
        }
        for failing in messages {
            let is_paused = self.paused.iter().any(|row| row.id == failing.subject);
            if !is_paused && !self.has(ProblemKind::DestinationUnavailable, &failing.subject) {
                self.problems.push(keeps_failing(
                    ProblemKind::MessageFailing,
                    ["destination", "message"],
                    failing,
                ));
            }
        }
    }

    fn queue_problems(&self, max_wait_ms: i64, is_alerted: IsAlerted<'_>) -> Vec<HealthProblem> {
        use ProblemKind::{EventBacklog, EventDeadLetter, MessageBacklog, MessageDeadLetter};
        let mut problems = Vec::new();
        for (owner, item, backlog, dead, queues) in [
            (
                "source",
                "event",
                EventBacklog,
                EventDeadLetter,
                &self.depth.sources,
            ),
            (
                "destination",
                "message",
                MessageBacklog,
                MessageDeadLetter,
                &self.depth.destinations,
            ),
        ] {
            for (id, queue) in queues {
                if queue.dead_letters > 0 {
                    let text = format!(
                        "{owner} {id} has {}",
                        counted(queue.dead_letters, "dead letter")
                    );
                    let at = queue.last_dead_at.unwrap_or_default();
                    let detail = format!(
                        "`{}` says why; remove the cause, and run `sekali {item}s redrive`",
                        list_command(item, id, Status::DeadLetter)
                    );
                    problems.push(
                        HealthProblem::new(dead, id, queue.dead_letters, at, text)
                            .with_detail(detail),
                    );
                }
                // An active alert ends at half the threshold, so that a backlog near the threshold does not flap.
                let limit = if is_alerted(backlog, id) {
                    max_wait_ms / 2
                } else {
                    max_wait_ms
                };
                let is_paused =
                    backlog == MessageBacklog && self.paused.iter().any(|row| row.id == *id);
                if let Some(oldest) = queue.oldest_received_at
                    && oldest < self.traffic.now_ms - limit
                    && !is_paused
                {
                    let text = format!(
                        "{owner} {id} has a backlog of {}",
                        counted(queue.pending, item)
                    );
                    let detail = format!(
                        "the oldest has waited for {}; `{}` says what for",
                        duration(self.traffic.now_ms - oldest),
                        list_command(item, id, Status::Received)
                    );
                    problems.push(
                        HealthProblem::new(backlog, id, queue.pending, oldest, text)
                            .with_detail(detail),
                    );
                }
            }
        }
        problems
    }

    /// An outage lasts until the destination answers again, even if all its messages have become dead letters.
    /// `retried` is set if the waiting messages have failed five times.
    fn outage(
        &self,
        id: &str,
        retried: Option<&AlertCondition>,
        is_alerted: IsAlerted<'_>,
    ) -> Option<HealthProblem> {
        let kind = ProblemKind::DestinationUnavailable;
        // Without recorded history, the failed attempts may be too old to be seen.
        let answered_at = self.traffic.last_at(Series::Reached, id);
        let is_unknown = answered_at.is_none();
        let since = unreachable_since(&self.traffic, id).or(retried
            .filter(|_| is_unknown)
            .map(|messages| messages.latest_at))?;
        let lasted = self.traffic.now_ms - since;
        let waiting = self
            .depth
            .destinations
            .get(id)
            .map_or(0, |queue| queue.pending);
        let keeps_failing =
            retried.is_some() && answered_at < Some(self.traffic.now_ms - RECENT_ANSWER_MS);
        (lasted >= timings::UNREACHABLE_AFTER.ms() || keeps_failing || is_alerted(kind, id)).then(
            || HealthProblem {
                detail: Some(format!(
                    "{} waiting; start it, or find the cause with `sekali destinations test {id}`",
                    counted(waiting, "message")
                )),
                ..HealthProblem::new(
                    kind,
                    id,
                    waiting,
                    retried.map_or(since, |messages| messages.latest_at),
                    format!("{id} unreachable for {}", duration(lasted)),
                )
            },
        )
    }
}

fn stalled(stall: &Stall, now_ms: i64) -> HealthProblem {
    let text = format!("source {} is stalled", stall.source);
    let detail = if stall.waits_for_table {
        format!(
            "{stall}; change the table, or correct the effect and run `sekali reload`, and they go on by themselves"
        )
    } else {
        stall.to_string()
    };
    HealthProblem::new(
        ProblemKind::Stalled,
        &stall.source,
        stall.events,
        now_ms,
        text,
    )
    .with_detail(detail)
}

fn keeps_failing(kind: ProblemKind, [owner, item]: [&str; 2], failing: Failing) -> HealthProblem {
    let Failing {
        subject,
        count,
        since,
        reason,
        error,
    } = failing;
    let keep = if count == 1 { "keeps" } else { "keep" };
    let text = format!(
        "{owner} {subject} has {} that {keep} failing",
        counted(count, item)
    );
    let detail = format!(
        "{} `{}` lists them; remove the cause before their attempts run out, and `sekali {item}s redrive` retries them at once",
        reason.map_or("", |reason| reason.sentence()),
        list_command(item, &subject, Status::Failed)
    );
    HealthProblem {
        error,
        ..HealthProblem::new(kind, &subject, count, since, text).with_detail(detail.trim())
    }
}

/// Returns the command that lists a source's events or a destination's messages. `item` is `event` or `message`.
fn list_command(item: &str, id: &str, status: Status) -> String {
    match (item, status) {
        ("event", _) => format!(
            "sekali events list --source {id} --status {}",
            status.code()
        ),
        (_, Status::DeadLetter) => format!("sekali messages list --to {id} --dead"),
        _ => format!("sekali messages list --to {id}"),
    }
}
