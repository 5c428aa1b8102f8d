//! The configured sources.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::request::Parts;
use maud::html;
use sekali_ops::display::format::or_dash;

use super::components::{table, text, url_encode};
use super::handler::render_page;
use crate::state::Admin;

pub(super) async fn list(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    render_page(&admin, &request, "Sources", async |_| {
        let rows = admin.sources().into_iter().map(|source| {
            vec![
                html! { a href={ "/events?source=" (url_encode(&source.id)) } { (source.id) } },
                text(or_dash(source.path.as_deref())),
                text(or_dash(source.preset.as_deref())),
                match (source.is_signed, &source.path) {
                    (_, None) => text("built-in source"),
                    (true, _) => text("signed"),
                    (false, _) => html! { span.status.bad { "not signed: anyone can send events" } },
                },
                text(source.secrets.join(", ")),
                text(source.effects.join(", ")),
            ]
        });
        let rows: Vec<_> = rows.collect();
        Ok(html! {
            h1 { "Sources" }
            (table("Configured sources", &["Source", "Path", "Preset", "Signature", "Secrets", "Effects"], &rows))
        })
    })
    .await
}
