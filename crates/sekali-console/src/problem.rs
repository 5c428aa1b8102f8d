//! Errors of the console and the API. The API returns them as problem details (RFC 9457).

use axum::response::{IntoResponse, Response};
use http::{HeaderValue, Method, StatusCode, header};
use sekali_db::error::Error;
use sekali_model::error::chain;
use serde::Serialize;

/// The reason a request failed.
#[derive(Debug)]
pub(super) struct Problem {
    pub(super) status: StatusCode,
    /// A stable, machine-readable code.
    pub(super) code: &'static str,
    /// A human-readable explanation.
    pub(super) detail: String,
}

/// The JSON form of a problem.
#[derive(Serialize)]
struct ProblemJson<'p> {
    title: &'static str,
    status: u16,
    code: &'static str,
    detail: &'p str,
}

impl Problem {
    pub(super) fn new(status: StatusCode, code: &'static str, detail: impl Into<String>) -> Self {
        Self {
            status,
            code,
            detail: detail.into(),
        }
    }

    /// Returns the response body.
    pub(super) fn body(&self) -> impl Serialize {
        ProblemJson {
            title: self.status.canonical_reason().unwrap_or_default(),
            status: self.status.as_u16(),
            code: self.code,
            detail: &self.detail,
        }
    }

    pub(super) fn wrong_method(method: &Method) -> Self {
        let detail = format!("{method} is not allowed here; use a method from the Allow header");
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", detail)
    }

    pub(super) fn unauthenticated() -> Self {
        let detail = "missing or invalid token; create one with `sekali token create` and send it as Authorization: Bearer TOKEN";
        Self::new(StatusCode::UNAUTHORIZED, "token_unknown", detail)
    }

    pub(super) fn not_allowed() -> Self {
        let detail = "this action requires the operator role";
        Self::new(StatusCode::FORBIDDEN, "role_insufficient", detail)
    }

    pub(super) fn content_not_allowed() -> Self {
        let detail = "bodies and their values need an operator's token, or one that was created with --bodies";
        Self::new(StatusCode::FORBIDDEN, "role_insufficient", detail)
    }

    pub(super) fn too_many_guesses() -> Self {
        let detail = "too many failed logins; try again in a moment";
        Self::new(StatusCode::TOO_MANY_REQUESTS, "too_many_guesses", detail)
    }

    pub(super) fn invalid(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "request_invalid", detail)
    }

    pub(super) fn not_found(what: &str, name: &str) -> Self {
        let detail = format!("{what} not found: {name}");
        Self::new(StatusCode::NOT_FOUND, "not_found", detail)
    }

    pub(super) fn failed(detail: &str) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail)
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let (status, code) = match &error {
            Error::NotFound { .. } => (StatusCode::NOT_FOUND, "not_found"),
            Error::Conflict { .. } => (StatusCode::CONFLICT, "conflict"),
            _ => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
        };
        Self::new(status, code, chain(&error))
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        // Serializing strings and a number cannot fail.
        let body = serde_json::to_vec(&self.body()).unwrap_or_default();
        let kind = HeaderValue::from_static("application/problem+json");
        let mut response = (self.status, [(header::CONTENT_TYPE, kind)], body).into_response();
        if self.status == StatusCode::UNAUTHORIZED {
            let scheme = HeaderValue::from_static("Bearer");
            response
                .headers_mut()
                .insert(header::WWW_AUTHENTICATE, scheme);
        }
        response
    }
}
