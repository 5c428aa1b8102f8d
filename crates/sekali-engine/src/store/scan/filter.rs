//! Event filters and their translation to SQL.

use sekali_db::Value;
use sekali_model::reason::{Reason, Status};
use serde::{Deserialize, Serialize};

/// Selects events. An event must match every field that is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct EventFilter {
    /// Only events from this source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Only events with this status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
    /// Only events with this reason code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// Only events whose id starts with this prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id_prefix: Option<String>,
    /// Only events for this entity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entity_id: Option<String>,
    /// Only events of this type. One `*` matches any text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_type: Option<String>,
    /// Only events received at or after this time, in milliseconds UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<i64>,
    /// Only events received before this time, in milliseconds UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<i64>,
}

/// A filter's SQL condition and parameters.
pub struct WhereClause<'f> {
    /// Starts with ` and`, unless it is empty.
    pub sql: String,
    /// The values of its placeholders.
    pub values: Vec<Value<'f>>,
}

impl EventFilter {
    /// Validates a value for `event_type`.
    #[doc(hidden)]
    pub fn parse_type(text: &str) -> Result<String, &'static str> {
        if text.matches('*').count() > 1 {
            return Err("may have one * at most");
        }
        Ok(text.to_owned())
    }

    /// Returns the filter's SQL condition. `last_id` is the upper bound for `id_prefix`.
    ///
    /// Callers select rows by `seq`. A planner without statistics would prefer an index on a filtered column and read
    /// most of it. Wrapping the column in `coalesce` prevents that.
    #[doc(hidden)]
    pub fn condition<'f>(&'f self, last_id: Option<&'f str>) -> WhereClause<'f> {
        let text = |value: &'f Option<String>| value.as_deref().map(Value::Text);
        // Not `like`: the databases disagree on its case, and `_` is common in types.
        let pattern = self
            .event_type
            .as_deref()
            .and_then(|pattern| pattern.split_once('*'));
        let (start, end) = pattern
            .map(|(start, end)| (Value::Text(start), Value::Text(end)))
            .unzip();
        let parts = [
            ("coalesce(source, '') = ?", text(&self.source)),
            (
                "event_type = ?",
                text(&self.event_type).filter(|_| pattern.is_none()),
            ),
            ("substr(event_type, 1, length(?)) = ?", start),
            (
                "substr(event_type, length(event_type) - length(?) + 1) = ?",
                end,
            ),
            (
                "length(event_type) >= length(?) - 1",
                text(&self.event_type).filter(|_| pattern.is_some()),
            ),
            ("entity_id = ?", text(&self.entity_id)),
            ("coalesce(event_id, '') >= ?", text(&self.id_prefix)),
            ("coalesce(event_id, '') <= ?", last_id.map(Value::Text)),
            (
                "processing_status = ?",
                self.status.map(|status| Value::Text(status.code())),
            ),
            (
                "status_reason = ?",
                self.reason.map(|reason| Value::Text(reason.code())),
            ),
            ("received_at >= ?", self.since_ms.map(Value::Int)),
            ("received_at < ?", self.until_ms.map(Value::Int)),
        ];
        let (mut sql, mut values) = (String::new(), Vec::new());
        for (part, value) in parts {
            if let Some(value) = value {
                sql.push_str(" and ");
                sql.push_str(part);
                values.extend(part.matches('?').map(|_| value));
            }
        }
        WhereClause { sql, values }
    }
}
