//! Groups failed events by source and cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::store::details;
use sekali_engine::store::markers::IS_OVERTAKEN;
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::{Detail, Status};

use super::cause::error_pattern;
use super::retryable::CAN_RETRY;

/// An event in a [`FailureGroup`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct FailedEvent {
    /// Its sequence number.
    pub seq: i64,
    /// When it last failed, in milliseconds UTC.
    pub failed_at: i64,
    /// False if it was unusable when it arrived, or if its payload is gone.
    pub can_retry: bool,
    /// Whether a later event overtook it, so that a bulk retry skips it.
    #[doc(hidden)]
    pub is_overtaken: bool,
}

/// A source's events whose errors differ only in ids and values.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FailureGroup {
    /// The source's stable id.
    pub source: String,
    /// The reason code.
    pub reason: String,
    /// The detail code.
    pub detail: Option<Detail>,
    /// The sequence number of one of the events.
    pub sample_seq: i64,
    /// That event's error. It may quote the payload.
    pub sample: Option<String>,
    /// The events, oldest first.
    pub events: Vec<FailedEvent>,
}

/// Groups the dead letters, or the events that will be retried.
#[derive(Clone, Debug)]
pub struct GroupFailures {
    source: Option<String>,
    status: Status,
}

impl GroupFailures {
    /// The most events that are grouped.
    pub const MAX_EVENTS: usize = 5_000;

    /// Selects the events with the status `dead_letter` or `failed`.
    pub fn new(source: Option<String>, status: Status) -> Self {
        Self { source, status }
    }
}

impl Transaction for GroupFailures {
    /// The groups, largest first, and whether there are more events than were grouped.
    type Output = (Vec<FailureGroup>, bool);
    const STEP: &'static str = "group failed events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        // With `=`, a planner could sort by the primary key and walk through the finished rows.
        let due = if self.status == Status::DeadLetter {
            ">="
        } else {
            "<"
        };
        let of_source = if self.source.is_some() {
            " and source = ?"
        } else {
            ""
        };
        let sql = format!(
            "select seq, coalesce(processed_at, (select max(a.started_at) from webhook_attempts a \
             where a.inbox_seq = webhook_inbox.seq), received_at) as failed_at, \
             case when {CAN_RETRY} then 1 else 0 end as can_retry, \
             case when {IS_OVERTAKEN} then 1 else 0 end as is_overtaken, \
             source, status_reason, processing_status, processed_at, next_attempt_at, status_detail, status_detail_at, \
             error_message from webhook_inbox \
             where next_attempt_at {due} {NEVER_MS} and seq > 0 and processing_status = ?{of_source} \
             order by next_attempt_at desc, seq desc limit {}",
            Self::MAX_EVENTS + 1
        );
        let mut values = vec![Value::Text(self.status.code())];
        values.extend(self.source.as_deref().map(Value::Text));
        let rows = conn
            .query(&sql, &values, |row| {
                let event = FailedEvent {
                    seq: row.get("seq")?,
                    failed_at: row.get("failed_at")?,
                    can_retry: row.get("can_retry")?,
                    is_overtaken: row.get("is_overtaken")?,
                };
                Ok((
                    event,
                    row.get::<String>("source")?,
                    row.get::<Option<String>>("status_reason")?
                        .unwrap_or_default(),
                    details::of_event(row)?,
                    row.get::<Option<String>>("error_message")?,
                ))
            })
            .await
            .step(Self::STEP)?;
        let is_cut = rows.len() > Self::MAX_EVENTS;
        let mut groups = BTreeMap::new();
        for (event, source, reason, detail, sample) in rows.into_iter().take(Self::MAX_EVENTS) {
            groups
                .entry((
                    source.clone(),
                    reason.clone(),
                    detail,
                    sample.as_deref().map(error_pattern),
                ))
                .or_insert_with(|| FailureGroup {
                    source,
                    reason,
                    detail,
                    sample_seq: event.seq,
                    sample,
                    events: Vec::new(),
                })
                .events
                .push(event);
        }
        let mut groups: Vec<FailureGroup> = groups.into_values().collect();
        for group in &mut groups {
            group.events.sort_unstable_by_key(|event| event.seq);
        }
        groups.sort_by_key(|group| Reverse(group.events.len()));
        Ok((groups, is_cut))
    }
}
