//! Detects what is wrong with a source that has `secrets_query`, from the reports of the nodes that
//! run the query.
//!
//! One tenant's refusals are a note, because the operator cannot correct a customer's secret and
//! should not be woken for it. They are a problem only if no tenant succeeds. So the rules of
//! `sources`, which count a source's refused deliveries, do not apply here.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction};
use sekali_model::tenants::{MAX_NAMED_TENANTS, RefusedTenant, TenantReport};
use sekali_model::text::{counted, time};

use super::{DetectedProblem, HealthFacts, HealthProblem, HealthSettings, ProblemKind};
use crate::watch::event_types::{Dismissal, ReadDismissed, is_dismissed};
use crate::watch::traffic::{MINUTE_MS, Series};

/// How many tenants must be refused for a problem.
const SEVERAL: usize = 3;
/// An accepted request shows that the source works if it came at most this long before those
/// refusals, or after them.
const SUCCESS_COUNTS_FOR_MS: i64 = 15 * MINUTE_MS;
/// The cause under which an empty result is dismissed.
const NO_ROWS: &str = "secrets_query returns no rows";

/// What is known about the tenants of one source.
pub(super) struct TenantFacts<'f> {
    source: &'f str,
    /// The reports of the running nodes.
    reports: Vec<&'f TenantReport>,
    /// Whether the query returns no rows although tenants have sent events, unless that was
    /// dismissed.
    lacks_expected_rows: bool,
}

pub(super) async fn read<'f>(
    store: &Store,
    facts: &'f HealthFacts,
    settings: &'f HealthSettings,
) -> Result<Vec<TenantFacts<'f>>> {
    let mut all = Vec::new();
    for source in settings
        .sources
        .iter()
        .filter(|source| source.has_secrets_query)
    {
        let nodes = facts.nodes.running();
        let reports = Vec::from_iter(nodes.filter_map(|node| node.tenants.get(&source.id)));

        let latest = reports
            .iter()
            .max_by_key(|report| (report.read_at, report.tenants));
        let has_no_rows =
            latest.is_some_and(|report| report.failure.is_none() && report.tenants == Some(0));
        all.push(TenantFacts {
            source: &source.id,
            lacks_expected_rows: has_no_rows && expects_rows(store, facts, &source.id).await?,
            reports,
        });
    }
    Ok(all)
}

/// Returns whether a source has events of tenants. A dismissal holds until it gets another event.
async fn expects_rows(store: &Store, facts: &HealthFacts, source: &str) -> Result<bool> {
    let dismissed = store
        .read(ReadDismissed)
        .await?
        .remove(source)
        .unwrap_or_default();
    let last_event_at = facts.traffic.last_at(Series::New, source);
    if is_dismissed(&dismissed, NO_ROWS, 0, last_event_at) {
        return Ok(false);
    }
    store.read(HasTenantEvents(source.to_owned())).await
}

struct HasTenantEvents(String);

impl Transaction for HasTenantEvents {
    type Output = bool;
    const STEP: &'static str = "look for the events of tenants";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const FIRST: &str =
            "select seq from webhook_inbox where source = ? and scope > '' order by scope limit 1";
        let first = conn
            .query_value::<i64>(FIRST, &[self.0.as_str().into()])
            .await;
        Ok(first.step(Self::STEP)?.is_some())
    }
}

pub(super) fn detect(facts: &HealthFacts, all: &[TenantFacts<'_>]) -> Vec<DetectedProblem> {
    let mut findings = Vec::new();
    for tenants in all {
        let refused = tenants.refused();
        let problems = [
            tenants.failed_query(),
            tenants.missing_rows(facts.traffic.now_ms),
            tenants
                .all_refused(&refused)
                .map(|problem| facts.blame_clock(problem, refused[0].reason)),
        ];
        let notes = [
            tenants.unusable_secrets(),
            tenants.refused_requests(&refused),
            tenants.rows_without_tenant(),
            tenants.only_unknown_names(),
        ];
        findings.extend(problems.into_iter().flatten().map(DetectedProblem::Problem));
        findings.extend(notes.into_iter().flatten().map(DetectedProblem::Note));
    }
    findings
}

impl TenantFacts<'_> {
    fn failed_query(&self) -> Option<HealthProblem> {
        let (failure, at) = self
            .reports
            .iter()
            .find_map(|report| Some((report.failure.as_ref()?, report.read_at)))?;
        let text = format!(
            "source {} cannot read its secrets, so its deliveries are answered 503",
            self.source
        );
        let problem = HealthProblem::new(ProblemKind::SecretsQueryFailed, self.source, 1, at, text);
        Some(problem.with_detail(format!("secrets_query {failure}")))
    }

    fn missing_rows(&self, now_ms: i64) -> Option<HealthProblem> {
        if !self.lacks_expected_rows {
            return None;
        }
        let text = format!(
            "secrets_query of source {} returns no rows, although tenants have sent events, so every delivery is refused",
            self.source
        );
        let dismissal = Dismissal::Found {
            cause: NO_ROWS.to_owned(),
            count: 0,
            at: now_ms,
        };
        let advice = "check the query's condition, and that no row-level security hides the rows from Sekali's database role";
        let problem = HealthProblem::new(ProblemKind::NoTenants, self.source, 1, now_ms, text);
        Some(problem.with_dismissal([dismissal].into(), advice))
    }

    /// Lists the refused tenants that any node names, newest first.
    fn refused(&self) -> Vec<&RefusedTenant> {
        let mut refused = Vec::from_iter(self.reports.iter().flat_map(|report| &report.refused));
        refused.sort_by_key(|one| Reverse(one.at));
        let mut seen = HashSet::new();
        refused.retain(|one| seen.insert(&one.tenant));
        refused
    }

    /// Returns how many tenants are refused, at least. Two nodes may count the same ones.
    fn refused_count(&self, named: &[&RefusedTenant]) -> usize {
        self.max_of_nodes(|report| report.refused_count)
            .max(named.len())
    }

    fn max_of_nodes(&self, count: fn(&TenantReport) -> usize) -> usize {
        self.reports
            .iter()
            .map(|report| count(report))
            .max()
            .unwrap_or(0)
    }

    /// Returns a problem if several tenants are refused, and none succeeds.
    ///
    /// Example: three shops have had wrong secrets for weeks, and are refused at 02:00, 02:10 and
    /// 02:20. Another shop's event was accepted at 01:50, so there is no problem. Without that
    /// event there is one, until any shop succeeds.
    fn all_refused(&self, refused: &[&RefusedTenant]) -> Option<HealthProblem> {
        let began_at = refused.get(SEVERAL - 1)?.at;
        let accepted_at = self
            .reports
            .iter()
            .filter_map(|report| report.accepted_at)
            .max();
        if accepted_at.is_some_and(|at| at > began_at - SUCCESS_COUNTS_FOR_MS) {
            return None;
        }

        let RefusedTenant { reason, at, .. } = *refused[0];
        let (kind, advice) = if reason.is_about_signature() {
            (
                ProblemKind::WrongSignatures,
                "check that the second column of secrets_query is the provider's webhook secret, and that it is not encrypted",
            )
        } else {
            (
                ProblemKind::DeliveriesRejected,
                "compare the source's settings with what the provider sends",
            )
        };
        let count = self.refused_count(refused);
        let text = format!(
            "{}: the requests of {count} tenants are refused, and no tenant succeeds",
            self.source
        );
        let problem = HealthProblem::new(kind, self.source, count as i64, at, text);
        Some(problem.with_detail(format!("{advice}; the reason code is {reason}")))
    }

    fn unusable_secrets(&self) -> Option<String> {
        let named: BTreeMap<&str, &str> = self
            .reports
            .iter()
            .flat_map(|report| &report.unusable)
            .map(|one| (&*one.tenant, &*one.cause))
            .collect();
        let count = self
            .max_of_nodes(|report| report.unusable_count)
            .max(named.len());
        if count == 0 {
            return None;
        }

        let head = format!(
            "source {} has an unusable secret for {}",
            self.source,
            counted(count, "tenant")
        );
        if named.is_empty() {
            return Some(format!(
                "{head}. A tenant's id is shown only after a request has arrived at its URL. \
                 Otherwise, swapped columns in secrets_query could reveal a secret here"
            ));
        }
        let items = named
            .iter()
            .map(|(tenant, cause)| format!("{tenant} ({cause})"));
        Some(format!("{head}: {}", list(items, count)))
    }

    fn refused_requests(&self, refused: &[&RefusedTenant]) -> Option<String> {
        let count = self.refused_count(refused);
        if count == 0 {
            return None;
        }
        let items = refused.iter().map(|one| {
            format!(
                "{} ({} at {})",
                one.tenant,
                one.reason,
                time(one.at / 1000 * 1000)
            )
        });
        Some(format!(
            "source {} has refused the latest request of {}: {}",
            self.source,
            counted(count, "tenant"),
            list(items, count)
        ))
    }

    /// Returns a note if no request succeeds, and the URLs name no known tenant.
    /// The query may select the wrong column.
    fn only_unknown_names(&self) -> Option<String> {
        let at = self
            .reports
            .iter()
            .filter_map(|report| report.unknown_at)
            .max()?;
        if self
            .reports
            .iter()
            .any(|report| report.accepted_at.is_some())
        {
            return None;
        }
        Some(format!(
            "source {} has refused a request whose URL names no known tenant (at {}), and no \
             tenant has succeeded recently; check that the first column of secrets_query \
             contains the tenant ids that appear in the webhook URLs",
            self.source,
            time(at)
        ))
    }

    fn rows_without_tenant(&self) -> Option<String> {
        let count = self.max_of_nodes(|report| report.rows_without_tenant);
        if count == 0 {
            return None;
        }
        Some(format!(
            "secrets_query of source {} returns {} whose tenant is null, empty, binary or longer than 255 bytes",
            self.source,
            counted(count, "row")
        ))
    }
}

/// Joins the first items, and says how many of `count` are left out.
fn list(items: impl Iterator<Item = String>, count: usize) -> String {
    let mut items = Vec::from_iter(items.take(MAX_NAMED_TENANTS));
    if count > items.len() {
        items.push(format!("and {} more", count - items.len()));
    }
    items.join(", ")
}

#[cfg(test)]
mod tests {
    use sekali_model::reason::Reason;

    use super::*;

    /// Creates a node's report. Times are in minutes.
    fn report(refused: &[(&str, i64)], accepted_minute: Option<i64>) -> TenantReport {
        let refused_tenant = |&(tenant, minute): &(&str, i64)| RefusedTenant {
            tenant: tenant.to_owned(),
            reason: Reason::SignatureWrong,
            at: minute * MINUTE_MS,
        };
        TenantReport {
            refused_count: refused.len(),
            refused: refused.iter().map(refused_tenant).collect(),
            accepted_at: accepted_minute.map(|minute| minute * MINUTE_MS),
            ..TenantReport::default()
        }
    }

    fn is_problem(reports: &[TenantReport]) -> bool {
        let facts = TenantFacts {
            source: "stripe",
            reports: reports.iter().collect(),
            lacks_expected_rows: false,
        };
        facts.all_refused(&facts.refused()).is_some()
    }

    #[test]
    fn several_refused_tenants_are_a_problem_unless_another_succeeds_on_any_node() {
        let three = [("c", 140), ("b", 130), ("a", 120)];
        assert!(is_problem(&[report(&three, None)]));
        assert!(is_problem(&[report(&three, Some(100))]));
        assert!(!is_problem(&[report(&three, Some(110))]));
        assert!(!is_problem(&[report(&three, None), report(&[], Some(150))]));

        assert!(is_problem(&[
            report(&three[..2], None),
            report(&three[2..], None)
        ]));
        assert!(!is_problem(&[
            report(&three[..2], None),
            report(&three[..2], None)
        ]));
    }
}
