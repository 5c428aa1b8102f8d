//! Detects problems with events and messages that are stored, but not applied or delivered.

use std::collections::{BTreeMap, BTreeSet};

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::store::{FirstImport, Stall};
use sekali_model::clock::millis;
use sekali_model::pattern::matches_pattern;
use sekali_model::reason::{Detail, Reason};
use sekali_model::text::{counted, duration};
use sekali_model::timings;

use super::{
    DetectedProblem, DoctorLevel, FailureCause, HealthFacts, HealthProblem, HealthSettings,
    IsAlerted, ProblemKind, unreachable_since,
};
use crate::findings::NO_ROW_ADVICE;
use crate::handlers::{ApplicationId, ConfiguredApplication};
use crate::reports::{
    AlertCondition, FailingItems, LastFailure, LastFailures, QueueDepth, ReadFailing,
    ReadLastFailures,
};
use crate::watch::traffic::Series;

/// A destination with five failed attempts is reported sooner than usual, if it has also not
/// answered for this long. Failures alone are not enough, because a busy destination always has a
/// few retries waiting.
const RECENT_ANSWER_MS: i64 = 5_000;

/// What to check if the provider's API does not confirm a notification.
/// Its reason code would blame a mapped field.
const UNCONFIRMED_ADVICE: &str = "the notification may be forged. Or api.key and api.url may \
    belong to another account, or to the wrong mode (test or live).";

/// A source's events, or a destination's messages.
#[derive(Clone, Copy)]
enum WatchedQueue<'q> {
    Events(&'q str),
    Messages(&'q str),
}

impl<'q> WatchedQueue<'q> {
    fn id(self) -> &'q str {
        let (Self::Events(id) | Self::Messages(id)) = self;
        id
    }

    /// Returns the nouns for the queue's owner and for one of its items.
    fn words(self) -> [&'static str; 2] {
        match self {
            Self::Events(_) => ["source", "event"],
            Self::Messages(_) => ["destination", "message"],
        }
    }

    fn application(self) -> ApplicationId {
        match self {
            Self::Events(id) => ApplicationId::of_forward(id),
            Self::Messages(id) => ApplicationId::of_destination(id),
        }
    }

    /// Returns the command-line options that select the queue's events with this result.
    fn filter(self, result: &str) -> String {
        match self {
            Self::Events(id) => format!("--source {id} --result {result}"),
            Self::Messages(_) => format!("--result {result}"),
        }
    }
}

/// What has failed, and why.
pub(super) struct QueueFacts {
    failing_events: Vec<FailingItems>,
    failing_messages: Vec<FailingItems>,
    /// The errors that explain outages and dead letters.
    last: LastFailures,
}

pub(super) async fn read(
    store: &Store,
    facts: &HealthFacts,
    settings: &HealthSettings,
) -> Result<QueueFacts> {
    let with_dead_letters = |queues: &BTreeMap<String, QueueDepth>| {
        let dead = queues.iter().filter(|(_, queue)| queue.dead_letters > 0);
        dead.map(|(id, _)| id.clone()).collect()
    };
    let down = settings
        .destinations
        .iter()
        .filter(|id| facts.down_since(id).is_some());
    let last = ReadLastFailures {
        outages: down.cloned().collect(),
        dead_events: with_dead_letters(&facts.depth.sources),
        dead_messages: with_dead_letters(&facts.depth.destinations),
    };

    let [failing_events, failing_messages] = store.read(ReadFailing).await?;
    Ok(QueueFacts {
        failing_events,
        failing_messages,
        last: store.read(last).await?,
    })
}

pub(super) fn detect(
    facts: &HealthFacts,
    queues: &QueueFacts,
    settings: &HealthSettings,
    is_alerted: IsAlerted<'_>,
) -> Vec<DetectedProblem> {
    let mut problems = facts.queue_problems(settings, &queues.last, is_alerted);
    problems.extend(
        facts
            .stalls
            .iter()
            .map(|stall| stalled(stall, facts.traffic.now_ms)),
    );

    let mut unavailable = BTreeSet::new();
    for (id, failure) in &queues.last.outages {
        if let Some(outage) = facts.outage(id, failure, is_alerted) {
            unavailable.insert(id);
            problems.push(outage);
        }
    }

    for failing in &queues.failing_events {
        let queue = WatchedQueue::Events(&failing.subject);
        problems.push(facts.keeps_failing(ProblemKind::EventFailing, queue, failing));
    }
    for failing in &queues.failing_messages {
        let id = &failing.subject;
        let is_sent = !facts.is_paused(id) && settings.destinations.contains(id);
        if is_sent && !unavailable.contains(id) {
            let mut problem = facts.keeps_failing(
                ProblemKind::MessageFailing,
                WatchedQueue::Messages(id),
                failing,
            );
            if failing.is_partial_outage {
                // An outage of all messages is only a warning, so a partial one must not be an
                // error.
                problem.level = DoctorLevel::Warning;
            }
            problems.push(problem);
        }
    }
    problems.into_iter().map(DetectedProblem::Problem).collect()
}

/// Returns why each destination has been failing since it last accepted a message, if that is
/// known. It may not be a problem yet.
pub(super) fn outage_causes(
    facts: &HealthFacts,
    queues: &QueueFacts,
) -> BTreeMap<String, FailureCause> {
    queues
        .last
        .outages
        .iter()
        .filter_map(|(id, failure)| {
            Some((
                id.clone(),
                facts.cause(WatchedQueue::Messages(id), failure)?,
            ))
        })
        .collect()
}

impl HealthFacts {
    /// Returns the cause of a failure.
    /// For a timeout, it adds the names of the handlers that match the event.
    fn cause(&self, queue: WatchedQueue<'_>, failure: &LastFailure) -> Option<FailureCause> {
        let cause = FailureCause::of(failure.reason?, failure.error.as_deref()?)?;
        let (FailureCause::Timeout(_), Some((source, event_type))) = (&cause, &failure.event)
        else {
            return Some(cause);
        };

        let id = queue.application();
        let application = self.handlers.iter().filter(|overview| overview.id == id);
        let matching = application
            .flat_map(|overview| &overview.handlers)
            .filter(|line| {
                let mut patterns = line.types.iter();
                line.source == *source
                    && patterns.any(|pattern| matches_pattern(pattern, event_type))
            });
        let names = BTreeSet::from_iter(matching.map(|line| line.name.clone()));
        Some(FailureCause::Timeout(Vec::from_iter(names)))
    }

    /// Returns the dead letters and backlogs of all sources and destinations.
    fn queue_problems(
        &self,
        settings: &HealthSettings,
        last: &LastFailures,
        is_alerted: IsAlerted<'_>,
    ) -> Vec<HealthProblem> {
        let events = self.depth.sources.iter();
        let events = events.map(|(id, depth)| (WatchedQueue::Events(id), depth));
        let messages = self.depth.destinations.iter();
        let messages = messages.map(|(id, depth)| (WatchedQueue::Messages(id), depth));

        let mut problems = Vec::new();
        for (queue, depth) in events.chain(messages) {
            let dead = self.dead_letters(queue, depth, last);
            let backlog = self.backlog(queue, depth, settings, is_alerted);
            match queue {
                WatchedQueue::Messages(id)
                    if !settings.destinations.iter().any(|other| other == id) =>
                {
                    let is_retired = settings.retired.iter().any(|other| other == id);
                    let remedy = removed_remedy(id, is_retired);
                    problems.extend(dead.map(|problem| problem.with_detail(&remedy)));
                    problems.extend(if is_retired {
                        backlog
                    } else {
                        stranded(id, depth).map(|problem| problem.with_detail(&remedy))
                    });
                }
                _ => problems.extend(dead.into_iter().chain(backlog)),
            }
        }
        problems
    }

    fn dead_letters(
        &self,
        queue: WatchedQueue<'_>,
        depth: &QueueDepth,
        last: &LastFailures,
    ) -> Option<HealthProblem> {
        let (kind, failure) = match queue {
            WatchedQueue::Events(id) => (ProblemKind::EventDeadLetter, last.dead_events.get(id)?),
            WatchedQueue::Messages(id) => {
                (ProblemKind::MessageDeadLetter, last.dead_messages.get(id)?)
            }
        };

        let (id, [owner, _], filter) = (queue.id(), queue.words(), queue.filter("failed"));
        let text = format!(
            "{owner} {id} has {}",
            counted(depth.dead_letters, "dead letter")
        );
        let retry = format!("sekali events redrive {filter}");

        let at = depth.last_dead_at.unwrap_or_default();
        if failure.detail == Some(Detail::NotConfirmed) {
            let text = format!("{text}: the provider's API has not confirmed a notification");
            let detail = format!(
                "{UNCONFIRMED_ADVICE} `sekali events list {filter}` lists them, and `{retry}` asks the API again"
            );
            return Some(HealthProblem {
                error: failure.error.clone(),
                ..HealthProblem::new(kind, id, depth.dead_letters, at, text).with_detail(detail)
            });
        }

        if kind == ProblemKind::MessageDeadLetter && failure.reason == Some(Reason::NoEffect) {
            let text = format!(
                "{text}: a live event was not sent, because its source has environment = \"test\""
            );
            let detail = format!(
                "in a copy of production, drop them with `sekali messages discard --all --to {id}`. In \
                 production, correct the setting on every node, and run `{retry}`"
            );
            return Some(
                HealthProblem::new(kind, id, depth.dead_letters, at, text).with_detail(detail),
            );
        }

        let cause = self.cause(queue, failure);
        let is_of_source = matches!(queue, WatchedQueue::Events(_));
        let detail = match &cause {
            None if is_of_source && failure.detail == Some(Detail::WaitTimedOut) => format!(
                "the last one waited too long for a row, which `sekali events list {filter}` names. \
                 Create that row, and run `{retry}`. {NO_ROW_ADVICE}"
            ),
            Some(cause) => format!(
                "the last one failed at {} because {cause}; {}. `sekali events list {filter}` lists them, and `{retry}` retries them",
                queue.application(),
                cause.advice()
            ),
            None => format!(
                "`sekali events list {filter}` says why; remove the cause, and run `{retry}`"
            ),
        };

        Some(HealthProblem {
            error: failure.error.clone(),
            ..HealthProblem::new(kind, id, depth.dead_letters, at, text).with_detail(detail)
        })
    }

    fn backlog(
        &self,
        queue: WatchedQueue<'_>,
        depth: &QueueDepth,
        settings: &HealthSettings,
        is_alerted: IsAlerted<'_>,
    ) -> Option<HealthProblem> {
        let (kind, list) = match queue {
            WatchedQueue::Events(id) => (
                ProblemKind::EventBacklog,
                format!("sekali events list --source {id} --result waiting,retrying"),
            ),
            WatchedQueue::Messages(id) if self.is_paused(id) => return None,
            WatchedQueue::Messages(id) => (
                ProblemKind::MessageBacklog,
                format!("sekali messages list --to {id}"),
            ),
        };

        let (id, [owner, item]) = (queue.id(), queue.words());
        let max_wait_ms = millis(settings.backlog);
        // An active alert ends at half the threshold, so that a backlog near the threshold does not
        // flap.
        let limit = if is_alerted(kind, id) {
            max_wait_ms / 2
        } else {
            max_wait_ms
        };
        let oldest = self
            .waiting_since(queue, depth, settings)
            .filter(|oldest| *oldest < self.traffic.now_ms - limit)?;

        let text = format!(
            "{owner} {id} has a backlog of {}",
            counted(depth.pending, item)
        );
        let detail = format!(
            "the oldest has waited for {}; `{list}` shows why",
            duration(self.traffic.now_ms - oldest)
        );
        Some(HealthProblem::new(kind, id, depth.pending, oldest, text).with_detail(detail))
    }

    /// Returns since when a queue's oldest item has been waiting, in milliseconds UTC.
    ///
    /// A message that is held for a first import counts from the source's first webhook, and not at
    /// all before that.
    fn waiting_since(
        &self,
        queue: WatchedQueue<'_>,
        depth: &QueueDepth,
        settings: &HealthSettings,
    ) -> Option<i64> {
        let is_queue = |application: &&ConfiguredApplication| application.id == queue.application();
        let application = settings.applications.iter().find(is_queue);
        let (WatchedQueue::Messages(_), Some(application)) = (queue, application) else {
            return depth.oldest_received_at;
        };

        let holds = Vec::from_iter(
            application
                .sources
                .iter()
                .filter_map(|id| self.held.get(id)),
        );
        let due_since = holds.iter().filter_map(|first_import| match first_import {
            FirstImport::DueSince(at_ms) if depth.pending > 0 => Some(*at_ms),
            _ => None,
        });

        // The depth leaves out the messages that a relay has put aside, but not those that none has
        // looked at yet.
        let is_all_held = !holds.is_empty() && holds.len() == application.sources.len();
        let of_others = if is_all_held {
            None
        } else {
            depth.oldest_received_at
        };
        due_since.chain(of_others).min()
    }

    /// Returns the waiting messages of a destination, if they have failed five times in all.
    fn retried(&self, id: &str) -> Option<&AlertCondition> {
        self.conditions.unreachable.get(id)
    }

    /// Returns when a destination began to fail.
    fn down_since(&self, id: &str) -> Option<i64> {
        let retried = self.retried(id);

        // If the traffic history has no answer from the destination, its failed attempts may be too
        // old to show there either. Then the waiting messages give the time.
        let is_unknown = self.traffic.last_at(Series::Reached, id).is_none();
        let waiting_since = match retried {
            Some(messages) if is_unknown => Some(messages.latest_at),
            _ => None,
        };
        unreachable_since(&self.traffic, id).or(waiting_since)
    }

    /// Returns the problem of a destination that accepts no message. An outage lasts until the
    /// destination answers again, even if all of its messages have become dead letters.
    fn outage(
        &self,
        id: &str,
        last: &LastFailure,
        is_alerted: IsAlerted<'_>,
    ) -> Option<HealthProblem> {
        let kind = ProblemKind::DestinationUnavailable;
        let since = self.down_since(id)?;
        let retried = self.retried(id);
        let lasted = self.traffic.now_ms - since;
        let answered_at = self.traffic.last_at(Series::Reached, id);
        let keeps_failing =
            retried.is_some() && answered_at < Some(self.traffic.now_ms - RECENT_ANSWER_MS);
        if lasted < timings::UNREACHABLE_AFTER.ms() && !keeps_failing && !is_alerted(kind, id) {
            return None;
        }

        let cause = self.cause(WatchedQueue::Messages(id), last);
        let lasted = duration(lasted);
        let text = match &cause {
            Some(cause) if cause.is_unreachable() => {
                format!("{id} unreachable for {lasted}: {cause}")
            }
            Some(cause) => format!("{id} has accepted no message for {lasted}: {cause}"),
            None => format!("{id} has accepted no message for {lasted}"),
        };

        let waiting = self.depth.destinations.get(id);
        let waiting = waiting.map_or(0, |queue| queue.pending);
        let advice = cause.as_ref().map_or(
            "check that the destination is running and accepts Sekali's requests",
            FailureCause::advice,
        );
        let detail = if waiting > 0 {
            format!(
                "{} waiting; {advice}. Then `sekali events redrive --result retrying` retries at once",
                counted(waiting, "message")
            )
        } else {
            format!(
                "{advice}, and check with `sekali destinations test {id}`. No message is \
                 waiting, so this problem ends when the destination accepts the next one"
            )
        };

        let at = retried.map_or(since, |messages| messages.latest_at);
        Some(HealthProblem {
            error: last.error.clone(),
            cause,
            ..HealthProblem::new(kind, id, waiting, at, text).with_detail(detail)
        })
    }

    fn keeps_failing(
        &self,
        kind: ProblemKind,
        queue: WatchedQueue<'_>,
        failing: &FailingItems,
    ) -> HealthProblem {
        let FailingItems {
            count, since, last, ..
        } = failing;
        let (id, [owner, item], filter) = (queue.id(), queue.words(), queue.filter("retrying"));
        let keep = if *count == 1 { "keeps" } else { "keep" };
        let text = format!(
            "{owner} {id} has {} that {keep} failing",
            counted(count, item)
        );

        let cause = self.cause(queue, last);
        let (text, advice) = match (&cause, queue) {
            (Some(cause), WatchedQueue::Events(_)) => (
                format!("{text} at its application: {cause}"),
                format!("{}.", cause.advice()),
            ),
            (Some(cause), WatchedQueue::Messages(_)) => {
                (format!("{text}: {cause}"), format!("{}.", cause.advice()))
            }
            (None, _) if last.detail == Some(Detail::NotConfirmed) => (
                format!("{text}: the provider's API does not confirm a notification"),
                UNCONFIRMED_ADVICE.to_owned(),
            ),
            (None, _) => (text, last.reason.map_or("", Reason::sentence).to_owned()),
        };

        let detail = format!(
            "{advice} `sekali events list {filter}` lists the affected events. Fix the cause \
             before their attempts run out. Then `sekali events redrive {filter}` retries them \
             at once"
        );
        HealthProblem {
            error: last.error.clone(),
            cause,
            ..HealthProblem::new(kind, id, *count, *since, text).with_detail(detail.trim())
        }
    }
}

/// Returns a problem if messages wait for a destination that is neither configured nor retired.
/// No node sends them.
fn stranded(id: &str, depth: &QueueDepth) -> Option<HealthProblem> {
    let text = format!(
        "destination {id} is not configured, but has {} waiting",
        counted(depth.pending, "message")
    );
    let (kind, oldest) = (ProblemKind::MessageBacklog, depth.oldest_received_at?);
    Some(HealthProblem::new(kind, id, depth.pending, oldest, text))
}

/// Returns what to do with the unsent messages of a destination that is not configured.
fn removed_remedy(id: &str, is_retired: bool) -> String {
    let retire = if is_retired {
        String::new()
    } else {
        format!("add \"{id}\" to `retired` in the config file, run `sekali reload`, and then ")
    };
    format!(
        "to send its messages, add the destination to the config file again and run `sekali \
         reload`. To discard them, {retire}run `sekali messages discard --all --to {id}`"
    )
}

fn stalled(stall: &Stall, now_ms: i64) -> HealthProblem {
    let text = format!("source {} is stalled", stall.source);
    let (text, detail) = match &stall.error {
        Some(lock) if stall.waits_for_lock => (
            format!("{text}: {lock}"),
            format!(
                "{} waiting, without using up attempts; processing resumes automatically once \
                 that database session finishes its transaction or is terminated",
                counted(stall.events, "event")
            ),
        ),
        Some(error) if stall.waits_for_provider => {
            // The text is also the console's banner, so advice that follows the cause goes into the
            // detail.
            let (cause, advice) = error.split_at(error.find(". ").unwrap_or(error.len()));
            let detail = format!(
                "{} waiting, without using up attempts; processing resumes automatically once \
                 the provider answers and accepts the key{advice}",
                counted(stall.events, "event")
            );
            (format!("{text}: {cause}"), detail)
        }
        _ if stall.waits_for_table => (
            text,
            format!(
                "{stall}; change the table, or correct the effect and run `sekali reload`. The \
                 events are then applied automatically"
            ),
        ),
        _ => (text, stall.to_string()),
    };

    // Locks end and providers recover by themselves, so those are warnings. An effect that does not
    // match its table must not keep a server from starting, because that server may bring the
    // corrected effect.
    let level = if stall.error.is_none() || stall.waits_for_lock || stall.waits_for_provider {
        DoctorLevel::Warning
    } else if stall.waits_for_table {
        DoctorLevel::ErrorWhileServing
    } else {
        DoctorLevel::Error
    };
    let problem = HealthProblem::new(
        ProblemKind::Stalled,
        &stall.source,
        stall.events,
        now_ms,
        text,
    );
    HealthProblem {
        level,
        ..problem.with_detail(detail)
    }
}
