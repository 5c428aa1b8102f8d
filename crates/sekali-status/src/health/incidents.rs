//! Detects the problems that nodes have witnessed, and have stored in [`incidents`].

use std::collections::BTreeSet;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::text::{counted, shell_word, time};

use super::{DetectedProblem, HealthFacts, HealthProblem, HealthSettings, ProblemKind};
use crate::incidents::disagreements::Disagreement;
use crate::incidents::fills::last_webhook_at;
use crate::incidents::strays::MostlyStray;
use crate::incidents::units::WrongColumn;
use crate::incidents::{self, SourceIncidents};
use crate::nodes::SettingName;
use crate::watch::event_types::{Dismissal, Dismissals, ReadDismissed, is_dismissed};

/// One run that fills in events only shows that a few webhooks were lost.
const MIN_FILLED_RUNS: i64 = 2;

/// The causes that are stored with a dismissal.
const ONLY_FILLED: &str = "events are only filled in";
const WRONG_PATH: &str = "webhooks go to an unknown path";

/// What is known about one source that has incidents.
pub(super) struct IncidentFacts {
    id: String,
    /// The path at which it receives webhooks, unless its settings are invalid.
    hook: Option<String>,
    stored: SourceIncidents,
    mostly_stray: Option<MostlyStray>,
    dismissed: Dismissals,
}

pub(super) async fn read(
    store: &Store,
    facts: &HealthFacts,
    settings: &HealthSettings,
) -> Result<Vec<IncidentFacts>> {
    let mut incidents = incidents::read(store).await?;
    let configured = settings.source_ids();
    incidents.retain(|id, _| configured.contains(id));
    if incidents.is_empty() {
        return Ok(Vec::new());
    }

    let mut dismissed = store.read(ReadDismissed).await?;
    let mut all = Vec::new();
    for (id, stored) in incidents {
        let mostly_stray = match &stored.strays {
            Some(strays) => strays.judge(store, &id, facts.traffic.now_ms).await?,
            None => None,
        };
        let source = settings.built_sources().find(|source| *source.id == id);
        all.push(IncidentFacts {
            hook: source.map(|source| format!("/hooks/{}", source.path)),
            dismissed: dismissed.remove(&id).unwrap_or_default(),
            id,
            stored,
            mostly_stray,
        });
    }
    Ok(all)
}

pub(super) fn detect(
    facts: &HealthFacts,
    all: &[IncidentFacts],
    settings: &HealthSettings,
) -> Vec<DetectedProblem> {
    let mut problems = Vec::new();
    for source in all {
        problems.extend(
            source
                .wrong_path(facts)
                .or_else(|| source.only_filled(facts)),
        );
        problems.extend(source.disagreements(settings));
        problems.extend(source.wrong_units(settings));
    }
    problems.into_iter().map(DetectedProblem::Problem).collect()
}

impl IncidentFacts {
    fn wrong_path(&self, facts: &HealthFacts) -> Option<HealthProblem> {
        let id = &self.id;
        let MostlyStray {
            strays,
            requests,
            latest_at,
        } = *self.mostly_stray.as_ref()?;
        let has_ended = last_webhook_at(&facts.traffic, id) > Some(latest_at);
        if has_ended || is_dismissed(&self.dismissed, WRONG_PATH, 0, Some(latest_at)) {
            return None;
        }

        let text = format!(
            "{strays} of {requests} webhooks of source {id} came to an unknown path, and were \
             answered 404"
        );
        let advice = format!(
            "they must reach Sekali at {}; check the URL at the provider, and whether your proxy \
             rewrites the path, as nginx does if proxy_pass ends in a slash",
            self.hook.as_deref().unwrap_or("the source's path")
        );
        let problem = HealthProblem {
            error: self
                .stored
                .strays
                .as_ref()
                .map(|last| format!("the last one came to {}", last.path)),
            ..HealthProblem::new(
                ProblemKind::WebhooksNotArriving,
                id,
                strays as i64,
                latest_at,
                text,
            )
        };
        Some(problem.with_dismissal([found(WRONG_PATH, latest_at)].into(), &advice))
    }

    fn only_filled(&self, facts: &HealthFacts) -> Option<HealthProblem> {
        let id = &self.id;
        let filled = self.stored.fills?;
        let since = filled.oldest_at;
        if filled.runs < MIN_FILLED_RUNS
            || last_webhook_at(&facts.traffic, id) >= Some(since)
            || is_dismissed(&self.dismissed, ONLY_FILLED, 0, Some(since))
        {
            return None;
        }

        let text = format!(
            "no webhook of source {id} has arrived since {}, and its schedule had to fill in {}",
            time(since / 1000 * 1000),
            counted(filled.events, "event")
        );
        let advice = "each event is applied late, and the provider may disable the endpoint; look \
            at the provider's list of failed deliveries, and check your proxy and firewall. The \
            next webhook ends this problem";
        let problem = HealthProblem::new(
            ProblemKind::WebhooksNotArriving,
            id,
            filled.events,
            since,
            text,
        );
        Some(problem.with_dismissal([found(ONLY_FILLED, since)].into(), advice))
    }

    fn wrong_units(&self, settings: &HealthSettings) -> Option<HealthProblem> {
        let cause = |own: &WrongColumn| format!("{}.{} has the wrong unit", own.table, own.column);
        let mut open = Vec::from_iter(&self.stored.wrong_units);
        open.retain(|own| {
            !settings.accepted_units.contains(&own.effect)
                && !is_dismissed(&self.dismissed, &cause(own), 0, Some(own.began_at))
        });
        let since = open.iter().map(|own| own.since).min()?;

        let id = &self.id;
        let columns = BTreeSet::from_iter(
            open.iter()
                .map(|own| format!("{}.{}", own.table, own.column)),
        );
        let text = format!(
            "source {id} has written amounts in the wrong unit to {}, as was noticed at {}",
            Vec::from_iter(columns.iter().cloned()).join(", "),
            time(since / 1000 * 1000)
        );
        let messages = BTreeSet::from_iter(open.iter().map(|own| own.message.clone()));
        let rebuilds = BTreeSet::from_iter(
            open.iter()
                .map(|own| format!("`sekali rebuild {}`", shell_word(&own.table))),
        );
        let advice = format!(
            "{}. Then run `sekali reload`, and correct the rows with {}",
            Vec::from_iter(messages).join(". "),
            Vec::from_iter(rebuilds).join(" and ")
        );
        let causes = open.iter().map(|own| found(&cause(own), own.began_at));
        let problem = HealthProblem::new(
            ProblemKind::WrongUnits,
            id,
            columns.len() as i64,
            since,
            text,
        );
        Some(problem.with_dismissal(causes.collect(), &advice))
    }

    fn disagreements(&self, settings: &HealthSettings) -> Option<HealthProblem> {
        let mut open = Vec::from_iter(&self.stored.disagreements);
        open.retain(|period| !period.is_dismissed(&self.dismissed));
        let at = open.iter().map(|period| period.since).max()?;

        let texts = Vec::from_iter(open.iter().map(|period| {
            let [(one, one_node), (other, other_node)] = &period.sides;
            let verb = if period.until.is_some() { "was" } else { "is" };
            format!(
                "{} {verb} {one} on node {one_node}, but {other} on node {other_node}",
                period.setting
            )
        }));
        let text = format!(
            "nodes disagree about source {}: {}",
            self.id,
            texts.join("; ")
        );

        let mut steps = Vec::new();
        if open.iter().any(|period| period.until.is_none()) {
            steps.push(
                "nodes share their work, so each takes some events. Stop the node that should not \
                 use this database, or correct its settings"
                    .to_owned(),
            );
        }
        steps.extend(open.iter().map(|period| self.repair_of(period, settings)));
        let kind = ProblemKind::NodesDisagree;
        let detail = format!(
            "{}. When that is done, or if the difference is intended, run `sekali sources dismiss {} {kind}`",
            steps.join("; "),
            shell_word(&self.id)
        );
        Some(HealthProblem {
            to_dismiss: open.iter().map(|period| period.dismissal()).collect(),
            ..HealthProblem::new(kind, &self.id, open.len() as i64, at, text).with_detail(detail)
        })
    }

    /// Says how to repair what the other node has taken in a period.
    fn repair_of(&self, period: &Disagreement, settings: &HealthSettings) -> String {
        let mut events = format!(
            "--source {} --since {}",
            shell_word(&self.id),
            time(period.events_since)
        );
        if let Some(until) = period.until {
            events += &format!(" --until {}", time(until));
        }

        match &period.setting {
            SettingName::Destination(id) => {
                let mut applications = settings.applications.iter();
                let is_app = applications
                    .any(|own| own.id.forward_of.is_none() && own.id.destination == *id);
                let repeats = if is_app {
                    "Your application skips those that it has handled"
                } else {
                    "It then gets the others a second time"
                };
                format!(
                    "to send {id} what the other node took, run `sekali events replay {events} --to {} \
                     --because nodes_disagree`. {repeats}",
                    shell_word(id)
                )
            }
            SettingName::Environment(_) => format!(
                "to apply the live events that a node ignored, run `sekali events replay {events} \
                 --status ignored_unmatched --because nodes_disagree`"
            ),
            SettingName::Forward(_) => format!(
                "`sekali events list {events}` lists the events that your application may lack"
            ),
        }
    }
}

/// Returns the dismissal of a cause, for what has begun by a time in milliseconds UTC.
fn found(cause: &str, at: i64) -> Dismissal {
    let cause = cause.to_owned();
    Dismissal::Found {
        cause,
        count: 0,
        at,
    }
}
