//! Lists messages and the attempts to send them.

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, NamedRow, Transaction, Value, from_row};
use sekali_engine::store::LOW_PRIORITY_MS;
use sekali_engine::store::details;
use sekali_engine::store::outbox::message_id;
use sekali_engine::store::scan::ids::prefix_upper_bound;
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::{Detail, Reason, Status};
use serde::Serialize;

/// A message that delivers an event to a destination.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessageRow {
    /// The message's sequence number in the outbox.
    pub seq: i64,
    /// The message id that the destination sees.
    pub id: String,
    /// The destination's stable id.
    pub destination: String,
    /// The event's sequence number.
    pub event_seq: i64,
    /// The id that the sender gave the event.
    pub event_id: Option<String>,
    /// The effect that wrote it.
    pub effect: String,
    /// The topic that a broker routes it by.
    pub topic: Option<String>,
    /// The message's status.
    pub status: String,
    /// The reason code for the status.
    pub reason: Option<String>,
    /// A more precise code than the reason, if there is one. Later releases add codes.
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub status_detail: Option<Detail>,
    /// The HTTP status of the destination's last answer.
    pub http_status: Option<i64>,
    /// The last error, or which of an application's handlers ran.
    pub message: Option<String>,
    /// The number of attempts made.
    pub attempts: i64,
    /// When it was written, in milliseconds UTC.
    pub created_at: i64,
    /// When it was finished, in milliseconds UTC.
    pub processed_at: Option<i64>,
    /// When the next attempt is due, in milliseconds UTC.
    pub next_attempt_at: Option<i64>,
}

macro_rules! message_columns {
    () => {
        "seq, message_id, nonce, destination, inbox_seq, effect, topic, processing_status, status_reason, http_status, error_message, \
         attempts, created_at, processed_at, next_attempt_at, \
         (select i.event_id from webhook_inbox i where i.seq = inbox_seq) as event_id from webhook_outbox"
    };
}

fn message_row(row: &NamedRow<'_>) -> Result<MessageRow, DbError> {
    let seq = row.get("seq")?;
    Ok(MessageRow {
        seq,
        id: message_id(row, seq)?,
        destination: row.get("destination")?,
        event_seq: row.get("inbox_seq")?,
        event_id: row.get("event_id")?,
        effect: row.get("effect")?,
        topic: row.get("topic")?,
        status: row.get("processing_status")?,
        reason: row.get("status_reason")?,
        status_detail: details::of_message(row)?,
        http_status: row.get("http_status")?,
        message: row.get("error_message")?,
        attempts: row.get("attempts")?,
        created_at: row.get("created_at")?,
        processed_at: row.get("processed_at")?,
        next_attempt_at: row
            .get::<Option<i64>>("next_attempt_at")?
            .filter(|at| *at < NEVER_MS && *at != LOW_PRIORITY_MS),
    })
}

/// Reads an event's messages.
pub(crate) async fn of_event(conn: &mut Conn<'_>, seq: i64) -> Result<Vec<MessageRow>, DbError> {
    const OF_EVENT: &str = concat!(
        "select ",
        message_columns!(),
        " where inbox_seq = ? order by seq limit 100"
    );
    conn.query(OF_EVENT, &[seq.into()], message_row).await
}

/// Reads messages, oldest first.
pub(super) async fn read_messages(
    conn: &mut Conn<'_>,
    seqs: &[i64],
) -> Result<Vec<MessageRow>, DbError> {
    if seqs.is_empty() {
        return Ok(Vec::new());
    }
    let values: Vec<Value<'_>> = seqs.iter().copied().map(Value::Int).collect();
    let placeholders = vec!["?"; seqs.len()].join(", ");
    let sql = format!(
        "select {} where seq in ({placeholders}) order by seq",
        message_columns!()
    );
    conn.query(&sql, &values, message_row).await
}

/// Finds messages by the start of their id. An id is either stored in `message_id`, or contains the
/// message's sequence number. For the second form, the text must include the whole number.
#[derive(Clone, Debug)]
pub struct FindMessages(pub String);

impl Transaction for FindMessages {
    type Output = Vec<MessageRow>;
    const STEP: &'static str = "find a message";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<MessageRow>> {
        const DERIVED: &str = "select seq from webhook_outbox where message_id >= ? and message_id <= ? order by message_id limit 10";
        let Self(start) = self;
        let Some(rest) = start.strip_prefix("msg_").filter(|rest| !rest.is_empty()) else {
            return Ok(Vec::new());
        };
        let last = prefix_upper_bound(start);
        let mut seqs = conn
            .query_column(DERIVED, &[Value::Text(start), Value::Text(&last)])
            .await
            .step(Self::STEP)?;
        seqs.extend(
            rest.split('_')
                .next()
                .and_then(|number| number.parse::<i64>().ok()),
        );
        let mut messages = read_messages(conn, &seqs).await.step(Self::STEP)?;
        messages.retain(|message| message.id.starts_with(start));
        Ok(messages)
    }
}

/// An attempt to send a message.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SendRow {
    /// The message's sequence number.
    pub message_seq: i64,
    /// The attempt number, starting at 1.
    pub attempt: i64,
    /// When it began, in milliseconds UTC.
    pub started_at: i64,
    /// How long it took, in microseconds.
    pub duration_us: i64,
    /// The message's status afterwards.
    pub status: String,
    /// The reason code for the status.
    pub reason: Option<String>,
    /// The HTTP status of the destination's answer.
    pub http_status: Option<i64>,
    /// The error, if any.
    pub message: Option<String>,
}

/// Reads the attempts to send an event's messages.
pub(crate) async fn sends_of_event(conn: &mut Conn<'_>, seq: i64) -> Result<Vec<SendRow>, DbError> {
    // If a worker pulled a message and never reported back, its attempt is still `processing`.
    // Show it as expired.
    let sends = "select a.message_seq, a.attempt, a.started_at, a.duration_us, a.status, a.reason, a.http_status, \
        a.message, case when a.status = 'processing' and (o.processing_status <> 'processing' or exists \
        (select 1 from webhook_outbox_attempts b where b.message_seq = a.message_seq and b.id > a.id)) then 1 else 0 end as is_expired \
        from webhook_outbox o join webhook_outbox_attempts a on a.message_seq = o.seq \
        where o.inbox_seq = ? and a.kind is null order by a.id limit 200";
    let read = |row: &NamedRow<'_>| {
        let mut send = from_row!(row => SendRow {
            message_seq, attempt, started_at, duration_us, status, reason, http_status, message,
        });
        if row.get("is_expired")? {
            send.status = Status::Failed.code().to_owned();
            send.reason = Some(Reason::LeaseExpired.code().to_owned());
        }
        Ok(send)
    };
    conn.query(sends, &[seq.into()], read).await
}

/// Lists a destination's scheduled messages or its dead letters.
#[derive(Clone, Debug)]
pub struct ListMessages {
    /// The destination.
    pub destination: String,
    /// Whether to list dead letters instead of messages that are waiting or will be retried.
    pub dead: bool,
    /// Only messages above this sequence number, for paging through dead letters.
    pub after: i64,
    /// Maximum number of results.
    pub limit: i64,
}

impl Transaction for ListMessages {
    type Output = Vec<MessageRow>;
    const STEP: &'static str = "list messages";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<MessageRow>> {
        const UNSENT: &str = concat!(
            "select ",
            message_columns!(),
            " where destination = ? and next_attempt_at between ? and ? and seq > ? order by next_attempt_at, seq limit ?"
        );
        let (from, to) = if self.dead {
            (NEVER_MS, NEVER_MS)
        } else {
            (LOW_PRIORITY_MS, NEVER_MS - 1)
        };
        let values = [
            Value::Text(&self.destination),
            from.into(),
            to.into(),
            self.after.into(),
            self.limit.into(),
        ];
        conn.query(UNSENT, &values, message_row)
            .await
            .step(Self::STEP)
    }
}

/// Lists the messages of a source's events, newest first.
#[derive(Clone, Debug)]
pub struct NewestMessages {
    source: String,
    after: i64,
    limit: i64,
}

impl NewestMessages {
    /// Lists at most `limit` messages above the sequence number `after`.
    pub fn new(source: &str, after: i64, limit: i64) -> Self {
        Self {
            source: source.to_owned(),
            after,
            limit,
        }
    }
}

impl Transaction for NewestMessages {
    type Output = Vec<MessageRow>;
    const STEP: &'static str = "list the newest messages";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<MessageRow>> {
        const NEWEST: &str = concat!(
            "select ",
            message_columns!(),
            " where seq > ? and (select i.source from webhook_inbox i where i.seq = inbox_seq) = ? order by seq desc limit ?"
        );
        let values = [
            self.after.into(),
            Value::Text(&self.source),
            self.limit.into(),
        ];
        conn.query(NEWEST, &values, message_row)
            .await
            .step(Self::STEP)
    }
}

/// Reads the destination of a message, or `None` if there is no such message.
#[derive(Clone, Copy, Debug)]
pub struct ReadMessageDestination {
    seq: i64,
}

impl ReadMessageDestination {
    /// Creates the query for the message with this number.
    pub fn new(seq: i64) -> Self {
        Self { seq }
    }
}

impl Transaction for ReadMessageDestination {
    type Output = Option<String>;
    const STEP: &'static str = "look up a message";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<String>> {
        const DESTINATION: &str = "select destination from webhook_outbox where seq = ?";
        conn.query_value::<String>(DESTINATION, &[self.seq.into()])
            .await
            .step(Self::STEP)
    }
}

/// The SQL for whether a replay has written another message in place of the dead or discarded row
/// `o` of `webhook_outbox`.
///
/// Messages of one transaction have the same `created_at`, so two effects with the same name do not
/// replace each other. A dead letter for handlers (it has a `sort_key`) never counts as replaced.
/// Handlers drop repeats by themselves, so it can always be retried.
#[macro_export]
macro_rules! is_replaced {
    () => {
        "((o.processing_status = 'discarded' or o.processing_status = 'dead_letter' and o.sort_key is null) and exists ( \
         select 1 from webhook_outbox l where l.inbox_seq = o.inbox_seq and l.destination = o.destination \
         and l.created_at > o.created_at and l.latest_only is null and (l.effect = o.effect or l.sort_key is not null)))"
    };
}
