//! Problems, and the verdict that lists them.

use std::fmt;

use sekali_model::text::{counted, shell_word};
use serde::Serialize;

use super::kinds::{DismissalRule, DoctorLevel, HiddenBy, ProblemKind, ProblemSubject};
use super::{ALERTS, FailureCause};
use crate::watch::event_types::Dismissals;

/// `sources dismiss` and the console list these kinds in this order, which keeps related ones
/// together. Any other kind that can be dismissed follows them.
const LISTED_FIRST: [ProblemKind; 7] = [
    ProblemKind::EventsIgnored,
    ProblemKind::FieldMissing,
    ProblemKind::FieldChanged,
    ProblemKind::OrderLost,
    ProblemKind::EventsMismatched,
    ProblemKind::TimesShifted,
    ProblemKind::RowsDiffer,
];

impl ProblemKind {
    /// Returns whether the subject of this kind is a source, and not a destination or the receiver
    /// itself.
    pub fn is_about_source(self) -> bool {
        self.spec().subject == ProblemSubject::Source
    }

    /// Lists the kinds that `sekali sources dismiss` accepts.
    pub fn dismissable() -> impl Iterator<Item = Self> {
        let others = Self::ALL.iter().filter(|kind| !LISTED_FIRST.contains(kind));
        LISTED_FIRST
            .into_iter()
            .chain(others.copied())
            .filter(|kind| kind.is_about_source() && kind.spec().dismissal != DismissalRule::Never)
    }

    /// Joins the names of the [`dismissable`](Self::dismissable) kinds with commas.
    pub fn dismissable_names() -> String {
        Vec::from_iter(Self::dismissable().map(|kind| kind.to_string())).join(", ")
    }

    /// Parses the name of a [`dismissable`](Self::dismissable) kind.
    pub fn parse_dismissable(name: &str) -> Result<Self, String> {
        Self::dismissable()
            .find(|kind| kind.to_string() == name)
            .ok_or_else(|| format!("the problem must be one of {}", Self::dismissable_names()))
    }

    pub(super) fn how_to_dismiss(self, id: &str) -> String {
        format!(
            "If this is intended, run `sekali sources dismiss {} {self}`",
            shell_word(id)
        )
    }
}

impl fmt::Display for ProblemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// What a detector reports.
pub(super) enum DetectedProblem {
    Problem(HealthProblem),
    /// What could not be checked, or what may need a look.
    Note(String),
    /// Whether a source's lost events are checked.
    Coverage(String),
    /// A note that is dismissed like a problem of its kind. Its `text` is the whole note.
    DismissableNote(HealthProblem),
}

impl From<HealthProblem> for DetectedProblem {
    fn from(problem: HealthProblem) -> Self {
        Self::Problem(problem)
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
    /// When it began, or when the latest item was affected, in milliseconds UTC.
    /// For a secret, when it expires.
    pub at: i64,
    /// One sentence. It contains no data from a sender.
    pub text: String,
    /// The cause and the next step. It contains no data from a sender.
    pub detail: Option<String>,
    /// The last error. It may quote a sender or a destination, so alerts leave it out.
    pub error: Option<String>,
    /// Why a destination or an application does not take what still waits, if that is known.
    #[serde(skip)]
    pub cause: Option<FailureCause>,
    /// What `doctor` makes of it.
    #[serde(skip)]
    pub level: DoctorLevel,
    /// The causes that a dismissal would accept, if its kind is dismissed by
    /// [`DismissalRule::Causes`].
    #[serde(skip)]
    pub to_dismiss: Dismissals,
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
            level: kind.spec().level,
            to_dismiss: Dismissals::new(),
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

    /// Sets the next step, followed by the command that dismisses these causes.
    pub(super) fn with_dismissal(self, causes: Dismissals, advice: &str) -> Self {
        let detail = format!("{advice}. {}", self.kind.how_to_dismiss(&self.subject));
        Self {
            to_dismiss: causes,
            ..self.with_detail(detail)
        }
    }

    /// Returns whether its kind can be dismissed, but none of its present causes.
    pub fn has_nothing_to_dismiss(&self) -> bool {
        self.kind.spec().dismissal == DismissalRule::Causes && self.to_dismiss.is_empty()
    }

    /// Returns whether another problem explains this one.
    pub(super) fn is_hidden_by(&self, other: &Self) -> bool {
        let explains = match self.kind.spec().hidden_by {
            HiddenBy::Any(kinds) => kinds.contains(&other.kind),
            HiddenBy::SameCount(kinds) => kinds.contains(&other.kind) && other.count == self.count,
        };
        explains && other.subject == self.subject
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
    /// Whether lost events are checked, and when they last were.
    /// There is one sentence for each source whose provider has an API.
    pub coverage: Vec<String>,
}

impl Verdict {
    /// Returns the verdict for a database that cannot be read.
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
            coverage: Vec::new(),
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
