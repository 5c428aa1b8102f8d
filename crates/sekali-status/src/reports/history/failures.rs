//! Groups the failures of effects, handlers and destinations by source and cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value, from_row};
use sekali_engine::store::IS_OVERTAKEN;
use sekali_engine::store::details;
use sekali_engine::store::row_keys::hash;
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::{Detail, Reason, Status};

use super::cause::error_pattern;
use super::retryable::CAN_RETRY;
use crate::is_replaced;
use crate::reports::results::{IS_RETRYING, unfinished};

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
    /// Whether a later event of its entity was applied while it waited, so that a bulk retry skips
    /// it.
    pub is_overtaken: bool,
    /// The sequence number of its message, if that is what failed.
    pub message_seq: Option<i64>,
}

/// The part of an event that failed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailedPart {
    /// One of its effects, or reading it.
    Effect,
    /// The call to its source's application.
    Forward,
    /// A handler of the destination with this id.
    Handler(String),
    /// The delivery to the destination with this id.
    Destination(String),
}

impl FailedPart {
    /// Returns the destination, if a message failed.
    pub fn destination(&self) -> Option<&str> {
        match self {
            Self::Effect | Self::Forward => None,
            Self::Handler(id) | Self::Destination(id) => Some(id),
        }
    }
}

/// A source's events whose errors differ only in ids and values.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FailureGroup {
    /// Names the group whichever events are in it, without telling its error.
    pub key: u32,
    /// The source's stable id.
    pub source: String,
    /// What failed.
    pub part: FailedPart,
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
    is_by_result: bool,
}

impl GroupFailures {
    /// The most events that are grouped.
    pub const MAX_EVENTS: usize = 5_000;

    /// Selects the events with the status `dead_letter` or `failed`.
    pub fn new(source: Option<String>, status: Status) -> Self {
        Self {
            source,
            status,
            is_by_result: false,
        }
    }

    /// Selects everything that makes an event's result `failed` or `retrying`, which includes
    /// failed messages.
    #[must_use]
    pub fn by_result(self) -> Self {
        Self {
            is_by_result: true,
            ..self
        }
    }

    /// Returns the condition for the failed rows of the inbox or the outbox.
    pub(super) fn condition(&self) -> String {
        // With `=`, a planner could sort by the primary key and walk through the finished rows.
        let due = if self.status == Status::DeadLetter {
            ">="
        } else {
            "<"
        };
        let state = if self.is_by_result && self.status == Status::Failed {
            IS_RETRYING.to_owned()
        } else {
            format!("processing_status = '{}'", self.status)
        };
        format!("next_attempt_at {due} {NEVER_MS} and seq > 0 and {state}")
    }

    /// Completes a query with the source and the limit.
    /// `source` is the expression for a row's source.
    fn limited(&self, sql: &str, source: &str) -> (String, Vec<Value<'_>>) {
        let of_source = match self.source {
            Some(_) => format!(" and {source} = ?"),
            None => String::new(),
        };
        let sql = format!(
            "{sql}{of_source} order by next_attempt_at desc, seq desc limit {}",
            Self::MAX_EVENTS + 1
        );
        (sql, Vec::from_iter(self.source.as_deref().map(Value::Text)))
    }

    /// Reads the events that match a condition, each as a separate group.
    async fn events(
        &self,
        conn: &mut Conn<'_>,
        condition: &str,
        source: &str,
    ) -> Result<Vec<FailureGroup>, DbError> {
        let sql = format!(
            "select seq, coalesce(processed_at, (select max(a.started_at) from webhook_attempts a \
             where a.inbox_seq = webhook_inbox.seq), received_at) as failed_at, \
             case when processing_status <> 'received' and {CAN_RETRY} then 1 else 0 end as can_retry, \
             case when {IS_OVERTAKEN} then 1 else 0 end as is_overtaken, \
             source, status_reason, processing_status, processed_at, next_attempt_at, status_detail, status_detail_at, \
             error_message from webhook_inbox where {condition}"
        );
        let (sql, values) = self.limited(&sql, source);

        let groups = conn.query(&sql, &values, |row| {
            let event = from_row!(row => FailedEvent {
                seq, failed_at, can_retry, is_overtaken,
                message_seq: None,
            });
            let reason: Option<String> = row.get("status_reason")?;
            Ok(FailureGroup {
                key: 0,
                source: row.get("source")?,
                part: match reason.as_deref().and_then(Reason::from_code) {
                    Some(
                        Reason::ForwardFailed | Reason::HandlerFailed | Reason::MessageRefused,
                    ) => FailedPart::Forward,
                    _ => FailedPart::Effect,
                },
                reason: reason.unwrap_or_default(),
                detail: details::of_event(row)?,
                sample_seq: event.seq,
                sample: row.get("error_message")?,
                events: vec![event],
            })
        });
        groups.await
    }

    /// Reads the failed messages, each as a separate group.
    async fn messages(&self, conn: &mut Conn<'_>) -> Result<Vec<FailureGroup>, DbError> {
        const SOURCE: &str = "(select i.source from webhook_inbox i where i.seq = o.inbox_seq)";
        let sql = format!(
            "select seq, inbox_seq, coalesce(processed_at, (select max(a.started_at) from webhook_outbox_attempts a \
             where a.message_seq = o.seq), created_at) as failed_at, {SOURCE} as source, destination, \
             case when sort_key is null then 0 else 1 end as is_for_handlers, processing_status, status_reason, error_message, \
             case when {} then 1 else 0 end as is_replaced from webhook_outbox o where {}",
            is_replaced!(),
            self.condition()
        );
        let (sql, values) = self.limited(&sql, SOURCE);

        let groups = conn.query(&sql, &values, |row| {
            let code: Option<String> = row.get("status_reason")?;
            let reason = code.as_deref().and_then(Reason::from_code);
            let event = FailedEvent {
                seq: row.get("inbox_seq")?,
                failed_at: row.get("failed_at")?,
                can_retry: reason != Some(Reason::TransformFailed)
                    && !row.get::<bool>("is_replaced")?,
                is_overtaken: false,
                message_seq: Some(row.get("seq")?),
            };
            let has_reached_handlers = row.get("is_for_handlers")?
                && matches!(
                    reason,
                    Some(Reason::HandlerFailed | Reason::MessageRefused | Reason::WaitingForRow)
                );
            Ok(FailureGroup {
                key: 0,
                source: row.get::<Option<String>>("source")?.unwrap_or_default(),
                part: if has_reached_handlers {
                    FailedPart::Handler(row.get("destination")?)
                } else {
                    FailedPart::Destination(row.get("destination")?)
                },
                reason: code.unwrap_or_default(),
                detail: details::of_message(row)?,
                sample_seq: event.seq,
                sample: row.get("error_message")?,
                events: vec![event],
            })
        });
        groups.await
    }
}

impl Transaction for GroupFailures {
    /// The groups, largest first, and whether there are more events than were grouped.
    type Output = (Vec<FailureGroup>, bool);
    const STEP: &'static str = "group failed events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut lists = vec![self.events(conn, &self.condition(), "source").await];
        if self.is_by_result {
            lists.push(self.messages(conn).await);
        }
        if self.is_by_result && self.status == Status::DeadLetter {
            let refused = unfinished::recent_refusals(conn).await?;
            // `coalesce` keeps the planner from reading all events of the source.
            lists.push(self.events(conn, &refused, "coalesce(source, '')").await);
        }

        let (mut failures, mut is_cut) = (Vec::new(), false);
        for list in lists {
            let list = list.step(Self::STEP)?;
            is_cut |= list.len() > Self::MAX_EVENTS;
            failures.extend(list.into_iter().take(Self::MAX_EVENTS));
        }
        failures.retain(|failure| failure.detail != Some(Detail::WaitingForLock));
        Ok((merged(failures), is_cut))
    }
}

/// Merges the groups that have the same cause, and sorts them.
fn merged(failures: Vec<FailureGroup>) -> Vec<FailureGroup> {
    let mut groups: BTreeMap<_, FailureGroup> = BTreeMap::new();
    for failure in failures {
        let error = failure.sample.as_deref().unwrap_or_default();
        // These errors begin with the handler's name.
        // It may look like an id, which `error_pattern` would remove, so keep it separately.
        let handler = match failure.part {
            FailedPart::Handler(_) | FailedPart::Forward => error.split(' ').next(),
            FailedPart::Effect | FailedPart::Destination(_) => None,
        };
        let cause = (
            failure.source.clone(),
            failure.part.clone(),
            (failure.reason.clone(), failure.detail),
            (handler.map(str::to_owned), error_pattern(error)),
        );
        let key = hash(&format!("{cause:?}")) as u32;
        groups
            .entry(cause)
            .and_modify(|group| group.events.extend(&failure.events))
            .or_insert(FailureGroup { key, ..failure });
    }
    let mut groups: Vec<FailureGroup> = groups.into_values().collect();
    for group in &mut groups {
        group.events.sort_unstable_by_key(|event| event.seq);
    }
    groups.sort_by_key(|group| Reverse(group.events.len()));
    groups
}
