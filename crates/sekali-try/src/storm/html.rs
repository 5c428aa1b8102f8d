//! `--html`: the report as one page that needs no other file and no script, with a timeline of each
//! failing case.

use maud::{DOCTYPE, Markup, PreEscaped, html};
use sekali_model::text::unsafe_text::escape;
use tokio::time::Instant;

use super::StormReport;
use super::round::{Request, RoundResult};
use crate::trial::{CaseResult, TrialCase};

const STYLE: &str = "
:root { color-scheme: light dark; --ok: #1a7f37; --fault: #d1242f; --line: #8884 }
body { font: 15px/1.5 system-ui, sans-serif; max-width: 64rem; margin: 2rem auto; padding: 0 1rem; overflow-wrap: anywhere }
table { border-collapse: collapse; width: 100% }
th, td { text-align: left; padding: .25rem .75rem .25rem 0; border-bottom: 1px solid var(--line); vertical-align: baseline }
pre { white-space: pre-wrap; padding: .75rem; background: #8881 }
.short { white-space: nowrap }
.ok { color: var(--ok) }
.FAULT, .failed { color: var(--fault) }
.track { width: 40% }
.bar { height: .7rem; min-width: 2px; background: currentColor }
";

/// Formats the page. `error` says why the storm could not be completed.
pub(super) fn page(storm: &StormReport, error: Option<&str>) -> String {
    let report = &storm.trial;
    let faults = report
        .cases
        .iter()
        .filter(|case| case.result == CaseResult::Fault);
    let title = if error.is_some() {
        "The storm could not be completed"
    } else if report.count(CaseResult::Fault) == 0 {
        "The endpoint passed the storm"
    } else {
        "The endpoint failed the storm"
    };

    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                style { (PreEscaped(STYLE)) }
            }
            body {
                h1 { (title) }
                p { (escape(error.unwrap_or(&report.summary))) }
                table {
                    @for case in &report.cases {
                        (line(case))
                    }
                }
                @for note in &report.notes { p { "Note: " (escape(note)) } }
                @for note in &report.prominent_notes { p { strong { "Note: " (escape(note)) } } }
                @for case in faults {
                    h2 { (escape(&case.verdict)) }
                    pre { (escape(&case.explanation().collect::<Vec<_>>().join("\n"))) }
                    @if let Some(round) = storm.failed_rounds.get(&case.name) { (timeline(round)) }
                }
            }
        }
    };
    page.into_string()
}

/// Formats a case as a row of the summary. The details of a fault have a section of their own.
fn line(case: &TrialCase) -> Markup {
    html! {
        tr {
            td.short.(case.result.word()) { (case.result.word()) }
            th.short { (case.name) }
            td {
                (escape(&case.verdict))
                @if case.result != CaseResult::Fault {
                    @for detail in &case.details { br; (escape(detail)) }
                }
            }
        }
    }
}

/// Formats the requests of a round, with a bar for the time that each took.
fn timeline(round: &RoundResult) -> Markup {
    let mut requests: Vec<&Request> = round.requests.iter().collect();
    requests.sort_by_key(|request| request.exchange.sent);

    let began = requests.first().map(|request| request.exchange.sent);
    let ms = |at: Instant| began.map_or(0.0, |began| (at - began).as_secs_f64() * 1000.0);
    let total = requests
        .iter()
        .map(|request| ms(request.exchange.ended))
        .fold(f64::EPSILON, f64::max);

    html! {
        table {
            tr {
                th { "event" }
                th { "request" }
                th { "sent at" }
                th { "answer" }
                th.track { "timeline of " (format!("{total:.1} ms")) }
            }
            @for Request { name, role, exchange, .. } in requests {
                @let start = ms(exchange.sent);
                @let end = ms(exchange.ended);
                @let left = start / total * 100.0;
                @let width = (end - start) / total * 100.0;
                @let bar_style = format!("margin-left: {left:.2}%; width: {width:.2}%");
                @let result = if exchange.answer.is_success() { "ok" } else { "failed" };
                tr {
                    td { (escape(name)) }
                    td.short { (role.word()) }
                    td.short { (format!("{start:.1} ms")) }
                    td.short.(result) { (exchange.answer.word()) }
                    td.track.(result) {
                        div.bar title=(format!("{:.1} ms", end - start)) style=(bar_style) {}
                    }
                }
            }
        }
    }
}
