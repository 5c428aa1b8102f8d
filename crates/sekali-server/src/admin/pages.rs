//! The console: pages for people, made on the server and readable without scripts.
//!
//! Whoever has no session is asked for a token. A form carries a key that only pages of the same session know, so that no other
//! site can have a browser send it. Every text is escaped when it is written; what a sender sent is never markup.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use maud::{Markup, html};
use sekali::store::RequestKey;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::Admin;
use super::acts::Actor;
use super::input::fields;
use super::people::{Visitor, login_key};
use super::problem::Problem;
use crate::http::whole;
use crate::unsafe_text::escape;

mod entities;
mod events;
mod others;
mod overview;
mod parts;

use parts::page;

/// The largest form.
const MAX_FORM_BYTES: usize = 64 << 10;

/// Makes the routes of the console.
pub(super) fn routes() -> Router<Arc<Admin>> {
    Router::new()
        .route("/", get(overview::show))
        .route("/events", get(events::list))
        .route("/events/redrive", post(events::redrive))
        .route("/events/{seq}", get(events::show))
        .route("/events/{seq}/{act}", post(events::act))
        .route("/entities", get(entities::list))
        .route("/entity", get(entities::show))
        .route("/destinations", get(others::destinations))
        .route("/destinations/{id}/test", post(others::test_destination))
        .route("/destinations/{id}/{act}", post(others::change_destination))
        .route("/replays", get(others::replays).post(others::start_replay))
        .route("/replays/{id}/{step}", post(others::change_replay))
        .route("/sources", get(others::sources))
        .route("/variants", get(others::variants))
        .route("/audit", get(others::audit))
        .route("/login", get(ask_for_token).post(log_in))
        .route("/logout", post(log_out))
        .route(
            "/icon.svg",
            get(async || file("image/svg+xml", include_str!("pages/icon.svg"))),
        )
        .route(
            "/style.css",
            get(async || file("text/css", include_str!("pages/style.css"))),
        )
        .route(
            "/script.js",
            get(async || file("text/javascript", include_str!("pages/script.js"))),
        )
        .fallback(async || {
            Problem::new(StatusCode::NOT_FOUND, "not_found", "there is no such page")
                .into_response()
        })
}

fn file(kind: &'static str, text: &'static str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "max-age=300"),
    ];
    (headers, text).into_response()
}

/// What a page is made of, or where the browser goes instead.
type PageResult = Result<Markup, PageError>;

/// Why there is no page.
enum PageError {
    /// Nobody has a session: a token is asked for first.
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
                (problem.status, written(&page(None, "Problem", text))).into_response()
            }
        }
    }
}

fn written(page: &Markup) -> Response {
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

/// Makes a page for whoever has a session.
async fn shown(
    admin: &Admin,
    request: &Parts,
    title: &str,
    make: impl AsyncFnOnce(&Visitor) -> PageResult,
) -> Response {
    let made = async {
        let visitor = admin
            .visitor(&request.headers)
            .await?
            .ok_or(PageError::LogIn)?;
        let main = make(&visitor).await?;
        Ok::<_, PageError>(written(&page(Some(&visitor), title, main)))
    };
    made.await.unwrap_or_else(PageError::into_response)
}

/// Reads the query of a request.
fn query(request: &Parts) -> Vec<(String, String)> {
    fields(request.uri.query().unwrap_or_default().as_bytes())
}

/// A form that an operator sent.
struct Form {
    visitor: Visitor,
    fields: HashMap<String, String>,
    /// What it is known by, so that a second click changes nothing more.
    request: Option<RequestKey>,
}

impl Form {
    /// Returns a field that was filled in.
    fn get(&self, name: &str) -> Option<String> {
        let value = self.fields.get(name).map(|value| value.trim());
        value.filter(|value| !value.is_empty()).map(str::to_owned)
    }

    fn by(&self) -> Actor {
        Actor {
            request: self.request.clone(),
            ..self.visitor.by().because(self.get("why"))
        }
    }
}

/// Does what a form asks for, and shows the page where that can be seen.
async fn done(
    admin: &Admin,
    request: Request,
    act: impl AsyncFnOnce(&Form) -> Result<String, Problem>,
) -> Response {
    let acted = async {
        let form = form(admin, request).await?;
        let to = act(&form).await?;
        Ok::<_, PageError>(Redirect::to(&to).into_response())
    };
    acted.await.unwrap_or_else(PageError::into_response)
}

/// Does what a form asks for, and shows what came of it.
async fn answered(
    admin: &Admin,
    request: Request,
    title: &str,
    act: impl AsyncFnOnce(&Form) -> PageResult,
) -> Response {
    let acted = async {
        let form = form(admin, request).await?;
        let main = act(&form).await?;
        Ok::<_, PageError>(written(&page(Some(&form.visitor), title, main)))
    };
    acted.await.unwrap_or_else(PageError::into_response)
}

async fn form(admin: &Admin, request: Request) -> Result<Form, PageError> {
    let visitor = admin
        .visitor(request.headers())
        .await?
        .ok_or(PageError::LogIn)?;
    let path = request.uri().path().to_owned();
    let mut fields: HashMap<_, _> = body(request).await?.into_iter().collect();
    let key = fields.remove("form").unwrap_or_default();
    if !bool::from(key.as_bytes().ct_eq(visitor.form_key().as_bytes())) {
        let detail = "this form is not of your session: load its page again";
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

/// Hashes what a form asks for.
fn hash(path: &str, fields: &HashMap<String, String>) -> [u8; 32] {
    let mut query = form_urlencoded::Serializer::new(path.to_owned());
    query.extend_pairs(fields.iter().collect::<BTreeMap<_, _>>());
    Sha256::digest(query.finish()).into()
}

async fn body(request: Request) -> Result<Vec<(String, String)>, Problem> {
    let body = whole(request.into_body(), MAX_FORM_BYTES)
        .await
        .map_err(Problem::invalid)?;
    Ok(fields(&body))
}

/// Reads the form of a login or logout, unless a browser sent it from another origin. Scripts send no `Origin` and need no key.
///
/// Browsers send `Sec-Fetch-Site` only over HTTPS and to localhost, and a proxy may rewrite `Host`. If neither header shows
/// that the form is the console's own, it has to carry `key`.
async fn same_origin_form(
    request: Request,
    key: Option<&str>,
) -> Result<Vec<(String, String)>, Problem> {
    let headers = request.headers().clone();
    let sent = body(request).await?;
    let get = |name: &str| Some(headers.get(name)?.to_str().unwrap_or_default());
    let is_own = match (get("sec-fetch-site"), get("origin")) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => {
            let is_same_host = origin
                .split_once("://")
                .is_some_and(|(_, host)| get("host") == Some(host));
            let has_key = |key: &str| {
                sent.iter().any(|(name, value)| {
                    name == "origin_key" && bool::from(value.as_bytes().ct_eq(key.as_bytes()))
                })
            };
            is_same_host || key.is_some_and(has_key)
        }
        (None, None) => true,
    };
    if !is_own {
        let detail = "This form was sent from another site. Open the console and try again.";
        return Err(Problem::new(StatusCode::FORBIDDEN, "form_foreign", detail));
    }
    Ok(sent)
}

async fn ask_for_token(
    State(admin): State<Arc<Admin>>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    let (key, cookie) = admin.issue_login_key(&headers)?;
    Ok(with_cookie(written(&login_page(Some(&key), None)), &cookie))
}

fn login_page(key: Option<&str>, problem: Option<&str>) -> Markup {
    page(
        None,
        "Log in",
        html! {
            h1 { "Sekali" }
            form.login method="post" action="/login" {
                input type="hidden" name="origin_key" value=[key];
                label for="token" { "Token" }
                input #token name="token" type="password" autocomplete="current-password" required autofocus;
                button { "Log in" }
                @if let Some(problem) = problem {
                    p.problem role="alert" { (problem) }
                }
                p.about { code { "sekali token create NAME" } " makes one, with " code { "--role operator" } " for who may change something." }
            }
        },
    )
}

async fn log_in(State(admin): State<Arc<Admin>>, request: Request) -> Response {
    let key = login_key(request.headers()).map(str::to_owned);
    let logged_in = async {
        let token = same_origin_form(request, key.as_deref())
            .await?
            .into_iter()
            .find(|(name, _)| name == "token");
        admin.log_in(&token.unwrap_or_default().1).await
    };
    let (status, problem) = match logged_in.await {
        Ok(Some(cookie)) => return with_cookie(Redirect::to("/").into_response(), &cookie),
        Ok(None) => (
            StatusCode::UNAUTHORIZED,
            "This token is not known.".to_owned(),
        ),
        Err(problem) if problem.status == StatusCode::FORBIDDEN => {
            return PageError::Problem(problem).into_response();
        }
        Err(problem) => (problem.status, problem.detail),
    };
    (status, written(&login_page(key.as_deref(), Some(&problem)))).into_response()
}

async fn log_out(State(admin): State<Arc<Admin>>, request: Request) -> Response {
    let logged_out = async {
        let visitor = admin.visitor(request.headers()).await?;
        match visitor {
            Some(visitor) => {
                same_origin_form(request, Some(&visitor.form_key())).await?;
                admin.log_out(&visitor).await.map(Some)
            }
            None => Ok::<_, Problem>(None),
        }
    };
    let away = Redirect::to("/login").into_response();
    match logged_out.await {
        Ok(Some(cookie)) => with_cookie(away, &cookie),
        Ok(None) => away,
        Err(problem) => PageError::Problem(problem).into_response(),
    }
}

fn with_cookie(mut response: Response, cookie: &str) -> Response {
    // It is made of hexadecimal digits and fixed words.
    if let Ok(cookie) = HeaderValue::from_str(cookie) {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}
