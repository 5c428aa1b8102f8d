//! Detects problems with the receiver itself: whether a server runs, can store deliveries, and has
//! loaded its config file.
//!
//! If evidence is missing for a harmless reason, such as an embedded engine that does not report,
//! that is only a note.

use sekali_db::Store;
use sekali_db::error::{DbErrorKind, Error};
use sekali_engine::store::Ping;
use sekali_model::error::chain;
use sekali_model::text::{counted, duration, time};

use super::{
    ALERTS, DetectedProblem, HealthFacts, HealthProblem, HealthSettings, ProblemKind, certificate,
};
use crate::nodes::{Node, NodeReport, NodeState, PROBE_BYTES};
use crate::outages::{Outage, OutageKind, RECENT_MS};

const STORE_ADVICE: &str = "deliveries are answered 503 until the database accepts writes again";

/// The facts that the stored reports cannot show.
/// They come from this machine, or from a trial write.
pub(super) struct ReceiverFacts {
    is_disk_full: bool,
    /// Set if no receiving node has reported, and a failure of the store does not explain that.
    absence: Option<AbsenceEvidence>,
}

/// The evidence of why no receiving node has reported.
struct AbsenceEvidence {
    /// Whether a server holds the lock of a SQLite file. `None` for other databases.
    is_served: Option<bool>,
    /// Why a write has failed, if the database is unavailable.
    write_error: Option<String>,
}

pub(super) async fn read(store: &Store, facts: &HealthFacts) -> ReceiverFacts {
    let free_bytes = store.database().free_bytes().and_then(Result::ok);
    let is_disk_full = free_bytes.is_some_and(|free| free < PROBE_BYTES as u64);
    let is_absent = !facts.nodes.running().any(|node| node.receives);
    let absence = if is_absent {
        read_absence(
            store,
            is_disk_full || store_failure(facts.nodes.running()).is_some(),
        )
        .await
    } else {
        None
    };
    ReceiverFacts {
        is_disk_full,
        absence,
    }
}

async fn read_absence(store: &Store, cannot_store: bool) -> Option<AbsenceEvidence> {
    // A server that cannot store deliveries cannot store its report either.
    let is_served = store.database().is_served();
    if cannot_store && is_served != Some(false) {
        return None;
    }

    let is_unavailable = |error: &Error| matches!(error, Error::Store { source, .. } if source.kind() == DbErrorKind::Unavailable);
    let write_error = store.read(Ping).await.err().filter(is_unavailable);
    Some(AbsenceEvidence {
        is_served,
        write_error: write_error.map(|error| chain(&error)),
    })
}

pub(super) fn detect(
    facts: &HealthFacts,
    receiver: &ReceiverFacts,
    settings: &HealthSettings,
) -> Vec<DetectedProblem> {
    let mut findings = Vec::new();
    if let Some(failure) = store_failure(facts.nodes.running()) {
        findings.push(failure.into());
    } else if receiver.is_disk_full {
        findings.push(
            facts
                .cannot_store("the database's disk is full", "free some space")
                .into(),
        );
    }

    findings.extend(
        receiver
            .absence
            .as_ref()
            .map(|absence| facts.explain_absence(absence)),
    );
    findings.extend(certificate::detect(
        facts.nodes.running(),
        facts.traffic.now_ms,
    ));
    findings.extend(facts.unloaded_configs());
    findings.extend(facts.losses(settings));
    findings
}

/// Returns the problem of those nodes that cannot store deliveries, if there are any.
/// It needs no database.
pub fn store_failure<'n>(
    nodes: impl Iterator<Item = &'n NodeReport> + Clone,
) -> Option<HealthProblem> {
    let failing = nodes.filter_map(|node| Some((node, node.store_failure.as_ref()?)));
    let refused = failing.clone().map(|(_, failure)| failure.refused).sum();
    let (node, failure) = failing.min_by_key(|(_, failure)| failure.since)?;

    let text = format!(
        "node {} cannot store deliveries{}",
        node.name,
        refusals(refused)
    );
    let problem = HealthProblem::new(
        ProblemKind::StoreUnavailable,
        ALERTS,
        refused,
        failure.since,
        text,
    );
    Some(problem.with_detail(format!("{}; {STORE_ADVICE}", failure.cause)))
}

impl HealthFacts {
    fn cannot_store(&self, text: &str, cause: &str) -> HealthProblem {
        HealthProblem::new(
            ProblemKind::StoreUnavailable,
            ALERTS,
            0,
            self.traffic.now_ms,
            text.to_owned(),
        )
        .with_detail(format!("{cause}; {STORE_ADVICE}"))
    }

    /// Explains why no receiving node has reported.
    fn explain_absence(&self, absence: &AbsenceEvidence) -> DetectedProblem {
        let last = self.nodes.last_receiver();
        let has_gone = last.is_some_and(|last| last.state == NodeState::Gone);
        if let Some(error) = &absence.write_error {
            self.cannot_store("the database does not accept writes", error)
                .into()
        } else if absence.is_served == Some(true) && has_gone {
            self.cannot_store(
                "the server runs, but has stopped writing to the database",
                "its log says why; the disk may be full, or the process frozen",
            )
            .into()
        } else if absence
            .is_served
            .unwrap_or_else(|| self.nodes.may_have_unreported())
        {
            let note = "no node reports its status, so it is unknown whether a server runs and \
                has loaded its config file. A node writes no status if it is embedded in a Rust \
                application";
            DetectedProblem::Note(note.to_owned())
        } else {
            no_server(last, self.traffic.now_ms).into()
        }
    }

    fn unloaded_configs(&self) -> Vec<DetectedProblem> {
        let mut findings = Vec::new();
        let (comparable, piped): (Vec<_>, Vec<_>) = self
            .nodes
            .running()
            .partition(|node| node.config.is_comparable);

        for node in piped {
            let (name, path) = (&node.name, &node.config.path);
            findings.push(DetectedProblem::Note(match &node.config.lag {
                Some(lag) => format!("node {name} {}: {}", lag.text(), lag.detail()),
                None => format!(
                    "node {name} cannot read {path} again, for example because it is \
                    a pipe, so it is unknown whether its configuration is current"
                ),
            }));
        }

        let lagging: Vec<_> = comparable
            .iter()
            .filter_map(|node| Some((node, node.config.lag.as_ref()?)))
            .collect();
        if let [(node, lag), others @ ..] = &lagging[..] {
            let others = if others.is_empty() {
                String::new()
            } else {
                format!(" (and {})", counted(others.len(), "other node"))
            };
            let text = format!("node {} {}{others}", node.name, lag.text());
            let count = lagging.len() as i64;
            let at = node.config.reloaded_at.unwrap_or(node.started_at);
            let problem = HealthProblem::new(ProblemKind::ConfigNotLoaded, ALERTS, count, at, text);
            findings.push(problem.with_detail(lag.detail()).into());
        }
        findings
    }

    /// Reports the deliveries that an outage has lost, or may have lost.
    fn losses(&self, settings: &HealthSettings) -> Vec<DetectedProblem> {
        let mut findings = Vec::new();
        let mut lost = Vec::from_iter(self.outages.iter().filter(|outage| outage.kind.is_loss()));
        lost.sort_by_key(|outage| &outage.subject);
        for of_source in lost.chunk_by(|one, next| one.subject == next.subject) {
            let mut sources = settings.sources.iter();
            let has_log = sources.any(|source| source.id == of_source[0].subject && source.has_log);
            findings.extend(lost_deliveries(of_source, has_log).map(Into::into));
        }

        // While no server ran, nothing counted deliveries.
        // There may have been none, so this is only a note.
        let at_risk = Vec::from_iter(
            settings
                .sources
                .iter()
                .filter(|source| source.loses_refused)
                .map(|source| &*source.id),
        );

        if let Some(outage) = self.last_outage(OutageKind::NoServer)
            && !at_risk.is_empty()
        {
            let (span, sources) = (span(outage), at_risk.join(", "));
            findings.push(DetectedProblem::Note(format!(
                "no server ran {span}; the senders of {sources} do not retry, so fetch the \
                 webhooks of that period with `sekali reconcile --fill`, or have them resent"
            )));
        }
        findings
    }

    fn last_outage(&self, kind: OutageKind) -> Option<&Outage> {
        let last = self.outages.iter().rfind(|outage| outage.kind == kind);
        last.filter(|outage| self.traffic.now_ms - outage.last_at < RECENT_MS)
    }

    /// Returns the last outage of each kind during which no alert can be sent, so that one can be
    /// sent afterwards. The problem's `at` is the end of the outage.
    pub fn ended_outages(&self) -> impl Iterator<Item = HealthProblem> {
        let kinds = [
            (OutageKind::NoServer, ProblemKind::NoServer, "no server ran"),
            (
                OutageKind::StoreUnavailable,
                ProblemKind::StoreUnavailable,
                "the database could not store deliveries",
            ),
        ];

        kinds.into_iter().filter_map(|(kind, problem, what)| {
            let outage = self.last_outage(kind)?;
            let text = format!(
                "{what} for {}{}",
                duration(outage.last_at - outage.first_at),
                refusals(outage.refused)
            );
            let cause = outage
                .cause
                .as_ref()
                .map_or_else(String::new, |cause| format!("{cause}; "));
            let detail = format!(
                "{cause}it lasted {}; if a sender does not retry, fetch its webhooks of that \
                 period with `sekali reconcile --fill`, or have them resent",
                span(outage)
            );
            Some(
                HealthProblem::new(problem, ALERTS, outage.refused, outage.last_at, text)
                    .with_detail(detail),
            )
        })
    }
}

fn no_server(last: Option<&Node>, now_ms: i64) -> HealthProblem {
    let detail = match last {
        None => "start `sekali serve`".to_owned(),
        Some(Node {
            report,
            state,
            seen_at,
        }) => {
            let (name, ago) = (&report.name, duration(now_ms - seen_at));
            if *state == NodeState::Stopped {
                format!("node {name} was stopped {ago} ago; start `sekali serve`")
            } else {
                format!(
                    "node {name} last reported {ago} ago, so it has crashed or cannot reach the database; read its log, and start it"
                )
            }
        }
    };

    let at = last.map_or(now_ms, |last| last.seen_at);
    let text = "no server is receiving webhooks".to_owned();
    HealthProblem::new(ProblemKind::NoServer, ALERTS, 0, at, text).with_detail(detail)
}

/// Describes a source's losses, if it has any.
fn lost_deliveries(losses: &[&Outage], has_log: bool) -> Option<HealthProblem> {
    let all = losses.iter().map(|&lost| lost.clone());
    let lost = all.reduce(|one, other| Outage {
        first_at: one.first_at.min(other.first_at),
        last_at: one.last_at.max(other.last_at),
        refused: one.refused + other.refused,
        ..one
    })?;

    let describe = |lost: &&Outage| {
        let count = deliveries(lost.refused);
        match lost.kind {
            OutageKind::SecretWrong => {
                format!("refused {count} with a wrong signature, and has not stored them since")
            }
            _ => format!("answered 503 to {count}, and its sender does not retry"),
        }
    };
    let id = &lost.subject;
    let what = Vec::from_iter(losses.iter().map(describe)).join(". It also ");
    let mut remedy = if has_log {
        format!(
            "run `sekali reconcile {id} --fill --since {}`",
            time(lost.first_at / 60_000 * 60_000 - 60_000)
        )
    } else {
        format!("resend them from the provider's side, and then run `sekali refusals settle {id}`")
    };
    let may_be_kept = |lost: &&Outage| lost.kind == OutageKind::SecretWrong;
    if losses.iter().any(may_be_kept) {
        remedy = format!(
            "`sekali refusals admit --all` stores those that were kept; for the others, {remedy}"
        );
    }

    let (kind, text) = (ProblemKind::DeliveriesLost, format!("source {id} {what}"));
    let problem = HealthProblem::new(kind, id, lost.refused, lost.last_at, text);
    Some(problem.with_detail(format!("that happened {}; {remedy}", span(&lost))))
}

/// Formats the time span of an outage, rounded outwards to whole seconds.
fn span(outage: &Outage) -> String {
    let second = |at_ms: i64| time(at_ms / 1000 * 1000);
    format!(
        "from {} to {}",
        second(outage.first_at),
        second(outage.last_at + 999)
    )
}

fn deliveries(count: i64) -> String {
    if count == 1 {
        "1 delivery".to_owned()
    } else {
        format!("{count} deliveries")
    }
}

fn refusals(count: i64) -> String {
    if count == 0 {
        String::new()
    } else {
        format!(": {} got 503", deliveries(count))
    }
}
