//! Writes a report in the XML that CI systems know from JUnit.

use std::fmt::Write as _;
use std::time::Duration;

use sekali_model::text::unsafe_text;

use super::{CaseResult, TrialReport};

/// Returns the report as XML. `error` says why the run could not be completed.
pub(super) fn write(
    command: &str,
    report: &TrialReport,
    error: Option<&str>,
    took: Duration,
) -> String {
    let errors = usize::from(error.is_some());
    let counts = format!(
        r#"tests="{}" failures="{}" errors="{errors}" skipped="{}" time="{:.3}""#,
        report.cases.len() + errors,
        report.count(CaseResult::Fault),
        report.count(CaseResult::Skipped),
        took.as_secs_f64()
    );
    let mut xml = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <testsuites {counts}>\n  <testsuite name=\"sekali {command}\" {counts}>\n"
    );

    let mut add = |name: &str, inner: String| {
        let name = escape(name);
        let _ = writeln!(
            xml,
            r#"    <testcase classname="sekali.{command}" name="{name}">{inner}</testcase>"#
        );
    };
    for case in &report.cases {
        let verdict = escape(&case.verdict);
        let inner = match case.result {
            CaseResult::Ok => String::new(),
            CaseResult::Skipped => format!(r#"<skipped message="{verdict}"/>"#),
            CaseResult::Fault => {
                let text = escape(&case.explanation().collect::<Vec<_>>().join("\n"));
                format!(r#"<failure message="{verdict}">{text}</failure>"#)
            }
        };
        add(&case.name, inner);
    }
    if let Some(error) = error {
        add("run", format!(r#"<error message="{}"/>"#, escape(error)));
    }

    let notes = escape(
        &[&report.prominent_notes[..], &report.notes]
            .concat()
            .join("\n"),
    );
    xml + &format!("    <system-out>{notes}</system-out>\n  </testsuite>\n</testsuites>\n")
}

/// Escapes a text for XML, which cannot hold most control characters, not even as references.
fn escape(text: &str) -> String {
    let text = unsafe_text::escape(text).replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}");
    quick_xml::escape::escape(text).into_owned()
}
