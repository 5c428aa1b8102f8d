//! The frame of every page: navigation, search and the health verdict.

use maud::{DOCTYPE, Markup, html};
use sekali_model::clock::Clock;
use sekali_model::text::time;
use sekali_status::health::Health;

use super::components::advice;
use super::remedies::RemedyLink;
use crate::auth::Visitor;

/// The tabs, each with the paths and titles of its pages. A tab opens its first page.
const TABS: [(&str, &[(&str, &str)]); 6] = [
    ("Overview", &[("/", "Overview")]),
    ("Events", &[("/events", "Events"), ("/replays", "Replays")]),
    (
        "Failures",
        &[
            ("/failures", "Failures"),
            ("/refusals", "Refused"),
            ("/variants", "Variants"),
        ],
    ),
    ("Entities", &[("/entities", "Entities")]),
    (
        "Setup",
        &[("/sources", "Sources"), ("/destinations", "Destinations")],
    ),
    ("Audit", &[("/audit", "Audit log")]),
];
/// The most problems that the verdict names. The overview lists all.
const MAX_NAMED: usize = 3;

/// Renders a page for a user who is logged in. `health` is `None` if it could not be read.
pub(super) fn console_page(
    visitor: &Visitor,
    health: Option<&Health>,
    title: &str,
    main: Markup,
) -> Markup {
    let has_title = |pages: &[(&str, &str)]| pages.iter().any(|(_, name)| *name == title);

    let header = html! {
        a.skip href="#main" { "Skip to the content" }
        header {
            div.bar {
                a.brand href="/" { "Sekali" }
                form.search role="search" action="/search" {
                    input #search type="search" name="q" aria-label="Search" aria-keyshortcuts="/" placeholder="Search an id, key or email  ( / )" maxlength="255" required;
                }
                form method="post" action="/logout" {
                    input type="hidden" name="origin_key" value=(visitor.form_key());
                    span.about.user { (visitor.person.name) " (" (visitor.person.role) ") " }
                    button.plain { "Log out" }
                }
            }
            nav aria-label="Pages" {
                @for (name, pages) in TABS {
                    a href=(pages[0].0) aria-current=[has_title(pages).then_some("page")] { (name) }
                }
            }
            (verdict(health))
        }
    };

    let main = html! {
        @for (tab, pages) in TABS {
            @if pages.len() > 1 && has_title(pages) {
                nav.tabs.pages aria-label={ "Pages of " (tab) } {
                    @for (path, name) in pages { a href=(path) aria-current=[(*name == title).then_some("page")] { (name) } }
                }
            }
        }
        (main)
    };

    document(title, header, main)
}

/// Renders a page without navigation.
pub(super) fn bare_page(title: &str, main: Markup) -> Markup {
    document(title, html! {}, main)
}

fn document(title: &str, header: Markup, main: Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" data-now=(Clock::System.now_ms()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · Sekali" }
                link rel="icon" href="/icon.svg";
                link rel="stylesheet" href="/style.css";
                script src="/script.js" type="module" {}
            }
            body { (header) main #main { (main) } }
        }
    }
}

fn verdict(health: Option<&Health>) -> Markup {
    let verdict = health.map(Health::verdict);
    let tone = verdict
        .as_ref()
        .map_or("odd", |verdict| if verdict.ok { "good" } else { "bad" });
    html! {
        div #verdict class=(tone) {
            p {
                @if let Some((verdict, health)) = verdict.as_ref().zip(health) {
                    strong { (verdict.headline()) }
                    @for (index, problem) in verdict.problems.iter().take(MAX_NAMED).enumerate() {
                        (if index == 0 { ": " } else { "; " }) a href=(RemedyLink::of(problem, health).page) { (advice(&problem.text)) }
                    }
                    @if verdict.problems.len() > MAX_NAMED {
                        "; " a href="/#problems" { (verdict.problems.len() - MAX_NAMED) " more" }
                    }
                } @else {
                    strong { "Health unknown" } ": the database did not answer. Run " code { "sekali doctor" } "."
                }
            }
            span #updated { "updated " (time(Clock::System.now_ms() / 1000 * 1000)) }
        }
    }
}
