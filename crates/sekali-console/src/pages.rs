//! The console. Its pages are rendered on the server and work without JavaScript.
//! The scripts only fetch those same pages, and show parts of them in place.
//!
//! A user without a session is sent to the login page. Every form carries a key derived from the
//! session, which prevents cross-site request forgery. All text is escaped, so a sender's content
//! never becomes markup.

use std::sync::Arc;

use axum::Router;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use http::{StatusCode, Uri, header};

use super::problem::Problem;
use super::state::ConsoleState;

mod audit;
mod chart;
mod components;
mod customer;
mod destinations;
mod effect_choice;
mod entities;
mod event;
mod event_rows;
mod events;
mod failures;
mod handler;
mod layout;
mod login;
mod outcome;
mod overview;
mod refusals;
mod remedies;
mod replays;
mod retry;
mod search;
mod sources;
mod tabs;
mod variants;

/// Lists files of the folder `pages`, each with the path at which it is served.
macro_rules! static_files {
    ($($name:literal: $kind:literal,)*) => {
        [$((concat!("/", $name), $kind, include_str!(concat!("pages/", $name)))),*]
    };
}

/// The path, content type and text of each static file. These need no session.
const FILES: [(&str, &str, &str); 9] = static_files! {
    "icon.svg": "image/svg+xml",
    "style.css": "text/css",
    "script/main.mjs": "text/javascript",
    "script/body.mjs": "text/javascript",
    "script/filters.mjs": "text/javascript",
    "script/live.mjs": "text/javascript",
    "script/page.mjs": "text/javascript",
    "script/paging.mjs": "text/javascript",
    "script/panel.mjs": "text/javascript",
};

/// Returns the routes of the console.
pub(super) fn routes() -> Router<Arc<ConsoleState>> {
    let mut files = Router::new();
    for (path, kind, text) in FILES {
        files = files.route(path, get(async move || file(kind, text)));
    }

    files
        .route("/", get(overview::show))
        .route("/verdict", get(overview::verdict))
        .route("/search", get(search::show))
        .route("/failures", get(failures::list))
        .route("/events", get(events::list))
        .route("/events/redrive", post(retry::redrive))
        .route("/events/dismiss", post(failures::dismiss))
        .route("/events/{seq}", get(event::show))
        .route("/events/{seq}/{act}", post(event::act))
        .route("/customer", get(customer::show))
        .route("/entities", get(entities::list))
        .route("/entity", get(entities::show))
        .route("/destinations", get(destinations::destinations))
        .route(
            "/destinations/{id}/test",
            post(destinations::test_destination),
        )
        .route(
            "/destinations/{id}/{act}",
            post(destinations::change_destination),
        )
        .route(
            "/replays",
            get(replays::replays).post(replays::start_replay),
        )
        .route("/replays/{id}/{step}", post(replays::change_replay))
        .route("/destinations/{id}", get(destinations::show))
        .route("/replays/{id}", get(replays::show))
        .route("/retry", get(retry::show))
        .route("/sources", get(sources::list))
        .route("/sources/{id}/dismiss", post(sources::dismiss))
        .route("/variants", get(variants::list))
        .route("/refusals", get(refusals::list))
        .route("/refusals/admit", post(refusals::admit_all))
        .route("/refusals/settle", post(refusals::settle))
        .route("/refusals/{id}/admit", post(refusals::admit))
        .route("/audit", get(audit::audit))
        .route("/login", get(login::ask_for_token).post(login::log_in))
        .route("/logout", post(login::log_out))
        .fallback(async |uri: Uri| {
            let problem = Problem::new(StatusCode::NOT_FOUND, "not_found", "page not found");
            problem_response(&uri, problem)
        })
}

/// Answers with a problem that no handler has found: as JSON for the API, and otherwise as a page.
pub(super) fn problem_response(uri: &Uri, problem: Problem) -> Response {
    if uri.path().starts_with("/api/") {
        problem.into_response()
    } else {
        handler::PageError::Problem(problem).into_response()
    }
}

fn file(kind: &'static str, text: &'static str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "max-age=300"),
    ];
    (headers, text).into_response()
}
