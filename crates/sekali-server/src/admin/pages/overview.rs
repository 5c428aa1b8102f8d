//! The overview page, which summarizes health and traffic.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali::store::{AnswerLatency, WrongSignatures};

use super::components::{at, status, table, text, url_encode};
use super::handler::render_page;
use crate::admin::queries::Overview;
use crate::admin::state::Admin;
use crate::telemetry::MinuteTally;

pub(super) async fn show(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    render_page(&admin, &request, "Overview", async |_| {
        let overview = admin.overview().await?;
        Ok(html! {
            h1 { "Overview" }
            div data-refresh="5" { (summary(&overview)) }
        })
    })
    .await
}

fn summary(overview: &Overview) -> Markup {
    let pending: i64 = overview.inbox.values().map(|depth| depth.pending).sum();
    let dead: i64 = overview
        .inbox
        .values()
        .map(|depth| depth.dead_letters)
        .sum();
    html! {
        @for stall in &overview.stalls {
            p.problem { strong { "Stalled" } " " (stall) }
        }
        @for suspect in &overview.wrong_signatures {
            p.problem { strong { (suspect) } "; " (WrongSignatures::ADVICE) }
        }
        @for (source, state) in &overview.completeness {
            p.problem[state.missing > 0 || state.problem.is_some()] {
                (source) ": "
                @if let Some(compared_at) = state.compared_at {
                    strong { "events missing: " (state.missing) } ", compared with the provider " (at(compared_at))
                } @else { "not compared with the provider yet" }
                @if let Some(problem) = &state.problem { "; " (problem) }
            }
        }
        ul.figures {
            li { strong { (pending) } " events waiting" }
            li { a href="/events?status=dead_letter" { strong { (dead) } " dead letters" } }
            @for (name, count) in overview.statuses.iter().filter(|(name, _)| *name != "dead_letter") {
                li { a href={ "/events?status=" (name) } { strong { (count) } " " (status(name)) } }
            }
        }
        (chart(&overview.minutes))
        (table("Last hour, this process", &[
            "Source", "Deliveries", "Duplicates", "Wrong signature", "Refused", "Not stored", "Latency p50", "Latency p99", "Waiting", "Dead letters",
        ], &sources(overview)))
        (table("Recent deliveries, all processes", &[
            "Source", "Deliveries", "Duplicates", "Latency p50", "Latency p95", "Latency p99",
        ], &answered(overview)))
        @if !overview.outbox.is_empty() {
            (table("Messages to destinations", &["Destination", "Waiting", "Dead letters"], &destinations(overview)))
        }
    }
}

fn sources(overview: &Overview) -> Vec<Vec<Markup>> {
    let names: std::collections::BTreeSet<&String> = overview
        .sources
        .keys()
        .chain(overview.inbox.keys())
        .collect();
    let row = |name: &String| {
        let tally = overview.sources.get(name).cloned().unwrap_or_default();
        let depth = overview.inbox.get(name).cloned().unwrap_or_default();
        let share = |count: u64| match tally.total() {
            0 => "-".to_owned(),
            total => format!("{count} ({} %)", count * 100 / total),
        };
        let within = |share| {
            tally
                .answered_within_ms(share)
                .map_or_else(|| "-".to_owned(), |ms| format!("≤ {ms:.1} ms"))
        };
        vec![
            html! { a href={ "/events?source=" (url_encode(name)) } { (name) } },
            text(tally.total()),
            text(share(tally.duplicates)),
            text(share(tally.forged)),
            text(tally.refused),
            text(tally.unavailable),
            text(within(0.5)),
            text(within(0.99)),
            text(depth.pending),
            text(depth.dead_letters),
        ]
    };
    names.into_iter().map(row).collect()
}

fn answered(overview: &Overview) -> Vec<Vec<Markup>> {
    let ms = |us: i64| text(format!("{:.1} ms", us as f64 / 1000.0));
    let row = |(name, answered): (&String, &AnswerLatency)| {
        vec![
            text(name),
            text(answered.deliveries),
            text(answered.duplicates),
            ms(answered.half_within_us),
            ms(answered.p95_within_us),
            ms(answered.p99_within_us),
        ]
    };
    overview.answered.iter().map(row).collect()
}

fn destinations(overview: &Overview) -> Vec<Vec<Markup>> {
    let row = |(name, depth): (&String, &sekali::store::QueueDepth)| {
        vec![text(name), text(depth.pending), text(depth.dead_letters)]
    };
    overview.outbox.iter().map(row).collect()
}

/// Draws a stacked bar for each minute: new events at the bottom, then duplicates, then rejections.
fn chart(minutes: &[MinuteTally]) -> Markup {
    const HEIGHT: u64 = 80;
    const BAR: usize = 10;
    let parts = |minute: &MinuteTally| {
        let tally = &minute.tally;
        [
            ("good", tally.accepted),
            ("quiet", tally.duplicates),
            ("bad", tally.forged + tally.refused + tally.unavailable),
        ]
    };
    let most = minutes
        .iter()
        .map(|minute| minute.tally.total())
        .max()
        .unwrap_or_default()
        .max(1);
    let bars = minutes.iter().enumerate().map(|(index, minute)| {
        let mut top = HEIGHT;
        parts(minute).map(|(class, count)| {
            let height = count * HEIGHT / most;
            top = top.saturating_sub(height);
            html! { rect class=(class) x=(index * BAR) y=(top) width=(BAR - 1) height=(height) {} }
        })
    });
    html! {
        figure {
            svg viewBox={ "0 0 " (minutes.len() * BAR) " " (HEIGHT) } role="img" aria-label="Deliveries per minute in the last hour" {
                @for bar in bars.flatten() { (bar) }
            }
            figcaption {
                "Deliveries per minute in the last hour, scale 0 to " (most) ": "
                span.status.good { "new" } " " span.status.quiet { "duplicate" } " " span.status.bad { "refused" }
            }
        }
    }
}
