//! The frame of every page: navigation, search and the health verdict.

use maud::{DOCTYPE, Markup, html};
use sekali_model::clock::Clock;
use sekali_model::text::time;
use sekali_status::health::Health;

use super::components::advice;
use super::remedies::RemedyLink;
use super::tabs::Tabs;
use crate::auth::Visitor;

/// The most problems that the verdict names. The overview lists all.
const MAX_NAMED: usize = 3;

/// Renders a page for a user who is logged in. `health` is `None` if it could not be read.
pub(super) fn console_page(
    visitor: &Visitor,
    health: Option<&Health>,
    tabs: &Tabs<'_>,
    main: Markup,
) -> Markup {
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
            (tabs.header())
            (verdict(health))
        }
    };

    document(tabs.title, header, html! { (tabs.pages()) (main) })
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
                script src="/script/main.mjs" type="module" {}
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
