//! Logging in and out.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Redirect, Response};
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use maud::{Markup, html};
use subtle::ConstantTimeEq as _;

use super::components::url;
use super::handler::{PageError, html_response, read_form};
use super::layout::bare_page;
use crate::auth::login_key;
use crate::input::fields;
use crate::problem::Problem;
use crate::state::ConsoleState;

/// Reads the form of a login or logout, unless a browser sent it from another origin.
/// Scripts send no `Origin` and need no key.
///
/// Browsers send `Sec-Fetch-Site` only over HTTPS and to localhost, and a proxy may rewrite `Host`.
/// If neither header shows that the form comes from the console, the form has to carry `key`.
async fn same_origin_form(
    request: Request,
    key: Option<&str>,
) -> Result<Vec<(String, String)>, Problem> {
    let headers = request.headers().clone();
    let sent = read_form(request).await?;

    let get = |name: &str| Some(headers.get(name)?.to_str().unwrap_or_default());
    let is_same_origin = match (get("sec-fetch-site"), get("origin")) {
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

    if !is_same_origin {
        let detail = "This form was sent from another site. Open the console and try again.";
        return Err(Problem::new(StatusCode::FORBIDDEN, "form_foreign", detail));
    }
    Ok(sent)
}

pub(super) async fn ask_for_token(
    State(console): State<Arc<ConsoleState>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    let (key, cookie) = console.issue_login_key(&headers)?;
    Ok(with_cookie(
        html_response(&login_page(Some(&key), next_page(&uri).as_deref(), None)),
        &cookie,
    ))
}

/// Returns the page that the user asked for before logging in, if it is one of the console's.
fn next_page(uri: &Uri) -> Option<String> {
    let (_, path) = fields(uri.query()?.as_bytes())
        .into_iter()
        .find(|(name, _)| name == "next")?;
    // Browsers read `//host` and `/\host` as another site.
    let is_local = path
        .strip_prefix('/')?
        .starts_with(|first: char| first.is_ascii_lowercase() || first == '?');
    (is_local && path.bytes().all(|byte| byte.is_ascii_graphic())).then_some(path)
}

fn login_page(key: Option<&str>, next: Option<&str>, problem: Option<&str>) -> Markup {
    bare_page(
        "Log in",
        html! {
            form.login.card method="post" action=(url("/login", next.map(|path| ("next", path)))) {
                h1 { "Sekali" }
                input type="hidden" name="origin_key" value=[key];
                label for="token" { "Token" }
                input #token name="token" type="password" autocomplete="current-password" required autofocus;
                button.primary { "Log in" }
                @if let Some(problem) = problem {
                    p.problem role="alert" { (problem) }
                }
                p.about { code { "sekali token create NAME" } " creates a token. Add " code { "--role operator" } " to allow changes." }
            }
        },
    )
}

pub(super) async fn log_in(State(console): State<Arc<ConsoleState>>, request: Request) -> Response {
    let headers = request.headers().clone();
    let key = login_key(&headers).map(str::to_owned);
    let next = next_page(request.uri());
    let logged_in = async {
        let token = same_origin_form(request, key.as_deref())
            .await?
            .into_iter()
            .find(|(name, _)| name == "token");
        console.log_in(&headers, &token.unwrap_or_default().1).await
    };

    let (status, problem) = match logged_in.await {
        Ok(Some(cookie)) => {
            return with_cookie(
                Redirect::to(next.as_deref().unwrap_or("/")).into_response(),
                &cookie,
            );
        }
        Ok(None) => (
            StatusCode::UNAUTHORIZED,
            "This token is invalid or has expired.".to_owned(),
        ),
        Err(problem) if problem.status == StatusCode::FORBIDDEN => {
            return PageError::Problem(problem).into_response();
        }
        Err(problem) => (problem.status, problem.detail),
    };

    (
        status,
        html_response(&login_page(key.as_deref(), next.as_deref(), Some(&problem))),
    )
        .into_response()
}

pub(super) async fn log_out(
    State(console): State<Arc<ConsoleState>>,
    request: Request,
) -> Response {
    let headers = request.headers().clone();
    let logged_out = async {
        let visitor = console.visitor(&headers).await?;
        match visitor {
            Some(visitor) => {
                same_origin_form(request, Some(&visitor.form_key())).await?;
                console.log_out(&headers, &visitor).await.map(Some)
            }
            None => Ok::<_, Problem>(None),
        }
    };
    let redirect = Redirect::to("/login").into_response();
    match logged_out.await {
        Ok(Some(cookie)) => with_cookie(redirect, &cookie),
        Ok(None) => redirect,
        Err(problem) => PageError::Problem(problem).into_response(),
    }
}

fn with_cookie(mut response: Response, cookie: &str) -> Response {
    // The cookie has only hex digits and fixed text, so this cannot fail.
    if let Ok(cookie) = HeaderValue::from_bytes(cookie.as_bytes()) {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}
