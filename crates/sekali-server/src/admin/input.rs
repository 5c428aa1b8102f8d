//! What is asked for: fields of a query, of a path or of a form, read into what an endpoint takes.

use axum::extract::Query;
use http::Uri;
use schemars::JsonSchema;
use sekali::store::{EventFilter, ListEvents};
use sekali::{Reason, Status};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::problem::Problem;
use crate::cli::parse_time;

/// How many rows an answer has unless it is asked for others.
const ROWS: i64 = 50;
/// How many rows an answer has at most.
const MOST_ROWS: i64 = 500;

/// Reads fields by their names; an empty one counts as left out, as browsers send those that nobody filled in.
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

/// Reads the fields of a query or a form as they were sent.
pub(super) fn fields(text: &[u8]) -> Vec<(String, String)> {
    form_urlencoded::parse(text).into_owned().collect()
}

/// Which events are asked for.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Which {
    /// Only events of this source.
    pub(super) source: Option<String>,
    /// Only events that stand there, such as `dead_letter`.
    pub(super) status: Option<String>,
    /// Only events that stand there for this reason, such as `constraint`.
    pub(super) reason: Option<String>,
    /// Only events whose id starts so.
    pub(super) id: Option<String>,
    /// Only events of the entity with this id.
    pub(super) entity: Option<String>,
    /// Only events of this type.
    #[serde(rename = "type")]
    pub(super) event_type: Option<String>,
    /// Only events received since then: a time with its offset, or a span back such as `2h`.
    pub(super) since: Option<String>,
    /// Only events received before then.
    pub(super) until: Option<String>,
    /// Only events whose bodies have this text, capitals or not; of private values nothing is found. The newest 1000 are looked at.
    #[schemars(length(max = 200))]
    pub(super) text: Option<String>,
    /// Only events below this number: the next page.
    pub(super) before: Option<i64>,
    /// How many at most, 1 to 500.
    #[schemars(range(min = 1, max = 500))]
    pub(super) limit: Option<i64>,
}

impl Which {
    /// Says which events are meant.
    pub(super) fn filter(&self) -> Result<EventFilter, Problem> {
        if self.text.is_some() {
            return Err(Problem::invalid(
                "text: only a list of events can be searched",
            ));
        }
        let time = |text: &Option<String>| text.as_deref().map(parse_time).transpose();
        let invalid = |problem: String| Problem::invalid(problem);
        let status = self.status.as_deref().map(|code| {
            Status::from_code(code)
                .ok_or_else(|| Problem::invalid(format!("no status is called {code}")))
        });
        let reason = self.reason.as_deref().map(|code| {
            Reason::from_code(code)
                .ok_or_else(|| Problem::invalid(format!("no reason is called {code}")))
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

    /// Asks for a page of them.
    pub(super) fn page(&self) -> Result<ListEvents, Problem> {
        Ok(ListEvents {
            filter: self.filter()?,
            before_seq: self.before,
            limit: rows(self.limit)?,
        })
    }
}

/// Checks how many rows are asked for.
pub(super) fn rows(limit: Option<i64>) -> Result<i64, Problem> {
    match limit.unwrap_or(ROWS) {
        limit @ 1..=MOST_ROWS => Ok(limit),
        _ => Err(Problem::invalid(format!("limit: write 1 to {MOST_ROWS}"))),
    }
}
