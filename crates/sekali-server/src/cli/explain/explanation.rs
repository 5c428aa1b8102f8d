//! Collects what the declarations say about each code and key, as Markdown.
//!
//! `sekali explain` prints these texts, and the manual's pages of warnings and problems are
//! generated from them. Their links are relative to those pages.

use sekali_model::reason::{Detail, Outcome, Reason, Status};
use sekali_model::warning::{SearchInput, Severity, WarningCode};
use sekali_node::config::template::{self, TemplateKey, TemplateTable};
use sekali_status::health::{DismissalRule, DoctorLevel, ProblemKind};
use sekali_status::reports::ResultKind;

/// What one name means, and what to do about it.
pub(in crate::cli) struct Explanation {
    pub(in crate::cli) name: String,
    pub(in crate::cli) subject: Subject,
    /// Paragraphs of Markdown.
    pub(in crate::cli) text: String,
}

/// The kind of thing that a name refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Subject {
    Warning,
    Problem,
    Reason,
    Detail,
    Outcome,
    Result,
    State,
    Table,
    Key,
}

impl Subject {
    pub(super) const ALL: [Self; 9] = [
        Self::Warning,
        Self::Problem,
        Self::Reason,
        Self::Detail,
        Self::Outcome,
        Self::Result,
        Self::State,
        Self::Table,
        Self::Key,
    ];

    /// Returns the words in parentheses that follow a name, above its explanation.
    pub(super) fn noun(self) -> &'static str {
        match self {
            Self::Warning => "a finding of `check`",
            Self::Problem => "a problem",
            Self::Reason => "a reason",
            Self::Detail => "a detail of a reason",
            Self::Outcome => "an outcome of a delivery",
            Self::Result => "a result of an event",
            Self::State => "a state of an event or message",
            Self::Table => "a table of the config file",
            Self::Key => "a key of the config file",
        }
    }

    /// Returns the heading of the list of its names.
    pub(super) fn heading(self) -> &'static str {
        match self {
            Self::Warning => "Errors and warnings",
            Self::Problem => "Problems",
            Self::Reason => "Reasons",
            Self::Detail => "Details of reasons",
            Self::Outcome => "Outcomes of deliveries",
            Self::Result => "Results of events",
            Self::State => "States of events and messages",
            Self::Table => "Tables of the config file",
            Self::Key => "Keys at the top of the config file",
        }
    }
}

impl Explanation {
    /// Joins the paragraphs that are not empty.
    fn new(name: impl ToString, subject: Subject, paragraphs: &[&str]) -> Self {
        let paragraphs = paragraphs.iter().copied().filter(|text| !text.is_empty());
        Self {
            name: name.to_string(),
            subject,
            text: Vec::from_iter(paragraphs).join("\n\n"),
        }
    }

    /// Returns whether a typed name means this one. A key may be typed without its table, because
    /// that is how it is written in a file: `tolerance` finds `source.tolerance`.
    pub(super) fn answers_to(&self, typed: &str) -> bool {
        let table = self.name.strip_suffix(typed);
        table.is_some_and(|table| table.is_empty() || table.ends_with('.'))
    }
}

/// Returns the explanation of every name.
pub(in crate::cli) fn all() -> Vec<Explanation> {
    let mut all = Vec::new();
    all.extend(WarningCode::ALL.iter().copied().map(warning));
    all.extend(ProblemKind::ALL.iter().copied().map(problem));
    all.extend(codes().into_iter().map(|code| {
        let advice = labelled("What to do", code.advice);
        Explanation::new(code.name, code.subject, &[code.meaning, &advice])
    }));

    let keys = template::keys();
    all.extend(template::tables().iter().map(|found| table(found, &keys)));
    all.extend(dotted_tables(&keys).iter().map(|found| table(found, &keys)));
    all.extend(keys.iter().map(key));
    all
}

/// A code that is declared with only a meaning and advice.
pub(in crate::cli) struct ShortCode {
    pub(in crate::cli) subject: Subject,
    pub(in crate::cli) name: &'static str,
    pub(in crate::cli) meaning: &'static str,
    pub(in crate::cli) advice: &'static str,
}

/// Returns the reasons, details, outcomes, results and states.
pub(in crate::cli) fn codes() -> Vec<ShortCode> {
    // These types have the same methods, but no trait.
    macro_rules! declared {
        ($subject:ident, $codes:ty) => {
            <$codes>::ALL.iter().map(|code| ShortCode {
                subject: Subject::$subject,
                name: code.code(),
                meaning: code.sentence(),
                advice: code.advice(),
            })
        };
    }

    declared!(Reason, Reason)
        .chain(declared!(Detail, Detail))
        .chain(declared!(Outcome, Outcome))
        .chain(declared!(Result, ResultKind))
        .chain(declared!(State, Status))
        .collect()
}

fn warning(code: WarningCode) -> Explanation {
    let spec = code.spec();
    let treatment = match (spec.severity, spec.needs) {
        (Severity::Error, _) => "It is an error that cannot be accepted.",
        (Severity::AcceptableError, _) => "It is an error.",
        (Severity::ErrorIfSure, _) => "It is an error or a warning.",
        (Severity::Warning, SearchInput::Events) => "It is a warning that only `doctor` shows.",
        (Severity::Warning, _) => "It is a warning.",
    };
    let accept = if spec.severity == Severity::Error {
        String::new()
    } else if code.is_accepted_by_effect() {
        format!(" To accept it, add `\"{code}:EFFECT\"` to `check.accept`.")
    } else {
        format!(" To accept it, add `\"{code}\"` to `check.accept`.")
    };

    let shown = format!("{treatment}{accept}");
    let remedy = labelled("What to do", spec.remedy);
    Explanation::new(code, Subject::Warning, &[spec.meaning, &remedy, &shown])
}

fn problem(kind: ProblemKind) -> Explanation {
    let spec = kind.spec();
    let dismissal = match spec.dismissal {
        DismissalRule::Never => String::new(),
        DismissalRule::Causes | DismissalRule::Fields(_) | DismissalRule::Payments => {
            format!("`sekali sources dismiss SOURCE {kind}`")
        }
        DismissalRule::Handlers => "`sekali destinations dismiss DESTINATION HANDLER`".to_owned(),
    };
    let doctor = match spec.level {
        DoctorLevel::OwnCheck => "`sekali doctor` has a check of its own for this.",
        DoctorLevel::Warning => "`sekali doctor` shows it as a warning.",
        DoctorLevel::ErrorWhileServing => "It fails `sekali doctor` while a server runs.",
        DoctorLevel::Error => "It fails `sekali doctor`.",
    };

    let reported = format!(
        "{}. {doctor} {}",
        spec.reported_after, spec.level_exceptions
    );
    let paragraphs = [
        spec.means,
        &labelled("What to do", spec.remedy),
        &labelled("To dismiss it", &dismissal),
        &labelled("The exact rule", spec.rule),
        &labelled("Reported after", reported.trim_end()),
    ];
    Explanation::new(kind, Subject::Problem, &paragraphs)
}

fn key(key: &TemplateKey) -> Explanation {
    let setting = format!("`{} = {}`", key.name, key.value);
    let values = match key.default {
        None => labelled("Default", &setting),
        Some(default) if default.starts_with("required") => {
            format!("It is {default}.\n\n{}", labelled("Example", &setting))
        }
        Some(default) => {
            let default = labelled("Default", default);
            format!("{default}\n\n{}", labelled("Example", &setting))
        }
    };
    let meaning = format!("{}.", key.meaning);
    Explanation::new(key.path(), Subject::Key, &[&meaning, &values])
}

/// Explains a table by listing its keys with their meanings.
fn table(table: &TemplateTable, keys: &[TemplateKey]) -> Explanation {
    let prefix = format!("{}.", table.path);
    let items = keys.iter().filter_map(|key| {
        // The keys of a table inside this one, such as `[source.map]`, have their own list.
        let is_in_inner_table = key.table.starts_with(&prefix);
        let name = key.path().strip_prefix(&prefix)?.to_owned();
        (!is_in_inner_table).then(|| format!("- `{name}`: {}.", key.meaning))
    });
    let items = Vec::from_iter(items).join("\n");

    let meaning = match table.meaning {
        "" => String::new(),
        meaning => format!("{meaning}."),
    };
    Explanation::new(&table.path, Subject::Table, &[&meaning, &items])
}

/// Returns the tables that the template writes with dotted keys, such as `source.effect.states`.
fn dotted_tables(keys: &[TemplateKey]) -> Vec<TemplateTable> {
    let mut tables = Vec::new();
    for key in keys {
        let Some((inner, _)) = key.name.split_once('.') else {
            continue;
        };
        let table = TemplateTable {
            path: format!("{}.{inner}", key.table),
            is_repeated: false,
            meaning: "",
        };
        if !tables.contains(&table) {
            tables.push(table);
        }
    }
    tables
}

/// Puts a label before a text, unless the text is empty.
fn labelled(label: &str, text: &str) -> String {
    if text.is_empty() {
        return String::new();
    }
    let gap = if text.starts_with("- ") { "\n\n" } else { " " };
    format!("**{label}:**{gap}{text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_says_what_to_do() {
        let is_code =
            |found: &Explanation| ![Subject::Key, Subject::Table].contains(&found.subject);
        let mut codes = all();
        codes.retain(|found| is_code(found) && !found.text.contains("**What to do:**"));
        let names = Vec::from_iter(codes.iter().map(|found| &found.name));
        assert!(names.is_empty(), "declare advice or a remedy for {names:?}");
    }
}
