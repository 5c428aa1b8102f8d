//! Detects problems with what a source's sender sends, or fails to send.

use std::collections::BTreeMap;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::store::{
    ReadRefusedSources, RefusedSources, RejectedDeliveries, WrongSignatures,
};
use sekali_model::clock::millis;
use sekali_model::text::{counted, duration};

use super::{
    DetectedProblem, HealthFacts, HealthProblem, HealthSettings, IsAlerted, ProblemKind, rules,
};
use crate::reports::{AlertCondition, Completeness, CountRepeats, ReadContradicted};
use crate::watch::fields::{FieldProblems, ReadFieldProblems};
use crate::watch::traffic::{HOUR_MS, Series};

/// What is known about senders. Each map is by source.
pub(super) struct SourceFacts {
    fields: BTreeMap<String, FieldProblems>,
    refused: RefusedSources,
    /// The dead letters that contradict their signatures.
    contradicted: BTreeMap<String, AlertCondition>,
    /// How many of the open variants repeat an earlier body.
    repeats: BTreeMap<String, i64>,
}

pub(super) async fn read(
    store: &Store,
    facts: &HealthFacts,
    settings: &HealthSettings,
) -> Result<SourceFacts> {
    let mut senders = SourceFacts {
        fields: store.read(ReadFieldProblems).await?,
        refused: store.read(ReadRefusedSources).await?,
        contradicted: BTreeMap::new(),
        repeats: BTreeMap::new(),
    };
    // The refused deliveries of such a source may all be one tenant's.
    // `tenants` has the rule for them.
    for source in settings
        .sources
        .iter()
        .filter(|source| source.has_secrets_query)
    {
        let refused = &mut senders.refused;
        refused
            .wrong_signatures
            .retain(|found| found.source != source.id);
        refused.rejected.retain(|found| found.source != source.id);
    }

    if facts
        .depth
        .sources
        .values()
        .any(|queue| queue.dead_letters > 0)
    {
        senders.contradicted = store.read(ReadContradicted).await?;
    }
    if !facts.conditions.variants.is_empty() {
        senders.repeats = store.read(CountRepeats).await?;
    }
    Ok(senders)
}

pub(super) fn detect(
    facts: &HealthFacts,
    senders: &SourceFacts,
    settings: &HealthSettings,
    is_alerted: IsAlerted<'_>,
) -> Vec<DetectedProblem> {
    let mut problems = Vec::new();
    for (id, events) in &senders.contradicted {
        problems.push(contradicted(id, *events));
    }

    for source in &settings.sources {
        let id = &source.id;
        let warning_ms = millis(settings.secret_ends);
        problems.extend(rules::secret_expiry(
            id,
            &source.secret_ends,
            facts.traffic.now_ms,
            warning_ms,
        ));
        problems.extend(facts.silence(id, settings, is_alerted));
        if let Some(fields) = senders.fields.get(id) {
            problems.extend(missing_fields(id, fields));
            problems.extend(changed_fields(id, fields));
        }
    }

    for (id, state) in &facts.completeness {
        problems.extend(failed_comparison(id, state));
    }
    problems.extend(
        senders
            .refused
            .wrong_signatures
            .iter()
            .map(wrong_signatures),
    );
    for found in &senders.refused.rejected {
        problems.push(facts.blame_clock(rejected(found), found.reason));
    }
    for (id, open) in &facts.conditions.variants {
        problems.push(variants(
            id,
            open,
            senders.repeats.get(id).copied().unwrap_or(0),
        ));
    }
    problems.into_iter().map(DetectedProblem::Problem).collect()
}

impl HealthFacts {
    fn silence(
        &self,
        id: &str,
        settings: &HealthSettings,
        is_alerted: IsAlerted<'_>,
    ) -> Option<HealthProblem> {
        let hours: Vec<_> = self.traffic.buckets(Series::New, id, HOUR_MS).collect();

        // The newest deliveries may not be counted yet, and must neither raise the alert nor end
        // it. So a new silence is measured only as far as the counts are complete, and one that has
        // raised an alert is measured until now.
        let until = if is_alerted(ProblemKind::SourceSilent, id) {
            self.traffic.now_ms
        } else {
            self.traffic.complete_until
        };
        let usual = rules::broken_rhythm(&hours, until, millis(settings.silence))?;

        let last_at = hours.last()?.last_at;
        let text = format!(
            "{id} silent for {}, although an event usually arrives every {}",
            duration(self.traffic.now_ms - last_at),
            duration(usual)
        );
        Some(HealthProblem {
            detail: Some("check that the webhook is still enabled at the provider, and that its URL can be reached".to_owned()),
            ..HealthProblem::new(ProblemKind::SourceSilent, id, 1, last_at, text)
        })
    }
}

fn wrong_signatures(found: &WrongSignatures) -> HealthProblem {
    let (count, text) = (found.wrong as i64, found.to_string());
    HealthProblem::new(
        ProblemKind::WrongSignatures,
        &found.source,
        count,
        found.latest_at,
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
        latest_at_ms: latest_at,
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

/// Describes the variants that await a review.
/// `repeats` of them repeat a body, and the others reuse an id.
fn variants(id: &str, open: &AlertCondition, repeats: i64) -> HealthProblem {
    let (mut what, mut advice) = (Vec::new(), Vec::new());
    if open.count > repeats {
        let bodies = counted(open.count - repeats, "variant");
        what.push(format!(
            "sent {bodies} with different content under a known event id"
        ));
        advice.push(
            "only the content that arrived first was applied; accept or dismiss the \
            later content on the console's page Variants",
        );
    }
    if repeats > 0 {
        let ids = counted(repeats, "new event id");
        what.push(format!("repeated an earlier body under {ids}"));
        advice.push(
            "a repeated body is not applied, since someone may have captured the request and \
             sent it again. But if a value really changed and changed back, your data is out of \
             date until you accept the repeat on the console's page Variants",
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
        ProblemKind::FieldMissing,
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
        ProblemKind::FieldChanged,
        id,
        changes.len(),
        since,
        text,
    ))
}

fn field_problem(
    kind: ProblemKind,
    id: &str,
    fields: usize,
    since: i64,
    text: String,
) -> HealthProblem {
    let detail = format!(
        "the provider may have changed its payloads or your API version; check the paths in \
         your effects, and the rows that were written since the change. {}",
        kind.how_to_dismiss(id)
    );
    HealthProblem::new(kind, id, fields as i64, since, text).with_detail(detail)
}

fn failed_comparison(id: &str, state: &Completeness) -> Option<HealthProblem> {
    let cause = state.problem.as_ref()?;
    let at = state.compared_at.unwrap_or_default();
    let text = format!("source {id} could not be fully compared with its provider's log");
    Some(HealthProblem::new(ProblemKind::ReconcileFailed, id, 1, at, text).with_detail(cause))
}

fn contradicted(id: &str, events: AlertCondition) -> HealthProblem {
    let text = format!(
        "source {id} has {} whose status contradicts the signature",
        counted(events.count, "dead letter")
    );
    let detail = format!(
        "such an event may be forged, so Sekali does not apply it. `sekali events list --source \
         {id} --result failed` lists these events. Look up the true status at the \
         provider, then run `sekali events dismiss`"
    );
    let kind = ProblemKind::SignatureContradicted;
    HealthProblem::new(kind, id, events.count, events.latest_at, text).with_detail(detail)
}
