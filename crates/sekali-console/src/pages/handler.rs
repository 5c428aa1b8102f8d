//! The steps that page handlers share: checking the session, reading a form, and building the
//! response.

use std::collections::{BTreeMap, HashMap};

use axum::extract::Request;
use axum::response::{IntoResponse, Redirect, Response};
use http::request::Parts;
use http::{StatusCode, header};
use maud::{Markup, html};
use schemars::{JsonSchema, SchemaGenerator};
use sekali_access::actor::Actor;
use sekali_access::idempotency::RequestKey;
use sekali_model::text::unsafe_text::escape;
use sekali_model::timings::Timeout;
use sekali_status::health::Health;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::components::url;
use super::layout::{bare_page, console_page};
use super::tabs::Tabs;
use crate::auth::Visitor;
use crate::input::{expect_text, fields, read_body};
use crate::problem::Problem;
use crate::state::ConsoleState;

/// The size limit of a form.
const MAX_FORM_BYTES: usize = 64 << 10;

/// How long a page waits for the health check and the tabs' counts.
/// After that, the page is shown without them.
const HEALTH_TIMEOUT: Timeout = Timeout::seconds(3);

/// A page's main content, or the reason it cannot be shown.
pub(super) type PageResult = Result<Markup, PageError>;

/// The reason a page cannot be shown.
pub(super) enum PageError {
    /// The request has no session, and is redirected to the login page.
    LogIn,
    Problem(Problem),
    /// The input is wrong. The page says why, and keeps what the user typed.
    Input(Markup),
    /// The action has not run, because this page has to ask for a confirmation first.
    Question(Markup),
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
            Self::Input(main) | Self::Question(main) => (
                StatusCode::BAD_REQUEST,
                html_response(&bare_page("Problem", main)),
            )
                .into_response(),
            Self::Problem(problem) => (
                problem.status,
                html_response(&bare_page("Problem", explain(&problem))),
            )
                .into_response(),
        }
    }
}

fn explain(problem: &Problem) -> Markup {
    html! {
        h1 { (problem.status.canonical_reason().unwrap_or("Problem")) }
        p { (problem.detail) }
        p { a href="/" { "Back to the overview" } }
    }
}

pub(super) fn html_response(page: &Markup) -> Response {
    let headers = [(header::CONTENT_TYPE, "text/html; charset=utf-8")];
    (headers, escape_text(page)).into_response()
}

/// Escapes unsafe characters between a page's tags.
/// Attributes stay as they are, so that forms send back the real values.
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
    console: &ConsoleState,
    request: &Parts,
    title: &str,
    render: impl AsyncFnOnce(&Visitor) -> PageResult,
) -> Response {
    let visitor = match visitor(console, request).await {
        Ok(visitor) => visitor,
        Err(response) => return response,
    };
    let (health, tabs, main) =
        tokio::join!(health(console), tabs(console, title), render(&visitor));
    respond(&visitor, health.as_ref(), &tabs, main)
}

/// Like [`render_page`], for a page that shows the facts behind the verdict.
pub(super) async fn render_with_health(
    console: &ConsoleState,
    request: &Parts,
    title: &str,
    render: impl AsyncFnOnce(&Visitor, &Health) -> PageResult,
) -> Response {
    let visitor = match visitor(console, request).await {
        Ok(visitor) => visitor,
        Err(response) => return response,
    };
    let health = console.health(&visitor.person);
    let (health, tabs) = tokio::join!(health, tabs(console, title));
    match health {
        Ok(health) => {
            let main = render(&visitor, &health).await;
            respond(&visitor, Some(&health), &tabs, main)
        }
        Err(error) => respond(&visitor, None, &tabs, Err(error.into())),
    }
}

/// Returns the logged-in user. Without a session, the error is a redirect to the login page, which
/// leads back to this page.
async fn visitor(console: &ConsoleState, request: &Parts) -> Result<Visitor, Response> {
    let found = console.visitor(&request.headers).await;
    found
        .map_err(|problem| PageError::from(problem).into_response())?
        .ok_or_else(|| {
            let next = request
                .uri
                .path_and_query()
                .map(|path| ("next", path.as_str()))
                .filter(|(_, path)| *path != "/");
            Redirect::to(&url("/login", next)).into_response()
        })
}

async fn health(console: &ConsoleState) -> Option<Health> {
    tokio::time::timeout(
        HEALTH_TIMEOUT.get(),
        Health::read_all(&console.store, &console.settings.health),
    )
    .await
    .ok()?
    .ok()
}

async fn tabs<'t>(console: &ConsoleState, title: &'t str) -> Tabs<'t> {
    match tokio::time::timeout(HEALTH_TIMEOUT.get(), Tabs::counted(console, title)).await {
        Ok(Ok(tabs)) => tabs,
        Ok(Err(_)) | Err(_) => Tabs::uncounted(title),
    }
}

/// Renders the result of a form, below the verdict and the counts that its action has led to.
async fn respond_to_form(
    console: &ConsoleState,
    form: &SubmittedForm,
    title: &str,
    main: PageResult,
) -> Response {
    let (health, tabs) = tokio::join!(health(console), tabs(console, title));
    respond(&form.visitor, health.as_ref(), &tabs, main)
}

fn respond(
    visitor: &Visitor,
    health: Option<&Health>,
    tabs: &Tabs<'_>,
    main: PageResult,
) -> Response {
    let (status, main) = match main {
        Ok(main) | Err(PageError::Question(main)) => (StatusCode::OK, main),
        Err(PageError::Input(main)) => (StatusCode::BAD_REQUEST, main),
        Err(PageError::Problem(problem)) => (problem.status, explain(&problem)),
        Err(error @ PageError::LogIn) => return error.into_response(),
    };
    (
        status,
        html_response(&console_page(visitor, health, tabs, main)),
    )
        .into_response()
}

/// Reads the query of a request.
pub(super) fn query(request: &Parts) -> Vec<(String, String)> {
    fields(request.uri.query().unwrap_or_default().as_bytes())
}

/// Reads the parameters that a type of the API knows. The API refuses any other, but a link to a
/// page may have gained some on its way, such as `utm_source`.
pub(super) fn known_query<T: JsonSchema>(request: &Parts) -> Vec<(String, String)> {
    let schema = T::json_schema(&mut SchemaGenerator::default());
    let mut fields = query(request);
    fields.retain(|(name, _)| schema.as_value()["properties"].get(name).is_some());
    fields
}

/// A form that an operator sent.
pub(super) struct SubmittedForm {
    pub(super) visitor: Visitor,
    /// The path to which it was sent.
    pub(super) path: String,
    pub(super) fields: HashMap<String, String>,
    /// The form's idempotency key, which makes a double click harmless.
    request: Option<RequestKey>,
}

impl SubmittedForm {
    /// Returns a field's trimmed value, unless it is blank.
    pub(super) fn get(&self, name: &str) -> Option<String> {
        let value = self.fields.get(name).map(|value| value.trim());
        value.filter(|value| !value.is_empty()).map(str::to_owned)
    }

    pub(super) fn actor(&self) -> Actor {
        self.visitor
            .actor()
            .with_reason(self.get("why"))
            .with_request(self.request.clone())
    }
}

/// Runs a form's action, and redirects to the path that it returns.
pub(super) async fn submit_and_redirect(
    console: &ConsoleState,
    request: Request,
    act: impl AsyncFnOnce(&SubmittedForm) -> Result<String, Problem>,
) -> Response {
    submit_or_ask(console, request, async |form| Ok(act(form).await?)).await
}

/// Like [`submit_and_redirect`], for an action that may answer with a [`PageError::Question`].
pub(super) async fn submit_or_ask(
    console: &ConsoleState,
    request: Request,
    act: impl AsyncFnOnce(&SubmittedForm) -> Result<String, PageError>,
) -> Response {
    let form = match form(console, request).await {
        Ok(form) => form,
        Err(error) => return error.into_response(),
    };
    match act(&form).await {
        Ok(to) => Redirect::to(&to).into_response(),
        Err(error @ PageError::Question(_)) => {
            respond_to_form(console, &form, "Confirm", Err(error)).await
        }
        Err(error) => respond_to_form(console, &form, "Problem", Err(error)).await,
    }
}

/// Runs a form's action, and renders its result.
pub(super) async fn submit_and_render(
    console: &ConsoleState,
    request: Request,
    title: &str,
    act: impl AsyncFnOnce(&SubmittedForm) -> PageResult,
) -> Response {
    match form(console, request).await {
        Ok(form) => {
            let main = act(&form).await;
            respond_to_form(console, &form, title, main).await
        }
        Err(error) => error.into_response(),
    }
}

/// Reads a form, and checks that an operator sent it from their own session.
async fn form(console: &ConsoleState, request: Request) -> Result<SubmittedForm, PageError> {
    let visitor = console
        .visitor(request.headers())
        .await?
        .ok_or(PageError::LogIn)?;
    let path = request.uri().path().to_owned();
    let mut fields: HashMap<_, _> = read_form(request).await?.into_iter().collect();

    // Another site can make a browser post a form, but cannot compute the session's key.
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
    Ok(SubmittedForm {
        visitor,
        path,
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
    expect_text(&body)?;
    Ok(fields(&body))
}
