//! Summarizes in one line what an application's handlers did with an event.
//! The line is stored with the event's message.

use sekali_model::error::storable;
use sekali_model::handled::HandlerReport;
use sekali_model::reason::Reason;
use sekali_model::text::spelling;

/// How many edits still count as a typo.
/// Most real event types differ more: `customer.created` and `customer.updated` by three.
const MAX_TYPOS: usize = 2;
/// The words with which the parts of a summary begin. They are stored, so they never change.
const HANDLED_BEFORE: &str = "handled before";
const RAN: &str = "ran";
const LATE: &str = "skipped as late:";
const SKIPPED: &str = "skipped by `when`:";
const TASKS: &str = "finished tasks:";
const NO_HANDLER: &str = "no handler matched";
/// The words before the handlers that a receipt lacks. They are the last part of a summary.
const NOT_RUN: &str = "not run, because they were added since:";

/// Returns the summary of an event that the handlers have finished, and a reason if none of them
/// ran.
pub fn summarize(report: &HandlerReport, event_type: &str) -> (Option<Reason>, String) {
    let parts: Vec<String> = [
        report.duplicate.then(|| HANDLED_BEFORE.to_owned()),
        names(RAN, &report.ran),
        names(LATE, &report.late),
        names(SKIPPED, &report.skipped),
        names(TASKS, &report.tasks),
        names(NOT_RUN, &report.missed),
    ]
    .into_iter()
    .flatten()
    .collect();

    if parts.is_empty() {
        let typo = similar_pattern(&report.types, event_type).map(|similar| {
            format!("; a handler names {similar}, which may be a typo of {event_type}")
        });
        let hint = names("; the application has handlers only for", &report.sources).or(typo);
        let summary = format!("{NO_HANDLER}{}", hint.unwrap_or_default());
        return (Some(Reason::NoEffect), storable(&summary));
    }
    (reason_of(&parts), storable(&parts.join("; ")))
}

/// Returns the summary of an event that an application has turned down for its action `latest`.
pub(super) fn unsupported_latest() -> String {
    format!(
        "{NO_HANDLER}; the object has changed back, and the application does not support the \
         action `latest`"
    )
}

/// Returns why no handler ran, from the parts of a summary.
fn reason_of(parts: &[impl AsRef<str>]) -> Option<Reason> {
    let has = |words| parts.iter().any(|part| begins(part.as_ref(), words));
    if has(RAN) || has(TASKS) {
        None
    } else if has(LATE) {
        Some(Reason::OlderTime)
    } else if has(HANDLED_BEFORE) {
        Some(Reason::AlreadyApplied)
    } else if has(NO_HANDLER) {
        Some(Reason::NoEffect)
    } else {
        Some(Reason::Unchanged)
    }
}

fn begins(part: &str, words: &str) -> bool {
    let rest = part.strip_prefix(words);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

/// Recovers the result of [`summarize`] from the note of a forwarded event.
/// Returns `None` if the note does not begin with a summary.
///
/// A forwarded event has no message in which the reason could be stored, so the reason is derived
/// from the text again.
pub fn read_summary(note: &str) -> Option<(Option<Reason>, String)> {
    let is_summary = |part: &&str| {
        let known = [
            HANDLED_BEFORE,
            RAN,
            LATE,
            SKIPPED,
            TASKS,
            NO_HANDLER,
            NOT_RUN,
        ];
        known.iter().any(|words| begins(part, words))
    };
    let parts: Vec<&str> = note.split("; ").take_while(is_summary).collect();
    (!parts.is_empty()).then(|| (reason_of(&parts), parts.join("; ")))
}

/// Splits a summary into its parts. Leaves out "handled before", unless that is the only part, so
/// that the result is the same whether the handlers ran in this request or in an earlier one.
pub fn summary_parts(summary: &str) -> impl Iterator<Item = &str> {
    let is_alone = summary == HANDLED_BEFORE;
    let parts = summary.split("; ");
    parts.filter(move |part| is_alone || *part != HANDLED_BEFORE)
}

/// Lists the handlers that a stored summary names as not run.
pub fn missed_in(summary: &str) -> impl Iterator<Item = &str> {
    let names = summary.split_once(NOT_RUN).map(|(_, names)| names.trim());
    names.into_iter().flat_map(|names| names.split(", "))
}

/// Lists the handlers that a stored summary names as skipped because their event was late.
pub fn late_in(summary: &str) -> impl Iterator<Item = &str> {
    summary
        .split("; ")
        .filter_map(|part| part.strip_prefix(LATE))
        .flat_map(|names| names.trim().split(", "))
}

/// Finds the pattern that is closest to an event's type without matching it, at most `MAX_TYPOS`
/// edits away.
///
/// If a pattern has a `*`, only the part before it is compared: `checkout.sesion.*` is compared
/// with `checkout.session.`.
pub fn similar_pattern<'p>(patterns: &'p [String], event_type: &str) -> Option<&'p String> {
    let typos = |pattern: &'p String| {
        let (written, meant) = match pattern.split_once('*') {
            Some((start, _)) => {
                let separator = start.chars().last()?;
                let parts = event_type.split_inclusive(separator);
                (
                    start,
                    parts.take(start.matches(separator).count()).collect(),
                )
            }
            None => (pattern.as_str(), event_type.to_owned()),
        };
        let typos = spelling::typos(written, &meant);
        (written != meant && typos <= MAX_TYPOS).then_some((typos, pattern))
    };
    Some(patterns.iter().filter_map(typos).min()?.1)
}

/// Formats `words` followed by the names of the handlers. Returns `None` if there are no handlers.
fn names(words: &str, handlers: &[String]) -> Option<String> {
    (!handlers.is_empty()).then(|| format!("{words} {}", handlers.join(", ")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_narrow_miss_is_a_typo() {
        for (pattern, is_typo) in [
            ("invoice.payed", true),
            ("invoice_paid", true),
            ("INVOICE.PAID", true),
            ("invoices.*", true),
            ("invoice.paid", false),
            ("invoice.sent", false),
            ("invoice.*", false),
            ("invoiceitem.*", false),
            ("*.created", false),
        ] {
            let patterns = [pattern.to_owned()];
            let found = similar_pattern(&patterns, "invoice.paid");
            assert_eq!(found.is_some(), is_typo, "{pattern}");
        }
    }

    #[test]
    fn an_event_that_was_skipped_or_ran_tasks_has_matched() {
        for (answer, reason, summary) in [
            (
                json!({ "skipped": ["keep"], "types": ["invoice.payed"] }),
                Some(Reason::Unchanged),
                "skipped by `when`: keep",
            ),
            (json!({ "tasks": ["mail"] }), None, "finished tasks: mail"),
            (
                json!({ "ran": ["pay"], "skipped": ["keep"], "tasks": ["mail", "mail"] }),
                None,
                "ran pay; skipped by `when`: keep; finished tasks: mail, mail",
            ),
        ] {
            let report = serde_json::from_value(answer).unwrap();
            assert_eq!(
                summarize(&report, "invoice.paid"),
                (reason, summary.to_owned())
            );
            let note = format!("{summary}; ranks: the row that it needs was deleted");
            assert_eq!(read_summary(&note), Some((reason, summary.to_owned())));
        }
    }
}
