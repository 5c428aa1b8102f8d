//! The steps that page handlers share: checking the session, reading a form, and building the response.

use std::collections::{BTreeMap, HashMap};

use axum::extract::Request;
use axum::response::{IntoResponse, Redirect, Response};
use http::request::Parts;
use http::{StatusCode, header};
use maud::{Markup, html};
use sekali::store::RequestKey;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::components::page;
use crate::admin::actor::Actor;
use crate::admin::auth::Visitor;
use crate::admin::input::fields;
use crate::admin::problem::Problem;
use crate::admin::state::Admin;
use crate::http::read_body;
use crate::unsafe_text::escape;

/// The largest form.
const MAX_FORM_BYTES: usize = 64 << 10;

/// A page's main content, or the reason it cannot be shown.
pub(super) type PageResult = Result<Markup, PageError>;

/// The reason a page cannot be shown.
pub(super) enum PageError {
    /// The request has no session, and is redirected to the login page.
    LogIn,
    Problem(Problem),
}

impl<T: Into<Problem>> From<T> for PageError {
    fn from(problem: T) -> Self {
        Self::Problem(problem.into())
    }
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        match self {
            Self::LogIn => Redirect::to("/login").into_response(),
            Self::Problem(problem) => {
                let text = html! {
                    h1 { (problem.status.canonical_reason().unwrap_or("Problem")) }
                    p { (problem.detail) }
                    p { a href="/" { "Back to the overview" } }
                };
                (problem.status, html_response(&page(None, "Problem", text))).into_response()
            }
        }
    }
}

pub(super) fn html_response(page: &Markup) -> Response {
    let headers = [(header::CONTENT_TYPE, "text/html; charset=utf-8")];
    (headers, escape_text(page)).into_response()
}

/// Escapes unsafe characters between a page's tags. Attributes stay as they are, so that forms send back the real values.
fn escape_text(page: &Markup) -> String {
    let mut html = String::with_capacity(page.0.len());
    // maud writes angle brackets only around tags.
    for piece in page.0.split_inclusive('>') {
        let (text, tag) = piece.split_at(piece.find('<').unwrap_or(piece.len()));
        html.push_str(&escape(&text.replace("\r\n", "\n")));
        html.push_str(tag);
    }
    html
}

/// Renders a page if the request has a session.
pub(super) async fn render_page(
    admin: &Admin,
    request: &Parts,
    title: &str,
    render: impl AsyncFnOnce(&Visitor) -> PageResult,
) -> Response {
    let response = async {
        let visitor = admin
            .visitor(&request.headers)
            .await?
            .ok_or(PageError::LogIn)?;
        let main = render(&visitor).await?;
        Ok::<_, PageError>(html_response(&page(Some(&visitor), title, main)))
    };
    response.await.unwrap_or_else(PageError::into_response)
}

/// Reads the query of a request.
pub(super) fn query(request: &Parts) -> Vec<(String, String)> {
    fields(request.uri.query().unwrap_or_default().as_bytes())
}

/// A form that an operator sent.
pub(super) struct Form {
    visitor: Visitor,
    pub(super) fields: HashMap<String, String>,
    /// The form's idempotency key, which makes a double click harmless.
    request: Option<RequestKey>,
}

impl Form {
    /// Returns a field's trimmed value, unless it is blank.
    pub(super) fn get(&self, name: &str) -> Option<String> {
        let value = self.fields.get(name).map(|value| value.trim());
        value.filter(|value| !value.is_empty()).map(str::to_owned)
    }

    pub(super) fn actor(&self) -> Actor {
        Actor {
            request: self.request.clone(),
            ..self.visitor.actor().with_reason(self.get("why"))
        }
    }
}

/// Runs a form's action, and redirects to the path that it returns.
pub(super) async fn submit_and_redirect(
    admin: &Admin,
    request: Request,
    act: impl AsyncFnOnce(&Form) -> Result<String, Problem>,
) -> Response {
    let response = async {
        let form = form(admin, request).await?;
        let to = act(&form).await?;
        Ok::<_, PageError>(Redirect::to(&to).into_response())
    };
    response.await.unwrap_or_else(PageError::into_response)
}

/// Runs a form's action, and renders its result.
pub(super) async fn submit_and_render(
    admin: &Admin,
    request: Request,
    title: &str,
    act: impl AsyncFnOnce(&Form) -> PageResult,
) -> Response {
    let response = async {
        let form = form(admin, request).await?;
        let main = act(&form).await?;
        Ok::<_, PageError>(html_response(&page(Some(&form.visitor), title, main)))
    };
    response.await.unwrap_or_else(PageError::into_response)
}

async fn form(admin: &Admin, request: Request) -> Result<Form, PageError> {
    let visitor = admin
        .visitor(request.headers())
        .await?
        .ok_or(PageError::LogIn)?;
    let path = request.uri().path().to_owned();
    let mut fields: HashMap<_, _> = read_form(request).await?.into_iter().collect();
    let key = fields.remove("form").unwrap_or_default();
    if !bool::from(key.as_bytes().ct_eq(visitor.form_key().as_bytes())) {
        let detail = "This form belongs to another session. Reload the page and try again.";
        return Err(Problem::new(StatusCode::FORBIDDEN, "form_foreign", detail).into());
    }
    if !visitor.is_operator() {
        return Err(Problem::not_allowed().into());
    }
    let once = fields.remove("once").filter(|once| !once.is_empty());
    let request = once.map(|once| RequestKey {
        token_id: visitor.person.token_id.clone(),
        key: format!("form {once}"),
        request_hash: hash(&path, &fields),
    });
    Ok(Form {
        visitor,
        fields,
        request,
    })
}

/// Hashes a form's path and fields.
fn hash(path: &str, fields: &HashMap<String, String>) -> [u8; 32] {
    let mut query = form_urlencoded::Serializer::new(path.to_owned());
    query.extend_pairs(fields.iter().collect::<BTreeMap<_, _>>());
    Sha256::digest(query.finish()).into()
}

pub(super) async fn read_form(request: Request) -> Result<Vec<(String, String)>, Problem> {
    let body = read_body(request.into_body(), MAX_FORM_BYTES)
        .await
        .map_err(Problem::invalid)?;
    Ok(fields(&body))
}
