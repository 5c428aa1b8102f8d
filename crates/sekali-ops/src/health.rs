//! Decides whether everything is all right. Alerts, the console and `sekali status` all ask here, so they agree.
//!
//! Everything comes from the database, so each node gives the same answer. To add a condition, add a [`ProblemKind`],
//! find it in [`Health::read`], and list it in `docs/guide/alerts.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use sekali_db::Store;
use sekali_db::error::{DbErrorKind, Error, Result};
use sekali_engine::sources::source::SourceDefinition;
use sekali_engine::store::{
    PausedDestinations, PausedRow, ReadWrongSignatures, WrongSignatures, read_stalls,
};
use sekali_model::clock::millis;
use serde::{Deserialize, Serialize};

use crate::display::format::{counted, duration};
use crate::fields::{ReadVanishedFields, VanishedField};
use crate::reports::{
    AlertCondition, Completeness, Depth, ReadAlertConditions, ReadDepth, read_completeness,
};
use crate::traffic::{HOUR_MS, Series, Traffic};

mod rules;

pub use rules::unreachable_since;

/// The id of the built-in source whose events are alerts.
pub const ALERTS: &str = "sekali";

/// A destination that has failed for this long is a problem.
const UNREACHABLE_AFTER_MS: i64 = 60_000;

/// What is watched, and the thresholds of its problems.
#[derive(Clone, Debug)]
pub struct HealthSettings {
    /// The configured sources.
    pub sources: Vec<WatchedSource>,
    /// The ids of the configured destinations.
    pub destinations: Vec<String>,
    /// How long an event or message may wait.
    pub backlog: Duration,
    /// How long before its expiry a secret is a problem.
    pub secret_ends: Duration,
    /// The shortest silence of a source that can be a problem.
    pub silence: Duration,
}

/// What the rules need to know about a source.
#[derive(Clone, Debug)]
pub struct WatchedSource {
    id: String,
    /// Whether it can be compared with its provider's log.
    has_api: bool,
    /// The expiry of each secret that has one, in milliseconds UTC.
    secret_ends: Vec<Option<i64>>,
}

impl From<&SourceDefinition> for WatchedSource {
    fn from(source: &SourceDefinition) -> Self {
        Self {
            id: source.id.clone(),
            has_api: source.api.is_some(),
            secret_ends: source
                .secrets
                .iter()
                .map(|secret| secret.until.map(Timestamp::as_millisecond))
                .collect(),
        }
    }
}

/// The kinds of problems, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[expect(
    missing_docs,
    reason = "with comments, the OpenAPI document would no longer have a plain enum"
)]
pub enum ProblemKind {
    Stalled,
    SecretEnded,
    WrongSignatures,
    DestinationUnavailable,
    SourceSilent,
    EventsMissing,
    FieldMissing,
    EventDeadLetter,
    EventBacklog,
    MessageDeadLetter,
    MessageBacklog,
    ReconcileFailed,
    InconsistentDuplicate,
    SecretEnding,
}

impl ProblemKind {
    /// Returns whether its subject is a source, and not a destination.
    pub fn is_about_source(self) -> bool {
        !matches!(
            self,
            Self::DestinationUnavailable | Self::MessageDeadLetter | Self::MessageBacklog
        )
    }
}

/// Something that needs an operator.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HealthProblem {
    /// What is wrong.
    pub kind: ProblemKind,
    /// The affected source or destination.
    pub subject: String,
    /// The number of affected events, messages or fields.
    pub count: i64,
    /// When it began, or when the latest item was affected, in milliseconds UTC. For a secret, when it expires.
    pub at: i64,
    /// One sentence. It contains no data from a sender.
    pub text: String,
    /// The cause or the next step, if that is known.
    pub detail: Option<String>,
}

impl HealthProblem {
    /// Creates a problem without a detail.
    pub fn new(kind: ProblemKind, subject: &str, count: i64, at: i64, text: String) -> Self {
        Self {
            kind,
            subject: subject.to_owned(),
            count,
            at,
            text,
            detail: None,
        }
    }
}

/// The answer to "is everything all right?".
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Verdict {
    /// Whether there are no problems.
    pub ok: bool,
    /// The problems, most urgent first.
    pub problems: Vec<HealthProblem>,
}

impl Verdict {
    /// Returns "All is well", or the number of problems.
    pub fn headline(&self) -> String {
        if self.ok {
            "All is well".to_owned()
        } else {
            counted(self.problems.len(), "problem")
        }
    }
}

/// Returns whether an alert is active for a kind and a subject.
pub type IsAlerted<'a> = &'a (dyn Fn(ProblemKind, &str) -> bool + Sync);

/// The problems, and the facts in which they were found.
pub struct Health {
    /// All problems, also those that the verdict omits.
    pub problems: Vec<HealthProblem>,
    /// The recent traffic, and the database's time.
    pub traffic: Traffic,
    /// The pending events and messages, and the dead letters.
    pub depth: Depth,
    /// The paused destinations.
    pub paused: Vec<PausedRow>,
    /// The last comparison with the provider's log, by source.
    pub completeness: BTreeMap<String, Completeness>,
}

impl Health {
    /// Reads the problems that raise alerts.
    pub async fn read(
        store: &Store,
        settings: &HealthSettings,
        is_alerted: IsAlerted<'_>,
    ) -> Result<Self> {
        let with_api: Vec<&str> = settings
            .sources
            .iter()
            .filter(|source| source.has_api)
            .map(|source| &*source.id)
            .collect();
        let mut health = Self {
            problems: Vec::new(),
            traffic: Traffic::read(store).await?,
            depth: store.read(ReadDepth).await?,
            paused: store.read(PausedDestinations).await?,
            completeness: read_completeness(store, &with_api).await?,
        };
        let conditions = store.read(ReadAlertConditions).await?;
        let vanished = match store.read(ReadVanishedFields).await {
            // A role from an earlier release lacks this table, and must still get the other alerts.
            Err(Error::Store { source, .. }) if source.kind() == DbErrorKind::Forbidden => {
                Vec::new()
            }
            fields => fields?,
        };
        let mut problems = health.queue_problems(millis(settings.backlog), is_alerted);
        for id in &settings.destinations {
            problems.extend(health.outage(id, conditions.unreachable.get(id), is_alerted));
        }
        for source in &settings.sources {
            let id = &source.id;
            problems.extend(rules::secret_expiry(
                id,
                &source.secret_ends,
                health.traffic.now_ms,
                millis(settings.secret_ends),
            ));
            problems.extend(health.silence(id, settings, is_alerted));
            problems.extend(missing_fields(id, &vanished));
        }
        problems.extend(
            health
                .completeness
                .iter()
                .flat_map(|(id, state)| gaps(id, state)),
        );
        problems.extend(conditions.variants.iter().map(|(id, open)| {
            let text = format!(
                "source {id} sent different content under {}",
                counted(open.count, "known event id")
            );
            HealthProblem::new(
                ProblemKind::InconsistentDuplicate,
                id,
                open.count,
                open.latest_at,
                text,
            )
        }));
        health.problems = problems;
        Ok(health)
    }

    /// Also reads two problems that raise no alert. A stalled worker could not deliver one, and anybody can cause wrong
    /// signatures.
    pub async fn read_all(store: &Store, settings: &HealthSettings) -> Result<Self> {
        let mut health = Self::read(store, settings, &|_, _| false).await?;
        let now = health.traffic.now_ms;
        health.problems.extend(
            read_stalls(store)
                .await?
                .into_iter()
                .map(|stall| HealthProblem {
                    detail: Some(stall.to_string()),
                    ..HealthProblem::new(
                        ProblemKind::Stalled,
                        &stall.source,
                        stall.events,
                        now,
                        format!("source {} is stalled", stall.source),
                    )
                }),
        );
        health.problems.extend(
            store
                .read(ReadWrongSignatures)
                .await?
                .into_iter()
                .map(|suspect| HealthProblem {
                    detail: Some(WrongSignatures::ADVICE.to_owned()),
                    ..HealthProblem::new(
                        ProblemKind::WrongSignatures,
                        &suspect.source,
                        suspect.wrong as i64,
                        now,
                        suspect.to_string(),
                    )
                }),
        );
        Ok(health)
    }

    /// Returns the problems, without backlogs that another problem explains.
    pub fn verdict(&self) -> Verdict {
        let mut problems = self.problems.clone();
        problems.retain(|problem| match problem.kind {
            ProblemKind::MessageBacklog => {
                !self.has(ProblemKind::DestinationUnavailable, &problem.subject)
            }
            ProblemKind::EventBacklog => !self.has(ProblemKind::Stalled, &problem.subject),
            _ => true,
        });
        problems.sort_by_key(|problem| problem.kind);
        Verdict {
            ok: problems.is_empty(),
            problems,
        }
    }

    /// Returns whether a source or destination has a problem of this kind.
    pub fn has(&self, kind: ProblemKind, subject: &str) -> bool {
        self.problems
            .iter()
            .any(|problem| problem.kind == kind && problem.subject == subject)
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
                    problems.push(HealthProblem::new(
                        dead,
                        id,
                        queue.dead_letters,
                        queue.last_dead_at.unwrap_or_default(),
                        text,
                    ));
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
                    problems.push(HealthProblem::new(backlog, id, queue.pending, oldest, text));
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
        let is_unknown = self.traffic.last_at(Series::Reached, id).is_none();
        let since = unreachable_since(&self.traffic, id).or(retried
            .filter(|_| is_unknown)
            .map(|messages| messages.latest_at))?;
        let lasted = self.traffic.now_ms - since;
        let waiting = self
            .depth
            .destinations
            .get(id)
            .map_or(0, |queue| queue.pending);
        (lasted >= UNREACHABLE_AFTER_MS || retried.is_some() || is_alerted(kind, id)).then(|| {
            HealthProblem {
                detail: Some(format!("{} waiting", counted(waiting, "message"))),
                ..HealthProblem::new(
                    kind,
                    id,
                    waiting,
                    retried.map_or(since, |messages| messages.latest_at),
                    format!("{id} unreachable for {}", duration(lasted)),
                )
            }
        })
    }

    fn silence(
        &self,
        id: &str,
        settings: &HealthSettings,
        is_alerted: IsAlerted<'_>,
    ) -> Option<HealthProblem> {
        let hours: Vec<_> = self.traffic.buckets(Series::New, id, HOUR_MS).collect();
        // Deliveries that are not counted yet neither raise the alert nor end it.
        let until = if is_alerted(ProblemKind::SourceSilent, id) {
            self.traffic.now_ms
        } else {
            self.traffic.complete_until
        };
        let usual = rules::broken_rhythm(&hours, until, millis(settings.silence))?;
        let last_at = hours.last()?.last_at;
        let text = format!(
            "{id} silent for {}, usually every {}",
            duration(self.traffic.now_ms - last_at),
            duration(usual)
        );
        Some(HealthProblem {
            detail: Some("check that the webhook is still enabled at the provider, and that its URL can be reached".to_owned()),
            ..HealthProblem::new(ProblemKind::SourceSilent, id, 1, last_at, text)
        })
    }
}

fn missing_fields(id: &str, vanished: &[VanishedField]) -> Option<HealthProblem> {
    let own = vanished.iter().filter(|field| field.source == id);
    let since = own.clone().map(|field| field.since).min()?;
    let names: Vec<&str> = own.map(|field| &*field.field).collect();
    let text = format!("source {id} no longer sends {}", names.join(", "));
    Some(HealthProblem {
        detail: Some(
            "the provider may have changed its payloads or your API version; check the mapping"
                .to_owned(),
        ),
        ..HealthProblem::new(
            ProblemKind::FieldMissing,
            id,
            names.len() as i64,
            since,
            text,
        )
    })
}

fn gaps(id: &str, state: &Completeness) -> impl Iterator<Item = HealthProblem> {
    let at = state.compared_at.unwrap_or_default();
    let missing = (state.missing > 0).then(|| {
        let text = format!(
            "source {id} is missing {} that its provider lists",
            counted(state.missing, "event")
        );
        HealthProblem {
            detail: Some(format!("`sekali reconcile {id}` names them")),
            ..HealthProblem::new(ProblemKind::EventsMissing, id, state.missing, at, text)
        }
    });
    let failed = state.problem.is_some().then(|| {
        let text = format!("source {id} could not be fully compared with its provider's log");
        HealthProblem {
            detail: state.problem.clone(),
            ..HealthProblem::new(ProblemKind::ReconcileFailed, id, 1, at, text)
        }
    });
    missing.into_iter().chain(failed)
}
