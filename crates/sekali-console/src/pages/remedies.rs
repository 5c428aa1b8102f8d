//! Where each problem leads: to the button that mends it, or else to the page that explains it.

use sekali_model::text::url_encode;
use sekali_status::health::{Health, HealthProblem, ProblemKind};

use super::components::{source_section, url};

/// The place to deal with a problem.
pub(super) struct Remedy {
    pub(super) page: String,
    /// What the button on that page does, if there is one.
    pub(super) button: Option<&'static str>,
}

impl Remedy {
    pub(super) fn of(problem: &HealthProblem, health: &Health) -> Self {
        use ProblemKind as Kind;
        let of_source = |path, part| url(path, [("source", &*problem.subject)]) + part;
        let destination = |rest| format!("/destinations/{}{rest}", url_encode(&problem.subject));
        let is_paused = health.paused.iter().any(|row| row.id == problem.subject);
        let (page, button) = match problem.kind {
            Kind::MessageBacklog if is_paused => (destination(""), Some("Resume")),
            Kind::MessageBacklog => (destination(""), None),
            Kind::DestinationUnavailable | Kind::MessageFailing => {
                (destination("?status=received#messages"), Some("Try now"))
            }
            Kind::MessageDeadLetter => (destination("?status=dead_letter#messages"), Some("Retry")),
            Kind::EventDeadLetter => (of_source("/failures", "#failed"), Some("Retry")),
            Kind::EventFailing => (of_source("/failures", "#retrying"), Some("Retry")),
            Kind::SignatureContradicted => (of_source("/failures", "#failed"), None),
            Kind::DeliveriesLost => (of_source("/refusals", "#lost"), Some("Mark as settled")),
            Kind::WrongSignatures => (of_source("/refusals", "#kept"), None),
            Kind::DeliveriesRejected => (of_source("/refusals", ""), None),
            Kind::InconsistentDuplicate => ("/variants".to_owned(), Some("Review")),
            Kind::NoServer | Kind::StoreUnavailable | Kind::ConfigNotLoaded => {
                ("/#nodes".to_owned(), None)
            }
            Kind::EventsIgnored
            | Kind::FieldMissing
            | Kind::FieldChanged
            | Kind::OrderLost
            | Kind::EventsMismatched
            | Kind::RowsDiffer
            | Kind::PaymentUnhandled
            | Kind::EndpointWrong
            | Kind::TimesShifted => (source_section(&problem.subject), Some("Dismiss")),
            Kind::EventBacklog | Kind::WrongEnvironment | Kind::FetchFailed => {
                (of_source("/events", ""), None)
            }
            Kind::HandlerMissing | Kind::HandlerSourceUnknown | Kind::HandlerWritesBeside => {
                ("/destinations#handlers".to_owned(), None)
            }
            Kind::SecretEnded | Kind::SecretEnding => ("/sources".to_owned(), None),
            Kind::SourceSilent
            | Kind::Stalled
            | Kind::EventsMissing
            | Kind::ReconcileFailed
            | Kind::ImportFailed => (of_source("/", ""), None),
        };
        Self { page, button }
    }
}
