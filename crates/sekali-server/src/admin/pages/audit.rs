//! The audit log.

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

const PAGE_LEN: i64 = 100;

pub(super) async fn audit(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    render_page(&admin, &request, "Audit log", async |_| {
        let before = query(&request).into_iter().find(|(name, _)| name == "before");
        let list = ListActs {
            before: before.and_then(|(_, number)| number.parse().ok()),
            limit: PAGE_LEN,
        };
        let acts = admin.store.read(list).await?;
        let rows = acts.iter().map(|act| {
            vec![
                at(act.at),
                text(format!("{} ({})", act.who, act.role)),
                text(&act.action),
                text(&act.subject),
                text(or_dash(act.why.as_deref())),
            ]
        });
        let rows: Vec<_> = rows.collect();
        let next = acts.last().filter(|_| rows.len() as i64 == PAGE_LEN);
        Ok(html! {
            h1 { "Audit log" }
            (table("User actions, newest first", &["Time", "User", "Action", "Subject", "Reason"], &rows))
            @if let Some(next) = next { p { a rel="next" href={ "/audit?before=" (next.id) } { "Older entries" } } }
        })
    })
    .await
}
