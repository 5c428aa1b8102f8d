//! Detects a TLS certificate that is about to expire.
//! Each node reports the one that it serves, so this needs no access to its files.

use sekali_model::text::{counted, duration, time};

use super::{ALERTS, DetectedProblem, HealthProblem, ProblemKind};
use crate::nodes::NodeReport;
use crate::watch::traffic::HOUR_MS;

/// Certificates of 90 days are usually renewed with 30 days left.
/// With less than half of that, the renewal has probably failed.
const NOTE_WITHIN_MS: i64 = 14 * 24 * HOUR_MS;
/// This covers a weekend.
const PROBLEM_WITHIN_MS: i64 = 3 * 24 * HOUR_MS;

const RENEW: &str = "renew the files that tls.certificate and tls.key point to. The node loads \
    the new files automatically. If you have already renewed them, the node's log says why it \
    cannot use them";

/// Returns a note or a problem about the certificate that expires first.
pub(super) fn detect<'n>(
    nodes: impl Iterator<Item = &'n NodeReport>,
    now_ms: i64,
) -> Option<DetectedProblem> {
    let expiries = nodes.filter_map(|node| Some((node.certificate_expires_at?, &node.name)));
    let expiries = Vec::from_iter(expiries);
    let (expires_at_ms, name) = *expiries.iter().min()?;
    let left_ms = expires_at_ms - now_ms;
    if left_ms > NOTE_WITHIN_MS {
        return None;
    }

    // `at` is when the present stage began.
    // It moves at the expiry, so that the alert is repeated then.
    let (what, at_ms) = if left_ms > 0 {
        let what = format!("expires in {}, at", duration(left_ms));
        (what, expires_at_ms - PROBLEM_WITHIN_MS)
    } else {
        ("has expired at".to_owned(), expires_at_ms)
    };
    let mut text = format!(
        "the TLS certificate of node {name} {what} {}",
        time(expires_at_ms)
    );
    if left_ms > PROBLEM_WITHIN_MS {
        return Some(DetectedProblem::Note(format!("{text}; {RENEW}")));
    }

    let is_urgent = |(at_ms, _): &&(i64, _)| at_ms - now_ms <= PROBLEM_WITHIN_MS;
    let count = expiries.iter().filter(is_urgent).count();
    if count > 1 {
        text.push_str(&format!(" (and {})", counted(count - 1, "other node")));
    }
    let kind = ProblemKind::CertificateExpiring;
    let problem = HealthProblem::new(kind, ALERTS, count as i64, at_ms, text);
    let detail = format!("senders refuse to connect once the certificate has expired; {RENEW}");
    Some(problem.with_detail(detail).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_becomes_a_note_and_then_a_problem_that_is_repeated_at_its_expiry() {
        const EXPIRY_MS: i64 = 1_800_000_000_000;
        let nodes = [None, Some(EXPIRY_MS), Some(EXPIRY_MS * 2)].map(|at| NodeReport {
            certificate_expires_at: at,
            ..NodeReport::default()
        });
        let with_hours_left = |hours: i64| detect(nodes.iter(), EXPIRY_MS - hours * HOUR_MS);

        assert!(with_hours_left(14 * 24 + 1).is_none());
        for hours in [14 * 24, 73] {
            assert!(matches!(
                with_hours_left(hours),
                Some(DetectedProblem::Note(_))
            ));
        }

        let [early, late, expired] = [72, 1, 0].map(|hours| match with_hours_left(hours) {
            Some(DetectedProblem::Problem(problem)) => problem,
            _ => panic!("no problem with {hours} hours left"),
        });
        assert_eq!((early.count, early.at), (1, late.at));
        assert!(expired.at > late.at);
        assert!(expired.text.contains("has expired"), "{}", expired.text);
    }
}
