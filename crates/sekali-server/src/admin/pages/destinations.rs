//! The destinations and their messages.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali::reason::ReplayStatus;
use sekali::store::{ListActs, ListReplays, ListVariants, ReplayRow};

use super::components::{at, button, form_key, status, table, text, url_encode, why};
use super::handler::{query, render_page, submit_and_redirect, submit_and_render};
use crate::admin::actor::Actor;
use crate::admin::auth::Visitor;
use crate::admin::input::{EventQuery, read};
use crate::admin::problem::Problem;
use crate::admin::replays::{ReplayTarget, replay_step};
use crate::admin::state::Admin;
use crate::format::or_dash;

pub(super) async fn destinations(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    render_page(&admin, &request, "Destinations", async |visitor| {
        let rows = admin.destinations().await?.into_iter().map(|destination| {
            let action = |act: &str| format!("/destinations/{}/{act}", url_encode(&destination.id));
            let state = match destination.paused_at {
                Some(since) => html! { (status("paused")) " since " (at(since)) " " (destination.paused_because.as_deref().unwrap_or_default()) },
                None => status("running"),
            };
            let (act, verb) = match destination.paused_at {
                Some(_) => ("resume", "Resume"),
                None => ("pause", "Pause"),
            };
            vec![
                text(&destination.id),
                state,
                text(destination.depth.pending),
                text(destination.depth.dead_letters),
                html! {
                    (button(visitor, &action(act), verb))
                    (button(visitor, &action("test"), "Send a test"))
                    @if destination.depth.dead_letters > 0 { (button(visitor, &action("redrive"), "Retry dead letters")) }
                },
            ]
        });
        let rows: Vec<_> = rows.collect();
        Ok(html! {
            h1 { "Destinations" }
            (table("Configured destinations", &["Destination", "Status", "Waiting", "Dead letters", ""], &rows))
        })
    })
    .await
}

pub(super) async fn test_destination(
    State(admin): State<Arc<Admin>>,
    Path(id): Path<String>,
    request: Request,
) -> Response {
    submit_and_render(&admin, request, "Destinations", async |form| {
        // Reloading the page should send another test, not repeat the stored result.
        let actor = Actor {
            request: None,
            ..form.actor()
        };
        let result = admin.try_out(&actor, &id).await?;
        Ok(html! {
            h1 { "Destinations" }
            p role="status" { (result.sentence(&id)) }
            p { a href="/destinations" { "Back to destinations" } }
        })
    })
    .await
}

pub(super) async fn change_destination(
    State(admin): State<Arc<Admin>>,
    Path((id, act)): Path<(String, String)>,
    request: Request,
) -> Response {
    submit_and_redirect(&admin, request, async |form| {
        let actor = form.actor();
        match act.as_str() {
            "pause" => admin.pause(&actor, &id).await?,
            "resume" => admin.resume(&actor, &id).await?,
            "redrive" => drop(admin.redrive_messages(&actor, &id).await?),
            _ => return Err(Problem::not_found("action", &act)),
        }
        Ok("/destinations".to_owned())
    })
    .await
}

