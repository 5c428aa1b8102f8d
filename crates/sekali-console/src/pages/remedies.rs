//! The link of each health problem.
//! It leads to the button that fixes the problem, or else to the page that explains it.

use sekali_model::text::url_encode;
use sekali_status::health::{Health, HealthProblem, ProblemKind};

/// A link to the page on which an operator can deal with a problem.
pub(super) struct RemedyLink {
    pub(super) page: String,
    /// What the button on that page does, if there is one.
    pub(super) button: Option<&'static str>,
}

impl RemedyLink {
    pub(super) fn of(problem: &HealthProblem, health: &Health) -> Self {
        let spec = problem.kind.spec();
        let can_resume =
            problem.kind == ProblemKind::MessageBacklog && health.facts.is_paused(&problem.subject);
        Self {
            page: spec
                .link
                .replace("{subject}", &url_encode(&problem.subject)),
            button: if can_resume {
                Some("Resume")
            } else {
                spec.button.filter(|_| !problem.has_nothing_to_dismiss())
            },
        }
    }
}
