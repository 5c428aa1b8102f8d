//! Reads request bodies, and parses query, path and form fields, for both the console and the API.

use std::fmt::Display;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Query;
use http::Uri;
use percent_encoding::percent_decode;
use schemars::JsonSchema;
use sekali_engine::store::EventFilter;
use sekali_model::reason::{Reason, Status};
use sekali_repair::bulk::{BulkSelection, expect_unfinished};
use sekali_status::display::format::parse_time;
use sekali_status::health::ALERTS;
use sekali_status::reports::{FindEvents, ListEvents, ResultKind};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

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

/// Deserializes named fields. An empty field counts as missing, because browsers also send blank
/// inputs.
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

/// Fails if a query string or a form has a value that is not UTF-8 or contains a NUL.
///
/// No id or reason contains a NUL, and PostgreSQL cannot even search for one.
pub(super) fn expect_text(encoded: &[u8]) -> Result<(), Problem> {
    for pair in encoded.split(|byte| *byte == b'&') {
        let name = fields(pair).pop().map(|(name, _)| name).unwrap_or_default();
        let decoded = percent_decode(pair)
            .decode_utf8()
            .map_err(|_| invalid_parameter(&name, "must be UTF-8"))?;
        expect_no_nul(&name, &decoded)?;
    }
    Ok(())
}

/// Fails if a parameter has a NUL.
pub(super) fn expect_no_nul(name: &str, value: &str) -> Result<(), Problem> {
    if value.contains('\0') {
        Err(invalid_parameter(name, "must not contain a NUL"))
    } else {
        Ok(())
    }
}

fn invalid_parameter(name: &str, problem: &str) -> Problem {
    Problem::invalid(format!("{}: {problem}", name.escape_debug()))
}

/// Deserializes the members of a JSON body. The error names the member.
pub(super) fn read_json<T: DeserializeOwned>(members: Value) -> Result<T, Problem> {
    fn check(name: &str, value: &Value) -> Result<(), Problem> {
        match value {
            Value::String(text) => expect_no_nul(name, text),
            Value::Array(items) => items.iter().try_for_each(|item| check(name, item)),
            Value::Object(members) => members
                .iter()
                .try_for_each(|(name, value)| check(name, value)),
            Value::Null | Value::Bool(_) | Value::Number(_) => Ok(()),
        }
    }

    check("", &members)?;
    serde_path_to_error::deserialize(members).map_err(|error| Problem::invalid(error.to_string()))
}

/// A filter for events.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct EventQuery {
    /// Only events of this source.
    pub(super) source: Option<String>,
    /// Only events with one of these results, separated by commas: `done`, `nothing_to_do`, `late`,
    /// `dismissed`, `waiting`, `retrying` or `failed`.
    pub(super) result: Option<String>,
    /// Only events with this stored status, such as `dead_letter`.
    /// It leaves out handlers and messages.
    pub(super) status: Option<String>,
    /// Only events with this reason code, such as `constraint`.
    pub(super) reason: Option<String>,
    /// Only events whose id starts with this text.
    pub(super) id: Option<String>,
    /// Only events of the entity with this id.
    pub(super) entity: Option<String>,
    /// Only events of this tenant. Only lists have this filter.
    pub(super) tenant: Option<String>,
    /// Only events that name one of your rows by this key, or whose entity has this id.
    /// Only lists have this filter.
    pub(super) key: Option<String>,
    /// Only events of this type. One `*` matches any text, as in `order.*`.
    #[serde(rename = "type")]
    pub(super) event_type: Option<String>,
    /// Only events received since this time: a timestamp with an offset, or an age such as `2h`.
    pub(super) since: Option<String>,
    /// Only events received before this time.
    pub(super) until: Option<String>,
    /// Only events whose body contains this text, ignoring case. Private values never match.
    /// Each page searches up to 1000 events, newest first. It needs a token that may read bodies.
    #[schemars(length(max = 200))]
    pub(super) text: Option<String>,
    /// Only events below this number. Use it to get the next page.
    pub(super) before: Option<i64>,
    /// The maximum number of rows, 1 to 500.
    #[schemars(range(min = 1, max = 500))]
    pub(super) limit: Option<i64>,
    /// Whether to leave out the events of the built-in source of alerts.
    #[serde(skip)]
    pub(super) hides_alerts: bool,
    /// Whether to leave out the notices whose events are stored.
    #[serde(skip)]
    pub(super) hides_fetched_notices: bool,
}

impl EventQuery {
    /// Returns the name of the first filter in use that works only for listing events, and not for
    /// retries or replays.
    pub(super) fn list_only(&self) -> Option<&'static str> {
        let filters = [
            ("text", &self.text),
            ("tenant", &self.tenant),
            ("key", &self.key),
        ];
        filters
            .into_iter()
            .find_map(|(name, value)| value.as_ref().map(|_| name))
    }

    /// Converts the query to the filter of a replay, or of a retry by status.
    pub(super) fn filter(&self) -> Result<EventFilter, Problem> {
        if self.result.is_some() {
            return Err(Problem::invalid(
                "result: only supported when listing or retrying events",
            ));
        }
        self.bulk_filter()
    }

    /// Selects the events to retry.
    pub(super) fn to_retry(&self) -> Result<BulkSelection, Problem> {
        let mut filter = self.bulk_filter()?;
        let results = self.results()?;
        expect_unfinished(&mut filter, &results).map_err(Problem::invalid)?;
        Ok(BulkSelection::Events {
            filter,
            tenant: None,
            results,
            before: self.page()?.list.before_seq,
        })
    }

    fn bulk_filter(&self) -> Result<EventFilter, Problem> {
        match self.list_only() {
            Some(name) => Err(Problem::invalid(format!(
                "{name}: only supported when listing events"
            ))),
            None => self.common_filter(),
        }
    }

    /// Parses the `result` filter. An empty list means any result.
    pub(super) fn results(&self) -> Result<Vec<ResultKind>, Problem> {
        let parse = |text: &str| text.split(',').map(str::parse).collect::<Result<_, _>>();
        Ok(parsed("result", &self.result, parse)?.unwrap_or_default())
    }

    fn common_filter(&self) -> Result<EventFilter, Problem> {
        Ok(EventFilter {
            source: self.source.clone(),
            tenant: None,
            status: parsed("status", &self.status, |code| {
                Status::from_code(code).ok_or(format!("unknown status {code}"))
            })?,
            reason: parsed("reason", &self.reason, |code| {
                Reason::from_code(code).ok_or(format!("unknown reason {code}"))
            })?,
            id_prefix: self.id.clone(),
            entity_id: self.entity.clone(),
            event_type: parsed("type", &self.event_type, EventFilter::parse_type)?,
            since_ms: parsed("since", &self.since, parse_time)?,
            until_ms: parsed("until", &self.until, parse_time)?,
        })
    }

    /// Builds the store's query for one page. It ignores `text`.
    pub(super) fn page(&self) -> Result<FindEvents, Problem> {
        Ok(FindEvents {
            list: ListEvents {
                filter: self.common_filter()?,
                before_seq: self.before,
                limit: rows(self.limit)?,
            },
            tenant: self.tenant.clone(),
            row_key: self.key.clone(),
            results: self.results()?,
            except_source: self.hides_alerts.then_some(ALERTS),
            hides_fetched_notices: self.hides_fetched_notices,
        })
    }
}

/// Parses an optional parameter. An error starts with the parameter's name.
fn parsed<T, E: Display>(
    name: &str,
    text: &Option<String>,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<Option<T>, Problem> {
    let value = text.as_deref().map(parse).transpose();
    value.map_err(|problem| Problem::invalid(format!("{name}: {problem}")))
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
