//! Problems, and the verdict that lists them.

use sekali_model::text::counted;
use serde::{Deserialize, Serialize};

use super::{ALERTS, Cause};

/// The kinds of problems, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[expect(
    missing_docs,
    reason = "with comments, the OpenAPI document would no longer have a plain enum"
)]
pub enum ProblemKind {
    NoServer,
    StoreUnavailable,
    Stalled,
    SecretEnded,
    WrongSignatures,
    SignatureContradicted,
    DeliveriesRejected,
    DeliveriesLost,
    PaymentUnhandled,
    EndpointWrong,
    FetchFailed,
    WrongEnvironment,
    EventsIgnored,
    EventFailing,
    DestinationUnavailable,
    MessageFailing,
    HandlerMissing,
    HandlerSourceUnknown,
    HandlerWritesBeside,
    ConfigNotLoaded,
    OrderLost,
    EventsMismatched,
    TimesShifted,
    SourceSilent,
    EventsMissing,
    RowsDiffer,
    FieldMissing,
    FieldChanged,
    EventDeadLetter,
    EventBacklog,
    MessageDeadLetter,
    MessageBacklog,
    ReconcileFailed,
    ImportFailed,
    InconsistentDuplicate,
    SecretEnding,
}

impl ProblemKind {
    /// Returns whether its subject is a source, and not a destination or the receiver itself.
    pub fn is_about_source(self) -> bool {
        !matches!(
            self,
            Self::NoServer
                | Self::StoreUnavailable
                | Self::ConfigNotLoaded
                | Self::MessageFailing
                | Self::DestinationUnavailable
                | Self::MessageDeadLetter
                | Self::MessageBacklog
                | Self::HandlerMissing
                | Self::HandlerSourceUnknown
                | Self::HandlerWritesBeside
        )
    }
}

/// Something that needs an operator.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HealthProblem {
    /// What is wrong.
    pub kind: ProblemKind,
    /// The affected source or destination, or `sekali` for the receiver itself.
    pub subject: String,
    /// The number of affected events, messages, deliveries, nodes, fields, tables or handlers.
    pub count: i64,
    /// When it began, or when the latest item was affected, in milliseconds UTC. For a secret, when it expires.
    pub at: i64,
    /// One sentence. It contains no data from a sender.
    pub text: String,
    /// The cause and the next step. It contains no data from a sender.
    pub detail: Option<String>,
    /// The last error. It may quote a sender or a destination, so alerts leave it out.
    pub error: Option<String>,
    /// Why a destination or an application does not take what still waits, if that is known.
    #[serde(skip)]
    pub cause: Option<Cause>,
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
            error: None,
            cause: None,
        }
    }

    /// Sets the cause and the next step.
    #[must_use]
    pub fn with_detail(self, detail: impl Into<String>) -> Self {
        Self {
            detail: Some(detail.into()),
            ..self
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
    /// What could not be checked, and what may need a look. Notes do not affect `ok`.
    pub notes: Vec<String>,
}

impl Verdict {
    /// Returns the verdict if the database could not be read.
    pub fn unreadable(cause: &str, now_ms: i64) -> Self {
        let text = "the database cannot be read".to_owned();
        let detail = format!(
            "{cause}; deliveries are answered 503 while it is down, so check the database and `store.url`"
        );
        Self {
            ok: false,
            problems: vec![
                HealthProblem::new(ProblemKind::StoreUnavailable, ALERTS, 0, now_ms, text)
                    .with_detail(detail),
            ],
            notes: Vec::new(),
        }
    }

    /// Returns "All is well", or the number of problems.
    pub fn headline(&self) -> String {
        if self.ok {
            "All is well".to_owned()
        } else {
            counted(self.problems.len(), "problem")
        }
    }
}
