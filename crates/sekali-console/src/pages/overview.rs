//! The overview: what is wrong, how each source is doing, and the traffic of all nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_status::health::{Health, ProblemKind};
use sekali_status::nodes::{Node, NodeState};
use sekali_status::reports::{AnswerLatency, ReadLatency};
use sekali_status::watch::traffic::{MINUTE_MS, Series};
use serde::Deserialize;

use super::chart::{Chart, ChartPeriod};
use super::components::{advice, at, status, table, text, url};
use super::destinations;
use super::handler::{PageResult, query, render_page, render_with_health};
use super::remedies::RemedyLink;
use crate::auth::Visitor;
use crate::input::read;
use crate::state::ConsoleState;

#[derive(Default, Deserialize)]
#[serde(default)]
struct ChartQuery {
    /// Empty for all sources.
    source: String,
    /// The default is the period that fits the deliveries.
    period: Option<ChartPeriod>,
}

pub(super) async fn show(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_with_health(&console, &request, "Overview", async |visitor, health| {
        render_overview(&console, &request, visitor, health).await
    })
    .await
}

async fn render_overview(
    console: &ConsoleState,
    request: &Parts,
    visitor: &Visitor,
    health: &Health,
) -> PageResult {
    let chosen: ChartQuery = read(query(request))?;
    let latency = console.store.read(ReadLatency).await?;

    let sources: Vec<&str> = console
        .settings
        .sources
        .iter()
        .map(|source| &*source.id)
        .collect();
    let rows: Vec<_> = sources
        .iter()
        .map(|id| source_row(health, &latency, id))
        .collect();
    let head = [
        "Status",
        "Source",
        "Events in 24 h",
        "Last event",
        "Last hour",
        "Refused in 24 h",
        "Waiting events",
        "Dead letters",
        "Answers (p99)",
    ];
    let has_destinations =
        !console.destinations.is_empty() || !health.facts.depth.destinations.is_empty();

    let destinations = destinations::list(console, visitor, health).await?;
    Ok(html! {
        h1 { "Overview" }
        div data-refresh="5" {
            (problems(visitor, health))
            (table("Sources", &head, &rows))
            (deliveries(health, &sources, &chosen))
            @if has_destinations { (destinations) }
            @for (source, state) in &health.facts.completeness {
                @if let Some(compared_at) = state.compared_at {
                    p { (source) ": " strong { "events missing: " (state.missing) } ", compared with the provider " (at(compared_at)) }
                }
            }
            div #nodes { (nodes(health)) }
        }
    })
}

/// Renders a page with only the health verdict.
/// The script polls it on pages that do not refresh themselves.
pub(super) async fn verdict(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_page(&console, &request, "Verdict", async |_| Ok(html! {})).await
}

fn problems(visitor: &Visitor, health: &Health) -> Markup {
    let verdict = health.verdict();
    html! {
        @if !verdict.ok {
            section #problems .card {
                h2 { "Problems" }
                ul {
                    @for problem in &verdict.problems {
                        li {
                            @let remedy = RemedyLink::of(problem, health);
                            a href=(remedy.page) { (advice(&problem.text)) }
                            @if let Some(detail) = &problem.detail { span.about { " – " (advice(detail)) } }
                            @if let (Some(button), true) = (remedy.button, visitor.is_operator()) {
                                " " a.button.small href=(remedy.page) { (button) " …" }
                            }
                            @if let Some(error) = &problem.error { pre tabindex="0" { (error) } }
                        }
                    }
                }
            }
        }
        @for sentence in &verdict.coverage { p.about { (sentence) } }
        @for note in &verdict.notes { p.card.about { "Note: " (advice(note)) } }
    }
}

fn nodes(health: &Health) -> Markup {
    let row = |node: &Node| {
        let Node {
            report,
            state,
            seen_at,
        } = node;
        let config = &report.config;
        let code = match state {
            NodeState::Running if report.store_failure.is_some() => "cannot_store",
            NodeState::Running if config.lag.is_some() => "needs_attention",
            NodeState::Running => "running",
            NodeState::Stopped => "stopped",
            NodeState::Gone => "not_reporting",
        };
        let work = [(report.receives, "receives"), (report.applies, "applies")];
        vec![
            status(code),
            html! { strong { (report.name) } },
            text(&report.version),
            text(
                Vec::from_iter(work.iter().filter(|(does, _)| *does).map(|(_, work)| *work))
                    .join(", "),
            ),
            html! {
                (config.path) " " code { (config.digest) }
                @if let Some(lag) = &config.lag { div.problem { (lag.text()) } }
            },
            config.reloaded_at.map_or_else(|| text("never"), at),
            at(report.started_at),
            at(*seen_at),
        ]
    };

    let head = [
        "Status",
        "Node",
        "Version",
        "Work",
        "Configuration",
        "Last reload",
        "Started",
        "Last report",
    ];
    table(
        "Nodes",
        &head,
        &Vec::from_iter(health.facts.nodes.all.iter().map(row)),
    )
}

fn source_row(health: &Health, latency: &BTreeMap<String, AnswerLatency>, id: &str) -> Vec<Markup> {
    let traffic = &health.facts.traffic;
    let chart = |period: ChartPeriod, series| {
        Chart::new(period, traffic.now_ms).layer(
            "",
            "accent",
            traffic.buckets(series, id, period.bar_ms()),
        )
    };
    // A source that is younger than a day gets a shorter chart, which has the same total.
    let fitting = ChartPeriod::fitting(traffic.first_at(Series::New, id), traffic.now_ms);
    let day = chart(fitting.min(ChartPeriod::Day), Series::New);
    let depth = health
        .facts
        .depth
        .sources
        .get(id)
        .cloned()
        .unwrap_or_default();

    let last_at = traffic.last_at(Series::New, id);
    let state = if health.has(ProblemKind::Stalled, id) {
        "stalled"
    } else if health.has(ProblemKind::SourceSilent, id) {
        "silent"
    } else if health
        .problems
        .iter()
        .any(|problem| problem.kind.is_about_source() && problem.subject == id)
    {
        "needs_attention"
    } else {
        last_at.map_or("no_events_yet", |_| "ok")
    };

    let page = |path| url(path, [("source", id)]);
    vec![
        status(state),
        html! { a href=(page("/events")) { strong { (id) } } },
        html! { a.nowrap href=(page("/")) { (day.small(&format!("Chart of {id}"))) (day.total()) } },
        last_at.map_or_else(|| text("never"), at),
        text(format!(
            "{:.1} / min",
            chart(ChartPeriod::Hour, Series::New).total() as f64 / 60.0
        )),
        text(chart(ChartPeriod::Day, Series::Refused).total()),
        text(depth.pending),
        html! { @if depth.dead_letters > 0 { a.problem href=(page("/failures")) { strong { (depth.dead_letters) } } } @else { "0" } },
        latency.get(id).map_or_else(
            || text("-"),
            |answers| text(format!("{:.1} ms", answers.p99_within_us as f64 / 1000.0)),
        ),
    ]
}

fn deliveries(health: &Health, sources: &[&str], chosen: &ChartQuery) -> Markup {
    let source = &chosen.source;
    let traffic = &health.facts.traffic;
    let shown = || {
        sources
            .iter()
            .filter(|id| source.is_empty() || *id == source)
    };
    let layers = [
        ("new", "accent", Series::New),
        ("duplicate", "quiet", Series::Duplicate),
        ("refused", "bad", Series::Refused),
    ];

    let first_times =
        shown().flat_map(|id| layers.map(|(.., series)| traffic.first_at(series, id)));
    let fitting = ChartPeriod::fitting(first_times.flatten().min(), traffic.now_ms);
    let period = chosen.period.unwrap_or(fitting);

    let mut chart = Chart::new(period, traffic.now_ms);
    for (name, class, series) in layers {
        let buckets = shown().flat_map(|id| traffic.buckets(series, id, period.bar_ms()));
        chart = chart.layer(name, class, buckets);
    }

    let caption = if period.bar_ms() == MINUTE_MS {
        "Deliveries per minute"
    } else {
        "Deliveries per hour"
    };
    let events = |since: &str, until: &str| {
        Some(url(
            "/events",
            [("source", &**source), ("since", since), ("until", until)],
        ))
    };

    html! {
        section.card {
            div.heading {
                h2 { "Deliveries from " @if source.is_empty() { "all sources" } @else { (source) } }
                @if !source.is_empty() { a href="/" { "All sources" } }
                (period.tabs("/", &[("source", source)]))
            }
            (chart.large(caption, events))
            @if health.facts.traffic.now_ms - health.facts.traffic.complete_until > period.bar_ms() {
                p.about { "Deliveries since " (at(health.facts.traffic.complete_until)) " are still being counted." }
            }
        }
    }
}
