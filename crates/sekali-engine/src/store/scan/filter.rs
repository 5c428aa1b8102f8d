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
    /// Only events of this tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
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
    pub fn parse_type(text: &str) -> Result<String, &'static str> {
        if text.matches('*').count() > 1 {
            return Err("may have one * at most");
        }
        Ok(text.to_owned())
    }

    /// Returns the filter's SQL condition. `last_id` is the upper bound for `id_prefix`.
    ///
    /// Callers select rows by `seq`. A planner without statistics would prefer an index on a
    /// filtered column and read most of it. Wrapping the column in `coalesce` prevents that.
    pub fn condition<'f>(&'f self, last_id: Option<&'f str>) -> WhereClause<'f> {
        let mut clause = WhereClause {
            sql: String::new(),
            values: Vec::new(),
        };
        if let Some(source) = &self.source {
            clause.and("coalesce(source, '') = ?", Value::Text(source));
        }
        if let Some(tenant) = &self.tenant {
            clause.and("coalesce(scope, '') = ?", Value::Text(tenant));
        }

        if let Some(pattern) = &self.event_type {
            clause.and_type_matches(pattern);
        }
        if let Some(entity_id) = &self.entity_id {
            clause.and("entity_id = ?", Value::Text(entity_id));
        }
        if let Some(prefix) = &self.id_prefix {
            clause.and("coalesce(event_id, '') >= ?", Value::Text(prefix));
        }
        if let Some(last_id) = last_id {
            clause.and("coalesce(event_id, '') <= ?", Value::Text(last_id));
        }

        if let Some(status) = self.status {
            clause.and("processing_status = ?", Value::Text(status.code()));
        }
        if let Some(reason) = self.reason {
            clause.and("status_reason = ?", Value::Text(reason.code()));
        }

        if let Some(since_ms) = self.since_ms {
            clause.and("received_at >= ?", Value::Int(since_ms));
        }
        if let Some(until_ms) = self.until_ms {
            clause.and("received_at < ?", Value::Int(until_ms));
        }
        clause
    }
}

impl<'f> WhereClause<'f> {
    /// Adds a condition. Each of its placeholders gets `value`.
    pub(super) fn and(&mut self, condition: &str, value: Value<'f>) {
        self.sql.push_str(" and ");
        self.sql.push_str(condition);
        self.values.extend(condition.matches('?').map(|_| value));
    }

    /// Adds the conditions for an event type, in which one `*` matches any text.
    ///
    /// This avoids `like`, because the databases disagree on whether it ignores case, and its
    /// wildcard `_` is common in types.
    fn and_type_matches(&mut self, pattern: &'f str) {
        let Some((start, end)) = pattern.split_once('*') else {
            self.and("event_type = ?", Value::Text(pattern));
            return;
        };
        self.and("substr(event_type, 1, length(?)) = ?", Value::Text(start));
        self.and(
            "substr(event_type, length(event_type) - length(?) + 1) = ?",
            Value::Text(end),
        );
        // The start and the end must not overlap: `ab*ba` does not match `aba`.
        self.and("length(event_type) >= length(?) - 1", Value::Text(pattern));
    }
}
