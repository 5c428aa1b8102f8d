//! What a list of events is asked for, as a condition on the rows of the inbox.

use serde::{Deserialize, Serialize};

use crate::db::Value;
use crate::model::reason::{Reason, Status};

/// Which events are meant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct EventFilter {
    /// Only those of a source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Only those that stand there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
    /// Only those that stand there for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// Only those whose id starts so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id_prefix: Option<String>,
    /// Only those of an entity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entity_id: Option<String>,
    /// Only those of a type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_type: Option<String>,
    /// Only those that were received then or later, in milliseconds UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<i64>,
    /// Only those that were received before, in milliseconds UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<i64>,
}

/// The condition of a filter, with its values.
pub(super) struct WhereClause<'f> {
    /// Starts with ` and`, where there is any.
    pub(super) sql: String,
    pub(super) values: Vec<Value<'f>>,
}

impl EventFilter {
    /// Returns everything that is asked of a row but its number; the highest id with the prefix comes from outside.
    ///
    /// The rows are found by their numbers. A database that has not counted them yet would rather take an index that begins
    /// with a column of these, and read most of it: inside of a function, a column is in no index.
    pub(super) fn condition<'f>(&'f self, last_id: Option<&'f str>) -> WhereClause<'f> {
        let text = |value: &'f Option<String>| value.as_deref().map(Value::Text);
        let parts = [
            ("coalesce(source, '') = ?", text(&self.source)),
            ("event_type = ?", text(&self.event_type)),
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
                values.push(value);
            }
        }
        WhereClause { sql, values }
    }
}
