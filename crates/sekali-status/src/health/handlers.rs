//! Detects problems with the handlers in applications.

use std::collections::{BTreeMap, BTreeSet};

use sekali_model::text::{shell_word, time};

use super::{DetectedProblem, HealthFacts, HealthProblem, HealthSettings, ProblemKind};
use crate::handlers::{ApplicationRecord, ConfiguredApplication, MissedPeriod};
use crate::watch::traffic::HOUR_MS;

/// The most types that the error of a missing handler names.
const MAX_NAMED_TYPES: usize = 5;
/// How long a period is reported that was stored without its replays. It may be repaired already.
const OLD_PERIOD_LASTS_MS: i64 = 7 * 24 * HOUR_MS;

/// The applications that share a destination's id. Only `forward` can have several.
struct ApplicationGroup<'s> {
    id: &'s str,
    applications: Vec<(&'s ConfiguredApplication, &'s ApplicationRecord)>,
}

pub(super) fn detect(facts: &HealthFacts, settings: &HealthSettings) -> Vec<DetectedProblem> {
    let nothing = ApplicationRecord::default();
    let mut groups = BTreeMap::<&str, Vec<_>>::new();
    for application in &settings.applications {
        let record = facts.records.get(&application.id).unwrap_or(&nothing);
        let group = groups.entry(&application.id.destination).or_default();
        group.push((application, record));
    }

    let now_ms = facts.traffic.now_ms;
    let sources = settings.source_ids();
    let mut findings = Vec::new();
    for (id, applications) in groups {
        let group = ApplicationGroup { id, applications };
        let problems = [
            joined(group.missing(now_ms), group.missed(now_ms)),
            group.unknown_sources(&sources),
            group.beside(),
        ];
        findings.extend(problems.into_iter().flatten().map(DetectedProblem::Problem));
    }
    findings
}

/// Joins the handlers that are missing with those that are back, since a destination has one
/// problem of each kind.
fn joined(missing: Option<HealthProblem>, missed: Option<HealthProblem>) -> Option<HealthProblem> {
    let (Some(one), Some(other)) = (&missing, &missed) else {
        return missing.or(missed);
    };
    let details = other.detail.iter().zip(&one.detail).next();
    Some(HealthProblem {
        count: one.count + other.count,
        at: one.at.max(other.at),
        text: format!("{}; {}", other.text, one.text),
        detail: details.map(|(first, second)| format!("{first}. Also, {second}")),
        ..one.clone()
    })
}

impl ApplicationGroup<'_> {
    fn missing(&self, now_ms: i64) -> Option<HealthProblem> {
        let (mut missing, mut typo) = (Vec::new(), None);
        for (application, record) in &self.applications {
            let found = record.missing(now_ms).into_iter();
            for item in found.filter(|item| application.gets_events_from(item.source)) {
                typo = typo.or_else(|| record.typo_of(item.source, item.event_type));
                missing.push(item);
            }
        }

        let advice = match typo {
            Some(pattern) => {
                format!(
                    "a handler names {pattern}, which may be a typo; correct the event type \
                    or restore the handlers"
                )
            }
            None => "a deploy may have removed the handlers by accident; restore them".to_owned(),
        };

        let runs = missing.iter().take(MAX_NAMED_TYPES).map(|item| {
            format!(
                "{} last ran for {} of {} at {}",
                item.handler,
                item.event_type,
                item.source,
                time(item.ran_at)
            )
        });
        let more = (missing.len() > MAX_NAMED_TYPES)
            .then(|| format!("and {} more", missing.len() - MAX_NAMED_TYPES));

        let problem = self.problem(
            ProblemKind::HandlerMissing,
            missing.iter().map(|item| (item.handler, item.matched_at)),
            "events that used to run these handlers no longer do",
            &format!("{advice}. `sekali status` then prints the replay of their events"),
        )?;
        Some(HealthProblem {
            // Senders choose the event types, so they go into `error` and not into `text`.
            error: Some(Vec::from_iter(runs.chain(more)).join("; ")),
            ..problem
        })
    }

    /// Reports the events that ran without a handler that is back.
    fn missed(&self, now_ms: i64) -> Option<HealthProblem> {
        // One command replays all types of a handler and a source.
        let mut periods = BTreeMap::<_, MissedPeriod>::new();
        for (application, record) in &self.applications {
            let missing = record.missing(now_ms);
            for new in record.missed_periods() {
                let is_too_old = new.since.is_none() && now_ms - new.until > OLD_PERIOD_LASTS_MS;
                let is_missing = missing.iter().any(|item| item.handler == new.handler);
                if is_too_old || is_missing || !application.gets_events_from(&new.source) {
                    continue;
                }
                let key = (
                    new.handler.clone(),
                    new.source.clone(),
                    record.is_after_handler(&new.handler),
                );
                let period = periods.entry(key).or_insert(new.clone());
                period.since = period.since.min(new.since);
                period.until = period.until.max(new.until);
            }
        }

        let steps = periods
            .iter()
            .map(|((.., is_after), period)| self.replay_of(period, *is_after));
        self.problem(
            ProblemKind::HandlerMissing,
            periods
                .values()
                .map(|period| (&*period.handler, period.until)),
            "these handlers run now, but some events ran without them",
            &Vec::from_iter(steps).join("; "),
        )
    }

    /// Says how to run a handler for the events that it has missed.
    fn replay_of(&self, period: &MissedPeriod, is_after_handler: bool) -> String {
        let MissedPeriod {
            source, handler, ..
        } = period;
        let since = period.since.map(|at| time(at / 1000 * 1000));
        let until = time(period.until / 1000 * 1000 + 1000);

        let Some(since) = since else {
            // Without a start, a replay would also select the events from before the handler.
            return format!(
                "{handler} missed events of {source} until {until}: replay them with `--since` set \
                 to the deploy that removed it, and then dismiss this"
            );
        };

        let command = format!(
            "sekali events replay --source {} --since {since} --until {until} --to {}",
            shell_word(source),
            shell_word(self.id)
        );
        let missed = format!("{handler} missed events of {source} from {since} until {until}");

        if is_after_handler {
            // The receipts do not show whether such a handler has run.
            format!("{missed}: run `{command} --because handler_missing`, and then dismiss this")
        } else {
            format!(
                "{missed}: run `{command} --handler {} --yes`",
                shell_word(handler)
            )
        }
    }

    fn unknown_sources(&self, sources: &[String]) -> Option<HealthProblem> {
        let records = self.applications.iter().map(|(_, record)| record);
        self.problem(
            ProblemKind::HandlerSourceUnknown,
            records.flat_map(|record| {
                record.unknown_sources(|id| sources.iter().any(|known| known == id))
            }),
            "the application has handlers for sources that do not exist",
            "those handlers never run; register them under the id of a source that is in the \
             config file, and check with `sekali doctor`",
        )
    }

    fn beside(&self) -> Option<HealthProblem> {
        let found = self.applications.iter().flat_map(|(application, record)| {
            record
                .beside()
                .into_iter()
                .filter(|item| application.gets_events_from(item.source))
        });
        self.problem(
            ProblemKind::HandlerWritesBeside,
            found.map(|item| (item.handler, item.at)),
            "these handlers write outside their event's transaction",
            "such a write is not rolled back if the event fails, so a retry repeats it; upgrade \
             the library, and remove its option `strict` if that is false",
        )
    }

    /// Returns a problem that lists the names and says how to dismiss them, or `None` if `found` is
    /// empty. Each name has a time.
    fn problem<'n>(
        &self,
        kind: ProblemKind,
        found: impl Iterator<Item = (&'n str, i64)>,
        what: &str,
        advice: &str,
    ) -> Option<HealthProblem> {
        let (names, times): (BTreeSet<&str>, Vec<i64>) = found.unzip();
        let (at, names) = (times.into_iter().max()?, Vec::from_iter(names));
        let text = format!("{}: {what}: {}", self.id, names.join(", "));
        let words: Vec<_> = [self.id]
            .iter()
            .chain(&names)
            .map(|word| shell_word(word))
            .collect();
        let detail = format!(
            "{advice}. If this is intended, run `sekali destinations dismiss {}`",
            words.join(" ")
        );
        Some(HealthProblem::new(kind, self.id, names.len() as i64, at, text).with_detail(detail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_without_a_start_gets_no_command_and_no_replay_ends_it() {
        let group = ApplicationGroup {
            id: "app",
            applications: Vec::new(),
        };
        let period = |since| MissedPeriod {
            source: "shop".to_owned(),
            event_type: "paid".to_owned(),
            handler: "pay".to_owned(),
            since,
            until: 9000,
        };
        let everything = sekali_engine::store::EventFilter::default();

        let known = period(Some(1000));
        assert!(group.replay_of(&known, false).contains("--yes"));
        assert!(known.is_within(&everything));

        let unknown = period(None);
        assert!(!group.replay_of(&unknown, false).contains("--yes"));
        assert!(!unknown.is_within(&everything));
    }
}
