//! Reads the bodies, and parses the query, path and form fields, that the console and the API share.

use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Query;
use http::Uri;
use schemars::JsonSchema;
use sekali_engine::store::EventFilter;
use sekali_model::reason::{Reason, Status};
use sekali_ops::display::format::parse_time;
use sekali_ops::reports::ListEvents;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::problem::Problem;

/// The default page size.
const DEFAULT_ROWS: i64 = 50;
/// The largest page size.
const MAX_ROWS: i64 = 500;
/// The time limit for reading a request's body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads a small body, with limits on size and time.
pub(super) async fn read_body(body: Body, max_bytes: usize) -> Result<Bytes, String> {
    match tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, max_bytes)).await {
        Ok(read) => read.map_err(|error| error.to_string()),
        Err(_) => Err("timed out reading the request body".to_owned()),
    }
}

/// Deserializes named fields. An empty field counts as missing, because browsers also send blank inputs.
pub(super) fn read<T: DeserializeOwned>(
    fields: impl IntoIterator<Item = (String, String)>,
) -> Result<T, Problem> {
    let mut query = form_urlencoded::Serializer::new(String::new());
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    query.extend_pairs(fields);
    let uri = format!("/?{}", query.finish())
        .parse::<Uri>()
        .map_err(|error| Problem::invalid(error.to_string()))?;
    let read = Query::try_from_uri(&uri).map_err(|error| Problem::invalid(error.body_text()))?;
    Ok(read.0)
}

/// Decodes a query string or form body.
pub(super) fn fields(text: &[u8]) -> Vec<(String, String)> {
    form_urlencoded::parse(text).into_owned().collect()
}

/// A filter for events.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct EventQuery {
    /// Only events of this source.
    pub(super) source: Option<String>,
    /// Only events with this status, such as `dead_letter`.
    pub(super) status: Option<String>,
    /// Only events with this reason code, such as `constraint`.
    pub(super) reason: Option<String>,
    /// Only events whose id starts with this text.
    pub(super) id: Option<String>,
    /// Only events of the entity with this id.
    pub(super) entity: Option<String>,
    /// Only events of this type.
    #[serde(rename = "type")]
    pub(super) event_type: Option<String>,
    /// Only events received since this time: a timestamp with an offset, or an age such as `2h`.
    pub(super) since: Option<String>,
    /// Only events received before this time.
    pub(super) until: Option<String>,
    /// Only events whose body contains this text, ignoring case. Private values never match. Each page searches up to
    /// 1000 events, newest first.
    #[schemars(length(max = 200))]
    pub(super) text: Option<String>,
    /// Only events below this number. Use it to get the next page.
    pub(super) before: Option<i64>,
    /// The maximum number of rows, 1 to 500.
    #[schemars(range(min = 1, max = 500))]
    pub(super) limit: Option<i64>,
}

impl EventQuery {
    /// Converts the query to the store's filter.
    pub(super) fn filter(&self) -> Result<EventFilter, Problem> {
        if self.text.is_some() {
            return Err(Problem::invalid("text: only supported when listing events"));
        }
        let time = |text: &Option<String>| text.as_deref().map(parse_time).transpose();
        let invalid = |problem: String| Problem::invalid(problem);
        let status = self.status.as_deref().map(|code| {
            Status::from_code(code)
                .ok_or_else(|| Problem::invalid(format!("unknown status {code}")))
        });
        let reason = self.reason.as_deref().map(|code| {
            Reason::from_code(code)
                .ok_or_else(|| Problem::invalid(format!("unknown reason {code}")))
        });
        Ok(EventFilter {
            source: self.source.clone(),
            status: status.transpose()?,
            reason: reason.transpose()?,
            id_prefix: self.id.clone(),
            entity_id: self.entity.clone(),
            event_type: self.event_type.clone(),
            since_ms: time(&self.since).map_err(invalid)?,
            until_ms: time(&self.until).map_err(invalid)?,
        })
    }

    /// Builds the store's query for one page.
    pub(super) fn page(&self) -> Result<ListEvents, Problem> {
        Ok(ListEvents {
            filter: self.filter()?,
            before_seq: self.before,
            limit: rows(self.limit)?,
        })
    }
}

/// Validates the requested page size, or returns the default.
pub(super) fn rows(limit: Option<i64>) -> Result<i64, Problem> {
    match limit.unwrap_or(DEFAULT_ROWS) {
        limit @ 1..=MAX_ROWS => Ok(limit),
        _ => Err(Problem::invalid(format!(
            "limit: must be between 1 and {MAX_ROWS}"
        ))),
    }
}
