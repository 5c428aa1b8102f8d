//! The problems of what a source's sender does, or fails to do.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::sources::source::Source;
use sekali_engine::store::{RefusedSources, RejectedDeliveries, WrongSignatures};
use sekali_model::clock::millis;
use sekali_model::text::{counted, duration, shell_word};

use super::{Health, HealthProblem, HealthSettings, IsAlerted, ProblemKind, rules};
use crate::reports::{AlertCondition, AlertConditions, AllExcluded, Completeness, CountRepeats};
use crate::watch::fields::FieldProblems;
use crate::watch::traffic::{HOUR_MS, Series};

/// A problem of a source that may be intended, so that an operator can dismiss it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceProblem {
    /// Its events do nothing. This also stands for the note.
    EventsIgnored,
    /// A mapped field has vanished.
    FieldMissing,
    /// A mapped field has changed its shape.
    FieldChanged,
    /// A table that it writes has lost its stored order.
    OrderLost,
    /// Some of its events do not match its effects.
    EventsMismatched,
    /// An event has lost against an older one that was stored with another offset.
    TimesShifted,
    /// Rows differ from its provider's objects.
    RowsDiffer,
    /// Its provider has a payment that no event has reported.
    PaymentUnhandled,
    /// Its endpoint at the provider does not fit it.
    EndpointWrong,
}

impl SourceProblem {
    /// All of them.
    pub const ALL: [Self; 9] = [
        Self::EventsIgnored,
        Self::FieldMissing,
        Self::FieldChanged,
        Self::OrderLost,
        Self::EventsMismatched,
        Self::TimesShifted,
        Self::RowsDiffer,
        Self::PaymentUnhandled,
        Self::EndpointWrong,
    ];

    /// Returns its kind in the verdict.
    pub fn kind(self) -> ProblemKind {
        match self {
            Self::EventsIgnored => ProblemKind::EventsIgnored,
            Self::FieldMissing => ProblemKind::FieldMissing,
            Self::FieldChanged => ProblemKind::FieldChanged,
            Self::OrderLost => ProblemKind::OrderLost,
            Self::EventsMismatched => ProblemKind::EventsMismatched,
            Self::TimesShifted => ProblemKind::TimesShifted,
            Self::RowsDiffer => ProblemKind::RowsDiffer,
            Self::PaymentUnhandled => ProblemKind::PaymentUnhandled,
            Self::EndpointWrong => ProblemKind::EndpointWrong,
        }
    }

    pub(super) fn how_to_dismiss(self, id: &str) -> String {
        format!(
            "If this is intended, run `sekali sources dismiss {} {self}`",
            shell_word(id)
        )
    }
}

/// Writes the name of its kind.
impl fmt::Display for SourceProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        serde::Serialize::serialize(&self.kind(), f)
    }
}

impl FromStr for SourceProblem {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|one| one.to_string() == name);
        found.ok_or_else(|| {
            let names = Self::ALL.map(|one| one.to_string());
            format!("the problem must be one of {}", names.join(", "))
        })
    }
}

impl Health {
    pub(super) fn judge_sources(
        &mut self,
        settings: &HealthSettings,
        fields: &BTreeMap<String, FieldProblems>,
        refused: RefusedSources,
        is_alerted: IsAlerted<'_>,
    ) {
        let (now_ms, secret_ends) = (self.traffic.now_ms, millis(settings.secret_ends));
        for source in &settings.sources {
            let id = &source.id;
            self.problems.extend(rules::secret_expiry(
                id,
                &source.secret_ends,
                now_ms,
                secret_ends,
            ));
            self.problems.extend(self.silence(id, settings, is_alerted));
            if let Some(fields) = fields.get(id) {
                self.problems.extend(missing_fields(id, fields));
                self.problems.extend(changed_fields(id, fields));
            }
        }
        self.problems.extend(
            self.completeness
                .iter()
                .flat_map(|(id, state)| gaps(id, state)),
        );
        self.problems
            .extend(refused.wrong_signatures.iter().map(wrong_signatures));
        for found in &refused.rejected {
            let problem = self.blame_clock(rejected(found), found.reason);
            self.problems.push(problem);
        }
    }

    pub(super) async fn judge_variants(
        &mut self,
        store: &Store,
        conditions: &AlertConditions,
    ) -> Result<()> {
        if conditions.variants.is_empty() {
            return Ok(());
        }
        let repeats = store.read(CountRepeats).await?;
        for (id, open) in &conditions.variants {
            let repeats = repeats.get(id).copied().unwrap_or(0);
            self.problems.push(variants(id, open, repeats));
        }
        Ok(())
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

fn wrong_signatures(suspect: &WrongSignatures) -> HealthProblem {
    let (count, text) = (suspect.wrong as i64, suspect.to_string());
    HealthProblem::new(
        ProblemKind::WrongSignatures,
        &suspect.source,
        count,
        suspect.latest_at,
        text,
    )
    .with_detail(WrongSignatures::ADVICE)
}

fn rejected(found: &RejectedDeliveries) -> HealthProblem {
    let RejectedDeliveries {
        source,
        rejected,
        deliveries,
        reason,
        latest_at,
    } = found;
    let text = format!("{source}: {rejected} of {deliveries} deliveries were rejected");
    let detail = format!(
        "{} Compare the source's settings with what its sender does; the reason code is {reason}",
        reason.sentence()
    );
    HealthProblem::new(
        ProblemKind::DeliveriesRejected,
        source,
        *rejected as i64,
        *latest_at,
        text,
    )
    .with_detail(detail)
}

/// Describes the variants that await a review. `repeats` of them repeat a body, and the others reuse an id.
fn variants(id: &str, open: &AlertCondition, repeats: i64) -> HealthProblem {
    let (mut what, mut advice) = (Vec::new(), Vec::new());
    if open.count > repeats {
        let ids = counted(open.count - repeats, "known event id");
        what.push(format!("sent different content under {ids}"));
        advice.push("only the first content was applied; accept or dismiss the other on the console's page Variants");
    }
    if repeats > 0 {
        let ids = counted(repeats, "new event id");
        what.push(format!("repeated an earlier body under {ids}"));
        advice.push(
            "a repeated body is not applied, since it may be a captured request; if a value changed and changed back, \
             your data is out of date until you accept the repeat on the console's page Variants",
        );
    }
    let text = format!("source {id} {}", what.join(", and "));
    let kind = ProblemKind::InconsistentDuplicate;
    HealthProblem::new(kind, id, open.count, open.latest_at, text).with_detail(advice.join("; "))
}

fn missing_fields(id: &str, fields: &FieldProblems) -> Option<HealthProblem> {
    let since = *fields.vanished.values().min()?;
    let names: Vec<&str> = fields.vanished.keys().map(String::as_str).collect();
    let text = format!("source {id} no longer sends {}", names.join(", "));
    Some(field_problem(
        SourceProblem::FieldMissing,
        id,
        names.len(),
        since,
        text,
    ))
}

fn changed_fields(id: &str, fields: &FieldProblems) -> Option<HealthProblem> {
    let since = fields.changed.values().map(|change| change.since).min()?;
    let changes: Vec<_> = fields
        .changed
        .iter()
        .map(|(field, change)| format!("{field} from {} to {}", change.from, change.to))
        .collect();
    let text = format!("source {id} has changed {}", changes.join(", "));
    Some(field_problem(
        SourceProblem::FieldChanged,
        id,
        changes.len(),
        since,
        text,
    ))
}

fn field_problem(
    problem: SourceProblem,
    id: &str,
    fields: usize,
    since: i64,
    text: String,
) -> HealthProblem {
    let detail = format!(
        "the provider may have changed its payloads or your API version; check the mapping, and the rows written since. {}",
        problem.how_to_dismiss(id)
    );
    HealthProblem::new(problem.kind(), id, fields as i64, since, text).with_detail(detail)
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

pub(super) fn all_excluded(source: &Source, found: &AllExcluded) -> HealthProblem {
    let (id, own) = (&source.id, found.environment);
    let text = format!("source {id} has received only {own} events, and ignores them");
    let detail = format!(
        "{}; to run them, set environment = \"{own}\", then run `sekali events replay --source {id} --status ignored_unmatched --force`",
        source.explain_exclusion(own)
    );
    HealthProblem::new(
        ProblemKind::WrongEnvironment,
        id,
        found.count as i64,
        found.latest_at,
        text,
    )
    .with_detail(detail)
}

pub(super) fn contradicted(id: &str, events: AlertCondition) -> HealthProblem {
    let text = format!(
        "source {id} has {} whose status contradicts the signature",
        counted(events.count, "dead letter")
    );
    let detail = format!(
        "such an event may be forged, and runs nothing; `sekali events list --source {id} --status dead_letter` lists them; \
         ask the provider for the true state, then run `sekali events dismiss`"
    );
    let kind = ProblemKind::SignatureContradicted;
    HealthProblem::new(kind, id, events.count, events.latest_at, text).with_detail(detail)
}
