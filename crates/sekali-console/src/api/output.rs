//! Turns an endpoint's result into a response, and links each page of a list to the next.

use axum::response::{IntoResponse as _, Response};
use http::{HeaderValue, Uri, header};
use schemars::{JsonSchema, SchemaGenerator};
use serde::Serialize;
use serde_json::{Value, json};

use super::numbers::add_twins;
use crate::input::fields;
use crate::problem::Problem;

/// The query parameter that asks for a list as `{items, next}`.
pub(super) const ENVELOPE: &str = "envelope";

/// An endpoint's result.
pub(super) trait EndpointOutput: 'static {
    const IS_LIST: bool = false;

    /// Returns the schema of the response body.
    fn schema(schemas: &mut SchemaGenerator) -> Value;

    /// Builds the response to a request for `uri`.
    fn respond(self, uri: &Uri) -> Result<Response, Problem>;
}

impl<T: Serialize + JsonSchema + 'static> EndpointOutput for T {
    fn schema(schemas: &mut SchemaGenerator) -> Value {
        schemas.subschema_for::<T>().to_value()
    }

    fn respond(self, _: &Uri) -> Result<Response, Problem> {
        Ok(json_response(json!(self)))
    }
}

/// The body of a list without an envelope.
pub(super) trait BareList: Serialize + JsonSchema + 'static {
    type Item: Serialize + JsonSchema;

    fn items(&self) -> &[Self::Item];
}

impl<T: Serialize + JsonSchema + 'static> BareList for Vec<T> {
    type Item = T;

    fn items(&self) -> &[T] {
        self
    }
}

/// The query parameters that select the next page.
type NextPage = Vec<(&'static str, String)>;

/// One page of a list.
pub(super) struct Page<L> {
    pub(super) list: L,
    pub(super) next: Option<NextPage>,
}

impl<T> Page<Vec<T>> {
    /// Keeps the first `limit` rows. Callers read one row more, which shows whether there is a next
    /// page.
    pub(super) fn first(mut rows: Vec<T>, limit: i64, after: impl FnOnce(&T) -> NextPage) -> Self {
        let has_more = rows.len() > limit as usize;
        rows.truncate(limit as usize);
        let next = rows.last().filter(|_| has_more).map(after);
        Self { list: rows, next }
    }
}

impl<L: BareList> EndpointOutput for Page<L> {
    const IS_LIST: bool = true;

    fn schema(schemas: &mut SchemaGenerator) -> Value {
        let envelope = json!({
            "description": "The answer with `envelope=true`.",
            "type": "object",
            "required": ["items", "next"],
            "properties": {
                "items": schemas.subschema_for::<Vec<L::Item>>(),
                "next": { "type": ["string", "null"], "description": "The path and query of the next page. Null on the last page." },
            },
        });
        json!({ "oneOf": [schemas.subschema_for::<L>(), envelope] })
    }

    fn respond(self, uri: &Uri) -> Result<Response, Problem> {
        let query = fields(uri.query().unwrap_or_default().as_bytes());
        let next = self.next.map(|next| next_url(uri.path(), &query, &next));
        let envelope = query.iter().find(|(name, _)| name == ENVELOPE);

        let mut response = json_response(match envelope.map(|(_, value)| value.as_str()) {
            None | Some("" | "false") => json!(self.list),
            Some("true") => json!({ "items": self.list.items(), "next": next }),
            Some(_) => return Err(Problem::invalid("envelope: must be true or false")),
        });

        if let Some(url) = next
            && let Ok(link) = HeaderValue::from_bytes(format!("<{url}>; rel=\"next\"").as_bytes())
        {
            response.headers_mut().insert(header::LINK, link);
        }
        Ok(response)
    }
}

/// Returns the URL of the next page, with the request's filters.
/// It has no host, because a proxy may have rewritten `Host`.
fn next_url(path: &str, query: &[(String, String)], next: &[(&str, String)]) -> String {
    let kept = query
        .iter()
        .filter(|(name, _)| next.iter().all(|(replaced, _)| name.as_str() != *replaced));
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(kept)
        .extend_pairs(next)
        .finish();
    format!("{path}?{query}")
}

fn json_response(mut body: Value) -> Response {
    add_twins(&mut body);
    (
        [(header::CONTENT_TYPE, "application/json")],
        body.to_string(),
    )
        .into_response()
}
