//! Converts outcomes to HTTP responses.

use axum::response::{IntoResponse, Response};
use http::{HeaderName, HeaderValue, StatusCode, header};
use sekali_model::answers::Answers;
use sekali_model::event::{AnswerText, StoredAnswer};
use sekali_model::reason::{Outcome, Reason};
use sekali_verify::AnswerForm;

/// The header that carries the request's id.
pub(crate) const REQUEST_ID: &str = "x-request-id";

/// The answer to a delivery.
#[derive(Debug)]
pub(crate) struct HttpAnswer {
    pub(crate) status: u16,
    pub(crate) outcome: Outcome,
    pub(crate) reason: Option<Reason>,
    /// Set only for verified deliveries, so that other callers learn nothing about stored events.
    pub(crate) event_id: Option<String>,
    pub(crate) request_id: String,
    /// The value of the `Retry-After` header.
    pub(crate) retry_after_secs: Option<u64>,
    /// Whether the connection ends with this answer.
    pub(crate) closes_connection: bool,
    /// Replaces the default JSON body.
    pub(crate) body: Option<CustomBody>,
}

/// A response body that the provider requires, or that of a stored answer.
#[derive(Debug, Default)]
pub(crate) struct CustomBody {
    bytes: Vec<u8>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl CustomBody {
    /// Returns the source's body for success, if it has one.
    pub(crate) fn for_success(answers: &Answers) -> Option<Self> {
        let content_type = answers.content_type.as_deref().unwrap_or("text/plain");
        Some(Self::new(answers.body.as_deref()?, content_type))
    }

    /// Returns the source's body for a wrong signature, if it has one.
    pub(crate) fn for_refusal(answers: &Answers) -> Option<Self> {
        Some(Self::new(answers.refused_body.as_deref()?, "text/plain"))
    }

    /// Returns the body and headers that a preset prescribes for the answer.
    /// The body may repeat fields of `request_body`.
    pub(crate) fn of_form(
        form: &AnswerForm,
        status: u16,
        request_body: &[u8],
        now_ms: i64,
    ) -> Option<Self> {
        let text = form.body(StatusCode::from_u16(status).ok()?, request_body);
        let (name, time) = form.time_header(now_ms)?;
        let mut body = Self::new(&text, "application/json");
        body.headers.push((name.parse().ok()?, time.parse().ok()?));
        Some(body)
    }

    /// Returns the body and headers of a stored answer.
    /// Headers that are not valid in HTTP are left out.
    pub(crate) fn stored(answer: StoredAnswer) -> Self {
        let header = |(name, value): (String, String)| {
            Some((
                name.parse().ok()?,
                HeaderValue::from_bytes(value.as_bytes()).ok()?,
            ))
        };
        Self {
            headers: answer.headers.into_iter().filter_map(header).collect(),
            bytes: answer.body,
        }
    }

    /// Creates a body with its content type. An empty body gets none.
    fn new(text: &str, content_type: &str) -> Self {
        let headers = match HeaderValue::from_bytes(content_type.as_bytes()) {
            Ok(value) if !text.is_empty() => vec![(header::CONTENT_TYPE, value)],
            _ => Vec::new(),
        };
        Self {
            bytes: text.to_owned().into_bytes(),
            headers,
        }
    }
}

impl HttpAnswer {
    /// Builds the JSON body that names the outcome, the reason and the event's id.
    fn default_body(&self) -> CustomBody {
        let text = AnswerText {
            outcome: self.outcome,
            reason: self.reason,
            event_id: self.event_id.as_deref(),
            message: self
                .reason
                .map_or(self.outcome.sentence(), Reason::sentence),
        };
        let json = HeaderValue::from_static("application/json");
        CustomBody {
            // Serializing strings cannot fail.
            bytes: serde_json::to_vec(&text).unwrap_or_default(),
            headers: vec![(header::CONTENT_TYPE, json)],
        }
    }
}

impl IntoResponse for HttpAnswer {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let body = if status == StatusCode::NO_CONTENT {
            CustomBody::default()
        } else if let Some(custom) = self.body {
            custom
        } else {
            self.default_body()
        };

        // axum sets a content type for bytes, but the answer must have only that of its body, if
        // any.
        let mut response = (status, body.bytes).into_response();
        let headers = response.headers_mut();
        headers.remove(header::CONTENT_TYPE);
        headers.extend(body.headers);

        if let Ok(id) = HeaderValue::from_bytes(self.request_id.as_bytes()) {
            headers.insert(REQUEST_ID, id);
        }
        if let Some(seconds) = self.retry_after_secs {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if self.closes_connection {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// Generates a random request id.
pub(crate) fn request_id() -> String {
    format!("req_{:016x}", fastrand::u64(..))
}

/// Answers a request with an unknown source or method.
pub(crate) fn plain(status: StatusCode, message: &'static str) -> Response {
    let body = format!("{{\"message\":\"{message}\"}}");
    let mut response = (status, body).into_response();
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    if let Ok(id) = HeaderValue::from_bytes(request_id().as_bytes()) {
        response.headers_mut().insert(REQUEST_ID, id);
    }
    response
}
